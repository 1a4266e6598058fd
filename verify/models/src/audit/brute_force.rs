//! Searches every interleaving of a small program, one step at a time, without any reduction. It
//! shares no code with loom.
//!
//! The only optimisation is to skip states that were already visited. A state includes the values
//! that each thread has read, so executions that a thread could tell apart are never merged.

use std::collections::{BTreeMap, BTreeSet};

use super::program::{Op, Outcome, Program};

/// How mutexes and condition variables behave in the search. All variants except `Right` differ
/// from loom on purpose, to test that the comparison with loom notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// The correct behaviour. A mutex excludes other threads, and a wait atomically releases the
    /// mutex and sleeps. A broadcast wakes all waiters, and there are no spurious wake-ups.
    Right,
    /// A mutex does not exclude other threads.
    NoExclusion,
    /// A broadcast wakes one thread.
    WakesOne,
    /// A wait releases the mutex and goes to sleep in two separate steps, so it can miss a
    /// broadcast.
    SleepsLate,
    /// A sleeping thread may wake up without a broadcast.
    WakesForNothing,
}

/// The result of running a program in every interleaving.
#[derive(Clone, Debug, Default)]
pub struct Explored {
    /// All final states.
    pub outcomes: BTreeSet<Outcome>,
    /// The number of distinct states visited.
    pub states: u64,
    /// The number of complete interleavings.
    pub interleavings: u128,
}

impl Explored {
    /// Whether a thread waits for ever in some interleaving.
    pub fn can_stick(&self) -> bool {
        self.outcomes.iter().any(Outcome::is_stuck)
    }
}

/// Runs `program` in every interleaving.
pub fn explore(program: &Program, rules: Rules) -> Explored {
    explore_and_observe(program, rules).0
}

/// Runs `program` in every interleaving. Also returns the mutexes' values in every state in which
/// no mutex is held. These are the states that an invariant spanning several locks can observe.
pub(super) fn explore_and_observe(program: &Program, rules: Rules) -> (Explored, BTreeSet<String>) {
    let mut search = Search {
        program,
        rules,
        seen: BTreeMap::new(),
        outcomes: BTreeSet::new(),
    };
    let first = State {
        values: vec![0; program.mutexes.into()],
        owners: vec![None; program.mutexes.into()],
        threads: (0..program.threads.len())
            .map(|t| Thread {
                step: 0,
                is: if t == 0 { Is::Awake } else { Is::Unborn },
                read: 0,
                seen: Vec::new(),
            })
            .collect(),
    };
    let interleavings = search.from(first);
    let explored = Explored {
        outcomes: search.outcomes,
        states: search.seen.len() as u64,
        interleavings,
    };
    let is_unlocked = |state: &State| state.owners.iter().all(Option::is_none);
    let unlocked = search.seen.into_keys().filter(is_unlocked);
    (explored, unlocked.map(|s| observation(&s.values)).collect())
}

pub(super) fn observation(values: &[u8]) -> String {
    format!("an invariant observes {values:?}")
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    values: Vec<u8>,
    owners: Vec<Option<u8>>,
    threads: Vec<Thread>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Thread {
    step: u8,
    is: Is,
    read: u8,
    seen: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Is {
    /// Not spawned yet.
    Unborn,
    /// Running, or finished if it has no steps left.
    Awake,
    /// Inside a wait, with the mutex released but not yet asleep. Occurs only with
    /// `Rules::SleepsLate`.
    Drowsy,
    /// Asleep on a condition variable.
    Asleep,
    /// Woken from a wait, but has yet to reacquire the mutex.
    Woken,
}

struct Search<'a> {
    program: &'a Program,
    rules: Rules,
    /// The visited states, with the number of interleavings that begin in each.
    seen: BTreeMap<State, u128>,
    outcomes: BTreeSet<Outcome>,
}

impl Search<'_> {
    fn from(&mut self, state: State) -> u128 {
        if let Some(&known) = self.seen.get(&state) {
            return known;
        }
        // With spurious wake-ups, a path can lead back to this state. Mark the state as visited
        // now, so that such a cycle ends the recursion and counts as zero interleavings.
        self.seen.insert(state.clone(), 0);
        let mut next = Vec::new();
        for t in 0..state.threads.len() {
            next.extend(self.step(&state, t));
        }
        let interleavings = if next.is_empty() {
            self.outcomes.insert(self.outcome(&state));
            1
        } else {
            next.into_iter().map(|state| self.from(state)).sum()
        };
        self.seen.insert(state, interleavings);
        interleavings
    }

    fn has_ended(&self, state: &State, t: usize) -> bool {
        let thread = &state.threads[t];
        thread.is == Is::Awake && usize::from(thread.step) == self.program.threads[t].len()
    }

    fn outcome(&self, state: &State) -> Outcome {
        let stuck = |t| (!self.has_ended(state, t)).then_some(state.threads[t].step);
        Outcome {
            values: state.values.clone(),
            seen: state.threads.iter().map(|t| t.seen.clone()).collect(),
            stuck: (0..state.threads.len()).map(stuck).collect(),
        }
    }

    /// The state after the next step of thread `t`. `None` if the thread is blocked, finished or
    /// not yet spawned.
    fn step(&self, state: &State, t: usize) -> Option<State> {
        let op = *self.program.threads[t].get(usize::from(state.threads[t].step))?;
        let mut next = state.clone();
        let me = &mut next.threads[t];
        match me.is {
            Is::Unborn => return None,
            Is::Drowsy => {
                me.is = Is::Asleep;
                return Some(next);
            }
            Is::Asleep if self.rules == Rules::WakesForNothing => {
                me.is = Is::Woken;
                return Some(next);
            }
            Is::Asleep => return None,
            Is::Woken => {
                let (Op::Wait(c) | Op::WaitIf(c, _) | Op::WaitWhile(c, _)) = op else {
                    unreachable!("only a wait sleeps");
                };
                self.take(&mut next, t, self.program.condvars[usize::from(c)])?;
                next.threads[t].is = Is::Awake;
                // A thread that waits in a loop checks its condition again.
                let again = matches!(op, Op::WaitWhile(..));
                next.threads[t].step += u8::from(!again);
                return Some(next);
            }
            Is::Awake => {}
        }
        me.step += 1;
        match op {
            Op::Lock(m) => self.take(&mut next, t, m)?,
            Op::Unlock(m) => next.owners[usize::from(m)] = None,
            Op::Read(m) => {
                me.read = next.values[usize::from(m)];
                me.seen.push(me.read);
            }
            Op::Write(m, value) => next.values[usize::from(m)] = value,
            Op::Add(m) => next.values[usize::from(m)] += 1,
            Op::Put(m) => next.values[usize::from(m)] = me.read + 1,
            Op::Wait(c) => self.sleep(&mut next, t, c),
            Op::WaitIf(c, value) | Op::WaitWhile(c, value) => {
                let m = self.program.condvars[usize::from(c)];
                if next.values[usize::from(m)] == value {
                    self.sleep(&mut next, t, c);
                }
            }
            Op::Broadcast(c) => self.wake(&mut next, c),
            Op::Spawn(other) => next.threads[usize::from(other)].is = Is::Awake,
            Op::Join(other) => {
                if !self.has_ended(state, other.into()) {
                    return None;
                }
            }
        }
        Some(next)
    }

    fn take(&self, state: &mut State, t: usize, mutex: u8) -> Option<()> {
        let owner = &mut state.owners[usize::from(mutex)];
        if owner.is_some() && self.rules != Rules::NoExclusion {
            return None;
        }
        *owner = Some(t as u8);
        Some(())
    }

    fn sleep(&self, state: &mut State, t: usize, condvar: u8) {
        state.owners[usize::from(self.program.condvars[usize::from(condvar)])] = None;
        state.threads[t].step -= 1;
        state.threads[t].is = match self.rules {
            Rules::SleepsLate => Is::Drowsy,
            _ => Is::Asleep,
        };
    }

    fn wake(&self, state: &mut State, condvar: u8) {
        for (t, thread) in state.threads.iter_mut().enumerate() {
            let op = self.program.threads[t].get(usize::from(thread.step));
            let on = |c: &u8| *c == condvar;
            let sleeps = thread.is == Is::Asleep
                && matches!(op, Some(Op::Wait(c) | Op::WaitIf(c, _) | Op::WaitWhile(c, _)) if on(c));
            if sleeps {
                thread.is = Is::Woken;
                if self.rules == Rules::WakesOne {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Op::*;
    use super::*;

    fn run(mutexes: u8, condvars: &[u8], threads: &[&[Op]]) -> Explored {
        let program = Program {
            mutexes,
            condvars: condvars.to_vec(),
            threads: threads.iter().map(|ops| ops.to_vec()).collect(),
        };
        assert!(program.is_sound(), "{program}");
        explore(&program, Rules::Right)
    }

    #[test]
    fn an_increment_is_lost_only_if_split_across_two_critical_sections() {
        let add: &[Op] = &[Lock(0), Add(0), Unlock(0)];
        let found = run(1, &[], &[&[Spawn(1), Spawn(2)], add, add]);
        let values = |found: Explored| {
            let all = found.outcomes.into_iter();
            all.map(|end| end.values[0]).collect::<BTreeSet<u8>>()
        };
        assert_eq!(values(found), [2].into());
        let torn: &[Op] = &[Lock(0), Read(0), Unlock(0), Lock(0), Put(0), Unlock(0)];
        let found = run(1, &[], &[&[Spawn(1), Spawn(2)], torn, torn]);
        assert_eq!(values(found), [1, 2].into());
    }

    #[test]
    fn interleavings_are_counted_and_not_only_states() {
        // The two workers have two steps each, on different mutexes, so they never block each
        // other.
        let read: &[Op] = &[Lock(0), Unlock(0)];
        let other: &[Op] = &[Lock(1), Unlock(1)];
        let found = run(2, &[], &[&[Spawn(1), Spawn(2)], read, other]);
        // After `Spawn(1)`, the two steps of thread 1 interleave freely with a sequence of three:
        // `Spawn(2)` and the two steps of thread 2. That gives 5! / (3! 2!) = 10 interleavings.
        assert_eq!(found.interleavings, 10);
    }

    #[test]
    fn locks_in_two_orders_deadlock() {
        let ab: &[Op] = &[Lock(0), Lock(1), Unlock(1), Unlock(0)];
        let ba: &[Op] = &[Lock(1), Lock(0), Unlock(0), Unlock(1)];
        let found = run(2, &[], &[&[Spawn(1), Spawn(2)], ab, ba]);
        let stuck: Vec<_> = found.outcomes.iter().filter(|o| o.is_stuck()).collect();
        assert_eq!(stuck.len(), 1);
        assert_eq!(stuck[0].stuck, [None, Some(1), Some(1)]);
        assert_eq!(found.outcomes.len(), 2);
        let same = run(2, &[], &[&[Spawn(1), Spawn(2)], ab, ab]);
        assert!(!same.can_stick());
    }

    #[test]
    fn a_wake_up_is_lost_without_a_check_before_sleeping() {
        let keeper: &[Op] = &[Lock(0), Write(0, 1), Broadcast(0), Unlock(0)];
        for (wait, lost) in [
            (Wait(0), true),
            (WaitIf(0, 0), false),
            (WaitWhile(0, 0), false),
        ] {
            let waiter: &[Op] = &[Lock(0), wait, Read(0), Unlock(0)];
            let found = run(1, &[0], &[&[Spawn(1), Spawn(2)], waiter, keeper]);
            assert_eq!(found.can_stick(), lost, "{wait}");
        }
    }

    #[test]
    fn an_unrelated_broadcast_ends_a_single_wait_but_not_a_wait_loop() {
        let keeper: &[Op] = &[
            Lock(0),
            Broadcast(0),
            Unlock(0),
            Lock(0),
            Write(0, 1),
            Broadcast(0),
            Unlock(0),
        ];
        for (wait, early) in [(WaitIf(0, 0), true), (WaitWhile(0, 0), false)] {
            let waiter: &[Op] = &[Lock(0), wait, Read(0), Unlock(0)];
            let found = run(1, &[0], &[&[Spawn(1), Spawn(2)], waiter, keeper]);
            let too_early = found.outcomes.iter().any(|end| end.seen[1] == [0]);
            assert_eq!(too_early, early, "{wait}");
        }
    }

    #[test]
    fn a_join_waits_for_the_end() {
        let add: &[Op] = &[Lock(0), Add(0), Unlock(0)];
        let main: &[Op] = &[Spawn(1), Join(1), Lock(0), Read(0), Unlock(0)];
        let found = run(1, &[], &[main, add]);
        let seen: Vec<_> = found
            .outcomes
            .iter()
            .map(|end| end.seen[0].clone())
            .collect();
        assert_eq!(seen, [[1]]);
    }

    #[test]
    fn each_broken_rule_shows_in_a_program_made_for_it() {
        let outcomes = |rules, condvars: &[u8], threads: &[&[Op]]| {
            let threads = threads.iter().map(|ops| ops.to_vec()).collect();
            let program = Program {
                mutexes: 1,
                condvars: condvars.to_vec(),
                threads,
            };
            explore(&program, rules).outcomes
        };
        let main: &[Op] = &[Spawn(1), Spawn(2)];
        let three: &[Op] = &[Spawn(1), Spawn(2), Spawn(3)];
        let add: &[Op] = &[Lock(0), Read(0), Add(0), Unlock(0)];
        let waiter: &[Op] = &[Lock(0), WaitWhile(0, 0), Unlock(0)];
        let keeper: &[Op] = &[Lock(0), Write(0, 1), Broadcast(0), Unlock(0)];
        let once: &[Op] = &[Lock(0), Wait(0), Read(0), Unlock(0)];
        let threads = [main, add, add];
        let right = outcomes(Rules::Right, &[], &threads);
        assert_ne!(outcomes(Rules::NoExclusion, &[], &threads), right);
        let threads = [three, waiter, waiter, keeper];
        let right = outcomes(Rules::Right, &[0], &threads);
        assert_ne!(outcomes(Rules::WakesOne, &[0], &threads), right);
        assert_ne!(outcomes(Rules::SleepsLate, &[0], &threads), right);
        let threads = [main, once, keeper];
        let right = outcomes(Rules::Right, &[0], &threads);
        assert_ne!(outcomes(Rules::WakesForNothing, &[0], &threads), right);
    }

    #[test]
    fn generated_and_shrunken_programs_are_well_formed() {
        for which in 0..500 {
            let program = Program::draw(7, which);
            assert!(program.is_sound(), "{program}");
            assert_eq!(
                program,
                Program::draw(7, which),
                "the seed determines the program"
            );
            assert!(program.smaller().iter().all(Program::is_sound));
        }
    }
}
