//! Tells whether a membership change or leadership transfer may still run at another node than the
//! one that has given the final reply. It is a sans-I/O state machine.
//!
//! A leader with keys runs such a request only if the client has repeated it after hearing from
//! that leader (`server/freshness.rs`). So attempts to a node that stays silent are harmless.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use biglock::NodeId;

use super::search::is_final;
use crate::codec::Outcome;

#[derive(Default)]
pub(super) struct StrayAttempts(BTreeMap<SocketAddr, Recipient>);

#[derive(Default)]
struct Recipient {
    unanswered: u32,
    /// Whether it has sent any reply, and so a new ticket, since its first attempt.
    is_heard: bool,
    /// Whether it was sent an attempt after that.
    may_accept: bool,
}

impl StrayAttempts {
    pub(super) fn on_sent(&mut self, to: SocketAddr) {
        let recipient = self.0.entry(to).or_default();
        recipient.unanswered += 1;
        recipient.may_accept |= recipient.is_heard;
    }

    /// Handles any reply, even one to another request.
    pub(super) fn on_heard(&mut self, from: SocketAddr) {
        self.0.entry(from).and_modify(|it| it.is_heard = true);
    }

    /// Handles a reply to this request from the node `id` at `from`.
    pub(super) fn on_answer(&mut self, (id, from): (NodeId, SocketAddr), outcome: &Outcome) {
        let Some(recipient) = self.0.get_mut(&from) else {
            return;
        };
        match outcome {
            // The node remembers this outcome for all other attempts.
            _ if is_final(outcome) => recipient.unanswered = 0,
            // The attempt's entry may still be committed.
            Outcome::Undecided => {}
            // A leader names itself only in a notice, which answers no attempt.
            Outcome::NotLeader {
                leader: Some((leader, _)),
            } if *leader == id => {}
            _ => recipient.unanswered = recipient.unanswered.saturating_sub(1),
        }
    }

    pub(super) fn may_run(&self) -> bool {
        self.0.values().any(|it| it.may_accept && it.unanswered > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Refused;

    /// Each letter is an event at one node: an `a`ttempt, the reply to a `q`uery, a `r`efusal, a
    /// notice that it `l`eads, `u`ndecided, or a `f`inal reply.
    #[test]
    fn only_an_unanswered_retry_after_a_reply_may_run() {
        let (id, at) = (NodeId(1), SocketAddr::from(([192, 0, 2, 1], 1)));
        let names = |leader| Outcome::NotLeader { leader };
        for (events, may_run) in [
            ("aaa", false),
            ("qaa", false),
            ("aq", false),
            ("aqa", true),
            ("ara", true),
            ("aral", true),
            ("arau", true),
            ("arar", false),
            ("araar", true),
            ("araaf", false),
        ] {
            let mut attempts = StrayAttempts::default();
            for event in events.chars() {
                if event != 'a' {
                    attempts.on_heard(at);
                }
                match event {
                    'a' => attempts.on_sent(at),
                    'r' => attempts.on_answer((id, at), &names(None)),
                    'l' => attempts.on_answer((id, at), &names(Some((id, None)))),
                    'u' => attempts.on_answer((id, at), &Outcome::Undecided),
                    'f' => attempts.on_answer((id, at), &Outcome::Refused(Refused::Silent)),
                    _ => {}
                }
            }
            assert_eq!(attempts.may_run(), may_run, "{events}");
        }
    }
}
