//! Chooses and injects the faults of a swarm test, including the commands of a simulated operator.

use biglock::raft::{Change, Members, Raft};
use biglock::{Message, NodeId};

use super::disks::FOR_EVER;
use super::{Focus, HEARTBEAT, Swarm, TIMEOUT};
use crate::callers::Call;
use crate::goals::Reached;
use crate::{Event, LinkFaults, Sim, between};

#[derive(Clone, Copy)]
pub(super) enum Fault {
    Crash,
    Restart,
    RestartDuringSnapshot,
    ShutDown,
    Isolate,
    CutLink,
    BadLinks,
    StallDisk,
    FailDisk,
    FillDisks,
    Degrade,
    Snapshot,
    Transfer,
    ChangeMembers,
    Replace,
    Outage,
    Replay,
    Diverge,
    PartialPartition,
    HangDisk,
    HangFiles,
    SlowDisks,
    WrongChecks,
    Backup,
    Misdirect,
    ForeignDirectory,
    ClockJump,
    EarlyCampaign,
    AnyChange,
    Pause,
    AfterRoleChange,
    CrashPoint,
    Corrupt,
    Repair,
}

impl Fault {
    pub(super) fn needs_another_cluster(self) -> bool {
        matches!(self, Fault::Misdirect | Fault::ForeignDirectory)
    }
}

impl Swarm {
    /// Chooses the random subset of fault kinds that this run uses.
    pub(super) fn draw_faults(&mut self) {
        use Fault::*;
        let mut kinds = vec![
            Crash,
            Restart,
            ShutDown,
            Isolate,
            CutLink,
            BadLinks,
            StallDisk,
            FailDisk,
            FillDisks,
            Degrade,
            Snapshot,
            Transfer,
            ChangeMembers,
            Replace,
            Outage,
            Replay,
            Diverge,
            PartialPartition,
            HangDisk,
            HangFiles,
            SlowDisks,
            WrongChecks,
            Backup,
            Misdirect,
            ForeignDirectory,
            Pause,
            AfterRoleChange,
        ];
        if self.focus == Focus::RealDisks {
            // Drop `Degrade`, because `Corrupt` takes its place on real disks. Also drop about half
            // of the other kinds, so that the disk faults added below are picked more often.
            kinds.retain(|kind| !matches!(kind, Degrade) && self.one_in(2));
        }
        if matches!(self.focus, Focus::WrongStarts | Focus::OldImages) {
            // These tests need their initial members, and the data directories that they give them.
            kinds.retain(|kind| {
                !matches!(kind, ChangeMembers | Replace | Diverge | ForeignDirectory)
            });
        }
        kinds.retain(|_| self.focus != Focus::Schedules && self.one_in(3));
        kinds.extend(match self.focus {
            Focus::Nothing | Focus::TwoClusters => &[Isolate][..],
            Focus::Leases => &[BadLinks, CutLink, Transfer, Pause, AfterRoleChange],
            Focus::RealDisks => &[
                Restart,
                CrashPoint,
                CrashPoint,
                CrashPoint,
                Corrupt,
                Corrupt,
                Diverge,
                Diverge,
                FailDisk,
                FillDisks,
                RestartDuringSnapshot,
                ChangeMembers,
            ],
            Focus::DivergedLogs | Focus::WrongStarts | Focus::OldImages => &[Restart, Transfer],
            Focus::Snapshots => &[
                Isolate,
                Snapshot,
                BadLinks,
                RestartDuringSnapshot,
                RestartDuringSnapshot,
            ],
            Focus::StatesOnDisk => &[Crash, Restart, Isolate, Snapshot, StallDisk],
            Focus::Disks => &[Degrade, Degrade, Isolate, Snapshot],
            Focus::Replacements => &[Replace, Replace, ChangeMembers, ChangeMembers, Snapshot],
            Focus::Growth => &[Crash, Restart, Transfer],
            Focus::Schedules => &[
                Restart,
                Isolate,
                BadLinks,
                Replay,
                Snapshot,
                Transfer,
                StallDisk,
                ClockJump,
                EarlyCampaign,
                EarlyCampaign,
                AnyChange,
                AnyChange,
            ],
        });
        kinds.extend(vec![Repair; 1 + kinds.len() / 3]);
        self.kinds = kinds;
    }

    /// Causes this many faults under load.
    pub(super) fn cause_faults(&mut self, many: usize) {
        let kinds = self.kinds.clone();
        for _ in 0..many {
            let (fault, leader, any) = (self.choose(&kinds), self.any_leader(), self.any_node());
            let id = self.choose(&[leader, any, any]);
            self.cause(fault, id);
            self.sim.check_lease(leader);
            self.sim.check_leader(any);
            let time = self.pause(&[5, 100, 300]);
            self.work_for(time);
            self.check_reports();
        }
    }

    pub(super) fn cause(&mut self, fault: Fault, id: NodeId) {
        match fault {
            Fault::Crash => self.sim.crash(id),
            Fault::Restart => {
                self.sim.crash(id);
                self.start(id);
            }
            Fault::RestartDuringSnapshot => {
                if !self.sim.leads(id) {
                    self.sim.crash(id);
                    self.compact_leaders_log();
                }
                self.repair();
                let receiver = |sim: &Sim| {
                    sim.ids().find(|&id| {
                        let progress = sim.raft(id).and_then(Raft::snapshot_received);
                        progress.is_some_and(|partial| partial.received > 0)
                    })
                };
                self.sim
                    .run_until(HEARTBEAT * 6, |sim| receiver(sim).is_some());
                if let Some(receiver) = receiver(&self.sim) {
                    if self.one_in(3) {
                        self.work_for(HEARTBEAT / 4);
                    }
                    let id = self.choose(&[receiver, receiver, id]);
                    self.cause(Fault::Restart, id);
                }
            }
            Fault::ShutDown => {
                if self.with_raft(id, Raft::transfer_to_any) == Some(true) {
                    self.work_for(HEARTBEAT);
                }
                self.sim.shut_down(id);
            }
            Fault::Isolate => self.isolate(id),
            Fault::CutLink => {
                let other = self.any_node();
                let (from, to) = self.choose(&[(id, other), (other, id)]);
                self.sim.network().cut(from, to);
            }
            Fault::BadLinks => self.change_links(id),
            Fault::StallDisk => {
                let time = self.choose(&[HEARTBEAT * 2, TIMEOUT, TIMEOUT * 4]);
                self.stall(id, time / self.focus.speed());
            }
            Fault::FailDisk => self.sim.disk(id).change(|disk| disk.fails = true),
            Fault::FillDisks => self.fill_disks(id),
            Fault::Degrade => self.degrade(id, TIMEOUT * 6),
            Fault::Snapshot => drop(self.call(id, Call::Snapshot)),
            Fault::Transfer => {
                let leader = self.any_leader();
                self.transfer(leader, id);
            }
            Fault::ChangeMembers => self.change_role(id),
            Fault::Replace => self.replace(id),
            // Disconnect all nodes from each other for long enough that every call times out.
            Fault::Outage if self.one_in(3) => {
                self.sim.partition(&[]);
                self.work_for(HEARTBEAT * 3);
                self.sim.run_for(TIMEOUT * 9);
                self.sim.heal();
            }
            Fault::Outage => {}
            Fault::Replay => self.replay(id),
            Fault::Diverge => self.diverge(),
            Fault::PartialPartition => self.cut_some_links(id),
            Fault::HangDisk => self.stall(id, FOR_EVER),
            Fault::HangFiles => self.hang_files(id),
            Fault::SlowDisks => self.slow_down_disks(),
            Fault::WrongChecks => self.falsify_checks(),
            Fault::Backup => drop(self.call(id, Call::Backup)),
            Fault::Misdirect => self.misdirect(200),
            Fault::ForeignDirectory => self.bring_foreign_dir(id),
            Fault::ClockJump => self.jump_clock(id),
            Fault::EarlyCampaign => self.campaign_early(id),
            Fault::AnyChange => self.request_any_change(id),
            Fault::Pause => self.pause_process(id),
            Fault::AfterRoleChange => self.strike_after_role_change(id),
            Fault::CrashPoint => self.set_crash_point(id),
            Fault::Corrupt => self.corrupt_leaders_file(),
            Fault::Repair => self.repair(),
        }
    }

    /// Repairs the faults that would not end on their own, and starts all nodes. Full disks are
    /// freed only half of the time.
    pub(super) fn repair(&mut self) {
        self.sim.heal();
        self.speed_up_disks(TIMEOUT * 6);
        if self.one_in(2) {
            self.free_disks();
        }
        self.sim.context.wrong_checks.always_at.clear();
        self.ids().into_iter().for_each(|id| self.start(id));
    }

    pub(super) fn isolate(&mut self, id: NodeId) {
        let others: Vec<NodeId> = self.sim.ids().filter(|&other| other != id).collect();
        self.sim.partition(&[&others]);
    }

    /// Cuts some of a node's links in both directions, often leaving it connected to a bare
    /// majority.
    fn cut_some_links(&mut self, id: NodeId) {
        let members = self.sim.raft(id).map(Raft::members);
        let voters = members.into_iter().flat_map(Members::voters);
        let mut others: Vec<NodeId> = voters.filter(|&other| other != id).collect();
        self.sim.random().shuffle(&mut others);
        let (spare, any) = (others.len() / 2, self.sim.random().usize(..=others.len()));
        for &other in &others[..self.choose(&[spare, spare, any])] {
            self.sim.network().cut(id, other);
            self.sim.network().cut(other, id);
        }
    }

    /// Makes the failure detector of one node, or of all nodes, report every leader as dead from
    /// now on.
    pub(super) fn falsify_checks(&mut self) {
        let (one, all) = (vec![self.any_node()], self.ids());
        let wrong = if self.one_in(3) { one } else { all };
        if self.shared.process_checks {
            let numbers: Vec<u64> = wrong.iter().map(|id| id.0).collect();
            self.sim
                .act(format!("the process checks of {numbers:?} become wrong"));
            self.sim.context.wrong_checks.always_at.extend(wrong);
        }
    }

    /// Redelivers old messages to node `id` while it has a read pending. Half of the time the node
    /// is restarted first, so that it gets messages meant for its previous process.
    fn replay(&mut self, id: NodeId) {
        if self.one_in(2) {
            self.cause(Fault::Restart, id);
        }
        self.call(id, Call::Read);
        let sent = self.sim.context.sent.iter().flatten().rev();
        let old = sent.filter(|(_, message)| message.to == id).take(200);
        let old: Vec<Message> = old.map(|(_, message)| message.clone()).collect();
        let mut kinds = Vec::new();
        for message in old {
            // Always replay the latest message of each kind, so that rare kinds are covered too.
            let kind = message.body.name();
            if !kinds.contains(&kind) || self.one_in(16) {
                kinds.push(kind);
                let delays = self.up_to(&[1, 30]);
                let at = self.sim.now() + between(self.sim.random(), &delays);
                self.sim.context.at(at, Event::Deliver(message));
            }
        }
    }

    fn change_links(&mut self, id: NodeId) {
        let lost = self.choose(&[0.0, 0.05, 0.2]);
        let mut faults = LinkFaults {
            delay: self.up_to(&[1, 4, 15]),
            lost_requests: lost,
            lost_replies: lost,
            repeated: self.choose(&[0.0, 0.1]),
            late_replies: self.choose(&[0.0, 0.1]),
            late: self.up_to(&[50, 600]),
            reorders: true,
        };
        self.sim.network().local_weather.clear();
        if self.one_in(2) {
            // Add a long delay to one link from the leader, so that requests arrive late too, not
            // just replies.
            faults.delay = self.up_to(&[60, 400]);
            let link = (self.any_leader(), id);
            self.sim.network().local_weather.insert(link, faults);
        } else {
            self.sim.network().weather = faults;
        }
    }

    fn change_role(&mut self, id: NodeId) {
        let leader = self.any_leader();
        let Some(members) = self.sim.raft(leader).map(|raft| raft.members().clone()) else {
            return;
        };
        let address = format!("host {}", self.sim.random().u8(..));
        if !members.contains(id) {
            self.change(Change::AddLearner { id, address });
        } else if let Some(learner) = members.learners().next().filter(|_| !self.one_in(4)) {
            self.change(Change::Promote(learner));
        } else if members.voters().count() > 2 || self.one_in(4) {
            let change = self.choose(&[Change::Remove(id), Change::Remove(id), Change::Demote(id)]);
            self.change(change);
        } else {
            self.with_raft(leader, |raft, at| {
                raft.move_member(at, id, &address).is_ok()
            });
        }
    }

    /// Removes a member, and adds it again with the same ID and an empty data directory. Another
    /// node may be isolated meanwhile, so that it misses the replacement. With the rules for empty
    /// storages, the leader must refuse the ID.
    fn replace(&mut self, id: NodeId) {
        // Reusing a node ID is safe only if every storage has a data directory identity.
        if !self.shared.identities || self.shared.simple_storages {
            return;
        }
        let lags = self.any_node();
        let is_missed = lags != id && !self.sim.leads(lags);
        if is_missed {
            self.isolate(lags);
        }
        self.change(Change::Remove(id));
        self.work_for(HEARTBEAT * 2);
        if !self.may_replace(id) {
            return;
        }
        self.sim.crash(id);
        let disk = self.new_disk();
        self.replace_disk(id, disk);
        self.machine(id).settings.members = Members::default();
        self.sim.context.reaches(Reached::Replacement, true);
        self.start(id);
        let address = String::new();
        self.change(Change::AddLearner { id, address });
        let leader = self.any_leader();
        self.sim.run_until(HEARTBEAT * 5, |sim| {
            sim.raft(leader)
                .is_some_and(|raft| raft.learners_led().get(&id) == Some(&true))
        });
        self.call(leader, Call::Change(Change::Promote(id)));
        if is_missed {
            self.catch_up_by_snapshot(lags);
        }
    }

    /// Makes the leader compact away all entries that are currently in its log.
    pub(super) fn compact_leaders_log(&mut self) {
        let leader = self.any_leader();
        // Take two snapshots, because the on-disk log keeps the entries since the previous
        // snapshot.
        for _ in 0..2 {
            self.work_for(HEARTBEAT * 3);
            self.call(leader, Call::Snapshot);
        }
    }

    /// Compacts the leader's log, usually requests a membership change, and then reconnects the
    /// isolated node `id`, which now needs a snapshot.
    fn catch_up_by_snapshot(&mut self, id: NodeId) {
        self.compact_leaders_log();
        let other = self.any_node();
        if other != id {
            self.change_role(other);
        }
        let time = &mut self.machine(id).apply_time;
        *time = time.as_ref().map(|_| HEARTBEAT / 2..HEARTBEAT * 2);
        self.sim.heal();
        self.sim.run_for(HEARTBEAT * 4);
    }

    /// Whether node `id` can safely rejoin with an empty data directory. The node's removal must be
    /// committed. Also, every initial member must have stored the registry of data directory IDs,
    /// without which it could mistake the new node for the old one.
    fn may_replace(&self, id: NodeId) -> bool {
        let leader = self.sim.leader().and_then(|leader| self.sim.raft(leader));
        let is_removed = leader.is_some_and(|raft| {
            !raft.members().contains(id)
                && raft.members_since() <= raft.commit()
                && raft.commit() == self.sim.last_committed()
        });
        is_removed
            && self.sim.machines.values().all(|machine| {
                let registry = machine
                    .disk
                    .inspect(|stored| stored.identity.clone()?.registry);
                registry.is_some() || machine.settings.members.is_empty()
            })
    }
}
