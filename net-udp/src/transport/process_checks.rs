//! Finds out whether the process of another node has ended.
//!
//! If no process listens on a port, its machine refuses the datagrams to it with an ICMP message.
//! The system reports that to a socket that is connected to this port. The socket of the node is
//! connected to none, so each question has a socket of its own.
//!
//! The datagram is a status request, which the nodes of every release answer. A supervisor may have
//! restarted the node before the question arrives. The answer shows that: the new process has never
//! won an election. If there is no answer, the machine may be down or a firewall in between. Then
//! nothing is known.
//!
//! Linux sends one ICMP message a second to another machine, after the first six, and clients on
//! that machine use them up. It does not limit the refusals of TCP. So while the leader runs, this
//! node asks for its [TCP port](crate::socket::probe_port) and tries it. If that works, later
//! checks in the same term ask there, too.
//!
//! No probe blocks, and an answer counts however late it is. The thread polls for answers at once,
//! and then after pauses that grow with the age of the latest probe. It waits only in the monitor,
//! so a probe without an answer delays neither the next one nor a stop.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use biglock::lock::{WaitState, opaque_debug};
use biglock::raft::ProcessCheck;
use biglock::{Inbox, Outside, Term, Time};

use crate::link::Link;
use crate::link::probe::{Finding, OpenProbe, Probe, Question};
use crate::locked_state::WaiterKind;
use crate::socket::any_address;

/// How often a node asks a leader for its TCP port, and the time between two attempts.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// The pause between two polls for answers is this part of the age of the latest probe, but not
/// shorter than this time.
const POLLS_PER_AGE: u32 = 4;
const SHORTEST_PAUSE: Duration = Duration::from_micros(100);

/// The socket of a probe without an answer is closed after this time, which no round trip takes.
const LIFETIME: Duration = Duration::from_secs(120);

/// The thread "process checks".
pub struct ProcessChecks {
    pub(super) link: Arc<Link>,
    pub(super) inbox: Inbox,
    pub(super) known: RefCell<Option<Leader>>,
}

/// The probes of one leader. Another process has another TCP port, so this is valid for one term.
pub(super) struct Leader {
    address: SocketAddr,
    term: Term,
    /// The TCP port. `None` until a connection has succeeded.
    port: Option<SocketAddr>,
    attempts: u32,
    next_attempt: Option<Time>,
    /// The latest check, and the number of all.
    latest: Option<ProcessCheck>,
    checks: u16,
    /// The probes without a result, in the order in which they began.
    open: Vec<Sent>,
    next_poll: Option<Time>,
}

struct Sent {
    purpose: Purpose,
    to: SocketAddr,
    begun: Time,
    result: OpenProbe,
}

#[derive(Clone, Copy)]
enum Purpose {
    /// The next check with the same [slot](Leader::next_slot) replaces it.
    Check { check: ProcessCheck, slot: u32 },
    /// It asks for the TCP port, or tries it.
    FindPort,
}

impl ProcessChecks {
    /// Waits for a question or for the time to poll for answers, and reports a process that has
    /// ended. Returns false when the transport stops.
    pub fn turn(&self, outside: &mut Outside) -> bool {
        let (link, known) = (&*self.link, &mut *self.known.borrow_mut());
        let due = known.as_ref().and_then(Leader::due);
        let asked = link.enter(outside, "take a process to check", |state| {
            let what = "a process to check";
            state.wait_checked(WaiterKind::ProcessChecks, what, move |state, now| {
                let is_due = due.is_some_and(|due| due <= now);
                let is_asked = state.process_check.is_some();
                WaitState::ready_if(state.stopping || is_asked || is_due, due)
            });
            let asked = state.process_check.take();
            (!state.stopping).then_some(asked)
        });
        let Some(asked) = asked else {
            return false;
        };
        if let Some((address, check)) = asked {
            let term = self.inbox.status(outside).term;
            known.take_if(|known| (known.address, known.term) != (address, term));
            let leader = known.get_or_insert_with(|| Leader::new(address, term));
            leader.begin_check(link, check);
        }
        if let Some(leader) = known {
            leader.poll(link, |check| self.inbox.process_ended(outside, check));
        }
        true
    }
}

impl Leader {
    fn new(address: SocketAddr, term: Term) -> Leader {
        Leader {
            address,
            term,
            port: None,
            attempts: 0,
            next_attempt: (!address.ip().is_loopback()).then_some(Time::ZERO),
            latest: None,
            checks: 0,
            open: Vec::new(),
            next_poll: None,
        }
    }

    /// When to call [`poll`](Leader::poll) again.
    fn due(&self) -> Option<Time> {
        self.next_poll.into_iter().chain(self.next_attempt).min()
    }

    fn begin_check(&mut self, link: &Link, check: ProcessCheck) {
        let slot = self.next_slot(check);
        self.open
            .retain(|sent| !matches!(sent.purpose, Purpose::Check { slot: of, .. } if of == slot));
        let purpose = Purpose::Check { check, slot };
        if let Some(port) = self.port {
            self.send(link, purpose, Question::Connection, port);
        }
        // A node of release 0.3.0 closes the connection only at a status request.
        self.send(link, purpose, Question::Elections, self.address);
    }

    /// Limits the number of sockets, however many checks a round trip spans. The first check of a
    /// silence has a slot of its own. Of the others, every second one stays open for two checks,
    /// every fourth for four, and so on.
    fn next_slot(&mut self, check: ProcessCheck) -> u32 {
        self.checks = self.checks.wrapping_add(1);
        if self.latest.replace(check) == Some(check) {
            self.checks.trailing_zeros()
        } else {
            u32::MAX
        }
    }

    fn send(&mut self, link: &Link, purpose: Purpose, question: Question, to: SocketAddr) {
        let result = link.system.begin_probe(&Probe {
            question,
            from: source(link.local, to),
            to,
            cluster: link.cluster,
            keys: link.keys.as_ref(),
        });
        self.open.push(Sent {
            purpose,
            to,
            begun: link.now(),
            result,
        });
    }

    /// Handles the results that have arrived, and asks for the TCP port if that is due.
    fn poll(&mut self, link: &Link, mut report_end: impl FnMut(ProcessCheck)) {
        self.take_results(link, &mut report_end);
        let now = link.now();
        if self.next_attempt.is_some_and(|attempt| attempt <= now) {
            self.attempts += 1;
            self.next_attempt = (self.attempts < ATTEMPTS).then(|| now + PAUSE);
            self.send(link, Purpose::FindPort, Question::Port, self.address);
            self.take_results(link, &mut report_end);
        }
        self.open.retain(|sent| now < sent.begun + LIFETIME);
        let pause = |latest: &Sent| SHORTEST_PAUSE.max(now.since(latest.begun) / POLLS_PER_AGE);
        self.next_poll = self.open.last().map(|latest| now + pause(latest));
    }

    fn take_results(&mut self, link: &Link, report_end: &mut impl FnMut(ProcessCheck)) {
        let finding = |(at, sent): (usize, &mut Sent)| Some((at, (sent.result)()?));
        while let Some((at, finding)) = self.open.iter_mut().enumerate().find_map(finding) {
            // Closing the socket can wait until the node knows the result.
            let sent = self.open.remove(at);
            match (sent.purpose, finding) {
                // No process listens there, or one that never led.
                (Purpose::Check { check, .. }, Finding::Refused | Finding::Elections(Some(0))) => {
                    report_end(check);
                    self.next_attempt = None;
                    self.open.retain(|sent| match sent.purpose {
                        Purpose::Check { check: other, .. } => other != check,
                        Purpose::FindPort => false,
                    });
                }
                (Purpose::FindPort, Finding::Port(Some(port))) if self.port.is_none() => {
                    let port = with_port(self.address, port);
                    self.send(link, Purpose::FindPort, Question::Connection, port);
                }
                (Purpose::FindPort, Finding::Port(None)) => self.next_attempt = None,
                (Purpose::FindPort, Finding::Connected) => {
                    (self.port, self.next_attempt) = (Some(sent.to), None);
                }
                (_, Finding::Failed(error)) => {
                    let (node, address) = (link.id.0, sent.to);
                    tracing::debug!(node, %address, %error, "cannot check a process");
                }
                _ => {}
            }
        }
    }
}

/// The address of the node, so that the same rules of firewalls apply, with any port.
fn source(local: SocketAddr, to: SocketAddr) -> SocketAddr {
    if local.is_ipv4() == to.is_ipv4() {
        with_port(local, 0)
    } else {
        any_address(to.is_ipv4())
    }
}

fn with_port(mut address: SocketAddr, port: u16) -> SocketAddr {
    address.set_port(port);
    address
}

opaque_debug!(ProcessChecks);

#[cfg(test)]
mod tests;
