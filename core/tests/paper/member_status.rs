//! What the status, a read and a promotion report about a node that joins, is cut off, restarts or
//! is removed. Node 1 leads, and node 3 is the node in question.

use std::sync::Arc;

use biglock::lock::Monitor;
use biglock::node::{NodeState, NodeThreads, Responder};
use biglock::raft::{BadChange, Change, ChangeRefused, Raft};
use biglock::{Clock, MemoryStorage, NoLeader, NodeId, Outside, ReadError, Time};
use biglock_doubles::HookedTransport;
use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, append, protected};
use biglock_doubles::sweep::thin;

use crate::identity::{addressed, folder};
use crate::section_6_membership::{add, change, cluster_with, try_change};

const NODE: NodeId = NodeId(3);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Report {
    Follows,
    /// It knows no leader, and waits for one or campaigns.
    Waits,
    Removed,
}

/// The status of a node with this state. Checks that a read agrees with it.
fn report(raft: &Raft, now: Time) -> Report {
    let storage = Box::new(MemoryStorage::new());
    let state = NodeState::new(raft.clone(), storage, Box::new(()), 7);
    let monitor = Monitor::with_clock(state, Clock::manual());
    let outside = &mut Outside::caller();
    monitor.tick(outside, now);
    let node = NodeThreads::new(monitor, NODE, Arc::new(HookedTransport::unconnected()));
    let report = match node.status(outside).no_leader {
        None => Report::Follows,
        Some(NoLeader::Removed) => Report::Removed,
        Some(_) => Report::Waits,
    };
    match node.read(outside, Responder::promise().0) {
        Err(ReadError::Removed) => assert_eq!(report, Report::Removed),
        read => assert!(read.is_ok() && report != Report::Removed, "{read:?}"),
    }
    report
}

/// Runs the cluster until every timeout has passed.
fn wait(cluster: &mut Cluster) {
    cluster.run(HEARTBEAT / 20, cluster.now + MAX * 4, &[]);
}

fn commit(cluster: &mut Cluster, leader: u64, request: &Change) {
    change(cluster, leader, request);
    wait(cluster);
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    CutOff,
    Reconnects,
    Restarts,
    /// It restarts with a state machine on disk, so it still knows what is committed.
    Resumes,
    Compacts,
    IsRemoved,
}

impl Event {
    fn happen(self, cluster: &mut Cluster) {
        match self {
            Event::CutOff => cluster.cut = vec![3],
            Event::Reconnects => cluster.cut.clear(),
            Event::Restarts => cluster.restart(3),
            Event::Resumes => {
                let applied = cluster.raft(3).applied();
                cluster.restart(3);
                cluster.with_raft(3, |raft, _| raft.resume(applied, None));
            }
            Event::Compacts => _ = cluster.snapshot(3, 10),
            Event::IsRemoved => _ = change(cluster, 1, &Change::Remove(NODE)),
        }
        wait(cluster);
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    InitialVoter,
    JoinedVoter,
    Learner,
}

const KINDS: [Kind; 3] = [Kind::InitialVoter, Kind::JoinedVoter, Kind::Learner];

/// A cluster in which node 3 is a member of this kind, or no member.
fn start(kind: Option<Kind>, has_storage_ids: bool) -> Cluster {
    let joining = u64::from(kind != Some(Kind::InitialVoter));
    let mut cluster = cluster_with(3 - joining, joining, |settings| {
        protected(settings);
        (settings.max_payload, settings.keep_entries) = (256, 0);
    });
    if has_storage_ids {
        (1..=3).for_each(|id| cluster.restart_with(id, folder(10 * id)));
    }
    cluster.elect(1);
    wait(&mut cluster);
    if let Some(Kind::JoinedVoter | Kind::Learner) = kind {
        commit(&mut cluster, 1, &add(3));
    }
    if kind == Some(Kind::JoinedVoter) {
        commit(&mut cluster, 1, &Change::Promote(NODE));
    }
    cluster
}

#[test]
fn a_member_reports_only_a_real_removal() {
    use Event::{Compacts, CutOff, IsRemoved, Reconnects, Restarts, Resumes};
    use Report::{Follows, Removed, Waits};
    // One column for each of `KINDS`.
    let table: [(&[Event], [Report; 3]); 12] = [
        (&[], [Follows; 3]),
        (&[Restarts], [Follows; 3]),
        (&[CutOff], [Waits; 3]),
        (&[CutOff, Restarts], [Waits; 3]),
        (&[IsRemoved], [Removed; 3]),
        (&[Restarts, IsRemoved], [Removed; 3]),
        (&[IsRemoved, Compacts], [Removed; 3]),
        (&[IsRemoved, Resumes], [Removed; 3]),
        (&[Compacts, IsRemoved, Resumes], [Removed; 3]),
        // A learner never campaigns, so the voters never tell it.
        (&[IsRemoved, Restarts], [Removed, Removed, Waits]),
        (&[CutOff, IsRemoved, Reconnects], [Removed, Removed, Waits]),
        // On a node that joined, this looks like a snapshot from before its addition.
        (&[IsRemoved, Compacts, Restarts], [Removed, Waits, Waits]),
    ];
    for (events, expected) in table {
        for (kind, expected) in KINDS.into_iter().zip(expected) {
            for has_storage_ids in [false, true] {
                let cell = format!("{kind:?}, {events:?}, storage IDs: {has_storage_ids}");
                let mut cluster = start(Some(kind), has_storage_ids);
                events.iter().for_each(|event| event.happen(&mut cluster));
                assert_eq!(report(cluster.raft(3), cluster.now), expected, "{cell}");
                let refusal = match kind {
                    _ if events.contains(&IsRemoved) => Some(BadChange::NotAMember(NODE).into()),
                    Kind::Learner => events.contains(&CutOff).then_some(ChangeRefused::Silent),
                    _ => Some(BadChange::NoDifference(NODE).into()),
                };
                let promoted = try_change(&mut cluster, 1, &Change::Promote(NODE));
                assert_eq!(promoted.err(), refusal, "{cell}");
            }
        }
    }
}

/// It has not followed any leader since its restart.
#[test]
fn a_joined_leader_that_removes_itself_reports_it() {
    let mut cluster = start(Some(Kind::JoinedVoter), false);
    cluster.deliver_all();
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.elect(3);
    commit(&mut cluster, 3, &Change::Remove(NODE));
    assert_eq!(report(cluster.raft(3), cluster.now), Report::Removed);
}

/// The leader appends further entries, which node 3 never receives.
#[test]
fn a_member_that_restarts_during_its_removal_reports_it() {
    for kind in KINDS {
        for has_storage_ids in [false, true] {
            // Whether a heartbeat precedes the commit, and how many missing entries it reveals.
            for probe in [None, Some(0), Some(1)] {
                let mut cluster = start(Some(kind), has_storage_ids);
                cluster.stuck = Some(2);
                let removal = change(&mut cluster, 1, &Change::Remove(NODE));
                cluster.deliver_all();
                cluster.propose(1, b"later");
                cluster.deliver_without(&[3]);
                cluster.restart(3);
                let log = cluster.log(1);
                let mut send_heartbeat = |prev: u64, commit: u64| {
                    let mut body = append(&log[..prev as usize], &[], commit);
                    if has_storage_ids {
                        body = addressed(10, 30, body);
                    }
                    cluster.inject(3, 1, 1, body);
                };
                if let Some(missing) = probe {
                    send_heartbeat(removal + missing, removal - 1);
                }
                send_heartbeat(removal, removal + 1);
                Event::CutOff.happen(&mut cluster);
                // Otherwise it could be a new node that replays the removal of its predecessor.
                let can_know = has_storage_ids || kind == Kind::InitialVoter || probe == Some(0);
                assert_eq!(
                    report(cluster.raft(3), cluster.now) == Report::Removed,
                    can_know,
                    "{kind:?}, storage IDs: {has_storage_ids}, probe: {probe:?}"
                );
            }
        }
    }
}

/// How an empty node 3 joins.
#[derive(Clone, Copy, Debug)]
struct Join {
    /// The member that had the same ID before.
    predecessor: Option<Kind>,
    /// The leader has a snapshot from before (0) or after (1) the last membership change.
    snapshot: Option<u8>,
    has_storage_ids: bool,
}

impl Join {
    fn all() -> Vec<Join> {
        let mut all = Vec::new();
        for predecessor in [None, Some(Kind::JoinedVoter), Some(Kind::Learner)] {
            for snapshot in [None, Some(0), Some(1)] {
                all.extend([false, true].map(|has_storage_ids| Join {
                    predecessor,
                    snapshot,
                    has_storage_ids,
                }));
            }
        }
        all
    }

    /// The addition is committed, but node 3 has received nothing yet.
    fn begin(self) -> Cluster {
        let mut cluster = start(self.predecessor, self.has_storage_ids);
        cluster.cut = vec![3];
        let last_change = match self.predecessor {
            Some(_) => Change::Remove(NODE),
            None => Change::Demote(NodeId(2)),
        };
        for (step, request) in (0..).zip([last_change, add(3)]) {
            if self.snapshot == Some(step) {
                cluster.snapshot(1, 10);
            }
            // These commands put the changes into separate messages.
            let command = vec![0; cluster.raft(1).max_command()];
            cluster.propose(1, &command);
            cluster.propose(1, &command);
            commit(&mut cluster, 1, &request);
        }
        let empty = self.has_storage_ids.then(|| folder(31));
        cluster.restart_with(3, empty.unwrap_or_default());
        cluster
    }

    /// Whether node 3 can tell from its disk alone that a removal there is not its own.
    fn is_unambiguous(self) -> bool {
        let logs_registration = self.has_storage_ids && self.snapshot.is_none();
        self.predecessor.is_none() || self.snapshot == Some(1) || logs_registration
    }
}

/// Lets node 3 receive this many messages.
fn receive(cluster: &mut Cluster, mut count: usize) {
    while count > 0 {
        if cluster.wire.is_empty() {
            cluster.heartbeat(1);
        }
        let message = cluster.wire.remove(0);
        count -= usize::from(message.to == NODE);
        cluster.arrive(message);
    }
}

/// The join is interrupted after each number of messages, and then completed.
#[test]
fn a_joining_node_does_not_report_a_removal() {
    let mut wrong = Vec::new();
    for join in thin(Join::all(), 5) {
        for event in [Event::CutOff, Event::Restarts, Event::Resumes] {
            let has_joined = (0..50).any(|messages| {
                let cell = format!("{join:?}, {event:?} after {messages} messages");
                let mut cluster = join.begin();
                receive(&mut cluster, messages);
                let has_joined = cluster.end(3) == cluster.end(1);
                event.happen(&mut cluster);
                let can_know = event != Event::Resumes || join.is_unambiguous();
                if can_know && report(cluster.raft(3), cluster.now) != Report::Waits {
                    wrong.push(cell.clone());
                }
                let promoted = try_change(&mut cluster, 1, &Change::Promote(NODE));
                let Err(ChangeRefused::CatchingUp { .. } | ChangeRefused::Silent) = promoted else {
                    panic!("{cell}: {promoted:?}");
                };
                for (event, expected) in [
                    (Event::Reconnects, Report::Follows),
                    (Event::IsRemoved, Report::Removed),
                ] {
                    event.happen(&mut cluster);
                    assert_eq!(report(cluster.raft(3), cluster.now), expected, "{cell}");
                }
                has_joined
            });
            assert!(has_joined, "{join:?}");
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Node 3 receives one message after another, until it has the leader's whole log.
fn assert_joins_without_removal(cluster: &mut Cluster, cell: &str) {
    let has_joined = (0..100).any(|_| {
        receive(cluster, 1);
        assert!(!cluster.raft(3).is_removed(), "{cell}");
        cluster.end(3) == cluster.end(1)
    });
    assert!(has_joined, "{cell}");
}

/// A heartbeat during a snapshot transfer does not show how long the leader's log is.
#[test]
fn a_node_that_restarts_before_its_addition_is_committed_reports_no_removal() {
    for has_storage_ids in [false, true] {
        for messages in 0..6 {
            let mut cluster = start(None, has_storage_ids);
            cluster.snapshot(1, 1000);
            cluster.stuck = Some(2);
            change(&mut cluster, 1, &add(3));
            receive(&mut cluster, messages);
            cluster.restart(3);
            cluster.lose(|message| message.to == NODE);
            let cell = format!("storage IDs: {has_storage_ids}, after {messages} messages");
            assert_joins_without_removal(&mut cluster, &cell);
        }
    }
}

#[test]
fn an_empty_node_that_is_removed_and_added_again_reports_no_removal() {
    for has_storage_ids in [false, true] {
        let mut cluster = start(None, has_storage_ids);
        change(&mut cluster, 1, &add(3));
        receive(&mut cluster, 1);
        assert_eq!((cluster.leader(3), cluster.end(3)), (Some(1), 0));
        Event::CutOff.happen(&mut cluster);
        Event::IsRemoved.happen(&mut cluster);
        cluster.snapshot(1, 10);
        commit(&mut cluster, 1, &add(3));
        assert_joins_without_removal(&mut cluster, &format!("storage IDs: {has_storage_ids}"));
    }
}

/// The node replays its former removal, from the log or from a snapshot, before its new addition.
#[test]
fn a_member_that_returns_with_its_old_log_reports_only_its_next_removal() {
    let mut wrong = Vec::new();
    for kind in KINDS {
        for bits in 0..16 {
            let [has_storage_ids, misses_removal, has_snapshot, has_late_copy] =
                [1, 2, 4, 8].map(|it| bits & it > 0);
            let cell = format!(
                "{kind:?}, storage IDs: {has_storage_ids}, misses its removal: {misses_removal}, \
                 snapshot: {has_snapshot}, late copy: {has_late_copy}"
            );
            let mut cluster = start(Some(kind), has_storage_ids);
            let old_heartbeat = cluster.sent.iter().rfind(|message| message.to == NODE);
            let late_copy = old_heartbeat.filter(|_| has_late_copy).cloned();
            if misses_removal {
                Event::CutOff.happen(&mut cluster);
            }
            Event::IsRemoved.happen(&mut cluster);
            cluster.cut = vec![3];
            // These commands put the removal and the addition into separate messages.
            let command = vec![0; cluster.raft(1).max_command()];
            (0..3).for_each(|_| _ = cluster.propose(1, &command));
            wait(&mut cluster);
            if has_snapshot {
                cluster.snapshot(1, 10);
            }
            commit(&mut cluster, 1, &add(3));
            cluster.restart(3);

            let mut is_reported = false;
            let has_joined = (0..100).any(|_| {
                receive(&mut cluster, 1);
                is_reported |= cluster.raft(3).is_removed();
                // The node trusts its first AppendEntries, so the copy must arrive after that.
                if let Some(copy) = &late_copy
                    && cluster.leader(3).is_some()
                {
                    cluster.arrive(copy.clone());
                    is_reported |= cluster.raft(3).is_removed();
                }
                cluster.end(3) == cluster.end(1)
            });
            assert!(has_joined, "{cell}");
            Event::Reconnects.happen(&mut cluster);
            Event::IsRemoved.happen(&mut cluster);
            assert_eq!(
                report(cluster.raft(3), cluster.now),
                Report::Removed,
                "{cell}"
            );
            wrong.extend(is_reported.then_some(cell));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Like a returning member, this node restarts behind the leader. But its removal is still to come.
#[test]
fn a_member_that_is_removed_while_it_catches_up_reports_it() {
    for kind in KINDS {
        for has_storage_ids in [false, true] {
            let mut cluster = start(Some(kind), has_storage_ids);
            cluster.stuck = Some(2);
            cluster.propose(1, b"missed");
            change(&mut cluster, 1, &Change::Remove(NODE));
            cluster.deliver_without(&[3]);
            cluster.restart(3);
            cluster.heartbeat(1);
            cluster.deliver_all();
            assert!(!cluster.raft(3).is_removed(), "{kind:?}");
            cluster.release(2);
            cluster.deliver_all();
            assert!(cluster.raft(3).is_removed(), "{kind:?}");
        }
    }
}

/// The node has heard no leader since its restart. The entry with its removal and the leader's last
/// heartbeat arrive in any order, and may be duplicated.
#[test]
fn reordered_messages_do_not_hide_a_committed_removal() {
    let mut wrong = Vec::new();
    for kind in KINDS {
        for bits in 0..16 {
            let order = [0, 1, 2, 3].map(|place| (bits >> place) & 1);
            let mut cluster = start(Some(kind), true);
            cluster.deliver_all();
            cluster.restart(3);
            cluster.sent.clear();
            let removal = change(&mut cluster, 1, &Change::Remove(NODE));
            cluster.deliver_without(&[3]);
            let mut sent = std::mem::take(&mut cluster.sent);
            sent.retain(|message| message.to == NODE);
            let messages = [&sent[0], &sent[sent.len() - 1]];
            for number in order {
                cluster.arrive(messages[number].clone());
            }
            if cluster.raft(3).is_removed() != (cluster.commit(3) >= removal) {
                wrong.push((kind, order));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// A learner that never started gets `CatchingUp`, although waiting does not help it.
#[test]
fn a_rejected_promotion_names_the_remedy_and_the_risk_of_forcing_it() {
    let mut never_started = start(None, false);
    Event::CutOff.happen(&mut never_started);
    commit(&mut never_started, 1, &add(3));
    let mut cut_off = start(Some(Kind::Learner), false);
    Event::CutOff.happen(&mut cut_off);
    for (mut cluster, remedy) in [(never_started, "is running"), (cut_off, "start it")] {
        let promoted = try_change(&mut cluster, 1, &Change::Promote(NODE));
        let text = promoted.unwrap_err().to_string();
        assert!(text.contains(remedy), "{text}");
        assert!(text.ends_with("risk of stopping the cluster"), "{text}");
    }
}
