//! Checks that everything works again within stated times, once the faults have ended.

use std::time::Duration;

use biglock::Outside;

use super::callers::{Caller, MAX_TIMER, TIMEOUT};
use super::plan::MIB;
use super::service::{Action, SLOTS};
use super::{Goal, Run, SECOND, address};
use crate::locked;

/// Every call succeeds that begins this long after the last fault, unless it lacks disk space.
const CALLS: Duration = Duration::from_secs(5);

/// The callers, the operator and `close` finish within this time.
const TASKS: Duration = Duration::from_secs(60);

/// A due timer runs within this time, and a watch gets the last answer.
const NOTICES: Duration = Duration::from_secs(2);

/// An idle cluster takes no snapshot after this time, and every node has caught up.
const IDLE: Duration = Duration::from_secs(30);

/// Writes resume this long after the deletes: the longest pause between snapshots, plus a few
/// checks of the free space.
const WRITES: Duration = Duration::from_secs(25);

impl Run {
    pub(super) fn recover(&mut self) {
        let calm_from = self.site.now() + CALLS;
        self.caller.board().calm_from = Some(calm_from);
        self.pass_until(calm_from + SECOND, |_| false);
        self.caller.board().is_over = true;
        self.await_tasks();
        // The detached commands must end too.
        for host in 0..self.caller.plan.clients {
            let caller = self.caller.fork();
            Caller { host, ..caller }.spawn(Caller::reconnect);
        }
        self.await_tasks();
        self.expect(MAX_TIMER + NOTICES, "a timer does not run", |run| {
            run.caller.audit().state().timers.is_empty()
        });
        self.expect(NOTICES, "a watch misses the last change", |run| {
            let (slots, board) = (run.caller.audit().state().slots, run.caller.board());
            board
                .watched
                .iter()
                .all(|&(slot, seen)| slots[slot].0 == seen)
        });
        if self.caller.plan.disk.is_some() {
            self.fill_and_empty_the_disks();
        }
        self.expect(IDLE, "a node does not catch up", |run| {
            let last = run.caller.audit().state().version;
            (run.nodes().iter()).all(|id| locked(&run.replicas[id].state).version == last)
        });
    }

    /// The client that fills the disks is idle afterwards. So nothing cancels its refused commands,
    /// and duplicates of them can run once the others have made room.
    fn fill_and_empty_the_disks(&mut self) {
        let has_timer = self.random.bool();
        self.held = self.random.bool().then(Vec::new);
        self.do_task(2 * TASKS, "full disks refuse nothing", move |caller| {
            if has_timer {
                caller.command((TIMEOUT, None), Action::SetTimer(1 << 30), (0, 0));
            }
            let mut size = MIB / 4;
            while size > 200 {
                if caller.command((TIMEOUT, None), Action::Append(1), (size, 0)) {
                    size = (2 * size).min(MIB / 4);
                } else {
                    size /= 4;
                    caller.system.sleep(SECOND);
                }
            }
        });
        let (held, _idle_client) = (self.held.take(), self.caller.client());
        self.caller.connect(0);
        // Each period is longer than the pause after a snapshot that has fit.
        let (end, period) = (self.site.now() + IDLE, 7 * SECOND);
        loop {
            let (before, now) = (self.snapshot_attempts(), self.site.now());
            assert!(now < end, "an idle cluster keeps taking snapshots");
            self.pass_until(now + period, |_| false);
            if self.snapshot_attempts() == before {
                break;
            }
        }
        if self.random.u8(..8) == 0 {
            self.let_snapshots_fail();
        }
        self.do_task(WRITES, "writes do not resume", |caller| {
            for slot in 1..SLOTS {
                let is_done = caller.command((TIMEOUT, None), Action::Delete(slot), (0, 0));
                assert!(is_done, "a delete is refused");
            }
            while !caller.command((TIMEOUT, None), Action::Append(1), (1000, 0)) {
                caller.system.sleep(SECOND / 2);
            }
        });
        if let Some(held) = held {
            // By then, the leader has forgotten which commands it has refused.
            held.into_iter()
                .for_each(|it| self.site.carry(4 * SECOND, it));
            self.pass_until(self.site.now() + 5 * SECOND, |_| false);
        }
    }

    /// Lets another program take the space for the next snapshot, while commands keep arriving.
    fn let_snapshots_fail(&mut self) {
        self.disks
            .values()
            .for_each(|disk| disk.limit(Some(MIB + MIB / 4)));
        let seconds = self.random.u32(10..120);
        self.do_task(seconds * SECOND + TASKS, "a delete hangs", move |caller| {
            for _ in 0..seconds {
                caller.command((TIMEOUT, None), Action::Delete(2), (0, 0));
                caller.system.sleep(SECOND);
            }
        });
        if self
            .snapshot_attempts()
            .iter()
            .any(|(_, failed)| *failed > 4)
        {
            self.caller.reached(Goal::SnapshotsKeepFailing);
        }
    }

    /// How many snapshots each node has taken, and how many it has abandoned.
    fn snapshot_attempts(&mut self) -> Vec<(u64, u64)> {
        Vec::from_iter(self.nodes().into_iter().map(|id| {
            let machine = self.site.machines.get_mut(&address(id)).expect("it runs");
            let metrics = machine.node().metrics(&mut Outside::caller());
            (metrics.snapshots_taken, metrics.disk_abandoned_snapshots)
        }))
    }

    fn await_tasks(&mut self) {
        let violation = "a call, `close` or a membership change does not end";
        self.expect(TASKS, violation, |run| run.caller.board().running == 0);
    }

    /// Runs `body` with the first host's client.
    fn do_task(
        &mut self,
        limit: Duration,
        violation: &str,
        body: impl FnOnce(&mut Caller) + Send + 'static,
    ) {
        let caller = self.caller.fork();
        Caller { host: 0, ..caller }.spawn(body);
        self.expect(limit, violation, |run| run.caller.board().running == 0);
    }

    fn expect(&mut self, limit: Duration, violation: &str, holds: impl FnMut(&mut Run) -> bool) {
        let is_met = self.pass_until(self.site.now() + limit, holds);
        assert!(is_met, "{violation} within {limit:?}");
    }
}
