//! Lets the log of a deposed leader diverge from that of its successor.
//!
//! When the old leader returns, its log changes in memory at once, but on disk only after the write
//! in progress has finished. The test slows that write down, so that entries and snapshots arrive
//! while the two versions differ.

use biglock::raft::{Body, Change, Payload, Raft};
use biglock::{NodeId, Term};

use super::recovery::settled;
use super::{Focus, HEARTBEAT, Swarm, TIMEOUT};
use crate::callers::Call;
use crate::goals::{Goals, Reached};
use crate::real_disk::CrashPoint;
use crate::{Event, Sim};

pub(super) fn run(seed: u64) -> Goals {
    let mut swarm = Swarm::new(seed, Focus::DivergedLogs);
    for _ in 0..8 {
        swarm.repair();
        swarm
            .sim
            .run_until(TIMEOUT * 4, |sim| settled(sim).is_some());
        swarm.diverge();
        if swarm.one_in(3) {
            swarm.cause_faults(1);
        }
    }
    swarm.finish()
}

impl Swarm {
    /// Isolates the leader, and makes it append commands and membership changes. Its successor
    /// appends different entries at the same indexes, and then the partition heals.
    pub(super) fn diverge(&mut self) {
        let old = self.any_leader();
        let is_long = self.focus == Focus::DivergedLogs || self.one_in(2);
        if self.sim.disk(old).is_real() && self.one_in(2) {
            let point = self.choose(&[CrashPoint::Truncation, CrashPoint::SnapshotRecord]);
            self.real_disk(old).crash_point = Some(point);
        }
        self.isolate(old);
        self.append_any(old);
        if is_long {
            self.append_small_commands(old, &[4, 10, 30]);
        }
        let is_next = |sim: &Sim, id| id != old && sim.leads(id) && sim.term(id) > sim.term(old);
        let next = |sim: &Sim| sim.ids().find(|&id| is_next(sim, id));
        self.sim.run_until(TIMEOUT * 2, |sim| next(sim).is_some());
        match next(&self.sim) {
            Some(next) if is_long => self.return_in_stages(old, next),
            Some(next) => {
                self.sim.run_for(HEARTBEAT);
                self.append_any(next);
            }
            None => {}
        }
        self.sim.heal();
    }

    /// Reconnects the deposed leader `old` to its successor `next`. Each of these stages may be
    /// skipped at random:
    ///
    /// 1. `old` learns the new term.
    /// 2. `next` takes a snapshot.
    /// 3. `old` starts a slow write.
    /// 4. `old` receives requests that the partition had delayed.
    fn return_in_stages(&mut self, old: NodeId, next: NodeId) {
        let end = self.sim.raft(old).map_or(0, |raft| raft.log().last().index);
        let (has_long_tail, term) = (end > self.sim.last_committed() + 8, self.sim.term(next));
        if self.one_in(3) {
            self.append_small_commands(next, &[1, 2, 8]);
        }
        self.sim
            .context
            .reaches(Reached::LongDivergence, has_long_tail);
        if !self.one_in(4) {
            // Let the old leader learn the new term, but get no entries yet. Once it has persisted
            // the term, it can reply even while a later write is in progress.
            self.sim.heal();
            self.sim.network().cut(next, old);
            let knows = |raft: &Raft| raft.term() >= term && raft.is_durable();
            self.sim
                .run_until(TIMEOUT * 2, |sim| sim.raft(old).is_none_or(knows));
        }
        if !self.one_in(4) {
            self.snapshot_and_move_on(next);
        }
        if !self.one_in(4) {
            self.begin_slow_write(old);
        }
        self.sim.heal();
        if !self.one_in(4) {
            self.deliver_first_requests(old, term);
        }
        let snapshot = |sim: &Sim| Some(sim.raft(old)?.snapshot()?.last);
        let before = snapshot(&self.sim);
        self.sim.run_until(TIMEOUT, |sim| snapshot(sim) != before);
    }

    /// Delivers the first AppendEntries requests that the leader of `term` sent to node `to`, as if
    /// the partition had delayed them instead of dropping them.
    fn deliver_first_requests(&mut self, to: NodeId, term: Term) {
        let many = self.choose(&[1, 1, 4]);
        let context = &mut self.sim.context;
        let sent = context.sent.iter().flatten().map(|(_, message)| message);
        let requests = sent.filter(|it| {
            (it.to, it.term) == (to, term) && matches!(it.body.inner(), Body::AppendEntries { .. })
        });
        for message in requests.take(many).cloned().collect::<Vec<_>>() {
            context.at(context.now, Event::Deliver(message));
        }
    }

    /// Makes the node start one slow log write, while its snapshot I/O stays fast.
    fn begin_slow_write(&mut self, id: NodeId) {
        self.sim.run_until(HEARTBEAT, |sim| !sim.is_writing(id));
        self.sim.act(format!("a write of server {} is slow", id.0));
        self.slowed.insert(id);
        let disk = self.sim.disk(id).clone();
        let usual = disk.faults().latency;
        disk.change(|disk| disk.latency = HEARTBEAT * 2..TIMEOUT * 2);
        self.append_small_commands(id, &[1]);
        self.call(id, Call::Snapshot);
        self.sim.run_until(HEARTBEAT * 4, |sim| sim.is_writing(id));
        disk.change(|disk| disk.latency = usual);
    }

    /// Makes the leader take a snapshot, and then appends commands to evict the older entries from
    /// its in-memory log.
    fn snapshot_and_move_on(&mut self, leader: NodeId) {
        // Vary the wait, because a leader retains entries for a follower until that follower has
        // been silent for three election timeouts.
        let silence = self.choose(&[HEARTBEAT * 2, TIMEOUT * 2, TIMEOUT * 3]);
        self.sim.run_for(silence);
        self.call(leader, Call::Snapshot);
        self.sim.run_for(HEARTBEAT * 2);
        self.append_small_commands(leader, &[4, 4, 16]);
        self.sim.run_for(HEARTBEAT * 2);
    }

    /// Proposes one-byte commands. Their number is picked at random from `counts`.
    pub(super) fn append_small_commands(&mut self, leader: NodeId, counts: &[usize]) {
        for _ in 0..self.choose(counts) {
            self.call(leader, Call::Propose(Payload::Command("x".into())));
        }
    }

    /// Asks the leader to append up to two commands and a membership change.
    fn append_any(&mut self, leader: NodeId) {
        for _ in 0..self.choose(&[0, 0, 1, 1, 2]) {
            let payload = self.payload(leader);
            self.call(leader, Call::Propose(payload));
        }
        let (id, address) = (
            self.any_node(),
            format!("host {}", self.sim.random().u8(..)),
        );
        if self.one_in(2) {
            drop(self.with_raft(leader, |raft, at| raft.move_member(at, id, &address)))
        } else {
            let changes = [Change::AddLearner { id, address }, Change::Demote(id)];
            let change = self.choose(&changes);
            self.call(leader, Call::Change(change));
        }
    }
}
