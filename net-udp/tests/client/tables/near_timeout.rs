//! Long answers and time: the choice among senders must not make one miss the timeout, and the
//! client's timer must follow the cluster.

use std::time::Duration;

use biglock_udp::Client;

use super::network::{Network, Nodes, listing};
use super::node::{Node, State};
use super::{check_cells, ms};

const TIMEOUT: Duration = ms(10_000);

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
    check_cells(&cells, Cell::judge);
}

/// A refusal is no sign of a slow cluster.
#[test]
fn refusals_before_long_answers_do_not_delay_a_later_failover() {
    let (network, client) = three_nodes(20);
    let set = |is_busy| {
        move |nodes: &mut Nodes| {
            for node in nodes.values_mut() {
                (node.is_busy, node.answer_length) = (is_busy, 5000);
            }
        }
    };
    for _ in 0..8 {
        network.site().change_after(ms(0), set(true));
        network.site().change_after(ms(3), set(false));
        client.read("a").unwrap();
    }
    network.site().failure = Some((0, State::Silent));
    let begun = network.now();
    client.read("a").unwrap();
    let time = network.now().since(begun);
    assert!(time < ms(200), "{time:?}");
}

/// Each copy of a request would add to the overload.
#[test]
fn a_client_learns_to_wait_for_late_long_answers() {
    for (earlier_reads, length) in [(0, 5000), (20, 5000), (0, 100_000), (20, 100_000)] {
        let (network, client) = three_nodes(earlier_reads);
        for read in 0..12 {
            stall(&network, ms(400), length);
            client.read("a").unwrap();
            let calls = Vec::from_iter(network.site().nodes.values().map(|it| it.latest_call));
            let asked = calls
                .iter()
                .filter(|it| Some(*it) == calls.iter().max())
                .count();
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
    check_cells(&cells, |&(timeout, late, length, afterwards)| {
        let (network, client) = three_nodes_with_timeout(timeout, 0);
        for _ in 0..8 {
            stall(&network, late, length);
            client.read("a").map_err(|why| format!("late: {why}"))?;
            network.site().pause(ms(2200));
        }
        network.site().sent_by.clear();
        match afterwards {
            StillLate => stall(&network, late, length),
            Silent(bytes) => network.site().failure = Some((bytes, State::Silent)),
        }
        client.read("a").map(drop).map_err(|why| why.to_string())
    });
}

/// Lets all nodes answer after this time, with so many bytes.
fn stall(network: &Network, time: Duration, length: usize) {
    let mut site = network.site();
    let until = site.now() + time;
    for node in site.nodes.values_mut() {
        (node.stalls_until, node.answer_length) = (until, length);
    }
}

pub fn three_nodes(earlier_reads: u32) -> (Network, Client) {
    three_nodes_with_timeout(TIMEOUT, earlier_reads)
}

fn three_nodes_with_timeout(timeout: Duration, earlier_reads: u32) -> (Network, Client) {
    let nodes = Node::cluster_with_senders(&[1, 2, 3]);
    let (network, client) = Network::with_client(nodes, listing(&[1, 2, 3], timeout));
    for _ in 0..earlier_reads {
        client.read("a").unwrap();
    }
    (network, client)
}

impl Cell {
    fn judge(&self) -> Result<(), String> {
        let (network, client) = three_nodes(self.earlier_reads);
        let [link, first, others] = self.byte_times;
        let length = TIMEOUT.as_micros() as u64 * self.percent / 100 / link.max(first.min(others));
        let mut site = network.site();
        let now = site.now();
        site.set_byte_time(Duration::from_micros(link));
        for (id, node) in &mut site.nodes {
            let which = usize::from(*id > 1);
            node.answer_length = length as usize;
            node.stalls_until = now + ms(self.late[which]);
            node.uplink.byte_time = Duration::from_micros([first, others][which]);
        }
        drop(site);
        client.read("a").map(drop).map_err(|why| why.to_string())
    }
}
