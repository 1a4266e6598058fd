//! The status request for what a node's periodic lookups have found. It is a separate request,
//! because the report and the details each fill a datagram.

use biglock::NodeId;
use biglock::codec::TooLong;
use serde::{Deserialize, Serialize};

use super::header::kind::LOOKUP_STATUS;
use super::header::{Invalid, STATUS_DATAGRAM, decode, encode, split};
use super::report::StatusQuery;
use crate::authentication::Fingerprint;

/// What a node's periodic lookups have found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LookupStatus {
    /// The fingerprints of the node's keys (4 bytes each), in the order of its key file.
    pub keys: Vec<Fingerprint>,
    /// Up to three host names of peers, with their ports, that the node cannot resolve at present.
    pub unresolved: Vec<String>,
}

impl LookupStatus {
    /// No more names of the maximum length fit into a datagram.
    pub(crate) const MAX_NAMES: usize = 3;
}

/// Encodes a request for a [`LookupStatus`], padded to the size of the largest reply.
pub fn encode_lookups_request(buffer: &mut [u8; STATUS_DATAGRAM], cluster: u64) -> &[u8] {
    StatusQuery::Lookups.encode(buffer, cluster)
}

pub(crate) fn encode_lookups<'a>(
    buffer: &'a mut [u8; STATUS_DATAGRAM],
    cluster: u64,
    from: NodeId,
    status: &LookupStatus,
) -> Result<&'a [u8], TooLong> {
    encode(buffer, cluster, from, LOOKUP_STATUS, status)
}

/// Decodes the reply.
///
/// # Errors
/// If the datagram is not a well-formed reply with this format version and cluster number.
pub fn decode_lookups(bytes: &[u8], cluster: u64) -> Result<LookupStatus, Invalid> {
    match split(bytes, cluster)? {
        (_, LOOKUP_STATUS, payload) => decode(payload),
        _ => Err(Invalid::Kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Keys;

    #[test]
    fn the_longest_reply_fits_into_a_datagram() {
        let status = LookupStatus {
            keys: Keys::new(vec!["k".repeat(32); 8]).unwrap().fingerprints(),
            unresolved: vec!["a".repeat(254) + ":65535"; LookupStatus::MAX_NAMES],
        };
        let buffer = &mut [0; STATUS_DATAGRAM];
        let length = encode_lookups(buffer, 7, NodeId(3), &status).unwrap().len();
        assert!(length + crate::authentication::OVERHEAD <= STATUS_DATAGRAM);
    }
}
