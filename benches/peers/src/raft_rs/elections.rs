//! Elections of raft-rs over UDP on loopback, with a thread and a socket per node.
//!
//! The nodes are never ticked. Instead, the benchmark sends a datagram that tells one node to
//! campaign. As in Biglock's own election benchmark, no timeout or heartbeat can then interfere
//! with the measured election.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, Builder, JoinHandle, Thread};
use std::time::Duration;

use biglock_benches::election::cluster::Setup;
use biglock_benches::support::nodes::Store;
use biglock_benches::support::stopwatch::{Moment, SILENCE, now, pause};
use tempfile::TempDir;

use super::Node;
use super::disk::Disk;
use super::udp::{END, MESSAGES, Wire, messages};
use crate::REPLY_TIMEOUT;

/// The first byte of a datagram that tells a node to campaign. The `udp` module defines the other
/// datagram kinds.
const CAMPAIGN: u8 = 3;

/// The maximum size of the entries in one message, in bytes. Elections stay far below it.
const MAX_MESSAGE: u64 = 50_000;

/// The minimum time to wait for a leader before campaigning again. Each retry doubles the wait.
const CAMPAIGN_TIMEOUT: Duration = Duration::from_millis(50);

/// The threads of the nodes, and the addresses of their sockets.
pub struct Elections {
    trigger: UdpSocket,
    members: Vec<SocketAddr>,
    progress: Arc<Progress>,
    threads: Vec<JoinHandle<()>>,
    candidate: usize,
    /// The term of the latest election.
    term: u64,
    /// The duration of the latest successful campaign. The next campaign's timeout is scaled from
    /// it, to allow for a slow disk.
    took: Duration,
    _dir: TempDir,
}

/// When the nodes learned of the current leader.
struct Progress {
    known: Vec<AtomicU64>,
    /// For each node, the latest term whose leader the node knows. On learning of a new leader, a
    /// node first finishes its pending disk writes, and only then stores the term here.
    terms: Vec<AtomicU64>,
    waiter: Thread,
}

impl Progress {
    /// The term whose leader all nodes know.
    fn agreed_term(&self) -> Option<u64> {
        let mut terms = self.terms.iter().map(|term| term.load(Ordering::SeqCst));
        terms
            .next()
            .filter(|&first| terms.all(|term| term == first))
    }
}

impl Elections {
    /// Starts the nodes, with their files in a new directory under `scratch`. Call
    /// [`elect`](Elections::elect) on the same thread, because that is the thread which the nodes
    /// unpark when an election is complete.
    ///
    /// # Panics
    /// If a socket or thread can't be created.
    pub fn start(setup: Setup, scratch: &Path) -> Elections {
        let Setup {
            nodes, pre_vote, ..
        } = setup;
        let dir = TempDir::new_in(scratch).expect("a temporary directory");
        let bind = || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a socket");
        let sockets: Vec<UdpSocket> = (0..nodes).map(|_| bind()).collect();
        let address = |socket: &UdpSocket| socket.local_addr().expect("an address");
        let members: Vec<SocketAddr> = sockets.iter().map(address).collect();
        let progress = Arc::new(Progress {
            known: (0..nodes).map(|_| AtomicU64::new(0)).collect(),
            terms: (0..nodes).map(|_| AtomicU64::new(0)).collect(),
            waiter: thread::current(),
        });
        let run = |(index, socket)| {
            let mut node = Node::with(index as u64 + 1, nodes as u64, MAX_MESSAGE, |config| {
                config.pre_vote = pre_vote;
                // With check-quorum, a voter ignores candidates until the old leader's lease
                // expires. These nodes are never ticked, so the lease would never expire.
                config.check_quorum = false;
            });
            let disk = || Disk::create(setup.store, dir.path(), index);
            node.disk = (setup.store != Store::Memory).then(disk);
            let mut member = Member {
                index,
                node,
                wire: Wire::new(socket, members.clone()),
                progress: progress.clone(),
                term: 0,
            };
            Builder::new()
                .name(format!("raft-rs {}", index + 1))
                .spawn(move || member.run())
                .expect("a thread")
        };
        let threads = sockets.into_iter().enumerate().map(run).collect();
        Elections {
            trigger: bind(),
            members,
            progress,
            threads,
            candidate: 0,
            term: 0,
            took: Duration::ZERO,
            _dir: dir,
        }
    }

    /// Runs one election, then pauses. Returns the time until a majority, including the leader,
    /// knows the new leader. Returns `None` if the candidate had to campaign again, which happens
    /// when a late message from the old leader aborts its pre-vote.
    ///
    /// # Panics
    /// If the nodes do not agree on a leader in time.
    pub fn elect(&mut self) -> Option<Duration> {
        let begin = self.campaign(CAMPAIGN_TIMEOUT.max(4 * self.took));
        let known = self.progress.known.iter();
        let mut known: Vec<Moment> = known.map(|at| Moment(at.load(Ordering::Acquire))).collect();
        known.sort_unstable();
        pause(SILENCE);
        Some(known[known.len() / 2].since(begin?))
    }

    /// Makes the next node campaign, and waits until all nodes know the new leader. Returns the
    /// election's start time, or `None` if the first attempt exceeded `timeout` and was retried.
    pub(crate) fn campaign(&mut self, mut timeout: Duration) -> Option<Moment> {
        self.candidate = (self.candidate + 1) % self.members.len();
        let first = now();
        let mut begin = first;
        while !self.attempt(begin, timeout) {
            assert!(
                now().since(first) < REPLY_TIMEOUT,
                "all know the leader in time"
            );
            (begin, timeout) = (now(), 2 * timeout);
        }
        (begin == first).then_some(begin)
    }

    /// Starts a campaign. Returns whether all nodes learned of a new leader within `timeout`.
    fn attempt(&mut self, begin: Moment, timeout: Duration) -> bool {
        self.send(self.candidate, CAMPAIGN);
        while now().since(begin) < timeout {
            if let Some(term) = self.progress.agreed_term().filter(|&term| term > self.term) {
                (self.term, self.took) = (term, now().since(begin));
                return true;
            }
            thread::park_timeout(timeout);
        }
        false
    }

    fn send(&self, to: usize, kind: u8) {
        let sent = self.trigger.send_to(&[kind], self.members[to]);
        sent.expect("a socket that sends");
    }
}

impl Drop for Elections {
    fn drop(&mut self) {
        for member in 0..self.members.len() {
            self.send(member, END);
        }
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// One node on its thread.
struct Member {
    index: usize,
    node: Node,
    wire: Wire,
    progress: Arc<Progress>,
    /// The latest term whose leader this node knows.
    term: u64,
}

impl Member {
    fn run(&mut self) {
        let mut datagram = vec![0; 1 << 16];
        loop {
            let (length, _) = self
                .wire
                .socket
                .recv_from(&mut datagram)
                .expect("a datagram");
            match datagram[..length].split_first() {
                Some((&MESSAGES, rest)) => messages(rest).for_each(|next| self.node.step(next)),
                Some((&CAMPAIGN, _)) => self.node.campaign(),
                _ => return,
            }
            // Take the timestamp before `work` writes the new leader's first entry to disk, because
            // Biglock's election latency excludes that write too.
            let has_learned = self.note_leader();
            let wire = &mut self.wire;
            self.node.work(|messages| wire.send(&messages), |_| ());
            let progress = &*self.progress;
            if has_learned {
                progress.terms[self.index].store(self.term, Ordering::SeqCst);
                if progress.agreed_term().is_some() {
                    progress.waiter.unpark();
                }
            }
        }
    }

    /// Returns whether this node has just learned of a leader, and records when.
    fn note_leader(&mut self) -> bool {
        let raft = &self.node.raft.raft;
        let has_learned = raft.leader_id != 0 && raft.term > self.term;
        if has_learned {
            self.term = raft.term;
            self.progress.known[self.index].store(now().0, Ordering::Release);
        }
        has_learned
    }
}
