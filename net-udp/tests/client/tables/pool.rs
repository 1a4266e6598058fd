//! The table of when a pool sends a call: each load with each kind of calls, outage and caller.
//! `judge` has what a user must see in each cell.

mod judge;
mod run;

use std::ops::Range;
use std::time::Duration;

use biglock::Time;
use biglock_doubles::sweep;

use super::{check_cells, ms};
use run::{CLIENTS, Caller, Closure, MAX_COMMAND, Planned, run};

/// For how long calls arrive at a steady rate.
const STEADY_TIME: Duration = ms(40_000);

#[derive(Clone, Copy, Debug)]
enum Load {
    /// Work for this number of seconds arrives at once.
    Batch(u64),
    /// More than the timeout permits arrives at once, and a small batch waits behind that.
    TwoBatches,
    /// Calls arrive at this percentage of the capacity.
    Steady(u32),
    /// A short and heavy overload ends. Later a batch arrives, and a few calls follow it.
    OverloadThenBatch,
}

#[derive(Clone, Copy, Debug)]
enum Calls {
    Quick,
    Slow,
    LongCommands,
    LongAnswers,
    /// Mostly quick ones, and some of each of the three kinds above.
    Mixed,
    RarelySlow,
    /// The first six seconds of work are very slow calls, and quick ones follow.
    SlowThenQuick,
    /// After the queue of an overloaded pool has filled, all calls become slow.
    QuickThenSlow,
    TwoRequests,
    OwnWork,
    /// Every third one fails at once.
    SomeTooLarge,
}

#[derive(Clone, Copy, Debug)]
enum Outage {
    None,
    /// It ends within the timeout, before any session is open.
    AtFirst,
    /// It hits calls that have waited for half of the timeout.
    Short,
    /// It is longer than the timeout.
    Long,
}

#[derive(Clone, Copy, Debug)]
enum Callers {
    AllWait,
    SomeDropUnpolled,
    SomeGiveUp,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    load: Load,
    calls: Calls,
    outage: Outage,
    callers: Callers,
}

impl Load {
    /// The parts of the load: their start, their work for each client, and their rate, if any.
    fn parts(self) -> Vec<(Duration, Duration, Option<u32>)> {
        let batch = |at, seconds| (ms(at), Duration::from_secs(seconds), None);
        let steady = |at, time, percent| (ms(at), time * percent / 100, Some(percent));
        match self {
            Load::Batch(seconds) => vec![batch(0, seconds)],
            Load::TwoBatches => vec![batch(0, 14), batch(4000, 2)],
            Load::Steady(percent) => vec![steady(0, STEADY_TIME, percent)],
            Load::OverloadThenBatch => vec![
                steady(0, ms(5000), 600),
                batch(40_000, 8),
                steady(40_000, ms(10_000), 20),
            ],
        }
    }
}

impl Calls {
    /// The closure with this number, which follows this much work for each client.
    fn closure(self, number: usize, work_before: Duration) -> Closure {
        let taking = |time| Closure {
            node_work: ms(time),
            ..Closure::default()
        };
        let mut closure = taking(130);
        match self {
            Calls::Slow => closure = taking(900),
            Calls::LongCommands => closure.command_bytes = 6000,
            Calls::LongAnswers => closure.answer_bytes = 6000,
            Calls::Mixed if number % 7 == 3 => {
                let kinds = [Calls::Slow, Calls::LongCommands, Calls::LongAnswers];
                closure = kinds[number / 7 % 3].closure(number, work_before);
            }
            Calls::RarelySlow if number % 50 == 49 => closure = taking(900),
            Calls::SlowThenQuick if work_before < ms(6000) => closure = taking(2000),
            Calls::QuickThenSlow if work_before > ms(32_000) => closure = taking(900),
            Calls::TwoRequests => closure.repeats = true,
            Calls::OwnWork => closure.own_work = ms(300),
            Calls::SomeTooLarge if number % 3 == 2 => closure.command_bytes = MAX_COMMAND,
            _ => {}
        }
        closure
    }
}

impl Outage {
    fn time(self) -> Range<Time> {
        let (start, end) = match self {
            Outage::None => (0, 0),
            Outage::AtFirst => (0, 6000),
            Outage::Short => (5500, 7000),
            Outage::Long => (2000, 17_000),
        };
        Time::from_millis(start)..Time::from_millis(end)
    }
}

impl Callers {
    fn caller(self, number: usize) -> Caller {
        match (self, number % 4) {
            (Callers::SomeDropUnpolled, 0) => Caller::DropsUnpolled,
            (Callers::SomeGiveUp, 0) => Caller::GivesUp(ms(3000)),
            (_, 1) => Caller::PollsLater,
            _ => Caller::Polls,
        }
    }
}

impl Closure {
    /// About the time of the closure if the cluster works.
    fn usual_time(&self) -> Duration {
        if self.is_too_large() {
            return Duration::ZERO;
        }
        let request = self.node_work + run::transfer_time(self.command_bytes + self.answer_bytes);
        request * (1 + u32::from(self.repeats)) + self.own_work
    }

    fn is_too_large(&self) -> bool {
        self.command_bytes >= MAX_COMMAND
    }
}

impl Cell {
    fn plan(self) -> Vec<Planned> {
        let (mut plan, mut all_work) = (Vec::new(), Duration::ZERO);
        for (start, length, rate) in self.load.parts() {
            let mut work = Duration::ZERO;
            while work < length {
                let closure = self.calls.closure(plan.len(), all_work + work);
                let after = rate.map_or(Duration::ZERO, |percent| work * 100 / percent);
                plan.push(Planned {
                    queued: Time::ZERO + start + after,
                    closure,
                    caller: self.callers.caller(plan.len()),
                });
                work += closure.usual_time() / CLIENTS as u32;
            }
            all_work += work;
        }
        plan
    }
}

fn cells() -> Vec<Cell> {
    use {Callers::*, Calls::*, Load::*};
    let loads = [
        Batch(7),
        Batch(9),
        TwoBatches,
        Steady(60),
        Steady(140),
        Steady(250),
        OverloadThenBatch,
    ];
    let kinds = [
        Quick,
        Slow,
        LongCommands,
        LongAnswers,
        Mixed,
        RarelySlow,
        SlowThenQuick,
        QuickThenSlow,
        TwoRequests,
        OwnWork,
        SomeTooLarge,
    ];
    let mut cells = Vec::new();
    for load in loads {
        for calls in kinds {
            for outage in [Outage::None, Outage::AtFirst, Outage::Short, Outage::Long] {
                let cell = |callers| Cell {
                    load,
                    calls,
                    outage,
                    callers,
                };
                cells.extend([AllWait, SomeDropUnpolled, SomeGiveUp].map(cell));
            }
        }
    }
    cells
}

#[test]
fn a_pool_sends_the_calls_that_it_has_time_for_and_keeps_its_rate() {
    let cells = sweep::select(cells(), 40, |it| {
        [&it.load, &it.calls, &it.outage, &it.callers]
    });
    check_cells(&cells, |cell| {
        let plan = cell.plan();
        let (ended, ran) = run(&plan, cell.outage.time());
        judge::judge(cell, &plan, &ended, &ran)
    });
}
