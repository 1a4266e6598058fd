//! The identity of a cluster in the number of a request.
//!
//! No release accepts a further field in a request, but each returns its number unchanged. So bits
//! 32 to 62 of the number name the cluster: that of the client in a request, and that of the node
//! in a reply. Other programs may use these bits, so they count only for a [marked](mark) client.

use biglock::raft::ClusterId;

/// The upper 24 bits of a client whose requests have tags, and the number of its random bits.
const MARK: u64 = 0xb1_610c;
const RANDOM_BITS: u32 = 40;

const SHIFT: u32 = 32;
const MAX: u64 = (1 << 31) - 1;

/// A short form of a [`ClusterId`]. It is never 0, which earlier clients have in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClusterTag(u64);

impl ClusterTag {
    /// The tag of a node or a client that knows no identity.
    pub(crate) const UNKNOWN: ClusterTag = ClusterTag(1);

    pub(crate) fn of(cluster: Option<ClusterId>) -> ClusterTag {
        cluster.map_or(ClusterTag::UNKNOWN, |id| ClusterTag(2 + id.0 % (MAX - 1)))
    }

    /// The tag in the number of a request or a reply, if it has one.
    pub(crate) fn read(client: u64, xid: u64) -> Option<ClusterTag> {
        let tag = (xid >> SHIFT) & MAX;
        (client >> RANDOM_BITS == MARK && tag != 0).then_some(ClusterTag(tag))
    }

    /// That number with this tag.
    pub(crate) fn write(self, xid: u64) -> u64 {
        (xid & !(MAX << SHIFT)) | (self.0 << SHIFT)
    }

    /// Whether a node with the tag `node` may process a request with this one.
    pub(crate) fn admits(self, node: ClusterTag) -> bool {
        self == node || self == ClusterTag::UNKNOWN
    }
}

/// Turns a random number into that of a client whose requests have tags.
pub(crate) fn mark(random: u64) -> u64 {
    (MARK << RANDOM_BITS) | (random % (1 << RANDOM_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bits_of_a_tag_are_fixed() {
        let (client, tag) = (mark(u64::MAX), ClusterTag::of(Some(ClusterId(u64::MAX))));
        let xid = tag.write(u64::MAX);
        assert_eq!(
            (client, xid),
            (0xb161_0cff_ffff_ffff, 0x8000_0011_ffff_ffff)
        );
        assert_eq!(ClusterTag::read(client, xid), Some(tag));
    }

    #[test]
    fn requests_of_other_clients_have_no_tag() {
        assert_eq!(ClusterTag::read(7, u64::MAX), None);
        assert_eq!(ClusterTag::read(mark(7), (1 << 63) + 1), None);
    }
}
