//! Measures the time for an election's messages plus the thread wake-ups within the candidate. The
//! candidate counts votes under one lock, as taught in MIT's distributed systems course.
//!
//! The messages are the same as in [`ThreadPerNode`](super::threads::ThreadPerNode), and the result
//! likewise depends on the scheduler, so it is not a lower bound. Here the candidate has two
//! threads. A timer wakes the election thread, which sends the requests. The receiver thread counts
//! the replies under a lock, and wakes the election thread once a majority has replied to a
//! pre-vote or vote. There is no other Raft logic.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use biglock::raft::majority;

use super::endpoint::{BaselineMessage, Endpoint, Kind};
use super::threads::{Arrivals, start_voters};
use crate::election::{BASELINE_TIMEOUT, Election, Rejected};
use crate::support::nodes::Wire;
use crate::support::processes::spawn;
use crate::support::stopwatch::{Moment, SILENCE, now, pause};

/// A dummy cluster in which each node has a UDP socket and a receiver thread. The candidate also
/// has an election thread.
pub struct HandOffBaseline {
    candidate: Arc<Candidate>,
    reached: Arrivals,
    threads: Vec<JoinHandle<()>>,
}

struct Candidate {
    others: usize,
    rounds: usize,
    votes: Mutex<Votes>,
    /// Wakes the election thread when the election timeout fires, when a majority has replied, and
    /// at shutdown.
    decided: Condvar,
    /// Wakes the caller of `HandOffBaseline::elect` when the election is won and all replies are
    /// in.
    finished: Condvar,
}

#[derive(Default)]
struct Votes {
    /// Whether the election timeout has passed.
    timed_out: bool,
    /// The sequence number of the latest request.
    number: u64,
    /// How many replies to the latest request have arrived.
    granted: usize,
    /// How many replies are outstanding, including replies to earlier requests.
    unanswered: usize,
    leader: Option<Moment>,
    stopping: bool,
}

impl HandOffBaseline {
    /// Starts the endpoints of a cluster of this size.
    ///
    /// # Panics
    /// If a socket or a thread is not available.
    pub fn start(nodes: usize, pre_vote: bool) -> HandOffBaseline {
        let mut endpoints = Endpoint::all(Wire::Udp, nodes).into_iter();
        let Some(Endpoint::Udp { socket, others }) = endpoints.next() else {
            unreachable!("each endpoint has a socket");
        };
        let end = |socket| Endpoint::Udp {
            socket,
            others: others.clone(),
        };
        let sending = end(socket.try_clone().expect("a socket"));
        let receiving = end(socket);
        let candidate = Arc::new(Candidate {
            others: nodes - 1,
            rounds: 1 + usize::from(pre_vote),
            votes: Mutex::default(),
            decided: Condvar::new(),
            finished: Condvar::new(),
        });
        let (reached, mut threads) = start_voters(endpoints);
        let (receiver, election) = (candidate.clone(), candidate.clone());
        threads.push(spawn("floor", move || receiver.receive(&receiving)));
        threads.push(spawn("floor", move || election.elect(&sending)));
        HandOffBaseline {
            candidate,
            reached,
            threads,
        }
    }

    /// Exchanges the messages of one election; then pauses for [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. Do not use `self` again after an error.
    pub fn elect(&self) -> Result<Election, Rejected> {
        let begin = now();
        let mut votes = self.candidate.votes();
        votes.timed_out = true;
        votes.leader = None;
        self.candidate.decided.notify_all();
        let (votes, late) = self
            .candidate
            .finished
            .wait_timeout_while(votes, BASELINE_TIMEOUT, |votes| {
                votes.leader.is_none() || votes.unanswered > 0
            })
            .unwrap_or_else(PoisonError::into_inner);
        let leader = votes.leader.filter(|_| !late.timed_out());
        drop(votes);
        let leader = leader.ok_or_else(|| Rejected("the floor lost a message".into()))?;
        pause(SILENCE);
        Ok(Election {
            leader: leader.since(begin),
            majority: self.reached.majority().since(begin),
        })
    }
}

impl Candidate {
    fn votes(&self) -> MutexGuard<'_, Votes> {
        self.votes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many votes the candidate needs for a majority, besides its own.
    fn needed(&self) -> usize {
        majority(self.others + 1) - 1
    }

    /// Runs the election thread: waits for the timeout, requests votes, and announces the win.
    fn elect(&self, endpoint: &Endpoint) {
        let wait = |until: &dyn Fn(&Votes) -> bool| {
            let waited = self
                .decided
                .wait_while(self.votes(), |votes| !votes.stopping && !until(votes));
            waited.unwrap_or_else(PoisonError::into_inner)
        };
        loop {
            let mut votes = wait(&|votes| votes.timed_out);
            votes.timed_out = false;
            for _ in 0..self.rounds {
                self.broadcast(endpoint, votes, Kind::Request);
                votes = wait(&|votes| votes.granted >= self.needed());
            }
            if votes.stopping {
                drop(votes);
                let (from, number, kind) = (0, 0, Kind::Stop);
                let stop = |to| endpoint.send(to, BaselineMessage { from, number, kind });
                return (0..=self.others).for_each(stop);
            }
            votes.leader = Some(now());
            self.broadcast(endpoint, votes, Kind::Announcement);
        }
    }

    /// Starts a new round, releases the lock, and sends a message to every voter.
    fn broadcast(&self, endpoint: &Endpoint, mut votes: MutexGuard<'_, Votes>, kind: Kind) {
        votes.number += 1;
        votes.granted = 0;
        votes.unanswered += self.others;
        let number = votes.number;
        drop(votes);
        for to in 1..=self.others {
            let from = 0;
            endpoint.send(to, BaselineMessage { from, number, kind });
        }
    }

    /// Runs the receiver thread, which counts replies and wakes the election thread on a majority.
    fn receive(&self, endpoint: &Endpoint) {
        loop {
            let reply = endpoint.receive();
            let mut votes = self.votes();
            if votes.stopping {
                return;
            }
            // The socket's read timeout can expire between elections. That is harmless.
            let Some(reply) = reply else {
                continue;
            };
            votes.unanswered -= 1;
            if reply.number == votes.number {
                votes.granted += 1;
                if votes.granted == self.needed() {
                    self.decided.notify_all();
                }
            }
            if votes.unanswered == 0 && votes.leader.is_some() {
                self.finished.notify_all();
            }
        }
    }
}

impl Drop for HandOffBaseline {
    fn drop(&mut self) {
        self.candidate.votes().stopping = true;
        self.candidate.decided.notify_all();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
