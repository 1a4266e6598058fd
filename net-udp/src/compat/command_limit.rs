//! The limit of release 0.1.0: a command or a question must fit into one datagram.

use biglock::Entry;

use crate::codec::{AnyAsk, HEADER, max_payload};

/// The bytes of a datagram besides a question: header, client, number, kind and length.
const BESIDE_QUESTION: usize = HEADER + 8 + 8 + 4 + 8;

/// The maximum length of the command or question of this request, with datagrams of this length.
pub(crate) fn in_one_datagram(ask: &AnyAsk, datagram: usize) -> usize {
    match ask {
        AnyAsk::Session(request) => {
            // In a message between nodes, more bytes surround the command than in the request.
            let beside = Entry::OVERHEAD + request.size() - request.command_len();
            max_payload(datagram).saturating_sub(beside)
        }
        AnyAsk::Read(_) => datagram.saturating_sub(BESIDE_QUESTION),
        _ => 0,
    }
}
