//! A joining node replays old configurations. If it reuses a node ID, it must not act as the voter
//! that had this ID. Once it is really promoted, it must campaign and vote like any other voter.

use std::time::Duration;

use biglock::raft::{
    Body, Change, ClusterId, ExpectedIdentity, Members, Payload, Registry, StorageId,
};
use biglock::{Entry, NodeId, Position, Stored, Term, Time};
use biglock_doubles::cluster::{
    Cluster, HEARTBEAT, MAX, MIN, Server, append, command, granted, grants, protected,
    request_vote_with, settings,
};

use crate::identity::folder;

const JOINER: u64 = 3;
const DIRECTORY: u64 = 31;

/// The indexes of the `history` at which the predecessor leaves, and at which the joiner is added
/// and promoted.
const REMOVED: u64 = 6;
const ADDED: u64 = 7;
const PROMOTED: u64 = 9;

/// The inputs that decide what the joiner can know about its predecessor.
#[derive(Clone, Copy, Debug)]
struct Case {
    predecessor_is_initial: bool,
    has_identity: bool,
    has_registry: bool,
}

fn cases() -> impl Iterator<Item = Case> {
    (0..8).map(|bits| Case {
        predecessor_is_initial: bits & 1 > 0,
        has_identity: bits & 2 > 0,
        has_registry: bits & 4 > 0,
    })
}

fn at(index: u64) -> Position {
    let term = Term(index.min(1));
    Position { term, index }
}

impl Case {
    fn registry(self, directory: u64) -> Registry {
        let directory = self.has_identity.then_some(StorageId(directory));
        Registry {
            cluster: ClusterId(10),
            folders: [(NodeId(JOINER), directory)].into(),
        }
    }

    /// The leader's log. The predecessor is registered only after it has become a voter.
    fn history(self) -> Vec<Entry> {
        let voter = Members::voting([1, 2, JOINER].map(NodeId));
        let after = |change| Payload::Members(voter.with(&change).unwrap());
        let learner = after(Change::Demote(NodeId(JOINER)));
        let absent = after(Change::Remove(NodeId(JOINER)));
        let voter = Payload::Members(voter);
        let only_if = |occurs, payload| if occurs { payload } else { command(b"") };
        let registered = |directory| Payload::Registry(self.registry(directory).into());
        let payloads = [
            Payload::Noop,
            only_if(!self.predecessor_is_initial, learner.clone()),
            voter.clone(),
            command(b""),
            only_if(self.has_registry, registered(30)),
            absent,
            learner,
            only_if(self.has_registry, registered(DIRECTORY)),
            voter,
        ];
        let (term, time) = (Term(1), Time::ZERO);
        Vec::from(payloads.map(|payload| Entry {
            term,
            time,
            payload,
        }))
    }

    /// The joiner, after a leader with this commit index has sent it the entries up to `end`.
    fn joiner(self, end: u64, commit: u64) -> Cluster {
        let identity = folder(DIRECTORY).identity.filter(|_| self.has_identity);
        let disk = Stored::default().with_identity(identity);
        let server = Server::new(settings(JOINER, 0), Time::ZERO, disk);
        let mut cluster = Cluster::from_parts(Time::ZERO, vec![], [(JOINER, server)].into());
        let request = Body::AppendEntries {
            prev: at(0),
            entries: self.history()[..end as usize].to_vec().into(),
            commit,
            beat: Default::default(),
        };
        cluster.inject(JOINER, 1, 1, request);
        assert_eq!(cluster.end(JOINER), end);
        cluster
    }
}

fn campaigns(cluster: &Cluster) -> bool {
    cluster.raft(JOINER).election_deadline().is_some()
}

/// Whether the joiner votes for a candidate whose log ends at `last`, and which does not know the
/// joiner's data directory.
fn votes_for(cluster: &mut Cluster, last: Position) -> bool {
    let to = ExpectedIdentity {
        cluster: Some(ClusterId(10)),
        folder: None,
    };
    let (request, term) = (Box::new(request_vote_with(last)), cluster.term(JOINER) + 1);
    let replies = cluster.inject(JOINER, 2, term, Body::Addressed { to, request });
    grants(replies[0].body.inner())
}

#[test]
fn a_joiner_that_has_heard_a_leader_does_not_act_in_an_old_configuration() {
    for case in cases() {
        for end in 0..REMOVED {
            let mut cluster = case.joiner(end, REMOVED);
            assert!(!campaigns(&cluster), "{case:?}, up to {end}");
            assert!(
                !votes_for(&mut cluster, at(REMOVED - 1)),
                "{case:?}, up to {end}"
            );
            assert!(
                votes_for(&mut cluster, at(REMOVED)),
                "{case:?}, up to {end}"
            );
        }
    }
}

#[test]
fn a_restarted_joiner_does_not_campaign_as_an_initial_member() {
    for case in cases().filter(|case| case.predecessor_is_initial) {
        for end in 0..REMOVED {
            let mut cluster = case.joiner(end, ADDED);
            cluster.restart(JOINER);
            assert!(!campaigns(&cluster), "{case:?}, up to {end}");
        }
    }
}

/// A crash of release 0.3.8 can leave a data directory in this state.
#[test]
fn a_registry_that_is_ahead_of_the_log_does_not_make_a_joiner_a_voter() {
    for case in cases().filter(|case| case.has_identity && case.has_registry) {
        for end in 0..REMOVED {
            let caught_up = case.joiner(ADDED + 1, ADDED + 1);
            let identity = caught_up.stored(JOINER).identity.clone();
            let mut cluster = case.joiner(end, ADDED);
            let torn = cluster.stored(JOINER).clone().with_identity(identity);
            cluster.restart_with(JOINER, torn);
            assert!(!campaigns(&cluster), "{case:?}, up to {end}");
            assert!(!votes_for(&mut cluster, at(end)), "{case:?}, up to {end}");
            assert!(
                votes_for(&mut cluster, at(ADDED + 1)),
                "{case:?}, up to {end}"
            );
        }
    }
}

#[test]
fn a_promoted_joiner_campaigns_and_votes() {
    for case in cases() {
        for commit in ADDED..=PROMOTED {
            for (compacts, restarts) in [(false, false), (false, true), (true, false), (true, true)]
            {
                let mut cluster = case.joiner(PROMOTED, commit);
                if compacts {
                    cluster.snapshot(JOINER, 1);
                }
                if restarts {
                    cluster.restart(JOINER);
                    // Any step restores the snapshot.
                    cluster.with_raft(JOINER, |_, _| ());
                }
                let inputs = (case, commit, compacts, restarts);
                assert!(campaigns(&cluster), "{inputs:?}");
                assert!(votes_for(&mut cluster, at(PROMOTED)), "{inputs:?}");
            }
        }
    }
}

#[test]
fn a_stray_commit_index_does_not_block_the_elections_of_later_terms() {
    for case in cases() {
        let mut cluster = case.joiner(0, 0);
        cluster.inject(JOINER, 1, 1, append(&[], &[], 1_000));
        let (term, index) = (Term(2), 5);
        assert!(
            votes_for(&mut cluster, Position { term, index }),
            "{case:?}"
        );
    }
}

/// A new leader's commit index can be outdated until it has committed an entry of its own term.
#[test]
fn an_initial_member_started_as_joining_campaigns_once_it_has_caught_up() {
    for case in cases().filter(|case| case.predecessor_is_initial) {
        let mut cluster = case.joiner(4, 0);
        cluster.restart(JOINER);
        cluster.inject(JOINER, 2, 2, append(&[1; 4], &[], 4));
        assert!(!campaigns(&cluster), "{case:?}");
        cluster.inject(JOINER, 2, 2, append(&[1; 4], &[2], 5));
        assert!(campaigns(&cluster), "{case:?}");
    }
}

/// Such requests were sent to the predecessor, and were delayed in the network.
#[test]
fn an_outdated_request_does_not_end_the_guards() {
    for case in cases() {
        let mut before_any_members = case.joiner(1, 1);
        let request = Body::AppendEntries {
            prev: at(1),
            entries: case.history()[1..4].to_vec().into(),
            commit: ADDED,
            beat: Default::default(),
        };
        before_any_members.inject(JOINER, 1, 1, request);
        assert!(!campaigns(&before_any_members), "{case:?}");

        let mut overtaken = case.joiner(4, ADDED);
        overtaken.inject(JOINER, 1, 1, append(&[1; 4], &[], 4));
        assert!(!campaigns(&overtaken), "{case:?}");
    }
}

#[test]
fn resuming_a_state_machine_does_not_end_the_guards() {
    for case in cases() {
        let mut cluster = case.joiner(4, ADDED);
        cluster.restart(JOINER);
        cluster.with_raft(JOINER, |raft, _| raft.resume(4, None));
        cluster.inject(JOINER, 1, 1, append(&[1; 4], &[], ADDED));
        assert!(!campaigns(&cluster), "{case:?}");
    }
}

#[test]
fn a_restarted_joiner_that_has_led_has_caught_up() {
    for case in cases().filter(|case| !case.has_registry) {
        let mut cluster = case.joiner(PROMOTED, PROMOTED);
        cluster.restart(JOINER);
        cluster.time_out(JOINER);
        cluster.inject(JOINER, 2, 2, granted());
        assert_eq!(cluster.leaders(), [JOINER]);
        cluster.inject(JOINER, 1, 3, append(&[3; 20], &[], 20));
        assert!(campaigns(&cluster), "{case:?}");
    }
}

/// How a promoted joiner has caught up since its latest start.
#[derive(Clone, Copy, Debug)]
enum CatchUp {
    WhileJoining,
    Heartbeat,
    /// Its snapshot covers the whole log, so the heartbeat does not raise its commit index.
    HeartbeatAfterCompaction,
    /// It has all committed entries, but rejects the heartbeat for lack of an uncommitted one.
    RejectedHeartbeat,
    Entries,
    Snapshot,
}

const CATCH_UPS: [CatchUp; 6] = [
    CatchUp::WhileJoining,
    CatchUp::Heartbeat,
    CatchUp::HeartbeatAfterCompaction,
    CatchUp::RejectedHeartbeat,
    CatchUp::Entries,
    CatchUp::Snapshot,
];

const DELAY: Duration = Duration::from_millis(1);

fn propose_change(cluster: &mut Cluster, change: &Change) {
    let begun = cluster.with_raft(1, |raft, at| raft.change_members(at, change));
    begun.unwrap();
}

fn send_heartbeats(cluster: &mut Cluster) {
    cluster.heartbeat(1);
    cluster.deliver_all();
}

/// Node 1 leads three voters without storage identities. The third has joined under a new ID.
fn with_joined_voter(catch_up: CatchUp) -> Cluster {
    let mut cluster = Cluster::with(3, |settings| {
        protected(settings);
        settings.keep_entries = 0;
        settings.members = match settings.id.0 {
            JOINER => Members::default(),
            _ => Members::voting([1, 2].map(NodeId)),
        };
    });
    cluster.elect(1);
    let (id, address) = (NodeId(JOINER), String::new());
    for change in [Change::AddLearner { id, address }, Change::Promote(id)] {
        propose_change(&mut cluster, &change);
        (0..3).for_each(|_| send_heartbeats(&mut cluster));
    }
    match catch_up {
        CatchUp::WhileJoining => return cluster,
        CatchUp::Heartbeat => {}
        CatchUp::HeartbeatAfterCompaction => _ = cluster.snapshot(JOINER, 1),
        CatchUp::RejectedHeartbeat => {
            cluster.restart(JOINER);
            cluster.propose(1, b"missed");
            cluster.lose(|message| message.to == id);
            cluster.heartbeat(1);
            cluster.deliver(1, JOINER);
            cluster.deliver_without(&[JOINER]);
            return cluster;
        }
        CatchUp::Entries | CatchUp::Snapshot => {
            cluster.propose(1, b"missed");
            cluster.deliver_without(&[JOINER]);
            if matches!(catch_up, CatchUp::Snapshot) {
                cluster.snapshot(1, 1);
            }
        }
    }
    cluster.restart(JOINER);
    send_heartbeats(&mut cluster);
    assert_eq!(cluster.commit(JOINER), cluster.end(1), "{catch_up:?}");
    cluster
}

#[test]
fn a_joined_voter_that_misses_an_entry_does_not_delay_the_failover() {
    for catch_up in CATCH_UPS {
        let mut cluster = with_joined_voter(catch_up);
        for id in [2, JOINER] {
            cluster.with_raft(id, |raft, _| raft.allow_process_checks());
        }
        cluster.propose(1, b"lost");
        cluster.deliver_without(&[JOINER]);
        cluster.heartbeat(1);
        cluster.run(DELAY, cluster.now + (MIN - HEARTBEAT), &[1]);
        assert_eq!(cluster.leader(JOINER), Some(2), "{catch_up:?}");
    }
}

#[test]
fn a_joined_voter_that_misses_its_removal_learns_of_it_from_the_voters() {
    for catch_up in CATCH_UPS {
        let mut cluster = with_joined_voter(catch_up);
        propose_change(&mut cluster, &Change::Remove(NodeId(JOINER)));
        cluster.lose(|message| message.to == NodeId(JOINER));
        cluster.run(DELAY, cluster.now + MAX * 5, &[]);
        assert!(cluster.end(JOINER) < cluster.commit(1), "{catch_up:?}");
        assert!(cluster.raft(JOINER).is_removed(), "{catch_up:?}");
    }
}
