//! Messages of all sizes on sockets that are congested, fail or coalesce datagrams at random calls.
//! Every message arrives, and every transfer ends.

use std::collections::BTreeSet;
use std::panic::catch_unwind;
use std::sync::Arc;

use biglock_doubles::sweep;
use biglock_site::Scenario;
use biglock_site::host::{Fault, Faults, Socket};
use fastrand::Rng;

use super::{Cluster, service};
use crate::testbed::network::{Batches, FAST, Uplink};
use crate::testbed::{REMOTE, Testbed};
use crate::{MILLISECOND, SECOND};

/// Each fault, with the probabilities from which each socket draws one.
const RATES: [(Fault, [f64; 3]); 5] = [
    (Fault::Congested, [0.5, 0.9, 1.0]),
    (Fault::SendFails, [0.0, 0.01, 0.03]),
    (Fault::BatchFails, [0.0, 0.2, 1.0]),
    (Fault::ReceiveFails, [0.0, 0.05, 0.3]),
    (Fault::Coalesced, [0.0, 0.8, 1.0]),
];

fn check_seeds(run: fn(Uplink, &mut Rng) -> Testbed) {
    let seeds = if sweep::is_full() { 40 } else { 8 };
    let (mut all, mut failed) = (BTreeSet::new(), Vec::new());
    for seed in 0..seeds {
        let mut random = Rng::with_seed(seed);
        let link = Uplink {
            megabits: random.choice([20.0, 1000.0, 10_000.0]).unwrap(),
            round_trip: random.choice([FAST.round_trip, 10 * MILLISECOND]).unwrap(),
            batches: Batches::Whole,
            ..FAST
        };
        match catch_unwind(move || happened(&run(link, &mut random))) {
            Ok(happened) => all.extend(happened),
            Err(_) => failed.push(seed),
        }
    }
    assert!(
        failed.is_empty(),
        "{} of {seeds} seeds fail: {failed:?}",
        failed.len()
    );
    let expected = BTreeSet::from(RATES.map(|(fault, _)| fault));
    assert_eq!(all, expected, "the faults that have happened");
}

fn sockets(bed: &Testbed) -> Vec<Arc<Socket>> {
    let nodes = bed.site.machines.values().map(|it| it.host.socket.clone());
    nodes
        .chain(bed.site.system.resources().sockets.clone())
        .collect()
}

fn add_faults(bed: &Testbed, random: &mut Rng) {
    for socket in sockets(bed) {
        let rates = RATES.map(|(fault, rates)| (fault, random.choice(rates).unwrap()));
        *socket.faults.lock().unwrap() = Faults::new(rates.into(), random.fork());
    }
}

fn happened(bed: &Testbed) -> Vec<Fault> {
    let faults = |socket: Arc<Socket>| socket.faults.lock().unwrap().happened.clone();
    sockets(bed).into_iter().flat_map(faults).collect()
}

fn is_idle(bed: &Testbed) -> bool {
    bed.site.machines.values().all(|it| it.host.is_idle())
}

/// Lengths from a single datagram to several batches, in a random order.
fn lengths(random: &mut Rng) -> [usize; 4] {
    let mut lengths = [500, 1500, 20_000, 250_000].map(|least| random.usize(least..2 * least));
    random.shuffle(&mut lengths);
    lengths
}

#[test]
fn entries_and_snapshots_arrive() {
    check_seeds(|link, random| {
        let has_keys = random.bool();
        let mut cluster = Cluster::of(3, link, |it| it.keys = it.keys.take().filter(|_| has_keys));
        add_faults(&cluster.bed, random);
        if random.bool() {
            cluster.without_node_2(|cluster| cluster.compact(lengths(random)[0]));
        }
        for length in lengths(random) {
            cluster.propose(length);
            cluster.run_for(random.u32(..20) * MILLISECOND);
        }
        cluster.run_until(Cluster::has_caught_up);
        cluster.run_until(|it| is_idle(&it.bed));
        cluster.bed
    });
}

#[test]
fn commands_and_answers_arrive() {
    check_seeds(|link, random| {
        let mut bed = service(link, true);
        add_faults(&bed, random);
        for length in lengths(random) {
            bed.set_answer_length(&REMOTE[..1], 1);
            bed.ask(true, vec![7; length]).unwrap();
            bed.set_answer_length(&REMOTE[..1], length);
            assert!(
                bed.read().unwrap() == vec![7; length],
                "an answer is damaged"
            );
        }
        // If the last ack was not sent, the node abandons its reply after two seconds.
        bed.pass(3 * SECOND);
        assert!(is_idle(&bed), "a transfer does not end");
        bed
    });
}
