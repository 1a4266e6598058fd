//! Reproduces figure 16 of the extended Raft paper: how long a cluster has no leader after a crash,
//! for several election timeout ranges.
//!
//! The elections are simulated in virtual time, so one seed always gives the same figure.

mod outage;

use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;
use std::{iter, mem};

use fastrand::Rng;
use outage::{Conditions, crash};

use crate::support::plot::{Diagram, Line, svg};
use crate::support::results::nanos;
use crate::support::statistics::{mean, quantile};
use crate::support::table::Table;

/// The seed of the figure in the manual.
pub const SEED: u64 = 16;

/// The number of leader crashes to simulate for each election timeout range.
pub const CRASHES: usize = 1000;

/// A range of election timeouts in milliseconds, and the paper's measurement.
#[derive(Clone, Copy, Debug)]
pub struct Range {
    /// The minimum election timeout.
    pub min: u64,
    /// The maximum election timeout.
    pub max: u64,
    /// The time without a leader according to the Raft paper, in milliseconds: median, mean, p90,
    /// p99 and maximum. `None` if unknown.
    pub paper: Option<[u64; 5]>,
}

const fn range(min: u64, max: u64, paper: Option<[u64; 5]>) -> Range {
    Range { min, max, paper }
}

impl Range {
    /// Whether the timeout range is so narrow that an election takes very many terms. Such a range
    /// is simulated with a tenth as many crashes. It is also left out of the plot, where its long
    /// outages would stretch the time axis.
    fn is_narrow(&self) -> bool {
        self.max - self.min == 1
    }
}

/// The election timeout ranges in the upper diagram of figure 16. All start at 150 ms, and they
/// differ in width. The diagram also shows 150-300 ms, which is listed in `SCALE`.
const RANDOMNESS: [Range; 4] = [
    range(150, 151, None),
    range(150, 155, Some([287, 345, 609, 1242, 2143])),
    range(150, 175, None),
    range(150, 200, Some([146, 156, 194, 352, 513])),
];

/// The timeout ranges of the lower diagram. In each range, the maximum is twice the minimum.
const SCALE: [Range; 5] = [
    range(12, 24, Some([30, 35, 53, 87, 152])),
    range(25, 50, Some([43, 48, 74, 119, 276])),
    range(50, 100, Some([67, 71, 96, 169, 253])),
    range(100, 200, Some([120, 125, 166, 277, 335])),
    range(150, 300, Some([171, 181, 244, 415, 603])),
];

/// The protocol settings and disk speed of the simulated servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Servers {
    /// The Raft paper's setup: random timeouts, no pre-vote, and a broadcast time (one round of
    /// voting) of 15 ms.
    Described,
    /// Like `Described`, but with faster disks, which cut the broadcast time to 9 ms.
    Faster,
    /// The paper's broadcast time of 15 ms, but with Biglock's default settings, such as pre-vote
    /// and ordered succession (followers campaign in order of node ID).
    Biglock,
}

/// `MESSAGE` is the one-way network delay, and `OWN_VOTE` is the time that a candidate takes to
/// persist its own vote. A voter's disk write time is chosen so that a round of voting adds up to
/// the broadcast time: `OWN_VOTE + 2 × MESSAGE + voter's write = broadcast time`.
const MESSAGE: Duration = Duration::from_millis(1);
const OWN_VOTE: Duration = Duration::from_millis(2);

impl Servers {
    const ALL: [Servers; 3] = [Servers::Described, Servers::Faster, Servers::Biglock];

    fn name(self) -> &'static str {
        match self {
            Servers::Described => "simulated, 15 ms",
            Servers::Faster => "simulated, 9 ms",
            Servers::Biglock => "Biglock, 15 ms",
        }
    }

    fn conditions(self, range: &Range) -> Conditions {
        let broadcast = Duration::from_millis(if self == Servers::Faster { 9 } else { 15 });
        Conditions {
            min: Duration::from_millis(range.min),
            max: Duration::from_millis(range.max),
            pre_vote: self == Servers::Biglock,
            ordered_succession: self == Servers::Biglock,
            early_requests: self == Servers::Biglock,
            message: MESSAGE,
            own_write: OWN_VOTE,
            write: broadcast - OWN_VOTE - 2 * MESSAGE,
        }
    }
}

/// The simulation results for one timeout range and one kind of server.
#[derive(Clone, Debug)]
pub struct Simulated {
    /// The election timeout range.
    pub range: Range,
    /// The servers.
    pub servers: Servers,
    /// The time without a leader after each crash, in nanoseconds.
    pub times: Vec<u64>,
    /// The number of crashes after which a vote was split.
    pub split: usize,
}

/// Simulates `crashes` leader crashes, each in a new cluster.
///
/// # Panics
/// If a cluster elects no leader within ten minutes.
pub fn simulate(range: Range, servers: Servers, crashes: usize, seed: u64) -> Simulated {
    let mut random = Rng::with_seed(seed);
    let conditions = servers.conditions(&range);
    let (mut times, mut split) = (Vec::with_capacity(crashes), 0);
    for _ in 0..crashes {
        let outage = crash(conditions, Duration::from_secs(600), &mut random);
        let outage = outage.expect("a leader is elected in time");
        times.push(nanos(outage.lasted));
        split += usize::from(outage.split_votes > 0);
    }
    Simulated {
        range,
        servers,
        times,
        split,
    }
}

/// The figure and its table.
pub struct Figure {
    upper: Vec<[Simulated; 3]>,
    lower: Vec<[Simulated; 3]>,
}

impl Figure {
    /// Simulates all ranges, on all CPUs.
    ///
    /// # Panics
    /// If a cluster elects no leader within ten minutes.
    pub fn simulate(seed: u64) -> Figure {
        let all = |range: Range| {
            let crashes = if range.is_narrow() {
                CRASHES / 10
            } else {
                CRASHES
            };
            Servers::ALL.map(|servers| simulate(range, servers, crashes, seed))
        };
        thread::scope(|scope| {
            let start = |&range: &Range| {
                let simulation = thread::Builder::new().name("simulation".into());
                simulation
                    .spawn_scoped(scope, move || all(range))
                    .expect("a thread")
            };
            let upper = RANDOMNESS.each_ref().map(start);
            let lower = SCALE.each_ref().map(start);
            let end = |simulation: ScopedJoinHandle<'_, [Simulated; 3]>| {
                simulation.join().expect("a leader is elected in time")
            };
            Figure {
                upper: upper.map(end).into(),
                lower: lower.map(end).into(),
            }
        })
    }

    /// Plots the cumulative distributions as SVG. Circles mark the results from the Raft paper.
    pub fn plot(&self) -> String {
        let line = |[described, faster, _]: &[Simulated; 3]| Line {
            name: format!("{}-{} ms", described.range.min, described.range.max),
            times: described.times.clone(),
            dashed: faster.times.clone(),
            marks: described
                .range
                .paper
                .map_or_else(Vec::new, |[p50, _, p90, p99, max]| {
                    let points = [(0.5, p50), (0.9, p90), (0.99, p99), (1.0, max)];
                    points.map(|(part, time)| (part, time as f64)).into()
                }),
        };
        let [_, _, default] = self.lower.last().expect("the default range");
        let default = || Line::solid("Biglock's default", &default.times);
        let diagram = |title: &str, ticks: &[u32], mut lines: Vec<Line>| {
            lines.push(default());
            Diagram {
                title: title.into(),
                axis: "time without a leader, ms",
                ticks: ticks.iter().copied().map(f64::from).collect(),
                lines,
            }
        };
        let diagrams = [
            diagram(
                "More randomness in the election timeout",
                &[80, 100, 150, 200, 300, 500, 1000, 2000, 3000],
                self.upper
                    .iter()
                    .filter(|[described, ..]| !described.range.is_narrow())
                    .chain(self.lower.last())
                    .map(line)
                    .collect(),
            ),
            diagram(
                "Shorter election timeouts",
                &[10, 20, 50, 100, 200, 500, 1000],
                self.lower.iter().map(line).collect(),
            ),
        ];
        svg(
            &diagrams,
            Some(["broadcast 15 ms", "broadcast 9 ms", "paper"]),
        )
    }

    /// The table, in Markdown with aligned columns.
    pub fn table(&self) -> String {
        let table = Table::new("timeouts", 8)
            .text("servers", 16)
            .numbers(["p50", "mean", "p90", "p99", "max", "split"], 5)
            .markdown();
        let mut lines = vec![table.heading()];
        for simulated in self.lower.iter().chain(self.upper.iter().rev()) {
            let Range { min, max, paper } = simulated[0].range;
            // Each timeout range has several rows. `mem::take` puts the label on only the first.
            let mut name = format!("{min}-{max}");
            if let Some(paper) = paper {
                let cells = iter::once("paper".into()).chain(paper.map(|time| time.to_string()));
                lines.push(table.row(&mem::take(&mut name), cells));
            }
            for one in simulated {
                let cells = iter::once(one.servers.name().into()).chain(one.cells());
                lines.push(table.row(&mem::take(&mut name), cells));
            }
        }
        lines.join("\n") + "\n"
    }
}

impl Simulated {
    /// The table cells: the median, mean, p90, p99 and maximum time without a leader in
    /// milliseconds, then the number of crashes that led to a split vote.
    fn cells(&self) -> [String; 6] {
        let at = |part| quantile(&self.times, part);
        let text = |nanos: Option<f64>| format!("{:.0}", nanos.unwrap_or_default() / 1e6);
        let mean = text(mean(&self.times));
        let [p50, p90, p99, max] = [0.5, 0.9, 0.99, 1.0].map(|part| text(at(part)));
        [p50, mean, p90, p99, max, self.split.to_string()]
    }
}
