//! Long answers and time: the choice among senders must not make one miss the timeout, and the
//! client's timer must follow the cluster.

use std::time::Duration;

use biglock_site::Scenario;

use super::{ALL, TIMEOUT};
use crate::testbed::requests::busy;
use crate::testbed::{State, Testbed, listing};
use crate::{check_cells, ms, sample};

#[derive(Debug)]
struct Cell {
    /// The microseconds of a byte on the client's link, on that of node 1, and on those of others.
    byte_times: [u64; 3],
    /// The share of the timeout that the answer needs on the best path, without headers.
    percent: u64,
    /// When node 1 can answer, and the others, in milliseconds.
    late: [u64; 2],
    earlier_reads: u32,
}

#[test]
fn an_answer_that_needs_much_of_the_timeout_arrives() {
    let mut cells = Vec::new();
    let mut add = |byte_times, percent, late, earlier_reads| {
        cells.push(Cell {
            byte_times,
            percent,
            late,
            earlier_reads,
        });
    };
    for earlier_reads in [0, 20] {
        for link in [[15, 0, 0], [30, 0, 0]] {
            for late in [[0, 0], [300, 0], [400, 650]] {
                for percent in [20, 50, 80] {
                    add(link, percent, late, earlier_reads);
                }
            }
            add(link, 88, [0, 0], earlier_reads);
        }
        // The first sender is too slow, and the second is less than twice as fast.
        for (first, second, percent) in [(18, 10, 60), (24, 13, 78), (20, 15, 75)] {
            add([1, first, second], percent, [400, 650], earlier_reads);
        }
    }
    // Below 256 kbit/s, the first windows of several senders fill the link for seconds. Only a new
    // client with a prompt node succeeds reliably there.
    for (link, most) in [(60, 80), (80, 80), (125, 60), (250, 50)] {
        for percent in (20..=most).step_by(10) {
            add([link, 0, 0], percent, [0, 0], 0);
        }
    }
    let cells = sample(cells, 1, |it| [&it.byte_times, &it.late, &it.earlier_reads]);
    check_cells(&cells, Cell::judge);
}

/// A refusal is no sign of a slow cluster.
#[test]
fn refusals_before_long_answers_do_not_delay_a_later_failover() {
    let mut bed = three_nodes(TIMEOUT, 20);
    bed.set_answer_length(ALL, 5000);
    for _ in 0..8 {
        bed.nodes.values_mut().for_each(|node| node.script = busy());
        bed.after(ms(3), |bed| {
            bed.nodes.values_mut().for_each(|node| node.script = None)
        });
        bed.read().unwrap();
    }
    bed.failure = Some((0, State::Silent));
    let begun = bed.now();
    bed.read().unwrap();
    let time = bed.now().since(begun);
    assert!(time < ms(200), "{time:?}");
}

/// Each copy of a request would add to the overload.
#[test]
fn a_client_learns_to_wait_for_late_long_answers() {
    for (earlier_reads, length) in [(0, 5000), (20, 5000), (0, 100_000), (20, 100_000)] {
        let mut bed = three_nodes(TIMEOUT, earlier_reads);
        for read in 0..12 {
            stall(&mut bed, ms(400), length);
            bed.read().unwrap();
            let seen = std::mem::take(&mut bed.requests.seen);
            let is_asked = |host: &&u64| seen.iter().any(|it| it.is_admitted && it.host == **host);
            let asked = ALL.iter().filter(is_asked).count();
            assert!(read < 8 || asked == 1, "{asked} nodes get read {read}");
        }
    }
}

/// What follows a time in which all nodes were late.
#[derive(Clone, Copy, Debug)]
enum Afterwards {
    StillLate,
    /// They recover, and the node that serves the client falls silent after so many bytes.
    Silent(usize),
}

#[test]
fn late_answers_leave_time_for_another_node() {
    use Afterwards::*;
    let mut cells = Vec::new();
    for timeout in [500, 1000, 2000, 10_000] {
        for late in [50, 300, 600, 850, 1500] {
            for length in [1, 5000, 100_000] {
                for afterwards in [StillLate, Silent(0), Silent(length / 2)] {
                    cells.push((ms(timeout), ms(late), length, afterwards));
                }
            }
        }
    }
    cells.retain(|(timeout, late, ..)| late < timeout);
    let cells = sample(cells, 10, |it| [&it.0, &it.1, &it.2, &it.3]);
    check_cells(&cells, |&(timeout, late, length, afterwards)| {
        let mut bed = three_nodes(timeout, 0);
        for _ in 0..8 {
            stall(&mut bed, late, length);
            bed.read().map_err(|why| format!("late: {why}"))?;
            bed.pass(ms(2200));
        }
        bed.nodes.values_mut().for_each(|node| node.sent = 0);
        match afterwards {
            StillLate => stall(&mut bed, late, length),
            Silent(bytes) => bed.failure = Some((bytes, State::Silent)),
        }
        bed.read().map(drop).map_err(|why| why.to_string())
    });
}

/// Lets all nodes answer after this time, with so many bytes.
fn stall(bed: &mut Testbed, time: Duration, length: usize) {
    let until = bed.now() + time;
    bed.nodes
        .values_mut()
        .for_each(|node| node.stalls_until = until);
    bed.set_answer_length(ALL, length);
}

fn three_nodes(timeout: Duration, earlier_reads: u32) -> Testbed {
    let mut bed = Testbed::of(ALL, 1, listing(ALL, timeout));
    (0..earlier_reads).for_each(|_| drop(bed.read().unwrap()));
    bed
}

impl Cell {
    fn judge(&self) -> Result<(), String> {
        let mut bed = three_nodes(TIMEOUT, self.earlier_reads);
        let ([link, first, others], now) = (self.byte_times, bed.now());
        let length = TIMEOUT.as_micros() as u64 * self.percent / 100 / link.max(first.min(others));
        bed.network.set_byte_time(Duration::from_micros(link));
        bed.set_answer_length(ALL, length as usize);
        for (id, node) in &mut bed.nodes {
            let which = usize::from(*id > 1);
            node.stalls_until = now + ms(self.late[which]);
            node.uplink.byte_time = Duration::from_micros([first, others][which]);
        }
        bed.read().map(drop).map_err(|why| why.to_string())
    }
}
