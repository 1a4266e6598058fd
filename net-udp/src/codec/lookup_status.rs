//! The status request for what a node's periodic lookups have found. It is a separate request,
//! because the report and the details each fill a datagram.

use biglock::NodeId;
use biglock::codec::TooLong;
use serde::{Deserialize, Serialize};

use super::header::kind::LOOKUP_STATUS;
use super::header::{Invalid, STATUS_DATAGRAM, decode, encode, split};
use super::report::encode_status_request;
use crate::authentication::Fingerprint;

/// The last byte of a status request that asks for a [`LookupStatus`].
const FOR_LOOKUPS: u8 = 4;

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
    encode_status_request(buffer, cluster);
    buffer[STATUS_DATAGRAM - 1] = FOR_LOOKUPS;
    buffer
}

pub(crate) fn asks_for_lookups(request: &[u8]) -> bool {
    request.len() == STATUS_DATAGRAM && request.last() == Some(&FOR_LOOKUPS)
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
    fn the_reply_keeps_its_bytes() {
        let keys = Keys::new(["0123456789abcdef0123456789abcdef"])
            .unwrap()
            .fingerprints();
        assert_eq!(keys[0].to_string(), "497ff45a");
        let unresolved = vec!["a:1".into()];
        let status = LookupStatus { keys, unresolved };
        let buffer = &mut [0; STATUS_DATAGRAM];
        let bytes = encode_lookups(buffer, 7, NodeId(3), &status).unwrap();
        let hex = String::from_iter(bytes[17..].iter().map(|byte| format!("{byte:02x}")));
        assert_eq!(
            hex,
            concat!(
                "12",
                "0000000000000001497ff45a",
                "0000000000000001",
                "0000000000000003613a31"
            )
        );
        assert_eq!(decode_lookups(bytes, 7), Ok(status));
    }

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

    #[test]
    fn the_request_differs_from_other_status_requests() {
        let buffer = &mut [0; STATUS_DATAGRAM];
        let request = encode_lookups_request(buffer, 7);
        assert!(asks_for_lookups(request));
        assert!(!crate::codec::asks_for_details(request) && !crate::codec::asks_for_port(request));
    }
}
