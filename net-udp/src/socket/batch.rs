//! *Batches* are datagrams that share one buffer and one system call, using UDP segmentation and
//! receive offload (GSO and GRO). On the wire, each datagram is still a separate packet. This
//! module does no I/O.

/// A buffer size that fits any batch or datagram. With a smaller receive buffer, the kernel would
/// silently truncate them.
pub(crate) const BATCH_BUFFER: usize = 1 << 16;

/// How many datagrams of `length` bytes fill an outgoing batch. Linux allows 64 datagrams and
/// 64 KiB, including one set of packet headers.
pub(crate) fn batch_len(length: usize) -> usize {
    (65_000 / length).min(64)
}

/// The largest datagram that is sent in a GSO batch. Larger ones exceed even a jumbo frame's MTU,
/// so the kernel would reject the batch everywhere except on loopback.
pub(crate) const LONGEST_JOINED: usize = 9000;

/// One or more datagrams with the same source and destination, stored back to back in a buffer.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    pub(crate) bytes: &'a [u8],
    /// The length of each datagram. The last one may be shorter.
    pub(crate) stride: usize,
}

impl<'a> Batch<'a> {
    pub(crate) fn single(bytes: &'a [u8]) -> Batch<'a> {
        let stride = bytes.len();
        Batch { bytes, stride }
    }

    pub(crate) fn has_several(self) -> bool {
        (1..self.bytes.len()).contains(&self.stride)
    }

    /// All datagrams, in their order. A batch without bytes is one empty datagram.
    pub fn datagrams(self) -> impl Iterator<Item = &'a [u8]> {
        let empty = self.bytes.is_empty().then_some(self.bytes);
        self.bytes.chunks(chunk_size(self.stride)).chain(empty)
    }
}

/// Like [`Batch::datagrams`], for decrypting them in place.
pub(crate) fn datagrams_mut(bytes: &mut [u8], stride: usize) -> impl Iterator<Item = &mut [u8]> {
    let empty = bytes.is_empty().then(Default::default);
    bytes.chunks_mut(chunk_size(stride)).chain(empty)
}

fn chunk_size(stride: usize) -> usize {
    if stride == 0 { usize::MAX } else { stride }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    #[test]
    fn splitting_keeps_the_bytes_whatever_the_stride_is() {
        for seed in 0..2000 {
            let mut random = Rng::with_seed(seed);
            let (length, stride) = (random.usize(..40), random.usize(..20));
            let bytes = &Vec::from_iter((0..length).map(|_| random.u8(..)))[..];
            let expected = match length * stride {
                0 => vec![bytes],
                _ => bytes.chunks(stride).collect(),
            };
            let split = Vec::from_iter(Batch { bytes, stride }.datagrams());
            assert_eq!(split, expected, "seed {seed}");
            assert!(datagrams_mut(&mut bytes.to_vec(), stride).eq(expected));
        }
    }
}
