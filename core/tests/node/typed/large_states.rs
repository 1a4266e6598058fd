//! Commands run while the snapshot of a typed state is encoded or checked.

use std::sync::{Mutex, mpsc};

use biglock::typed::{Command, State, Typed};
use biglock::{Applied, StateMachine};
use biglock_doubles::open_or_create;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::programs::alone;
use crate::harness::TIMEOUT;

/// For each test: a channel that reports a stopped thread, and one that lets it continue.
type Gate = Mutex<Option<(mpsc::Sender<()>, mpsc::Receiver<()>)>>;
static GATES: [Gate; 4] = [const { Mutex::new(None) }; 4];

/// A number that stops at its test's gate, once. If it can be frozen, it stops while it is encoded,
/// and otherwise while it is decoded.
#[derive(Clone, Default)]
struct Count<const TEST: usize, const FREEZES: bool>(u8);

fn pass_gate(test: usize) {
    let gate = GATES[test].lock().unwrap().take();
    if let Some((stopped, opened)) = gate {
        stopped.send(()).unwrap();
        let _ = opened.recv();
    }
}

impl<const TEST: usize, const FREEZES: bool> Serialize for Count<TEST, FREEZES> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if FREEZES {
            pass_gate(TEST);
        }
        self.0.serialize(to)
    }
}

impl<'de, const TEST: usize, const FREEZES: bool> Deserialize<'de> for Count<TEST, FREEZES> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        pass_gate(TEST);
        u8::deserialize(from).map(Count)
    }
}

#[derive(Serialize, Deserialize)]
struct Increment;

impl Command for Increment {
    type Reply = u8;
}

impl<const TEST: usize, const FREEZES: bool> State for Count<TEST, FREEZES> {
    type Command = Increment;

    fn apply(&mut self, _: Applied, _: Increment) -> u8 {
        self.0 += 1;
        self.0
    }

    fn freeze(&self) -> Option<Self> {
        FREEZES.then(|| self.clone())
    }
}

/// A second version, which cannot be frozen.
#[derive(Serialize, Deserialize)]
struct Next(Count<2, true>);

impl From<Count<2, true>> for Next {
    fn from(count: Count<2, true>) -> Next {
        Next(count)
    }
}

impl State for Next {
    const VERSION: u16 = 2;
    type Command = Increment;

    fn apply(&mut self, at: Applied, command: Increment) -> u8 {
        self.0.apply(at, command)
    }
}

/// Runs a command of `program` during its snapshot. The program `first` has begun the log.
fn runs_a_command_meanwhile<F, S>(test: usize, first: fn() -> Typed<F>, program: Typed<S>)
where
    F: State<Command = Increment> + 'static,
    S: State<Command = Increment> + 'static,
{
    let directory = tempfile::tempdir().unwrap();
    let storage = || open_or_create(directory.path(), 1).unwrap();
    let old = alone(storage(), first()).unwrap();
    assert_eq!(old.propose(&Increment).unwrap().wait().unwrap(), 1);
    drop(old);

    let node = alone(storage(), program).unwrap();
    std::thread::scope(|scope| {
        let ((stop, stopped), (open, opened)) = (mpsc::channel(), mpsc::channel());
        *GATES[test].lock().unwrap() = Some((stop, opened));
        let snapshot = scope.spawn(|| node.node().snapshot().unwrap());
        stopped.recv_timeout(TIMEOUT).unwrap();
        let proposal = node.propose(&Increment).unwrap();
        let (index, reply) = (proposal.index(), proposal.wait_for(TIMEOUT));
        assert_eq!(reply.expect("the command waits").unwrap(), 2);
        drop(open);
        assert!(snapshot.join().unwrap().index < index);
    });
    drop(node);

    // A snapshot that contained the second command would make it run twice.
    let node = alone(storage(), first()).unwrap();
    assert_eq!(node.propose(&Increment).unwrap().wait().unwrap(), 3);
}

#[test]
fn a_command_runs_while_any_state_is_checked() {
    let program = Typed::<Count<0, false>>::default;
    runs_a_command_meanwhile(0, program, program());
}

#[test]
fn a_command_runs_while_a_frozen_state_is_encoded() {
    let program = Typed::<Count<1, true>>::default;
    runs_a_command_meanwhile(1, program, program());
}

#[test]
fn the_version_in_force_is_frozen_during_a_rollout() {
    let first = Typed::<Count<2, true>>::default;
    runs_a_command_meanwhile(2, first, first().followed_by::<Next>());
}

/// A name that its decoder turns to lower case.
#[derive(Clone, Serialize, Deserialize)]
struct Name<const FREEZES: bool>(#[serde(deserialize_with = "lower_case")] String);

fn lower_case<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    Ok(String::deserialize(from)?.to_lowercase())
}

impl<const FREEZES: bool> State for Name<FREEZES> {
    type Command = Increment;

    fn apply(&mut self, _: Applied, _: Increment) -> u8 {
        self.0.push('A');
        0
    }

    fn freeze(&self) -> Option<Self> {
        FREEZES.then(|| self.clone())
    }
}

/// This check needs the outline of the original, which has changed by then.
#[test]
fn a_state_that_normalises_itself_has_the_same_snapshot_in_every_way() {
    fn snapshots(mut state: impl StateMachine) -> [Vec<u8>; 2] {
        let (whole, mut frozen, mut file) = (state.snapshot(), state.freeze(), Vec::new());
        let command = biglock::typed::encode(&Increment).unwrap();
        state.apply(Applied::at(1, biglock::Time::ZERO), &command);
        frozen.write_to(&mut file).unwrap();
        [whole.into(), file]
    }
    let plain = snapshots(Typed::new(Name::<false>("Ada".into())));
    let frozen = snapshots(Typed::new(Name::<true>("Ada".into())));
    assert!(plain[0] == plain[1] && plain == frozen);
}

#[derive(Serialize, Deserialize)]
struct Tree(Option<Box<Branch>>);

#[derive(Serialize, Deserialize)]
struct Branch {
    left: Tree,
    right: Tree,
}

/// Its decoder stops at the gate of test 3.
#[derive(Serialize, Deserialize)]
struct Forest(Tree, Count<3, false>);

impl State for Forest {
    type Command = Increment;

    fn apply(&mut self, _: Applied, _: Increment) -> u8 {
        0
    }
}

/// To check a large tree later, `freeze` would have to keep a description of every node.
#[test]
fn only_a_large_tree_is_checked_at_once() {
    fn tree(depth: u32) -> Tree {
        let branch = |depth| Branch {
            left: tree(depth),
            right: tree(depth),
        };
        Tree(depth.checked_sub(1).map(|depth| Box::new(branch(depth))))
    }
    for (depth, is_checked_at_once) in [(4, false), (15, true)] {
        let mut state = Typed::new(Forest(tree(depth), Count(0)));
        let (stop, stopped) = mpsc::channel();
        *GATES[3].lock().unwrap() = Some((stop, mpsc::channel().1));
        let (mut frozen, mut file) = (state.freeze(), Vec::new());
        assert_eq!(stopped.try_recv().is_ok(), is_checked_at_once);
        frozen.write_to(&mut file).unwrap();
        assert!(file == state.snapshot());
    }
}
