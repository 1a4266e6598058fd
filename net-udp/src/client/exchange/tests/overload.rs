//! The table of an overload: many clients against three slow nodes, in virtual time. With
//! `--nocapture`, it prints the figures of each cell.

mod caller;
mod node;
mod world;

use std::net::SocketAddr;
use std::time::Duration;

use biglock::Time;

/// A client stands for this many. Nodes are as many times slower, and their buffers smaller, so
/// calls take as long as at full size.
const SCALE: usize = 40;

#[derive(Clone, Copy, Debug)]
struct Cell {
    clients: usize,
    writes: bool,
    nodes: Nodes,
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Nodes {
    Current,
    /// With the receive buffer that many Linux systems permit.
    SmallBuffers,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// Of all nodes.
    Pause(Duration),
    /// Of node 1, which leads at first.
    Kill,
    Silence,
    /// Of node 2.
    Election,
    /// This percentage of the clients' datagrams and replies is lost from now on.
    Loss(u8),
}

/// Each with its time, in milliseconds.
type Faults = [(u64, Fault)];

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn address(port: u64) -> SocketAddr {
    ([127, 0, 0, 1], port as u16).into()
}

/// When the fault of a cell ends, and when its run ends, in milliseconds.
const RECOVERY: u64 = 8000;
const END: u64 = 16_000;

/// Each with its end. All begin with a common start.
const SITUATIONS: [(&str, &Faults, u64); 3] = [
    ("start", &[], 0),
    (
        "pause",
        &[(RECOVERY - 2000, Fault::Pause(ms(2000)))],
        RECOVERY,
    ),
    (
        "kill",
        &[(RECOVERY - 20, Fault::Kill), (RECOVERY, Fault::Election)],
        RECOVERY,
    ),
];

fn count(times: &[Time], from: u64, to: u64) -> usize {
    let period = Time::from_millis(from)..Time::from_millis(to);
    times.iter().filter(|time| period.contains(time)).count()
}

/// Compares 2,000 and 5,000 clients with 256, which cause no overload.
fn check_table(nodes: Nodes, writes: bool) {
    let cell = |clients| Cell {
        clients: clients / SCALE,
        nodes,
        ..alone(writes)
    };
    let usual = count(&world::run(&cell(256), &[], 3000).completed, 2000, 3000);
    // The least rate in percent, the most datagrams for a call, and the longest recovery. They
    // include the poll with which each new client chooses its cluster.
    let limits = if writes {
        [(2000, 70, 6.0, 3000), (5000, 50, 18.0, 4000)]
    } else {
        [(2000, 75, 4.0, 2000), (5000, 70, 7.0, 2000)]
    };
    let mut wrong = Vec::new();
    for (clients, least_percent, most_datagrams, longest_recovery) in limits {
        for (name, faults, over) in SITUATIONS {
            let record = world::run(&cell(clients), faults, END);
            let (calls, failed) = (record.completed.len(), record.failed);
            let percent = 100_000 * calls / END as usize / usual;
            let datagrams = record.datagrams as f64 / calls as f64;
            // Two thirds of the usual rate, for a second.
            let is_back = |at: &u64| 3 * count(&record.completed, *at, at + 1000) >= 2 * usual;
            let recovery = (over..END).step_by(100).find(is_back).unwrap_or(END) - over;
            let peer_delay = record.peer_delay;
            println!(
                "{nodes:?}, writes {writes}, {clients}, {name}: {percent} %, {failed} failed, \
                 {datagrams:.1} datagrams, back in {recovery} ms, peers wait {peer_delay:?}"
            );
            let delays_peers = name != "pause" && peer_delay > ms(400);
            if percent < least_percent
                || datagrams > most_datagrams
                || recovery > longest_recovery
                || failed > 0
                || delays_peers
            {
                wrong.push((clients, name));
            }
        }
    }
    assert_eq!(wrong, []);
}

#[test]
fn many_writers_keep_the_rate() {
    check_table(Nodes::Current, true);
}

#[test]
fn many_readers_keep_the_rate() {
    check_table(Nodes::Current, false);
}

#[test]
fn many_writers_keep_the_rate_with_small_buffers() {
    check_table(Nodes::SmallBuffers, true);
}

fn alone(writes: bool) -> Cell {
    Cell {
        clients: 1,
        writes,
        nodes: Nodes::Current,
        timeout: ms(10_000),
    }
}

#[test]
fn a_pause_does_not_delay_the_next_failover() {
    for writes in [true, false] {
        for (pause, calm) in [0, 1000]
            .into_iter()
            .flat_map(|at| [20, 40, 60, 100, 200, 300].map(|calm| (at, calm)))
        {
            let silence = pause + 2000 + calm;
            let faults = [
                (pause, Fault::Pause(ms(2000))),
                (silence, Fault::Silence),
                (silence + 150, Fault::Election),
            ];
            // A client that has had only one answer, a slow one, has doubled its first timer.
            let end = silence + if pause == 0 && calm < 60 { 300 } else { 200 };
            let record = world::run(&alone(writes), &faults, end);
            // A reply may be on its way at first.
            let calls = count(&record.completed, silence + 10, end);
            assert!(calls > 0, "writes {writes}, {faults:?}");
        }
    }
}

#[test]
fn slow_answers_leave_a_short_timeout_time_for_a_failover() {
    for writes in [true, false] {
        for (timeout, late) in [
            (500, 300),
            (1000, 120),
            (1000, 600),
            (1200, 900),
            (2000, 1500),
        ] {
            for begin in [0, 1000] {
                let at = |round| begin + round * (late + 10);
                let mut faults =
                    Vec::from_iter((0..16).map(|round| (at(round), Fault::Pause(ms(late)))));
                faults.extend([(at(16), Fault::Silence), (at(16) + 150, Fault::Election)]);
                let cell = Cell {
                    timeout: ms(timeout),
                    ..alone(writes)
                };
                let record = world::run(&cell, &faults, at(16) + timeout);
                let calls = count(&record.completed, at(16) + 20, at(16) + timeout * 3 / 4);
                assert!(calls > 0, "{cell:?}, {late} ms late from {begin}");
            }
        }
    }
}

#[test]
fn losses_do_not_count_as_an_overload() {
    for writes in [true, false] {
        let record = world::run(&alone(writes), &[(0, Fault::Loss(30))], 120_000);
        let calls = record.completed.len();
        println!("losses, writes {writes}: {calls} calls");
        assert!(calls >= 500 && record.failed == 0);
    }
}

#[test]
fn only_a_client_with_a_list_and_slow_answers_asks_less_often_for_the_members() {
    let lists = |faults: &[_], from| {
        count(
            &world::run(&alone(true), faults, from + 2900).lists,
            from,
            from + 2900,
        )
    };
    assert_eq!(lists(&[], 0), 3);
    assert_eq!(lists(&[(500, Fault::Pause(ms(2000)))], 2500), 3);
    // After the first list, each answer takes half a second.
    let mut slow = Vec::from_iter((0..6).map(|it| (100 + it * 505, Fault::Pause(ms(500)))));
    assert_eq!(lists(&slow, 0), 1);
    slow.extend([(10, Fault::Loss(100)), (50, Fault::Loss(0))]);
    assert!(
        lists(&slow, 0) > 1,
        "the first request for the list is lost"
    );
}
