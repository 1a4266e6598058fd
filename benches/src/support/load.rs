//! Detects whether the machine was too busy for reliable results. Also creates CPU load on purpose,
//! with threads that spin.

use std::fs;
use std::sync::Arc;

use super::processes::spawn;
use super::statistics::Turns;

/// The machine counts as too busy if CPU steal time ([`Load::stolen`]) exceeds this fraction.
const MAX_STOLEN: f64 = 0.1;

/// The machine counts as too busy if other programs use more than this fraction of the CPU time
/// ([`Load::others`]).
const MAX_OTHERS: f64 = 0.2;

/// CPU load is computed as a fraction of at least this many clock ticks (each CPU has 100 ticks per
/// second). Otherwise, a few busy ticks in a very short run could look like a high load.
const MIN_TICKS: u64 = 100;

/// Starts threads that spin until the returned handle is dropped.
pub fn occupy_processors(threads: usize) -> Arc<()> {
    let load = Arc::new(());
    for _ in 0..threads {
        let load = Arc::downgrade(&load);
        spawn("busy", move || while load.strong_count() > 0 {});
    }
    load
}

/// A reading of Linux's cumulative CPU time counters, in clock ticks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ticks {
    all: u64,
    idle: u64,
    stolen: u64,
    /// The user-mode CPU time of all processes.
    user: u64,
    /// The user-mode CPU time of this process, and of its children that have exited.
    own: u64,
}

impl Ticks {
    /// Reads the current counters. They are all zero on systems other than Linux.
    pub fn now() -> Ticks {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        Ticks::parse(&read("/proc/stat"), &read("/proc/self/stat")).unwrap_or_default()
    }

    /// Parses the contents of `/proc/stat` (`machine`) and `/proc/self/stat` (`process`).
    pub fn parse(machine: &str, process: &str) -> Option<Ticks> {
        let field = |line: &str, index| line.split_whitespace().nth(index)?.parse::<u64>().ok();
        let sum = |line, indices: &[usize]| -> Option<u64> {
            indices.iter().map(|&index| field(line, index)).sum()
        };
        // The fields are: user, nice, system, idle, iowait, irq, softirq, steal.
        let machine = machine.strip_prefix("cpu ")?;
        // The program name is in parentheses and may contain any character, so count fields from
        // the last `)`. Fields 11 and 13 are then utime and cutime.
        let (_, process) = process.rsplit_once(')')?;
        Some(Ticks {
            all: sum(machine, &[0, 1, 2, 3, 4, 5, 6, 7])?,
            idle: sum(machine, &[3, 4])?,
            stolen: field(machine, 7)?,
            user: sum(machine, &[0, 1])?,
            own: sum(process, &[11, 13])?,
        })
    }
}

/// How much CPU time was unavailable to a benchmark run, as fractions from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// Steal time (CPU time withheld by the hypervisor), as a fraction of non-idle CPU time.
    pub stolen: f64,
    /// The user-mode CPU time of other programs, as a fraction of all CPU time, including idle
    /// time.
    pub others: f64,
}

impl Load {
    /// The load from `begin` until now.
    pub fn since(begin: Ticks) -> Load {
        Load::between(begin, Ticks::now())
    }

    /// The load between two readings of the counters.
    pub fn between(begin: Ticks, end: Ticks) -> Load {
        let passed = |ticks: fn(Ticks) -> u64| ticks(end).saturating_sub(ticks(begin));
        let share = |part: u64, whole: u64| part as f64 / whole.max(MIN_TICKS) as f64;
        let others = passed(|ticks| ticks.user).saturating_sub(passed(|ticks| ticks.own));
        Load {
            stolen: share(
                passed(|ticks| ticks.stolen),
                passed(|ticks| ticks.all - ticks.idle),
            ),
            others: share(others, passed(|ticks| ticks.all)),
        }
    }

    /// Returns a warning if the machine was too busy for reliable results, or else an empty string.
    /// The machine counts as busy if steal time was high, if other programs used much CPU time, or
    /// if any of the `rows` is noisy according to `Turns::disagree`.
    pub fn note(&self, rows: &[Turns]) -> String {
        let mut signs = Vec::new();
        if self.stolen > MAX_STOLEN {
            signs.push(format!("{:.0} % CPU steal time", 100.0 * self.stolen));
        }
        if self.others > MAX_OTHERS {
            let percent = 100.0 * self.others;
            signs.push(format!(
                "other programs used {percent:.0} % of the CPU time"
            ));
        }
        let disagree = rows.iter().filter(|turns| turns.disagree()).count();
        if disagree > 0 {
            signs.push(format!(
                "ratios disagree in {disagree} of {} rows",
                rows.len()
            ));
        }
        if signs.is_empty() {
            return String::new();
        }
        format!(
            "The machine was too busy for these figures. Measure again when it is idle.\n  {}\n",
            signs.join("; ")
        )
    }
}
