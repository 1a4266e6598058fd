//! The messages of an election whose votes are counted under one lock, as the course teaches.
//!
//! They are those of [`ThreadPerNode`](super::threads::ThreadPerNode), and no lower bound either.
//! But a timer wakes the candidate's election thread, and another thread receives the replies. It
//! counts them under a lock. With a majority it wakes the election thread, also after a pre-vote.
//! There is no other logic.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use biglock::raft::majority;

use super::endpoint::{Endpoint, FloorMessage, Kind};
use super::threads::{Arrivals, start_voters};
use crate::election::{Election, FLOOR_TIMEOUT, Rejected};
use crate::support::nodes::Wire;
use crate::support::processes::spawn;
use crate::support::stopwatch::{Moment, SILENCE, now, pause};

/// The endpoints over UDP, each with a thread, and the election thread of the candidate.
pub struct HandOffFloor {
    candidate: Arc<Candidate>,
    reached: Arrivals,
    threads: Vec<JoinHandle<()>>,
}

struct Candidate {
    others: usize,
    rounds: usize,
    votes: Mutex<Votes>,
    /// The election thread waits for this.
    decided: Condvar,
    /// The caller waits for this.
    finished: Condvar,
}

#[derive(Default)]
struct Votes {
    /// Whether the election timeout has passed.
    timed_out: bool,
    /// The number of the latest request.
    number: u64,
    /// The replies to it.
    granted: usize,
    /// The replies that are missing, also those to earlier requests.
    unanswered: usize,
    leader: Option<Moment>,
    stopping: bool,
}

impl HandOffFloor {
    /// Starts the endpoints of a cluster of this size.
    ///
    /// # Panics
    /// If a socket or a thread is not available.
    pub fn start(nodes: usize, pre_vote: bool) -> HandOffFloor {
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
        HandOffFloor {
            candidate,
            reached,
            threads,
        }
    }

    /// Exchanges the messages of one election; then pauses for [`SILENCE`].
    ///
    /// # Errors
    /// If a message was lost. This value can't be used any more then.
    pub fn elect(&self) -> Result<Election, Rejected> {
        let begin = now();
        let mut votes = self.candidate.votes();
        votes.timed_out = true;
        votes.leader = None;
        self.candidate.decided.notify_all();
        let (votes, late) = self
            .candidate
            .finished
            .wait_timeout_while(votes, FLOOR_TIMEOUT, |votes| {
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

    /// The number of others that are a majority together with the candidate.
    fn needed(&self) -> usize {
        majority(self.others + 1) - 1
    }

    /// The election thread.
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
                let stop = |to| endpoint.send(to, FloorMessage { from, number, kind });
                return (0..=self.others).for_each(stop);
            }
            votes.leader = Some(now());
            self.broadcast(endpoint, votes, Kind::Announcement);
        }
    }

    /// Sends without the lock.
    fn broadcast(&self, endpoint: &Endpoint, mut votes: MutexGuard<'_, Votes>, kind: Kind) {
        votes.number += 1;
        votes.granted = 0;
        votes.unanswered += self.others;
        let number = votes.number;
        drop(votes);
        for to in 1..=self.others {
            let from = 0;
            endpoint.send(to, FloorMessage { from, number, kind });
        }
    }

    /// The receiving thread.
    fn receive(&self, endpoint: &Endpoint) {
        loop {
            let reply = endpoint.receive();
            let mut votes = self.votes();
            if votes.stopping {
                return;
            }
            // There is a timeout while no election runs.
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

impl Drop for HandOffFloor {
    fn drop(&mut self) {
        self.candidate.votes().stopping = true;
        self.candidate.decided.notify_all();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
