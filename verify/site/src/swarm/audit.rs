//! Checks each applied command and each result against the one order in which the commands ran.
//!
//! That order is the witness of linearizability, so the check needs no search. A command takes
//! effect when the first node applies it, which must be before its reply. A read must return the
//! state at some version that is no older than any which a caller had seen when the read began.

use std::collections::{BTreeMap, BTreeSet};

use biglock::Bytes;

use super::Goal;
use super::service::{self, State, TIMER};

pub(super) struct Audit {
    /// For each version: the log index and the ID of its command, and the resulting state.
    history: Vec<(u64, u64, State)>,
    /// The commands by their IDs, which count them in the order in which they began.
    commands: Vec<Command>,
    /// The highest ID that has run, for each client.
    latest_run: BTreeMap<usize, u64>,
    /// The latest version that any caller has seen.
    pub(super) seen: u64,
    /// The situations that the run has reached.
    pub(super) goals: BTreeSet<Goal>,
}

#[derive(Default)]
struct Command {
    client: usize,
    is_detached: bool,
    /// The version that it has made.
    version: Option<u64>,
    /// Whether the client has promised that it does not run.
    is_denied: bool,
    /// If it was given up, the ID of the next command to begin after that.
    given_up_before: Option<u64>,
}

impl Audit {
    pub(super) fn new() -> Audit {
        Audit {
            history: vec![(0, TIMER, State::default())],
            commands: vec![Command::default()],
            latest_run: BTreeMap::new(),
            seen: 0,
            goals: BTreeSet::new(),
        }
    }

    /// The state after all commands that any node has applied.
    pub(super) fn state(&self) -> &State {
        &self.history[self.history.len() - 1].2
    }

    /// Returns the ID for a new command of this client.
    pub(super) fn begin(&mut self, client: usize, is_detached: bool) -> u64 {
        self.commands.push(Command {
            client,
            is_detached,
            ..Command::default()
        });
        self.commands.len() as u64 - 1
    }

    /// Checks that a node may run the command `id` at this log index, with `state` as the result.
    pub(super) fn on_apply(&mut self, index: u64, id: u64, state: &State) {
        let step = (index, id, state.clone());
        if let Some(first) = self.history.get(state.version as usize) {
            return assert_eq!(*first, step, "two nodes differ");
        }
        self.history.push(step);
        if id == TIMER {
            self.goals.insert(Goal::TimerRuns);
            return;
        }
        let command = &mut self.commands[id as usize];
        let earlier = command.version.replace(state.version);
        assert!(earlier.is_none(), "command {id} runs twice");
        assert!(!command.is_denied, "command {id} runs after its denial");
        let latest = self.latest_run.entry(command.client).or_default();
        if let Some(next) = command.given_up_before {
            self.goals.insert(Goal::GivenUpCommandRuns);
            assert!(
                *latest < next,
                "command {id} was given up, but runs after the later command {latest}"
            );
        }
        *latest = id.max(*latest);
    }

    pub(super) fn on_reply(&mut self, id: u64, reply: &Bytes) {
        let [answered, version, ..] = service::decode(reply);
        let right = (id, self.commands[id as usize].version);
        assert_eq!((answered, Some(version)), right, "a reply is wrong");
        self.seen = self.seen.max(version);
    }

    /// Checks the answer about `slot`, to a read that began when callers had `seen` this version.
    pub(super) fn on_answer(&mut self, slot: usize, seen: u64, answer: &Bytes) {
        let [version, answered, ..] = service::decode(answer);
        assert_eq!(answered, slot as u64, "a read gets another's answer");
        let (current, _) = self.history[version.max(seen) as usize].2.slots[slot];
        assert!(
            current == version,
            "not linearizable: a read finds version {version} of slot {slot}, after {current}"
        );
        self.seen = self.seen.max(version);
    }

    /// Records that a command has timed out, or that its future was dropped.
    pub(super) fn give_up(&mut self, id: u64) {
        self.commands[id as usize].given_up_before = Some(self.commands.len() as u64);
    }

    /// Records the promise that a command has not run, and never will.
    pub(super) fn deny(&mut self, id: u64) {
        let command = &mut self.commands[id as usize];
        assert!(
            command.version.is_none(),
            "command {id} has run before its denial"
        );
        command.is_denied = true;
    }

    /// Checks the report of `close`: how many detached commands have `failed`, and whether any
    /// command of this client may have run without its caller's knowledge, or may still run.
    pub(super) fn on_close(&mut self, client: usize, failed: usize, is_in_doubt: bool) {
        let has_not_run = |it: &&mut Command| it.client == client && it.version.is_none();
        let mut missing = 0;
        for command in self.commands[1..].iter_mut().filter(has_not_run) {
            command.is_denied |= !is_in_doubt;
            missing += usize::from(command.is_detached);
        }
        assert!(
            missing == failed || is_in_doubt && missing < failed,
            "`close` reports {failed} failures, but {missing} detached commands have not run"
        );
    }
}
