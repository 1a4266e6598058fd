//! A byte string in two parts, so that a header can be prepended without copying a large value.

use std::ops::Range;

use bytes::Bytes;

/// The bytes of `head`, followed by those of `body`.
#[derive(Clone, Debug, Default)]
pub struct Joined {
    head: Bytes,
    body: Bytes,
}

impl Joined {
    /// Prepends `header`, without copying the body.
    pub(crate) fn prepend(self, mut header: Vec<u8>) -> Joined {
        header.extend_from_slice(&self.head);
        let (head, body) = (header.into(), self.body);
        Joined { head, body }
    }

    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    pub(crate) fn parts(&self) -> [&[u8]; 2] {
        [&self.head, &self.body]
    }

    /// Returns a subrange, without copying.
    pub(crate) fn slice(&self, Range { start, end }: Range<usize>) -> Joined {
        let at = self.head.len();
        Joined {
            head: self.head.slice(start.min(at)..end.min(at)),
            body: self.body.slice(start.max(at) - at..end.max(at) - at),
        }
    }

    /// Returns all bytes as one buffer. This copies them unless `head` is empty.
    pub(crate) fn contiguous(&mut self) -> &Bytes {
        if !self.head.is_empty() {
            *self = Bytes::from([&*self.head, &*self.body].concat()).into();
        }
        &self.body
    }
}

impl From<Bytes> for Joined {
    fn from(body: Bytes) -> Joined {
        let head = Bytes::new();
        Joined { head, body }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slice_has_its_bytes_and_the_body_is_shared() {
        let body = Bytes::from(vec![3, 4, 5]);
        let joined = Joined::from(body.clone())
            .prepend(vec![2])
            .prepend(vec![0, 1]);
        for end in 0..=joined.len() {
            for start in 0..=end {
                let expected = Vec::from_iter(start as u8..end as u8);
                assert_eq!(*joined.slice(start..end).contiguous(), expected);
            }
        }
        assert_eq!(joined.slice(3..6).contiguous().as_ptr(), body.as_ptr());
    }
}
