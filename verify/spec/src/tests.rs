use std::path::Path;

use biglock::node::Record;
use biglock::raft::{AppendResult, Body, Chunk, SnapshotHead, VoteResult};
use biglock::{HardState, Members, Message};

use super::*;

/// The state of a new node with an empty disk, in a cluster of three voters.
pub(super) fn blank() -> TracedState {
    TracedState {
        hard_state: HardState::default(),
        hard_state_durable: true,
        role: RoleKind::Follower,
        before: Position::default(),
        log: Vec::new(),
        log_durable: 0,
        commit: 0,
        voters: (1..=3).map(NodeId).collect(),
        stopped: false,
    }
}

pub(super) fn at(term: u64, index: u64) -> Position {
    Position {
        term: Term(term),
        index,
    }
}

pub(super) fn mark(at: Position) -> Mark {
    let (digest, voters) = (at.index, None);
    Mark { at, digest, voters }
}

/// The specification's state for a three-node cluster, and each node's last accepted state.
struct Three {
    cluster: Cluster,
    nodes: BTreeMap<u64, TracedState>,
}

impl Three {
    fn new() -> Three {
        let (mut cluster, mut nodes) = (Cluster::new(), BTreeMap::new());
        for id in 1..=3 {
            cluster.start(NodeId(id), &blank(), &[]).expect("it starts");
            nodes.insert(id, blank());
        }
        Three { cluster, nodes }
    }

    /// Simulates a critical section in which node `id` applies `change` to its state and appends
    /// `entries`. Returns the specification's verdict.
    fn try_step(
        &mut self,
        id: u64,
        entries: &[Position],
        change: impl FnOnce(&mut TracedState),
    ) -> Result<Vec<Action>, Refused> {
        let mut now = self.nodes[&id].clone();
        change(&mut now);
        let marks: Vec<Mark> = entries.iter().copied().map(mark).collect();
        let actions = self.cluster.step(NodeId(id), &now, &marks)?;
        self.nodes.insert(id, now);
        Ok(actions)
    }

    fn step(
        &mut self,
        id: u64,
        entries: &[Position],
        change: impl FnOnce(&mut TracedState),
    ) -> Vec<Action> {
        self.try_step(id, entries, change)
            .unwrap_or_else(|why| panic!("{why}"))
    }

    fn refused(&mut self, id: u64, expected: &str, change: impl FnOnce(&mut TracedState)) {
        let why = self
            .try_step(id, &[], change)
            .expect_err(expected)
            .to_string();
        assert!(why.contains(expected), "{expected:?} is not in {why}");
    }

    /// Elects node 1 in term 1, with durable votes from nodes 1 and 2. Node 1 then appends entry 1.
    fn elected(&mut self) {
        self.step(1, &[], stand(1, 1));
        self.step(2, &[], vote(1, Some(1)));
        let leads = self.step(1, &[at(1, 1)], |now| {
            now.role = RoleKind::Leader;
            now.log = vec![at(1, 1)];
        });
        assert_eq!(leads, [Action::BecomeLeader, Action::ClientRequest(1)]);
    }

    /// Elects node 3 in term 2, assuming that `voter` voted for it. Node 3 then appends its own
    /// entry at index 1, which conflicts with node 1's entry from term 1.
    fn succeeded(&mut self, voter: u64) {
        self.step(3, &[], vote(1, None));
        self.step(3, &[], stand(3, 2));
        self.cluster.assume_vote(Term(2), NodeId(voter), NodeId(3));
        self.step(3, &[at(2, 1)], |now| {
            now.role = RoleKind::Leader;
            now.log = vec![at(2, 1)];
        });
    }
}

pub(super) fn stand(id: u64, term: u64) -> impl FnOnce(&mut TracedState) {
    move |now| {
        now.role = RoleKind::Candidate;
        vote(term, Some(id))(now);
    }
}

pub(super) fn vote(term: u64, voted_for: Option<u64>) -> impl FnOnce(&mut TracedState) {
    move |now| {
        now.hard_state = HardState {
            term: Term(term),
            voted_for: voted_for.map(NodeId),
        };
    }
}

#[test]
fn an_election_is_explained_action_by_action() {
    let mut three = Three::new();
    let stands = three.step(1, &[], |now| {
        stand(1, 1)(now);
        now.hard_state_durable = false;
    });
    assert_eq!(stands, [Action::Timeout]);
    assert_eq!(
        three.step(1, &[], |now| now.hard_state_durable = true),
        [Action::Persist]
    );
    assert_eq!(three.step(1, &[], |_| ()), [], "nothing visible");
    let votes = three.step(2, &[], vote(1, Some(1)));
    assert_eq!(
        votes,
        [
            Action::UpdateTerm(Term(1)),
            Action::GrantVote(NodeId(1)),
            Action::Persist
        ]
    );
}

#[test]
fn what_breaks_a_rule_of_elections_is_refused() {
    let mut three = Three::new();
    three.refused(2, "which no node has on disk (5.1)", vote(1, None));
    three.refused(1, "increments its term by one (5.2)", stand(1, 2));
    three.step(1, &[], stand(1, 1));
    three.refused(1, "with 1 of the 2 durable votes", |now| {
        now.role = RoleKind::Leader
    });
    // A vote that is not durable does not count.
    three.step(2, &[], |now| {
        vote(1, Some(1))(now);
        now.hard_state_durable = false;
    });
    three.refused(1, "with 1 of the 2 durable votes", |now| {
        now.role = RoleKind::Leader
    });
    three.step(2, &[], |now| now.hard_state_durable = true);
    three.refused(2, "takes back its vote", vote(1, None));
    three.refused(2, "one vote in a term (5.2)", vote(1, Some(3)));
    three.refused(2, "terms only grow (5.1)", vote(0, None));
    three.refused(3, "in which it is no candidate (5.2)", |now| {
        vote(1, None)(now);
        now.role = RoleKind::Leader;
    });
    three.step(1, &[at(1, 1)], |now| {
        now.role = RoleKind::Leader;
        now.log = vec![at(1, 1)];
    });
    three.refused(1, "leads term 1, and stands for election", stand(1, 2));
}

#[test]
fn a_vote_needs_a_log_that_is_up_to_date() {
    let mut three = Three::new();
    three.elected();
    three.step(2, &[], |now| now.log = vec![at(1, 1)]);
    three.step(3, &[], stand(3, 1));
    three.step(3, &[], stand(3, 2));
    three.refused(2, "at least as up-to-date (5.4.1)", vote(2, Some(3)));
}

/// The scenario in figure 8 of the paper. Node 1 is re-elected in term 3, and only then replicates
/// its entry from term 1 to a majority. It must not commit that entry by counting replicas.
#[test]
fn an_entry_of_an_earlier_term_is_not_committed_by_counting() {
    let mut three = Three::new();
    three.elected();
    three.step(1, &[], |now| now.log_durable = 1);
    three.step(3, &[], vote(1, None));
    three.step(3, &[], stand(3, 2));
    three.step(1, &[], |now| {
        vote(2, None)(now);
        now.role = RoleKind::Follower;
    });
    three.step(1, &[], stand(1, 3));
    three.step(2, &[], vote(3, Some(1)));
    let leads = three.step(1, &[], |now| now.role = RoleKind::Leader);
    assert_eq!(leads, [Action::BecomeLeader]);
    three.step(2, &[at(1, 1)], |now| {
        now.log = vec![at(1, 1)];
        now.log_durable = 1;
    });
    three.refused(1, "by counting: only entries of its own term", |now| {
        now.commit = 1
    });
}

/// A follower may delete entries only if they conflict with the leader's log.
#[test]
fn only_entries_that_conflict_are_deleted() {
    let mut three = Three::new();
    three.elected();
    three.step(1, &[at(1, 2)], |now| now.log = vec![at(1, 2)]);
    three.step(2, &[at(1, 1), at(1, 2)], |now| now.log = vec![at(1, 2)]);
    three.refused(2, "only those that conflict are deleted (5.3)", |now| {
        now.log = vec![at(1, 1)]
    });
    // The leader of term 2 has a different entry at index 1, so node 2 may now delete both entries.
    three.succeeded(2);
    let accepts = three.step(2, &[at(2, 1)], |now| {
        vote(2, None)(now);
        now.hard_state_durable = false;
        now.log = vec![at(2, 1)];
    });
    assert_eq!(
        accepts,
        [Action::UpdateTerm(Term(2)), Action::AcceptEntries(1)]
    );
}

/// A follower may commit only entries that are known to match the leader's log. Planted bug C7
/// violates this rule.
#[test]
fn a_follower_commits_only_entries_known_to_match_the_leader() {
    let mut three = Three::new();
    three.elected();
    // Node 3 led term 2 and appended an entry that no other node has.
    three.succeeded(2);
    // Node 1 leads term 3 and commits its entry.
    three.step(1, &[], |now| {
        vote(2, None)(now);
        now.role = RoleKind::Follower;
    });
    three.step(1, &[], stand(1, 3));
    three.step(2, &[], vote(3, Some(1)));
    three.step(1, &[at(3, 2)], |now| {
        now.role = RoleKind::Leader;
        now.log = vec![at(1, 1), at(3, 2)];
        now.log_durable = 2;
    });
    three.step(2, &[at(1, 1), at(3, 2)], |now| {
        now.log = vec![at(1, 1), at(3, 2)];
        now.log_durable = 2;
    });
    three.step(1, &[], |now| now.commit = 2);
    let learns = "no further than the last new entry (figure 2, 5.3)";
    three.refused(3, learns, |now| {
        vote(3, None)(now);
        now.role = RoleKind::Follower;
        now.commit = 1;
    });
}

#[test]
fn what_is_committed_is_on_a_majority_of_disks_and_stays() {
    let mut three = Three::new();
    three.elected();
    three.step(1, &[], |now| now.log_durable = 1);
    three.refused(1, "on 1 of the 2 disks", |now| now.commit = 1);
    three.refused(2, "which the leader of term 1 does not have", |now| {
        now.log = vec![at(1, 2)]
    });
    let accepts = three.step(2, &[at(1, 1)], |now| now.log = vec![at(1, 1)]);
    assert_eq!(accepts, [Action::AcceptEntries(1)]);
    three.refused(2, "has committed up to 0", |now| now.commit = 1);
    three.refused(1, "on 1 of the 2 disks", |now| now.commit = 1);
    three.step(2, &[], |now| now.log_durable = 1);
    assert_eq!(
        three.step(1, &[], |now| now.commit = 1),
        [Action::AdvanceCommit(1)]
    );
    assert_eq!(
        three.step(2, &[], |now| now.commit = 1),
        [Action::LearnCommit(1)]
    );
    three.refused(2, "committed entries stay committed", |now| now.commit = 0);
    three.refused(2, "are committed (5.4, state machine safety)", |now| {
        now.log.clear();
        now.log_durable = 0;
    });
    three.refused(1, "leader append-only", |now| now.log.clear());
    // A node restarts with an empty disk.
    let lost = three.cluster.start(NodeId(2), &blank(), &[]);
    assert!(
        lost.expect_err("it lost its term")
            .why
            .contains("terms survive a crash")
    );
}

fn message(from: u64, to: u64, term: u64, body: Body) -> Message {
    Message {
        from: NodeId(from),
        to: NodeId(to),
        term: Term(term),
        body,
    }
}

/// Checks an outgoing message, assuming that the message's term is already on the sender's disk.
fn send(cluster: &Cluster, message: &Message) -> Result<(), Refused> {
    cluster.send(message, message.term)
}

/// Asserts that the specification forbids node `from` to send `body` to node 1 in `term`, with an
/// error that contains `expected`.
fn unsendable(cluster: &Cluster, (from, term): (u64, u64), body: Body, expected: &str) {
    let why = send(cluster, &message(from, 1, term, body)).expect_err(expected);
    assert!(why.why.contains(expected), "{expected:?} is not in {why}");
}

#[test]
fn a_message_contains_only_what_is_durable() {
    let mut three = Three::new();
    let grants = || Body::VoteReply {
        answer: VoteResult::Granted,
    };
    let asks = || Body::RequestVote {
        last: Position::default(),
        handed_over: false,
    };
    three.step(2, &[], |now| {
        stand(2, 1)(now);
        now.hard_state_durable = false;
    });
    let early = three.cluster.send(&message(2, 1, 1, asks()), Term(0));
    let why = early.expect_err("the term is not durable").why;
    assert!(why.contains("durable before it is sent"), "{why}");
    let expected = "without a durable vote for itself";
    unsendable(&three.cluster, (2, 1), asks(), expected);
    three.step(2, &[], |now| now.hard_state_durable = true);
    let request = message(2, 1, 1, asks());
    send(&three.cluster, &request).expect("it is a candidate");
    three.step(3, &[], vote(1, None));
    unsendable(&three.cluster, (3, 1), grants(), "that is not durable");
    unsendable(&three.cluster, (3, 1), asks(), expected);
    three.step(1, &[], vote(1, Some(2)));
    let vote = message(1, 2, 1, grants());
    send(&three.cluster, &vote).expect("the vote is durable");
}

#[test]
fn only_the_leader_sends_entries_and_only_its_own() {
    let mut three = Three::new();
    three.elected();
    let append = |prev| Body::AppendEntries {
        prev,
        entries: Default::default(),
        commit: 0,
        beat: Default::default(),
    };
    let heartbeat = message(1, 2, 1, append(at(1, 1)));
    send(&three.cluster, &heartbeat).expect("it leads");
    let unsendable = |from, body, expected| unsendable(&three.cluster, (from, 1), body, expected);
    unsendable(2, append(Position::default()), "which it never led (5.2)");
    unsendable(1, append(at(1, 2)), "which is not in its log (5.3)");
}

/// A follower may acknowledge an index only if its entry there is durable and matches the leader's.
#[test]
fn a_follower_acknowledges_what_equals_the_log_of_the_leader() {
    let mut three = Three::new();
    three.elected();
    three.step(2, &[at(1, 1)], |now| now.log = vec![at(1, 1)]);
    let matched = |index| Body::AppendReply {
        beat: Default::default(),
        answer: AppendResult::Matched(index),
    };
    unsendable(
        &three.cluster,
        (2, 1),
        matched(1),
        "equals that log up to entry 0",
    );
    three.step(2, &[], |now| now.log_durable = 1);
    let first = message(2, 1, 1, matched(1));
    send(&three.cluster, &first).expect("the entry is durable");
    // Node 3 leads term 2 with a different entry at index 1. Node 2 still has the entry from term 1
    // there, so it must not acknowledge index 1 in term 2.
    three.succeeded(1);
    three.step(2, &[], vote(2, None));
    unsendable(
        &three.cluster,
        (2, 2),
        matched(1),
        "equals that log up to entry 0",
    );
    send(&three.cluster, &first).expect("a message of term 1 may leave late");
}

/// The committed entry 2 removes node 3. A snapshot that ends at entry 2 must therefore list only
/// nodes 1 and 2. A node that installs the snapshot, or restarts from it, must use those members.
#[test]
fn a_snapshot_has_the_members_as_of_its_last_entry() {
    let mut three = Three::new();
    three.elected();
    let both = vec![NodeId(1), NodeId(2)];
    three.step(1, &[], |now| now.log_durable = 1);
    three.step(2, &[at(1, 1)], |now| {
        (now.log, now.log_durable) = (vec![at(1, 1)], 1)
    });
    three.step(1, &[], |now| now.commit = 1);
    let change = |now: &mut TracedState| {
        (now.log, now.log_durable) = (vec![at(1, 2)], 2);
        now.voters = both.clone();
    };
    let removes = Mark {
        voters: Some(both.clone()),
        ..mark(at(1, 2))
    };
    for id in [1, 2] {
        let now = three.nodes.get_mut(&id).expect("it has started");
        change(now);
        let changed = three
            .cluster
            .step(NodeId(id), now, std::slice::from_ref(&removes));
        changed.unwrap_or_else(|why| panic!("{why}"));
    }
    three.step(1, &[], |now| now.commit = 2);
    let snapshot = |ids: &[NodeId]| {
        let head = SnapshotHead {
            last: at(1, 2),
            time: Default::default(),
            members: Members::voting(ids.iter().copied()),
            length: 0,
        };
        let chunk = Chunk {
            last: at(1, 2),
            head: Some(head),
            offset: 0,
            bytes: Default::default(),
        };
        let beat = Default::default();
        message(1, 3, 1, Body::InstallSnapshot { chunk, beat })
    };
    send(&three.cluster, &snapshot(&both)).expect("as in the log");
    let why = send(&three.cluster, &snapshot(&[NodeId(1)]));
    let why = why.expect_err("the log names two voters").why;
    assert!(why.contains("other members than the log did"), "{why}");
    let installs = |now: &mut TracedState| {
        vote(1, None)(now);
        (now.before, now.commit) = (at(1, 2), 2);
        now.log_durable = 2;
    };
    three.refused(
        3,
        "its log names [NodeId(1), NodeId(2)] (section 6)",
        installs,
    );
    three.step(3, &[], |now| {
        installs(now);
        now.voters = both.clone();
    });
    let forgets = TracedState {
        voters: blank().voters,
        ..three.nodes[&3].clone()
    };
    let started = three.cluster.start(NodeId(3), &forgets, &[]);
    let why = started.expect_err("the snapshot names two").why;
    assert!(why.contains("(section 6)"), "{why}");
}

/// In a single critical section, a follower may accept an entry from the leader of term 1 and then
/// enter term 2, whose leader lacks that entry.
#[test]
fn one_critical_section_may_accept_entries_and_then_enter_a_new_term() {
    let mut three = Three::new();
    three.elected();
    three.step(1, &[], |now| now.log_durable = 1);
    // Node 3, without the entry, is elected in term 2.
    three.step(3, &[], vote(1, None));
    three.step(3, &[], stand(3, 2));
    three.cluster.assume_vote(Term(2), NodeId(1), NodeId(3));
    three.step(3, &[], |now| now.role = RoleKind::Leader);
    let learns = |now: &mut TracedState| {
        vote(2, None)(now);
        now.log = vec![at(1, 1)];
    };
    let accepts = three.step(2, &[at(1, 1)], learns);
    let expected = [
        Action::UpdateTerm(Term(2)),
        Action::AcceptEntries(1),
        Action::Persist,
    ];
    assert_eq!(accepts, expected);
    // No leader had an entry of term 1 at index 2.
    three.refused(2, "which the leader of term 2 does not have", |now| {
        now.log = vec![at(1, 2)]
    });
}

#[test]
fn different_payloads_with_the_same_index_and_term_are_refused() {
    let mut three = Three::new();
    three.elected();
    let mut now = three.nodes[&2].clone();
    now.log = vec![at(1, 1)];
    let other = Mark {
        digest: 99,
        ..mark(at(1, 1))
    };
    let why = three
        .cluster
        .step(NodeId(2), &now, &[other])
        .expect_err("another payload");
    assert!(why.why.contains("identical up to it (5.3)"), "{why}");
}

#[test]
fn a_record_that_is_refused_leaves_nothing_behind() {
    let mut three = Three::new();
    let before = three.cluster.clone();
    let mut now = blank();
    stand(1, 1)(&mut now);
    now.role = RoleKind::Leader;
    now.log = vec![at(1, 1)];
    let record = Record {
        node: NodeId(1),
        thread: "election".into(),
        section: "count the votes".into(),
        now,
        entries: vec![mark(at(1, 1))],
    };
    assert!(three.cluster.record(&record).expect_err("no votes").missing);
    assert_eq!(three.cluster, before);
}

#[test]
fn logs_are_compared_by_their_terms() {
    let log = |ends: &[Position]| Log {
        before: Position::default(),
        ends: ends.to_vec(),
    };
    let long = log(&[at(1, 3), at(2, 5), at(4, 9)]);
    for (other, differs) in [
        (log(&[]), 1),
        (log(&[at(1, 3)]), 4),
        (log(&[at(1, 2), at(2, 5)]), 3),
        (log(&[at(1, 4)]), 4),
        (log(&[at(1, 3), at(2, 5), at(4, 9)]), 10),
        (log(&[at(1, 3), at(2, 6)]), 6),
    ] {
        // Compute the expected result naively, by comparing the terms at every index.
        let same = |index: &u64| long.term_at(*index) == other.term_at(*index);
        let by_hand = (1..=9.min(other.last().index)).find(|index| !same(index));
        assert_eq!(by_hand.unwrap_or(other.last().index + 1), differs);
        assert_eq!(long.differs_at(&other), differs, "{other:?}");
        assert_eq!(other.differs_at(&long), differs, "{other:?}");
    }
    assert_eq!(long.up_to(4).ends, [at(1, 3), at(2, 4)]);
    assert_eq!(
        (long.first_of(Term(2)), long.last_of(Term(2))),
        (Some(4), Some(5))
    );
}

/// Each Rust `Action`, except `Compact`, has an action of the same name in `Raft.tla`.
#[test]
fn the_rust_actions_exist_in_the_tla_specification() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("Raft.tla");
    let text = std::fs::read_to_string(path).expect("the TLA+");
    let next = text.split("Next ==").nth(1).expect("the actions");
    let next = next.split("Spec ==").next().expect("their end");
    for action in [
        Action::Timeout,
        Action::UpdateTerm(Term(1)),
        Action::GrantVote(NodeId(1)),
        Action::BecomeLeader,
        Action::ClientRequest(1),
        Action::AcceptEntries(1),
        Action::AdvanceCommit(1),
        Action::LearnCommit(1),
        Action::StepDown,
        Action::Persist,
        Action::Restart,
    ] {
        let name = trace::name(action);
        assert!(
            next.contains(&format!("{name}(n")),
            "{name} is no action of the TLA+"
        );
    }
}

/// Returns a cluster in which node 2 has one entry from term 1 and campaigns in term 2. Its new
/// term and vote are not yet durable, and its log is durable up to index `log_durable`.
fn stands_with_entry(log_durable: u64) -> Three {
    let mut three = Three::new();
    three.elected();
    three.step(2, &[at(1, 1)], |now| {
        (now.log, now.log_durable) = (vec![at(1, 1)], log_durable);
    });
    three.step(2, &[], |now| {
        stand(2, 2)(now);
        now.hard_state_durable = false;
    });
    three
}

#[test]
fn only_a_candidate_with_a_durable_log_gets_votes_before_its_own_is_durable() {
    stands_with_entry(0).refused(3, "which no node has on disk", vote(2, Some(2)));
    let mut three = stands_with_entry(1);
    three.step(3, &[], vote(2, Some(2)));
    three.step(1, &[], |now| {
        now.role = RoleKind::Follower;
        vote(2, Some(2))(now);
    });
    three.refused(2, "before its own vote is durable", |now| {
        now.role = RoleKind::Leader;
    });
}
