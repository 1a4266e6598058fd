//! Simulates an operator's mistakes in starting nodes, which must not lose a committed entry.
//!
//! Each mistake happens at the worst time: the members that have the latest entries are down, and
//! the wrong nodes form a majority with those that lag. The simulator's usual checks then catch any
//! leader that lacks a committed entry. Afterwards the operator corrects the mistake, and the
//! cluster must serve again.
//!
//! The test stays within the documented limits. One member always keeps its data, and copies are
//! used only with pre-vote.

use biglock::NodeId;
use biglock::raft::{Change, Members};

use super::faults::Fault;
use super::recovery::settled;
use super::{Focus, HEARTBEAT, Swarm, TIMEOUT};
use crate::goals::{Goals, Reached};
use crate::{Disk, Sim};

/// What a member is started with in place of its data.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mistake {
    /// An empty storage, and the flags of its first start.
    Wiped,
    /// An empty storage as a joining node, under the same ID.
    Joining,
    /// A copy of its storage that lacks the latest entries.
    OldCopy,
}

pub(super) fn run(seed: u64) -> Goals {
    let mut swarm = Swarm::new(seed, Focus::WrongStarts);
    let initial_members = swarm.committed_members();
    if swarm.one_in(2) {
        swarm.start_with_another_list(&initial_members);
    }
    swarm.sim.context.checks.has_old_images = true;
    swarm.add_clients();
    for _ in 0..3 {
        swarm.cause_faults(2);
        if swarm.settle() {
            swarm.start_without_data(&initial_members);
        }
    }
    if swarm.shared.pre_vote && swarm.settle() {
        swarm.move_carelessly(&initial_members);
    }
    if swarm.settle() {
        swarm.promote_an_absent_node();
        let id = swarm.any_node();
        swarm.cause(Fault::Replace, id);
    }
    swarm.finish()
}

impl Swarm {
    /// Repairs the faults, and returns whether all members have caught up with a leader.
    pub(super) fn settle(&mut self) -> bool {
        self.repair();
        self.sim
            .run_until(TIMEOUT * 8, |sim| settled(sim).is_some())
    }

    /// Restarts a node with this disk and these initial members.
    pub(super) fn restart_with(&mut self, id: NodeId, disk: Disk, members: &Members) {
        self.sim.crash(id);
        self.replace_disk(id, disk);
        self.machine(id).settings.members = members.clone();
        self.start(id);
    }

    /// Gives one initial member a longer or shorter list, or starts it as a joining node. No
    /// election may begin until its list is corrected.
    fn start_with_another_list(&mut self, initial_members: &Members) {
        let mut ids = Vec::from_iter(initial_members.ids());
        self.sim.random().shuffle(&mut ids);
        let lists = [
            Members::voting(self.sim.ids()),
            Members::voting(ids[..ids.len() - 1].iter().copied()),
            Members::default(),
        ];
        let (id, list, disk) = (ids[0], self.choose(&lists), self.new_disk());
        (self.sim).act(format!("server {} starts with the members [{list}]", id.0));
        self.restart_with(id, disk, &list);
        self.work_for(TIMEOUT * 4);
        assert!(
            self.sim.ids().all(|id| self.sim.term(id).0 == 0),
            "an election begins although the initial members disagree"
        );
        self.sim.context.reaches(Reached::DifferingLists, true);
        let disk = self.new_disk();
        self.restart_with(id, disk, initial_members);
    }

    /// Commits entries that some members miss. Then starts those members together with nodes that
    /// have lost these entries.
    fn start_without_data(&mut self, initial_members: &Members) {
        let mut ids = Vec::from_iter(initial_members.ids());
        self.sim.random().shuffle(&mut ids);
        let spare = ids.len() - initial_members.majority();
        let (lagging, others) = ids.split_at(self.choose(&[spare, spare, 0]));
        let (wrong, intact) = others.split_at(initial_members.majority() - lagging.len());
        let copies = Vec::from_iter(wrong.iter().map(|&id| self.sim.disk(id).file_copy()));
        if !self.commit_without(lagging, intact[0]) {
            return;
        }
        let mistake = match self.choose(&[Mistake::Wiped, Mistake::Joining, Mistake::OldCopy]) {
            Mistake::OldCopy if !self.shared.pre_vote => Mistake::Wiped,
            mistake => mistake,
        };
        let originals = Vec::from_iter(wrong.iter().map(|&id| self.sim.disk(id).clone()));
        for (&id, copy) in wrong.iter().zip(copies) {
            let (disk, members, goal) = match mistake {
                Mistake::Wiped => (
                    self.new_disk(),
                    initial_members,
                    Reached::WipedInitialMember,
                ),
                Mistake::Joining => (
                    self.new_disk(),
                    &Members::default(),
                    Reached::EmptyJoinerWithUsedId,
                ),
                Mistake::OldCopy => (copy, initial_members, Reached::OldCopy),
            };
            self.restart_with(id, disk, members);
            self.sim.context.reaches(goal, true);
        }
        lagging.iter().for_each(|&id| self.start(id));
        self.work_for(TIMEOUT * 3);
        match mistake {
            Mistake::OldCopy => return self.expect_confirmed_copies(wrong),
            Mistake::Wiped => {
                intact.iter().for_each(|&id| self.start(id));
                self.work_for(TIMEOUT * 3);
            }
            // Without a registered identity, a leader would take the node for its predecessor and
            // send it entries. The original storage could then not return.
            Mistake::Joining => {}
        }
        for (&id, original) in wrong.iter().zip(originals) {
            self.restart_with(id, original, initial_members);
        }
    }

    /// Restarts a follower on a copy that lacks entries which its leader has counted. The follower
    /// must catch up. If the leader crashes before that, the copy must not elect another one.
    fn move_carelessly(&mut self, initial_members: &Members) {
        let leader = self.any_leader();
        let mut ids = Vec::from_iter(initial_members.ids().filter(|&id| id != leader));
        self.sim.random().shuffle(&mut ids);
        let (id, lagging) = (
            ids[0],
            &ids[1..=initial_members.len() - initial_members.majority()],
        );
        let (copy, term) = (self.sim.disk(id).file_copy(), self.sim.term(leader));
        lagging.iter().for_each(|&id| self.sim.crash(id));
        self.work_for(TIMEOUT / 2);
        self.restart_with(id, copy, initial_members);
        if self.one_in(2) {
            let pause = self.pause(&[20, 40, 80]);
            self.sim.run_for(pause);
            self.sim.crash(leader);
            lagging.iter().for_each(|&id| self.start(id));
            self.work_for(TIMEOUT * 3);
        }
        self.expect_confirmed_copies(&[id]);
        let has_stayed = settled(&self.sim).is_some_and(|raft| raft.term() == term);
        (self.sim.context).reaches(Reached::CopyCaughtUpWithItsLeader, has_stayed);
    }

    /// Commits new entries while the nodes `lagging` are down, and then crashes all nodes. Returns
    /// whether that has worked, and `intact` has stored every committed entry.
    pub(super) fn commit_without(&mut self, lagging: &[NodeId], intact: NodeId) -> bool {
        lagging.iter().for_each(|&id| self.sim.crash(id));
        let before = self.sim.last_committed();
        self.sim
            .run_until(TIMEOUT * 3, |sim| sim.leader().is_some());
        let leader = self.any_leader();
        self.append_small_commands(leader, &[1, 4]);
        self.sim.run_for(HEARTBEAT * 3);
        self.ids().into_iter().for_each(|id| self.sim.crash(id));
        let committed = self.sim.last_committed();
        committed > before && self.has_stored(intact, committed)
    }

    /// Starts all members, and checks that the copies among them are confirmed once they have
    /// caught up.
    fn expect_confirmed_copies(&mut self, copies: &[NodeId]) {
        if !self.settle() {
            return;
        }
        for &id in copies {
            // After a snapshot, only the next AppendEntries shows that the node has all commits.
            let is_confirmed = |sim: &Sim| !sim.disk(id).inspect(|stored| stored.is_copy);
            assert!(
                self.sim.run_until(TIMEOUT * 2, is_confirmed),
                "{id} has caught up, and its storage still counts as a copy"
            );
        }
        self.sim.context.reaches(Reached::CopyCaughtUp, true);
    }

    /// Checks that not even force promotes a learner that has never stored an entry.
    fn promote_an_absent_node(&mut self) {
        let (leader, id) = (self.any_leader(), self.sim.ids().max().expect("a spare"));
        self.sim.crash(id);
        let address = String::new();
        self.change(Change::AddLearner { id, address });
        self.sim.run_for(HEARTBEAT * 3);
        let promotion = Change::Promote(id);
        let begun = self.with_raft(leader, |raft, at| raft.force_change(at, &promotion).is_ok());
        assert!(begun != Some(true), "{id} is promoted without any entry");
        self.start(id);
    }
}
