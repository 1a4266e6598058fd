//! The question for the TCP port on which a node can be probed. It is a status request with a
//! last byte of its own, which earlier releases answer with their report.

use biglock::NodeId;
use biglock::codec::TooLong;

use super::header::kind::{PROBE_PORT, STATUS_REPORT};
use super::header::{Invalid, STATUS_DATAGRAM, decode, encode, split};
use super::report::encode_status_request;

/// The last byte of the question.
const FOR_PORT: u8 = 2;

pub(crate) fn encode_request(buffer: &mut [u8; STATUS_DATAGRAM], cluster: u64) -> &[u8] {
    encode_status_request(buffer, cluster);
    buffer[STATUS_DATAGRAM - 1] = FOR_PORT;
    buffer
}

/// Whether this status request asks for the port.
pub(crate) fn is_request(request: &[u8]) -> bool {
    request.len() == STATUS_DATAGRAM && request.last() == Some(&FOR_PORT)
}

pub(crate) fn encode_answer(
    buffer: &mut [u8],
    cluster: u64,
    from: NodeId,
    port: Option<u16>,
) -> Result<&[u8], TooLong> {
    encode(buffer, cluster, from, PROBE_PORT, &port)
}

/// `None` if the node has no such port.
pub(crate) fn decode_answer(bytes: &[u8], cluster: u64) -> Result<Option<u16>, Invalid> {
    match split(bytes, cluster)? {
        (_, PROBE_PORT, payload) => decode(payload),
        (_, STATUS_REPORT, _) => Ok(None),
        _ => Err(Invalid::Kind),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_answer_keeps_its_bytes() {
        let buffer = &mut [0; STATUS_DATAGRAM];
        let bytes = encode_answer(buffer, 7, NodeId(3), Some(0x1234)).unwrap();
        assert_eq!(bytes[17..], [17, 1, 0x12, 0x34]);
        assert_eq!(decode_answer(bytes, 7), Ok(Some(0x1234)));
        assert!(is_request(encode_request(buffer, 7)));
        assert!(!is_request(encode_status_request(buffer, 7)));
    }
}
