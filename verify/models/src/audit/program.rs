//! Small generated programs for testing loom. A program is plain data that describes threads which
//! lock, read, write, wait, broadcast, spawn and join.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One step of a thread. The first field is the index of a mutex, condition variable or thread.
/// Each mutex guards one `u8`, and each condition variable belongs to one mutex.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Locks this mutex.
    Lock(u8),
    /// Unlocks this mutex.
    Unlock(u8),
    /// Reads the guarded number. The result is part of the final state.
    Read(u8),
    /// Sets the guarded number.
    Write(u8, u8),
    /// Increments the guarded number.
    Add(u8),
    /// Sets the guarded number to the value that this thread last read, plus one. If the thread has
    /// released the mutex since that read, the write can overwrite another thread's update.
    Put(u8),
    /// Waits on this condition variable, without a condition.
    Wait(u8),
    /// Waits once on this condition variable if the guarded number equals the second field.
    WaitIf(u8, u8),
    /// Waits on this condition variable for as long as the guarded number equals the second field.
    WaitWhile(u8, u8),
    /// Wakes all threads that wait on this condition variable, with or without its mutex.
    Broadcast(u8),
    /// Starts this thread.
    Spawn(u8),
    /// Waits for the end of this thread.
    Join(u8),
}

/// A program. Thread 0 exists from the start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// How many mutexes there are.
    pub mutexes: u8,
    /// For each condition variable, its mutex.
    pub condvars: Vec<u8>,
    /// The steps of each thread.
    pub threads: Vec<Vec<Op>>,
}

/// The final state of one execution.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Outcome {
    /// The guarded numbers.
    pub values: Vec<u8>,
    /// What each thread read.
    pub seen: Vec<Vec<u8>>,
    /// The step at which each thread waits for ever. `None` for threads that ended.
    pub stuck: Vec<Option<u8>>,
}

impl Outcome {
    /// Whether a thread waits for ever.
    pub fn is_stuck(&self) -> bool {
        self.stuck.iter().any(Option::is_some)
    }
}

/// Generated programs are discarded if their estimated number of interleavings (see `orders`)
/// exceeds this limit. This keeps each search short.
const MAX_ORDERS: u64 = 600;

impl Program {
    /// Generates the random program numbered `which`. The same arguments always give the same
    /// program.
    pub fn draw(seed: u64, which: u64) -> Program {
        let mut rng = fastrand::Rng::with_seed(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ which);
        loop {
            let program = Program::attempt(&mut rng);
            if program.orders() <= MAX_ORDERS {
                return program;
            }
        }
    }

    fn attempt(rng: &mut fastrand::Rng) -> Program {
        match rng.u8(..3) {
            0 => Program::of_waiters(rng),
            _ => Program::of_anything(rng),
        }
    }

    /// Generates a program that is likely to have several threads waiting on one condition
    /// variable, and another thread waking them. Fully random programs rarely have this shape.
    fn of_waiters(rng: &mut fastrand::Rng) -> Program {
        let mutexes = 1 + rng.u8(..2);
        let program = Program {
            mutexes,
            condvars: vec![0; [1, 1, 2][rng.usize(..3)]],
            threads: Vec::new(),
        };
        let workers = [2, 3, 3][rng.usize(..3)];
        let mut threads = vec![(1..=workers).map(Op::Spawn).collect::<Vec<_>>()];
        for worker in 1..=workers {
            let condvar = program.any_condvar(rng);
            let mut ops = Vec::new();
            if worker < workers && rng.u8(..4) > 0 {
                let outer = (mutexes > 1 && rng.u8(..4) == 0).then_some(1);
                ops.extend(outer.map(Op::Lock));
                ops.push(Op::Lock(0));
                ops.push(match rng.u8(..4) {
                    0 => Op::Wait(condvar),
                    1 => Op::WaitIf(condvar, 0),
                    _ => Op::WaitWhile(condvar, rng.u8(..2)),
                });
                ops.push([Op::Read(0), Op::Add(0)][rng.usize(..2)]);
                ops.push(Op::Unlock(0));
                ops.extend(outer.map(Op::Unlock));
            } else {
                ops.extend([Op::Lock(0), [Op::Write(0, 1), Op::Add(0)][rng.usize(..2)]]);
                let last = match rng.u8(..3) {
                    0 => [Op::Unlock(0), Op::Broadcast(condvar)],
                    _ => [Op::Broadcast(condvar), Op::Unlock(0)],
                };
                ops.extend(last);
                if rng.u8(..3) == 0 {
                    ops.extend(program.section(rng));
                }
            }
            threads.push(ops);
        }
        Program { threads, ..program }
    }

    fn of_anything(rng: &mut fastrand::Rng) -> Program {
        let mutexes = [1, 1, 1, 2, 2, 2, 2, 3][rng.usize(..8)];
        let condvars = (0..[0, 1, 1, 1, 2, 2][rng.usize(..6)])
            .map(|_| rng.u8(..mutexes))
            .collect();
        let workers = [2, 2, 2, 3, 3][rng.usize(..5)];
        let mut program = Program {
            mutexes,
            condvars,
            threads: vec![Vec::new()],
        };
        for _ in 0..workers {
            let sections = 1 + rng.usize(..3);
            let worker = (0..sections).flat_map(|_| program.section(rng)).collect();
            program.threads.push(worker);
        }
        // Usually thread 0 begins by spawning all workers. There are two occasional variations:
        // thread 0 holds a lock while spawning, or worker 1 spawns the last worker.
        let mut main: Vec<Op> = (1..=workers).map(Op::Spawn).collect();
        if rng.u8(..6) == 0 {
            main.pop();
            program.threads[1].insert(0, Op::Spawn(workers));
        }
        if rng.u8(..5) == 0 {
            let held = rng.u8(..mutexes);
            main.insert(0, Op::Lock(held));
            main.push(Op::Unlock(held));
        }
        if rng.u8(..4) == 0 {
            main.extend(program.section(rng));
        }
        if rng.u8(..3) == 0 {
            let joined = main.clone().into_iter().filter_map(|op| match op {
                Op::Spawn(thread) => Some(Op::Join(thread)),
                _ => None,
            });
            main.extend(joined.take(1 + rng.usize(..2)));
            if rng.bool() {
                let read = |m| [Op::Lock(m), Op::Read(m), Op::Unlock(m)];
                main.extend((0..mutexes).flat_map(read));
            }
        }
        program.threads[0] = main;
        program
    }

    /// Generates a random critical section, which may lock a second mutex and may be followed by a
    /// broadcast.
    fn section(&self, rng: &mut fastrand::Rng) -> Vec<Op> {
        let outer = rng.u8(..self.mutexes);
        let mut ops = vec![Op::Lock(outer)];
        for _ in 0..1 + rng.usize(..2) {
            ops.push(self.inner(rng, outer));
        }
        let another = (0..self.mutexes)
            .filter(|&m| m != outer)
            .collect::<Vec<_>>();
        if !another.is_empty() && rng.bool() {
            let inner = another[rng.usize(..another.len())];
            ops.push(Op::Lock(inner));
            ops.push(self.inner(rng, inner));
            // Sometimes the locks overlap without being nested.
            let (first, second) = match rng.u8(..4) {
                0 => (outer, inner),
                _ => (inner, outer),
            };
            ops.extend([Op::Unlock(first), Op::Unlock(second)]);
        } else {
            ops.push(Op::Unlock(outer));
        }
        if !self.condvars.is_empty() && rng.u8(..6) == 0 {
            ops.push(Op::Broadcast(self.any_condvar(rng)));
        }
        ops
    }

    /// Generates a random operation for a thread that holds the mutex `held`.
    fn inner(&self, rng: &mut fastrand::Rng, held: u8) -> Op {
        let mut own = (0..self.condvars.len() as u8).collect::<Vec<_>>();
        own.retain(|&condvar| self.condvars[usize::from(condvar)] == held);
        if !own.is_empty() && rng.u8(..3) == 0 {
            let condvar = own[rng.usize(..own.len())];
            return match rng.u8(..6) {
                0 => Op::Wait(condvar),
                1 | 2 => Op::WaitIf(condvar, rng.u8(..2)),
                _ => Op::WaitWhile(condvar, rng.u8(..2)),
            };
        }
        if !self.condvars.is_empty() && rng.u8(..4) == 0 {
            return Op::Broadcast(self.any_condvar(rng));
        }
        match rng.u8(..6) {
            0 | 1 => Op::Read(held),
            2 => Op::Write(held, rng.u8(..3)),
            3 | 4 => Op::Add(held),
            _ => Op::Put(held),
        }
    }

    fn any_condvar(&self, rng: &mut fastrand::Rng) -> u8 {
        rng.u8(..self.condvars.len() as u8)
    }

    /// Estimates the size of a search: the number of ways to interleave the threads' locks, waits,
    /// broadcasts and joins, assuming that no thread ever blocks.
    fn orders(&self) -> u64 {
        let visible = |op: &Op| match op {
            Op::Lock(_) | Op::Broadcast(_) | Op::Join(_) => 1,
            Op::Wait(_) | Op::WaitIf(..) | Op::WaitWhile(..) => 2,
            _ => 0,
        };
        let mut orders: u64 = 1;
        let mut all = 0;
        for thread in &self.threads {
            for own in 1..=thread.iter().map(visible).sum::<u64>() {
                all += 1;
                // A product of binomials, so each division is exact.
                orders = orders.saturating_mul(all) / own;
            }
        }
        orders
    }

    /// Whether the program is well-formed. A thread must hold a mutex to use its value or wait on
    /// it, and must release all its mutexes. Each thread except thread 0 must be spawned exactly
    /// once, and may be joined only by its parent.
    pub fn is_sound(&self) -> bool {
        let mut spawned = vec![0; self.threads.len()];
        for thread in &self.threads {
            let mut held = Vec::new();
            let mut own = Vec::new();
            for &op in thread {
                let fits = match op {
                    Op::Lock(m) => !held.contains(&m) && m < self.mutexes,
                    Op::Unlock(m) | Op::Read(m) | Op::Write(m, _) | Op::Add(m) | Op::Put(m) => {
                        held.contains(&m)
                    }
                    Op::Wait(c) | Op::WaitIf(c, _) | Op::WaitWhile(c, _) => {
                        let of = self.condvars.get(usize::from(c));
                        of.is_some_and(|m| held.contains(m))
                    }
                    Op::Broadcast(c) => usize::from(c) < self.condvars.len(),
                    Op::Spawn(t) => t > 0 && usize::from(t) < self.threads.len(),
                    Op::Join(t) => own.contains(&t),
                };
                if !fits {
                    return false;
                }
                match op {
                    Op::Lock(m) => held.push(m),
                    Op::Unlock(m) => held.retain(|&other| other != m),
                    Op::Spawn(t) => {
                        spawned[usize::from(t)] += 1;
                        own.push(t);
                    }
                    Op::Join(t) => own.retain(|&other| other != t),
                    _ => {}
                }
            }
            if !held.is_empty() {
                return false;
            }
        }
        spawned
            .iter()
            .enumerate()
            .all(|(t, &times)| times == u32::from(t > 0))
    }

    /// Whether the threads can be started the way the harness starts a model's: thread 0 spawns all
    /// the others and does nothing else, and each of them begins by locking a mutex.
    pub fn fits_barrier(&self) -> bool {
        let (first, others) = self.threads.split_first().expect("there is a first thread");
        let spawns = first.iter().all(|op| matches!(op, Op::Spawn(_)));
        let mut begins = others.iter().map(|thread| thread.first());
        spawns && first.len() == others.len() && begins.all(|op| matches!(op, Some(Op::Lock(_))))
    }

    /// Returns the candidates for shrinking: all valid programs that result from removing one step,
    /// one lock/unlock pair, or one thread.
    pub fn smaller(&self) -> Vec<Program> {
        let mut all = Vec::new();
        for t in 1..self.threads.len() {
            let mut program = self.clone();
            program.threads.remove(t);
            let t = t as u8;
            for thread in &mut program.threads {
                thread.retain(|op| !matches!(op, Op::Spawn(s) | Op::Join(s) if *s == t));
                for op in thread {
                    if let Op::Spawn(s) | Op::Join(s) = op {
                        *s -= u8::from(*s > t);
                    }
                }
            }
            all.push(program);
        }
        for (t, thread) in self.threads.iter().enumerate() {
            for (at, op) in thread.iter().enumerate() {
                let mut program = self.clone();
                program.threads[t].remove(at);
                if let Op::Lock(m) = op {
                    let mut rest = program.threads[t][at..].iter();
                    let unlock = rest.position(|op| *op == Op::Unlock(*m));
                    let Some(unlock) = unlock else { continue };
                    program.threads[t].remove(at + unlock);
                }
                all.push(program);
            }
        }
        all.retain(Program::is_sound);
        all
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mutex = |m: u8| char::from(b'a' + m);
        match *self {
            Op::Lock(m) => write!(f, "lock {}", mutex(m)),
            Op::Unlock(m) => write!(f, "unlock {}", mutex(m)),
            Op::Read(m) => write!(f, "read {}", mutex(m)),
            Op::Write(m, value) => write!(f, "{} = {value}", mutex(m)),
            Op::Add(m) => write!(f, "{} += 1", mutex(m)),
            Op::Put(m) => write!(f, "{} = read + 1", mutex(m)),
            Op::Wait(c) => write!(f, "wait c{c}"),
            Op::WaitIf(c, value) => write!(f, "wait c{c} if {value}"),
            Op::WaitWhile(c, value) => write!(f, "wait c{c} while {value}"),
            Op::Broadcast(c) => write!(f, "broadcast c{c}"),
            Op::Spawn(t) => write!(f, "spawn {t}"),
            Op::Join(t) => write!(f, "join {t}"),
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (c, &m) in self.condvars.iter().enumerate() {
            writeln!(f, "c{c} belongs to {}", char::from(b'a' + m))?;
        }
        for (t, thread) in self.threads.iter().enumerate() {
            let ops: Vec<String> = thread.iter().map(Op::to_string).collect();
            writeln!(f, "thread {t}: {}", ops.join("; "))?;
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "values {:?}, seen {:?}", self.values, self.seen)?;
        for (t, at) in self.stuck.iter().enumerate() {
            if let Some(at) = at {
                write!(f, ", thread {t} stays at step {at}")?;
            }
        }
        Ok(())
    }
}
