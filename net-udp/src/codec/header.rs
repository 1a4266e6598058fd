//! What all datagrams have in common: the header, the size limits, and bounded decoding.

use biglock::NodeId;
use biglock::codec::{Malformed, TooLong, bounded, encode_into};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// The version of the format. Increment it with every change of the format.
pub const VERSION: u8 = 2;

/// The largest datagram that UDP over IPv4 can carry, in bytes. Every node accepts datagrams up to
/// this size.
pub const MAX_DATAGRAM: usize = 65_507;

/// The default size limit for outgoing datagrams, in bytes. With its headers, such a datagram fits
/// IPv6's minimum MTU of 1,280 bytes. A larger one may be split into several IP packets, and is
/// lost if any of them is.
pub const SAFE_DATAGRAM: usize = 1200;

/// The length of a status request, and the maximum length of a status report, in bytes.
pub const STATUS_DATAGRAM: usize = SAFE_DATAGRAM;

/// The length of the header, in bytes.
pub const HEADER: usize = 18;

/// A payload that claims more bytes than this is malformed rather than truncated, because no
/// datagram is that large.
const MAX_CLAIM: usize = 1 << 16;

/// The kinds of datagrams.
pub(super) mod kind {
    pub(crate) const MESSAGES: u8 = 0;
    pub(crate) const STATUS_REQUEST: u8 = 1;
    pub(crate) const STATUS_REPORT: u8 = 2;
    pub(crate) const CLIENT_REQUEST: u8 = 3;
    pub(crate) const CLIENT_REPLY: u8 = 4;
    pub(crate) const HANDSHAKE: u8 = 5;
    pub(crate) const HANDSHAKE_REPLY: u8 = 6;
    pub(crate) const FRAGMENT: u8 = 7;
    pub(crate) const ACK: u8 = 8;
    pub(crate) const STATUS_DETAILS: u8 = 16;
    pub(crate) const PROBE_PORT: u8 = 17;
    pub(crate) const LOOKUP_STATUS: u8 = 18;
}

/// The sender ID in datagrams that do not come from a node, such as client and status requests.
pub(crate) const NO_NODE: NodeId = NodeId(0);

/// Why a datagram, or the rest of one, was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Error)]
pub enum Invalid {
    /// The datagram is longer than [`MAX_DATAGRAM`].
    #[error("longer than {MAX_DATAGRAM} bytes")]
    Oversized,
    /// The datagram ends too early. This includes a status request without its full padding.
    #[error("truncated")]
    Truncated,
    /// There are bytes after the end of the payload.
    #[error("trailing bytes")]
    Trailing,
    /// The payload cannot be decoded.
    #[error("malformed")]
    Malformed,
    /// The datagram has another version of the format.
    #[error("not format version {VERSION}")]
    Version,
    /// The datagram belongs to another cluster.
    #[error("from another cluster")]
    Cluster,
    /// The kind of datagram is unknown, or not meant for this receiver.
    #[error("unexpected kind of datagram")]
    Kind,
    /// The datagram should come from another node, but its sender ID is 0 or the receiver's own ID.
    #[error("invalid sender id")]
    Stranger,
    /// The datagram is addressed to another node.
    #[error("addressed to another node")]
    Misaddressed,
}

impl From<Malformed> for Invalid {
    fn from(why: Malformed) -> Invalid {
        match why {
            Malformed::Truncated => Invalid::Truncated,
            Malformed::Trailing => Invalid::Trailing,
            Malformed::Nonsense => Invalid::Malformed,
        }
    }
}

/// Encodes a datagram: the header, and then the payload.
pub(super) fn encode<'a>(
    buffer: &'a mut [u8],
    cluster: u64,
    from: NodeId,
    kind: u8,
    payload: &impl Serialize,
) -> Result<&'a [u8], TooLong> {
    let length = encode_into(&(VERSION, cluster, from.0, kind, payload), buffer)?;
    Ok(&buffer[..length])
}

/// Validates the header, and returns the sender, the kind and the payload.
pub(super) fn split(bytes: &[u8], cluster: u64) -> Result<(NodeId, u8, &[u8]), Invalid> {
    if bytes.len() > MAX_DATAGRAM {
        return Err(Invalid::Oversized);
    }
    // Check the version first, because another version may lay out the header differently.
    let (&version, rest) = bytes.split_first().ok_or(Invalid::Truncated)?;
    if version != VERSION {
        return Err(Invalid::Version);
    }
    let (its_cluster, rest) = rest.split_first_chunk().ok_or(Invalid::Truncated)?;
    let (from, rest) = rest.split_first_chunk().ok_or(Invalid::Truncated)?;
    let (&kind, payload) = rest.split_first().ok_or(Invalid::Truncated)?;
    if u64::from_be_bytes(*its_cluster) != cluster {
        return Err(Invalid::Cluster);
    }
    Ok((NodeId(u64::from_be_bytes(*from)), kind, payload))
}

/// Reads the cluster number. `None` if the datagram is too short or has another format version.
pub(crate) fn cluster_of(datagram: &[u8]) -> Option<u64> {
    let number = datagram.strip_prefix(&[VERSION])?.first_chunk()?;
    Some(u64::from_be_bytes(*number))
}

/// Decodes one value. A forged length field cannot allocate more than the payload's size.
pub(super) fn decode<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Invalid> {
    Ok(bounded::decode_within(payload, MAX_CLAIM)?)
}

/// Like `decode`, but copies the payload once and returns the commands as slices of that copy,
/// which avoids an allocation per command.
pub(super) fn decode_together<T: DeserializeOwned>(payload: &[u8]) -> Result<T, Invalid> {
    let payload = Bytes::copy_from_slice(payload);
    Ok(bounded::decode_shared(&payload, MAX_CLAIM)?)
}
