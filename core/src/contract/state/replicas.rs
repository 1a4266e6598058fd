//! Checks that snapshots, restarts and batch boundaries do not affect what later commands do.
//!
//! A reference state only applies commands. Two replicas apply the same commands in other batches,
//! but also crash, and take turns to catch up from each other's snapshots. Their replies and
//! contents must match those of the reference.

use std::io::{self, Write};

use bytes::Bytes;

use super::{Files, OPENS, Open, SHORT, Subject, WORKS};
use crate::contract::paused::{PauseLimit, Paused};
use crate::contract::samples;
use crate::contract::violation::{Checked, Violation, failed, same};
use crate::lock::catch_panic;
use crate::{Applied, Bookmark, StateMachine, Time};

const SAME: &str = "replies and contents depend only on the commands, not on batches or snapshots";
const COPIES: &str = "`restore` and `restore_from` both reproduce the state of a snapshot";
const FROZEN: &str = "a frozen state restores to the state at `freeze`, without later commands";
const RESTORED: &str = "a command has the same reply and effect after a restore as without one";
const REOPENED: &str = "a command has the same reply and effect after a restart as without one";
const DEADLINE: &str = "`next_deadline` depends only on the commands, not on restarts or restores";

/// Enough rounds for every combination of the two ways to take and to restore a snapshot, with and
/// without a crash.
const ROUNDS: usize = 8;

/// The number of commands that makes the last snapshots exceed the usual buffers and page sizes.
const MANY: u64 = 1100;

/// The number of commands in all other stages: two in each, except for the empty first stage.
const FEW: u64 = 2 * (3 * ROUNDS as u64 - 2);

/// A snapshot and a crash follow each of this many commands at the beginning.
const MAX_CYCLE: usize = 16;

/// The most entries that a node applies in one batch.
const MAX_BATCH: u64 = 512;

/// The index of the first command. As in a real log, the first entry is not a command.
const FIRST_COMMAND: u64 = 2;

pub(super) fn run<M: StateMachine, T: PartialEq>(subject: &mut Subject<'_, M, T>) -> Checked {
    let mut check = Check {
        subject,
        commands: Vec::new(),
        stages: Vec::new(),
        pause_limit: PauseLimit::new(),
    };
    check.record_reference()?;
    let (mut leader, mut follower) = (check.create()?, check.create()?);
    for round in 0..check.stages.len() / 3 {
        let (freezes, streams, crashes) = (round & 1 == 0, round & 2 == 0, round & 4 == 0);
        let stage = 3 * round;
        check.advance(&mut leader, stage, SAME)?;
        let (snapshot, rule) = if freezes {
            let apply = |check: &mut Check<'_, '_, M, T>, leader: &mut _| {
                check.advance(leader, stage + 1, SAME)
            };
            (check.while_frozen(&mut leader, apply)?, FROZEN)
        } else {
            let snapshot = leader.state.machine.try_snapshot();
            (snapshot.map_err(failed(WORKS))?, COPIES)
        };
        check.reach(&mut leader, stage + 1, SAME)?;

        let index = check.stages[stage].0;
        if round % 3 == 2 {
            // The leader's snapshot arrives while the follower is writing one of its own.
            check.while_frozen(&mut follower, |_, to| to.restore(index, &snapshot, streams))?;
        } else {
            follower.restore(index, &snapshot, streams)?;
        }
        check.reach(&mut follower, stage, rule)?;
        check.reach(&mut follower, stage + 1, RESTORED)?;

        if crashes {
            follower = check.crash_while_frozen(follower)?;
            check.reach(&mut follower, stage + 2, REOPENED)?;
        } else {
            // A frozen state that blocks commands until it is written would hang the check here.
            if !check.pause_limit.keeps_expiring() {
                follower.abandon_snapshot(freezes)?;
            }
            check.reach(&mut follower, stage + 2, SAME)?;
        }
        std::mem::swap(&mut leader, &mut follower);
    }
    leader.state.delete();
    follower.state.delete();
    check.resume_after_each_command()
}

struct Check<'a, 'b, M, T> {
    subject: &'a mut Subject<'b, M, T>,
    /// Each command, with the reference's reply.
    commands: Vec<(Bytes, Bytes)>,
    /// The indexes at which the states are compared, with the reference's contents and deadline.
    stages: Vec<(u64, T, Option<Time>)>,
    pause_limit: PauseLimit,
}

impl<M: StateMachine, T: PartialEq> Check<'_, '_, M, T> {
    fn create(&mut self) -> Checked<Replica<M>> {
        let state = self.subject.create()?;
        Ok(Replica { state, applied: 0 })
    }

    /// Records as many stages as there are commands for. A user's function may provide only a few,
    /// because it indexes a short list, or converts the number to a `u8`.
    fn record_reference(&mut self) -> Checked {
        let generate = |number| catch_panic(|| (self.subject.command)(number)).ok();
        let commands = Vec::from_iter((0..FEW + MANY).map_while(generate));
        let many = (commands.len() as u64).saturating_sub(FEW).max(4);
        let mut reference = self.create()?;
        reference.end_batch(FIRST_COMMAND - 1)?;
        for stage in 0..3 * ROUNDS {
            let (batches, size) = match stage {
                0 => (0, 0),
                _ if stage == 3 * (ROUNDS - 4) => (4, many / 4),
                _ => (2, 1),
            };
            if self.commands.len() + batches * size as usize > commands.len() {
                break;
            }
            for _ in 0..batches {
                let last = reference.applied + size;
                for index in reference.applied + 1..=last {
                    let command = commands[self.commands.len()].clone();
                    let reply = reference.apply(index, &command)?;
                    self.commands.push((command, reply));
                }
                reference.end_batch(last)?;
            }
            let contents = (self.subject.contents)(&mut reference.state.machine);
            let deadline = reference.deadline()?;
            self.stages.push((reference.applied, contents, deadline));
        }
        reference.state.delete();
        Ok(())
    }

    /// Continues from a snapshot and from a crash after each of the first commands. Some mistakes
    /// show only right after one kind of command, such as a delete. The rounds can miss those,
    /// because they are evenly spaced and a user's commands usually repeat in a cycle.
    fn resume_after_each_command(&mut self) -> Checked {
        self.record_single_commands(2 * MAX_CYCLE)?;
        let last = self.stages.len().saturating_sub(1);
        let mut source = self.create()?;
        for stage in 0..last.min(MAX_CYCLE) {
            self.advance(&mut source, stage, SAME)?;
            let (snapshot, files) = source.snapshot_and_files()?;

            let mut restored = self.create()?;
            restored.restore(source.applied, &snapshot, true)?;
            self.reach(&mut restored, stage, COPIES)?;
            self.reach(&mut restored, stage + 1, RESTORED)?;
            self.reach(&mut restored, last, RESTORED)?;
            restored.state.delete();

            let mut reopened = self.reopen(&files, source.applied)?;
            // A new leader needs the deadline before any command runs.
            if reopened.applied == source.applied {
                same(DEADLINE, self.stages[stage].2, reopened.deadline()?)?;
            }
            self.reach(&mut reopened, stage + 1, REOPENED)?;
            self.reach(&mut reopened, last, REOPENED)?;
            reopened.state.delete();
        }
        source.state.delete();
        Ok(())
    }

    /// Replaces the stages with one stage for each of the first `count` commands.
    fn record_single_commands(&mut self, count: usize) -> Checked {
        self.stages.clear();
        let mut reference = self.create()?;
        for (index, (command, _)) in (FIRST_COMMAND..).zip(&self.commands).take(count) {
            reference.apply(index, command)?;
            reference.end_batch(index)?;
            let contents = (self.subject.contents)(&mut reference.state.machine);
            self.stages.push((index, contents, reference.deadline()?));
        }
        reference.state.delete();
        Ok(())
    }

    /// Applies the commands up to `stage`, and compares the replies.
    fn advance(&self, replica: &mut Replica<M>, stage: usize, rule: &'static str) -> Checked {
        let goal = self.stages[stage].0;
        while replica.applied < goal {
            let last = goal.min(replica.applied + MAX_BATCH);
            for index in FIRST_COMMAND.max(replica.applied + 1)..=last {
                let number = index - FIRST_COMMAND;
                let (command, reply) = &self.commands[number as usize];
                same_reply(rule, reply, &replica.apply(index, command)?)
                    .map_err(|why| why.after(&format!("command {number}")))?;
            }
            replica.end_batch(last)?;
        }
        Ok(())
    }

    /// Like `advance`, but also compares the contents and the next deadline.
    fn reach(&mut self, replica: &mut Replica<M>, stage: usize, rule: &'static str) -> Checked {
        self.advance(replica, stage, rule)?;
        if (self.subject.contents)(&mut replica.state.machine) == self.stages[stage].1 {
            return same(DEADLINE, self.stages[stage].2, replica.deadline()?);
        }
        let count = replica.applied + 1 - FIRST_COMMAND;
        let why = format!("the contents differ from those of a state that ran {count} commands");
        Err(Violation::new(rule, why))
    }

    /// Freezes the state, runs `meanwhile`, and then writes the frozen state on another thread.
    fn while_frozen(
        &mut self,
        replica: &mut Replica<M>,
        meanwhile: impl FnOnce(&mut Self, &mut Replica<M>) -> Checked,
    ) -> Checked<Bytes> {
        let mut frozen = replica.state.machine.try_freeze().map_err(failed(WORKS))?;
        let writer = Paused::start(&self.pause_limit, move |pause| {
            pause();
            let mut snapshot = Vec::new();
            frozen.write_to(&mut snapshot).map_err(failed(FROZEN))?;
            Ok(snapshot.into())
        })?;
        meanwhile(self, replica)?;
        writer.finish(&mut self.pause_limit)
    }

    /// Reopens the state with any files that an unfinished snapshot leaves behind.
    fn crash_while_frozen(&mut self, mut old: Replica<M>) -> Checked<Replica<M>> {
        let (_, files) = old.snapshot_and_files()?;
        old.state.delete();
        self.reopen(&files, old.applied)
    }

    /// Opens the `files` of a replica that crashed after applying the entry at `crashed_at`.
    fn reopen(&mut self, files: &Files, crashed_at: u64) -> Checked<Replica<M>> {
        let (state, bookmarks) = self.subject.open(files)?;
        let applied = bookmarks.last().map_or(Some(0), |last| {
            (1..=crashed_at).rfind(|&index| bookmark(index).bytes == *last)
        });
        let applied = applied.ok_or_else(|| Violation::new(OPENS, "it has an unknown bookmark"))?;
        Ok(Replica { state, applied })
    }
}

struct Replica<M> {
    state: Open<M>,
    /// The index at which the latest batch ended.
    applied: u64,
}

impl<M: StateMachine> Replica<M> {
    fn apply(&mut self, index: u64, command: &[u8]) -> Checked<Bytes> {
        let at = Applied::at(index, Time::from_millis(index));
        let reply = self.state.machine.try_apply(at, command);
        reply.map_err(failed(WORKS))
    }

    fn end_batch(&mut self, index: u64) -> Checked {
        self.applied = index;
        let ended = self.state.machine.end_batch(&bookmark(index));
        ended.map_err(failed(WORKS))
    }

    fn deadline(&mut self) -> Checked<Option<Time>> {
        let next = self.state.machine.next_deadline().map_err(failed(WORKS))?;
        Ok(next.map(|(time, _)| time))
    }

    fn restore(&mut self, index: u64, mut snapshot: &[u8], streams: bool) -> Checked {
        let restored = if streams {
            self.state.machine.restore_from(&mut snapshot)
        } else {
            self.state.machine.restore(snapshot)
        };
        restored.map_err(failed(COPIES))?;
        self.end_batch(index)
    }

    /// Takes a snapshot, and copies the files as a crash would leave them while it is unfinished.
    fn snapshot_and_files(&mut self) -> Checked<(Vec<u8>, Files)> {
        let mut frozen = self.state.machine.try_freeze().map_err(failed(WORKS))?;
        let (mut snapshot, files) = (Vec::new(), self.state.files()?);
        frozen.write_to(&mut snapshot).map_err(failed(WORKS))?;
        Ok((snapshot, files))
    }

    /// Abandons a snapshot as a node does on a full disk, either before or during `write_to`.
    fn abandon_snapshot(&mut self, begins_to_write: bool) -> Checked {
        let mut frozen = self.state.machine.try_freeze().map_err(failed(WORKS))?;
        if begins_to_write {
            // A node notices the error even if the state ignores it.
            let _ = frozen.write_to(&mut FullDisk);
        }
        Ok(())
    }
}

/// Compares two replies, but ignores the order of their bytes. Equal hash maps encode their entries
/// in different orders, which harms no node.
fn same_reply(rule: &'static str, expected: &Bytes, found: &Bytes) -> Checked {
    let sorted = |reply: &Bytes| {
        let mut bytes = reply.to_vec();
        bytes.sort_unstable();
        bytes
    };
    if expected == found || sorted(expected) == sorted(found) {
        return Ok(());
    }
    same(rule, expected, found)
}

fn bookmark(index: u64) -> Bookmark {
    Bookmark {
        index,
        bytes: samples::data(index, SHORT),
        replaces_earlier: true,
    }
}

struct FullDisk;

impl Write for FullDisk {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        let why = "the check simulates a full disk";
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
