//! The second bug in the lecture's Raft: votes are counted as if nothing had happened since they
//! were requested.
//!
//! Server 1 requests votes for term 1, with one thread per peer, and releases its lock while it
//! waits. Meanwhile server 2 can win term 2, and server 1 can time out and also campaign in term 2.
//! A late vote from term 1 then completes server 1's majority, so term 2 has two leaders. The rule:
//! recheck your assumptions after reacquiring a lock.
//!
//! Checking that the server is still a candidate does not fix the bug, because the server may be a
//! candidate in a later term. The fix is to check that its current term equals the vote's term.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use biglock::lock::Outside;

use super::{Chapter, Lesson, Lock, State, lock};
use crate::world::World;

const RULES: Chapter = Chapter(&["lock-5"]);

/// The flawed and correct versions of this lesson's program.
pub const LESSONS: &[Lesson] = &[
    RULES.flawed(
        "course-ballot-broken",
        "a vote of term 1 is counted without any check, and term 2 gets a second leader",
        4,
        "two leaders of term 2",
        |world| elect(world, |_, _| true),
    )
    .lecture("The lock was released during the call, so recheck your assumptions."),
    RULES.flawed(
        "course-ballot-role-only",
        "a vote counts if the server is still a candidate, but it is one in a later term",
        4,
        "two leaders of term 2",
        |world| elect(world, |server, _| server.role == Role::Candidate),
    )
    .lecture("Checking only the role is not enough: there may have been a second election."),
    RULES.lesson(
        "course-ballot-term-only",
        "a vote counts if the server is still in its term, so each term has one leader",
        4,
        GOALS,
        "course-ballot-broken",
        |world| elect(world, |server, term| server.term == term),
    )
    .lecture("Checking only the term is enough."),
    RULES.lesson(
        "course-ballot-mended",
        "a vote counts if the server is still a candidate in its term, so each term has one leader",
        4,
        GOALS,
        "course-ballot-role-only",
        |world| {
            elect(world, |server, term| {
                server.role == Role::Candidate && server.term == term
            });
        },
    )
    .lecture("It is best to check both: the server is still a candidate, in the same term."),
];

const GOALS: &[&str] = &["a leader of term 1", "a leader of term 2", "a late vote"];

/// A majority of three servers.
const MAJORITY: u8 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Default)]
enum Role {
    #[default]
    Follower,
    Candidate,
    Leader,
}

#[derive(Clone, PartialEq, Default)]
struct Server {
    term: u64,
    role: Role,
    voted_for: Option<u64>,
    votes: u8,
}

impl State for Server {
    fn show(&self) -> String {
        format!("term {}, {:?}, {} votes", self.term, self.role, self.votes)
    }
}

impl Server {
    /// Starts an election. Returns its term.
    fn campaign(&mut self, id: u64) -> u64 {
        self.term += 1;
        self.role = Role::Candidate;
        self.voted_for = Some(id);
        self.votes = 1;
        self.term
    }

    /// Handles a vote request. Returns whether the vote is granted.
    fn handle(&mut self, term: u64, candidate: u64) -> bool {
        if term > self.term {
            self.term = term;
            self.role = Role::Follower;
            self.voted_for = None;
        }
        term == self.term && *self.voted_for.get_or_insert(candidate) == candidate
    }

    fn count(&mut self) {
        self.votes += 1;
        if self.votes >= MAJORITY {
            self.role = Role::Leader;
        }
    }
}

/// Decides whether a server may count a vote that it requested in `term`.
type Check = fn(&Server, term: u64) -> bool;

/// A server that requests and counts votes. It holds only the voter's lock while requesting a vote,
/// and only its own lock while counting the vote.
#[derive(Clone)]
struct Candidate {
    id: u64,
    own: Lock<Server>,
    check: Check,
    world: World,
    /// The leader of each term. Used only by the model's assertions, not by the example program.
    leaders: Arc<Mutex<BTreeMap<u64, u64>>>,
}

impl Candidate {
    fn ask(&self, outside: &mut Outside, other: &Lock<Server>, term: u64) {
        let granted = other.enter(outside, "handle a request", |server| {
            server.handle(term, self.id)
        });
        if granted {
            let server = self.own.enter(outside, "count a vote", |server| {
                if (self.check)(server, term) {
                    server.count();
                }
                server.clone()
            });
            self.judge(&server, term);
        }
    }

    fn judge(&self, server: &Server, asked_in: u64) {
        let leads = server.term;
        if server.role == Role::Leader {
            let mut leaders = self.leaders.lock().expect("no thread panics");
            let leader = *leaders.entry(leads).or_insert(self.id);
            assert_eq!(leader, self.id, "two leaders of term {leads}");
            match leads {
                1 => self.world.reached("a leader of term 1"),
                2 => self.world.reached("a leader of term 2"),
                _ => {}
            }
        } else if leads > asked_in {
            self.world.reached("a late vote");
        }
    }
}

/// Server 1 has started an election, and asks each peer for its vote on a separate thread. Its
/// election timeout can expire before the votes arrive, and server 2 can start its own election at
/// any moment.
fn elect(world: &World, check: Check) {
    let names = ["server 1", "server 2", "server 3"];
    let [one, two, three] = names.map(|name| lock(world, name, Server::default()));
    let leaders = Arc::default();
    let candidate = |id, own: &Lock<Server>| Candidate {
        id,
        own: own.clone(),
        check,
        world: world.clone(),
        leaders: Arc::clone(&leaders),
    };
    let first = candidate(1, &one);
    let start = &mut Outside::claim("start");
    let term = one.enter(start, "campaign", |server| server.campaign(1));
    for (name, other) in [("1 asks 2", &two), ("1 asks 3", &three)] {
        let (candidate, other) = (first.clone(), other.clone());
        world.thread(name, move |outside| candidate.ask(outside, &other, term));
    }
    let again = one.clone();
    world.thread("timeout of 1", move |outside| {
        // Server 1 campaigns again, but asks nobody, as if its new vote requests were lost.
        again.enter(outside, "campaign", |server| {
            if server.role != Role::Leader {
                server.campaign(1);
            }
        });
    });
    let second = candidate(2, &two);
    world.thread("server 2", move |outside| {
        let term = second
            .own
            .enter(outside, "campaign", |server| server.campaign(2));
        for other in [&one, &three] {
            second.ask(outside, other, term);
        }
    });
}
