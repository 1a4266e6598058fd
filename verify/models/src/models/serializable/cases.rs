//! Chooses the pairs of inputs that race from a starting state.
//!
//! Each input first runs alone, which shows how it uses the lock. Two inputs that take the lock
//! only once each need no race, because whichever begins also finishes first. The search therefore
//! grows by itself where an edit splits a critical section:
//!
//! | an input that, when it runs alone, | races with |
//! |---|---|
//! | takes the lock again without I/O in between | every single input, and every sequence |
//! | is a background thread's iteration with I/O | the same, except sequences with a timeout |
//! | is a membership change with a wait | sequences with a timeout |
//! | is any other input with I/O | every single input |
//! | is the iteration of a thread without work | every single input that gives that thread work |
//!
//! A split may exist only on a rare path. So each input also runs alone in each *neighbour* of the
//! state, which is one input away. If a kind of input is split in neighbours but not in the state
//! itself, its first `NEIGHBOURS_PER_KIND` occurrences race.

use std::cell::{LazyCell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use loom::thread;

use super::calls::Call;
use super::contradictions::contradict;
use super::inputs::{self, Input};
use super::schedule::Usage;
use super::states::Origin;
use super::subject::Subject;
use crate::harness::{apart, under_loom};
use crate::world::THREADS;

/// How many splits of one kind of input race in the neighbours of a state. Without a limit, an edit
/// on a common path would multiply the search by the number of neighbours.
const NEIGHBOURS_PER_KIND: usize = 3;

pub(super) struct Case {
    pub(super) origin: Origin,
    pub(super) inputs: [Input; 2],
    /// Whether each input must appear atomic as a whole, rather than only each of its steps.
    pub(super) is_atomic: bool,
}

impl Case {
    fn new(origin: &Origin, a: &Input, b: &Input, is_atomic: bool) -> Case {
        // I/O that outlasts a timeout does change the outcome. For example, a node cannot win an
        // election while its disk hangs.
        let is_exempt =
            |it: &Input| it.has_phases() || it.has_timeout() || origin.exposes_io_of(it);
        Case {
            origin: origin.clone(),
            inputs: [a.clone(), b.clone()],
            is_atomic: is_atomic && !is_exempt(a) && !is_exempt(b),
        }
    }

    /// A new node in the starting state, which is about to get the two inputs.
    pub(super) fn subject(&self) -> Arc<Subject> {
        let subject = Subject::new(&self.origin);
        subject.expect(&self.inputs);
        subject
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (origin, [a, b]) = (&self.origin, &self.inputs);
        write!(f, "Node 1 is {origin}. Input A is {a}. Input B is {b}")
    }
}

type Cases = Rc<[Rc<Case>]>;

/// The cases that start from `origin`. They are computed once for all their executions.
pub(super) fn from(origin: Origin) -> Cases {
    thread_local! {
        static LATEST: RefCell<Option<(Origin, Cases)>> = const { RefCell::new(None) };
    }
    LATEST.with_borrow_mut(|latest| {
        latest.take_if(|(other, _)| *other != origin);
        let (_, cases) = latest.get_or_insert_with(|| {
            let start = origin.clone();
            let cases = apart(move || plan(&start)).into_iter().map(Rc::new);
            (origin, cases.collect())
        });
        cases.clone()
    })
}

/// What an input does when it runs alone.
#[derive(Clone)]
struct Trial {
    input: Input,
    is_possible: bool,
    usage: Usage,
    /// The background threads that have work afterwards.
    wakes: Vec<&'static str>,
    changes_state: bool,
}

impl Trial {
    fn run(origin: &Origin, input: Input) -> Trial {
        let subject = Subject::new(origin);
        let state = || subject.look(|node| (node.raft.clone(), node.now));
        let before = state();
        subject.expect(std::slice::from_ref(&input));
        subject.schedule.record().threads[0] = Some(thread::current().id());
        let was_given = subject.give(&input);
        let usage = subject.schedule.record().usage[0];
        Trial {
            is_possible: was_given && usage.sections > 0,
            usage,
            wakes: Vec::from_iter(THREADS.into_iter().filter(|it| subject.has_work(it))),
            changes_state: state() != before
                || matches!(input, Input::Iteration(_) | Input::Call(Call::Snapshot)),
            input,
        }
    }

    /// Runs each single input that is possible in `origin`.
    fn of_singles(origin: &Origin) -> Vec<Trial> {
        let origin = origin.clone();
        under_loom(move || {
            let singles = inputs::singles(&Subject::new(&origin)).into_iter();
            let trials = singles.map(|input| Trial::run(&origin, input));
            trials.filter(|trial| trial.is_possible).collect()
        })
    }

    fn is_iteration_with_io(&self) -> bool {
        matches!(self.input, Input::Iteration(_)) && self.has_io()
    }

    fn has_io(&self) -> bool {
        self.usage.steps > 1 && !self.input.has_phases()
    }

    fn has_waited(&self) -> bool {
        self.input.has_phases() && self.usage.steps > 1
    }

    fn is_split(&self) -> bool {
        self.usage.sections > self.usage.steps
    }
}

fn plan(origin: &Origin) -> Vec<Case> {
    let singles = Trial::of_singles(origin);
    let mut cases = in_state(origin, &singles);
    cases.extend(in_neighbours(origin, &singles));
    cases.retain(|case| can_coincide(&case.inputs));
    cases
}

/// The cases that start in `origin` itself. The last argument of `Case::new` says whether the
/// inputs must appear atomic even if they are interrupted during their I/O.
fn in_state(origin: &Origin, singles: &[Trial]) -> Vec<Case> {
    let mut cases = Vec::new();
    for (position, a) in singles.iter().enumerate() {
        for b in &singles[position..] {
            if [a, b].iter().any(|it| it.is_split() || it.has_io()) {
                cases.push(Case::new(origin, &a.input, &b.input, true));
            }
        }
        for iteration in a.wakes.iter().map(|thread| Input::Iteration(thread)) {
            if singles.iter().all(|due| due.input != iteration) {
                cases.push(Case::new(origin, &iteration, &a.input, true));
            }
        }
    }
    let sequences = LazyCell::new(|| sequences(origin, singles));
    for single in singles
        .iter()
        .filter(|it| it.is_split() || it.is_iteration_with_io() || it.has_waited())
    {
        for sequence in &*sequences {
            // A sequence is several inputs that run without interruption. Three kinds of single
            // input race with sequences:
            // - A split input (one that takes the lock again without I/O in between) races with
            //   every sequence, because any of them could run between its critical sections.
            // - A background thread's iteration with I/O must appear atomic. It skips sequences
            //   with a timeout, because the speed of the I/O may rightly decide their outcome.
            // - A membership change that waits races only with sequences that have a timeout.
            let is_atomic = single.is_iteration_with_io() && !sequence.has_timeout();
            if single.is_split() || is_atomic || single.has_waited() && sequence.has_timeout() {
                cases.push(Case::new(origin, &single.input, sequence, is_atomic));
            }
        }
    }
    cases
}

/// The cases for splits that occur only one input after `origin`. They test only the split, so an
/// interruption during I/O is not compared.
fn in_neighbours(origin: &Origin, singles: &[Trial]) -> Vec<Case> {
    let (mut cases, mut raced) = (Vec::new(), Vec::new());
    for step in singles.iter().filter(|trial| trial.changes_state) {
        let neighbour = origin.after(&step.input);
        let next = Trial::of_singles(&neighbour);
        let sequences = LazyCell::new(|| sequences(&neighbour, &next));
        for split in next.iter().filter(|trial| trial.is_split()) {
            let is_alike = |it: &&Trial| it.is_split() && it.input.is_same_kind(&split.input);
            let is_new = singles.iter().find(is_alike).is_none();
            if is_new && raced.iter().filter(is_alike).count() < NEIGHBOURS_PER_KIND {
                raced.push(split.clone());
                let others = next.iter().map(|it| &it.input).chain(&*sequences);
                cases.extend(others.map(|other| Case::new(&neighbour, &split.input, other, false)));
            }
        }
    }
    cases
}

/// The stories that can begin in this state, and each continuation that adds something.
fn sequences(origin: &Origin, singles: &[Trial]) -> Vec<Input> {
    let (origin, singles) = (origin.clone(), singles.to_vec());
    under_loom(move || {
        let mut all = Vec::new();
        for single in singles.iter().filter(|trial| trial.changes_state) {
            let mut lengths = vec![single.usage.sections];
            for sequence in inputs::continuations(&single.input) {
                let Trial { input, usage, .. } = Trial::run(&origin, sequence);
                if !lengths.contains(&usage.sections) {
                    lengths.push(usage.sections);
                    all.push(input);
                }
            }
            all.push(inputs::followed_by_clients(&single.input));
        }
        let stories = inputs::stories().map(|story| Trial::run(&origin, story));
        all.extend(stories.filter(|it| it.is_possible).map(|it| it.input));
        all
    })
}

fn can_coincide([a, b]: &[Input; 2]) -> bool {
    match (a.first(), b.first()) {
        (Input::Deliver(a), Input::Deliver(b)) => !contradict(a, b),
        // A node has only one thread of each kind, and a call has only one caller.
        (a @ (Input::Iteration(_) | Input::Resume), b) => a != b,
        _ => true,
    }
}
