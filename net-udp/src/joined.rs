//! A byte string in parts, so that a message can contain large values without copying them.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

/// The concatenation of its parts, none of which is empty.
#[derive(Clone, Debug, Default)]
pub struct Joined(SmallVec<Bytes, 1>);

impl Joined {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn parts(&self) -> &[Bytes] {
        &self.0
    }

    /// Returns a subrange, without copying.
    pub(crate) fn slice(&self, Range { mut start, mut end }: Range<usize>) -> Joined {
        Joined::from_iter(self.0.iter().map(|part| {
            let within = start.min(part.len())..end.min(part.len());
            (start, end) = (start - within.start, end - within.end);
            part.slice(within)
        }))
    }

    /// Passes the bytes to `take` in chunks of `size`, of which the last may be shorter. Copies
    /// only the chunks that reach beyond the end of a part.
    pub(crate) fn for_each_chunk(&self, size: usize, mut take: impl FnMut(&[u8])) {
        let mut begun = Vec::new();
        for mut rest in self.0.iter().map(|part| &part[..]) {
            while !rest.is_empty() {
                let chunk;
                (chunk, rest) = rest.split_at(rest.len().min(size - begun.len()));
                if chunk.len() == size {
                    take(chunk);
                } else {
                    begun.extend_from_slice(chunk);
                }
                if begun.len() == size {
                    take(&std::mem::take(&mut begun));
                }
            }
        }
        if !begun.is_empty() {
            take(&begun);
        }
    }

    /// Returns all bytes as one buffer. This copies them if there are several parts.
    pub(crate) fn contiguous(&self) -> Bytes {
        match &self.0[..] {
            [whole] => whole.clone(),
            parts => parts.concat().into(),
        }
    }
}

impl FromIterator<Bytes> for Joined {
    fn from_iter<I: IntoIterator<Item = Bytes>>(parts: I) -> Joined {
        Joined(parts.into_iter().filter(|it| !it.is_empty()).collect())
    }
}

impl From<Bytes> for Joined {
    fn from(whole: Bytes) -> Joined {
        Joined::from_iter([whole])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slice_has_its_bytes_in_chunks_of_any_size_and_the_parts_are_shared() {
        let body = Bytes::from(vec![3, 4, 5]);
        let parts = [vec![0, 1], vec![], vec![2]].map(Bytes::from);
        let joined = Joined::from_iter(parts.into_iter().chain([body.clone()]));
        for end in 0..=joined.len() {
            for (start, size) in (0..=end).flat_map(|start| (1..8).map(move |size| (start, size))) {
                let (slice, mut chunks) = (joined.slice(start..end), Vec::new());
                let expected = Vec::from_iter(start as u8..end as u8);
                assert_eq!(slice.contiguous(), expected);
                slice.for_each_chunk(size, |chunk| chunks.push(chunk.to_vec()));
                assert_eq!(chunks, Vec::from_iter(expected.chunks(size)));
            }
        }
        assert_eq!(joined.slice(3..6).contiguous().as_ptr(), body.as_ptr());
    }
}
