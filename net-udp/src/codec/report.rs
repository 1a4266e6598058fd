//! The status request, and the report that answers it.

use std::fmt;

use biglock::codec::TooLong;
use biglock::{NoLeader, Status};
use serde::{Deserialize, Serialize};

use super::counters::Counters;
use super::header::kind::{STATUS_REPORT, STATUS_REQUEST};
use super::header::{HEADER, Invalid, NO_NODE, STATUS_DATAGRAM, decode, encode, split};

/// The status of a node: the answer to [`query_status`](crate::query_status).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Report {
    /// A consistent snapshot of the node's state.
    pub status: Status,
    /// The counters of its transport.
    pub counters: Counters,
    /// What each thread of the node is doing, one line per thread. With many threads, the list is
    /// truncated. It is preceded by one line starting with [`!`](Report::mismatches) for each node
    /// whose data directory has a mismatched identity.
    pub threads: String,
}

/// The prefix of the lines in `Report::threads` that describe a peer with which this node cannot
/// work, for example because the peer belongs to another cluster or has lost log entries.
const MISMATCH: &str = "! ";

impl Report {
    /// Size limits for the stop reason and the thread list, so that a report fits into a datagram.
    const MAX_REASON: usize = 200;
    const MAX_THREADS: usize = 450;

    /// Creates a report, and truncates its texts so that it fits into a datagram.
    pub(crate) fn new(
        mut status: Status,
        counters: Counters,
        threads: impl IntoIterator<Item = String>,
    ) -> Report {
        if let Some(NoLeader::Stopped { why }) = &mut status.no_leader {
            why.truncate(why.floor_char_boundary(Report::MAX_REASON));
        }
        let mut text = String::new();
        // Identity mismatches go into the `threads` text, because the encoded status has no field
        // for them.
        let refused = matches!(status.no_leader, Some(NoLeader::Mismatched(_)));
        let mismatches = status.mismatches.iter().filter(|_| !refused);
        let mismatches = mismatches.map(|(id, why)| format!("{MISMATCH}{id} {why}"));
        for thread in mismatches.chain(threads) {
            if text.len() + thread.len() >= Report::MAX_THREADS {
                break;
            }
            text += &thread;
            text += "\n";
        }
        Report {
            status,
            counters,
            threads: text,
        }
    }

    /// The nodes that cannot work with this one because of an identity mismatch, with the reason.
    pub fn mismatches(&self) -> impl Iterator<Item = &str> {
        let lines = self.threads.lines();
        lines.filter_map(|line| line.strip_prefix(MISMATCH))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.status)?;
        writeln!(f, "datagrams: {}", self.counters)?;
        write!(f, "{}", self.threads)
    }
}

/// Encodes a status request, padded to the size of the largest reply.
pub fn encode_status_request(buffer: &mut [u8; STATUS_DATAGRAM], cluster: u64) -> &[u8] {
    buffer.fill(0);
    encode(buffer, cluster, NO_NODE, STATUS_REQUEST, &()).expect("the header fits");
    buffer
}

/// What a status request asks for. The number is its last byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StatusQuery {
    Details = 1,
    ProbePort = 2,
    Report = 3,
    Lookups = 4,
}

impl StatusQuery {
    /// Decodes a status request. An unknown number asks for the report.
    pub(crate) fn of(request: &[u8]) -> StatusQuery {
        let is_asked = |query: &Self| request.get(STATUS_DATAGRAM - 1..) == Some(&[*query as u8]);
        let mut others = [Self::Details, Self::ProbePort, Self::Lookups].into_iter();
        others.find(is_asked).unwrap_or(Self::Report)
    }

    pub(crate) fn encode(self, buffer: &mut [u8; STATUS_DATAGRAM], cluster: u64) -> &[u8] {
        encode_status_request(buffer, cluster);
        buffer[KNOWS_OLD_IMAGES] = u8::from(self == Self::Report);
        buffer[STATUS_DATAGRAM - 1] = self as u8;
        buffer
    }
}

/// The position of a flag in the padding of a status request. It is 1 if the sender can decode
/// [`NoLeader::LostEntries`] and [`NoLeader::Superseded`]. Needed by 0.5.0, whose nodes otherwise
/// report both as [`NoLeader::Stopped`].
const KNOWS_OLD_IMAGES: usize = STATUS_DATAGRAM - 2;

/// Whether the header's kind is that of a status request. Checks nothing else.
pub(crate) fn is_status_request(datagram: &[u8]) -> bool {
    datagram.get(HEADER - 1) == Some(&STATUS_REQUEST)
}

/// Encodes a status report.
///
/// # Errors
/// If the report is too long.
pub fn encode_report<'a>(
    buffer: &'a mut [u8; STATUS_DATAGRAM],
    cluster: u64,
    report: &Report,
) -> Result<&'a [u8], TooLong> {
    encode(buffer, cluster, report.status.id, STATUS_REPORT, report)
}

/// Decodes the answer to a status request.
///
/// # Errors
/// If the datagram is not a well-formed status report with this format version and cluster number.
pub fn decode_report(bytes: &[u8], cluster: u64) -> Result<Report, Invalid> {
    match split(bytes, cluster)? {
        (_, STATUS_REPORT, payload) => decode(payload),
        _ => Err(Invalid::Kind),
    }
}

/// Encodes a report, followed by the `unauthenticated` and `replayed` counters.
pub(crate) fn encode_authenticated_report<'a>(
    buffer: &'a mut [u8; STATUS_DATAGRAM],
    cluster: u64,
    report: &Report,
) -> Result<&'a [u8], TooLong> {
    let counters = &report.counters;
    let payload = (report, counters.unauthenticated, counters.replayed);
    encode(buffer, cluster, report.status.id, STATUS_REPORT, &payload)
}

/// Decodes a report that is followed by the `unauthenticated` and `replayed` counters.
///
/// # Errors
/// As [`decode_report`].
pub(crate) fn decode_authenticated_report(bytes: &[u8], cluster: u64) -> Result<Report, Invalid> {
    let (rest, replayed) = bytes.split_last_chunk().ok_or(Invalid::Truncated)?;
    let (rest, unauthenticated) = rest.split_last_chunk().ok_or(Invalid::Truncated)?;
    let mut report = decode_report(rest, cluster)?;
    report.counters.unauthenticated = u64::from_be_bytes(*unauthenticated);
    report.counters.replayed = u64::from_be_bytes(*replayed);
    Ok(report)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    /// A node of the largest cluster, with all members in every set.
    fn status(no_leader: Value) -> Status {
        let all: Vec<u64> = (1..=9).collect();
        serde_json::from_value(json!({
            "id": 1,
            "members": all,
            "learners": [],
            "members_committed": true,
            "applied": 1,
            "snapshot": { "term": 1, "index": 1 },
            "durable_log": 1,
            "transferring_to": 9,
            "term": u64::MAX,
            "role": "Leader",
            "leader": 1,
            "no_leader": no_leader,
            "voted_for": 1,
            "durable": true,
            "last": { "term": 1, "index": 1 },
            "commit": 1,
        }))
        .unwrap()
    }

    #[test]
    fn the_longest_report_fits_into_a_datagram() {
        let all: Vec<u64> = (1..=9).collect();
        let refused: BTreeMap<u64, &str> = (1..=9).map(|id| (id, "LogBehind")).collect();
        let votes = json!({
            "needed": 5, "granted": all, "refused": refused, "silent": all,
        });
        let only_refusals = json!({ "needed": 9, "granted": [], "refused": refused, "silent": [] });
        let longest = [
            json!({ "VotesMissing": votes }),
            json!({ "Copied": { "copies": all, "votes": only_refusals } }),
            json!({ "LostEntries": { "voters": all, "votes": only_refusals } }),
            json!({ "Stopped": { "why": "\u{fffd}".repeat(1000) } }),
        ];
        for no_leader in longest {
            let threads = (0..100).map(|number| format!("{number:049}"));
            let mut report = Report::new(status(no_leader), Counters::default(), threads);
            report.counters.replayed = 7;
            assert_eq!(report.threads.len(), Report::MAX_THREADS);
            let mut buffer = [0; STATUS_DATAGRAM];
            let length = encode_report(&mut buffer, 1, &report).unwrap().len();
            let bytes = encode_authenticated_report(&mut buffer, 1, &report).unwrap();
            assert_eq!(bytes.len(), length + 16);
            assert_eq!(decode_authenticated_report(bytes, 1), Ok(report));
            assert!(length > 700, "{length}");
            // With keys, the hash and two more counters need room.
            assert!(length + 16 + crate::authentication::OVERHEAD <= STATUS_DATAGRAM);
        }
    }
}
