//! Messages of all sizes on sockets that are congested, fail or coalesce datagrams at random calls.
//! Every message arrives, and every transfer ends.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use biglock_doubles::sweep;
use biglock_site::host::{Fault, Faults, Host, Socket};
use fastrand::Rng;

use crate::virtual_time::cluster::Cluster;
use crate::virtual_time::network::{Batches, FAST, Uplink};
use crate::virtual_time::service::Service;
use crate::virtual_time::{MILLISECOND, SECOND};

/// Each fault, with the probabilities from which each socket draws one.
const RATES: [(Fault, [f64; 3]); 5] = [
    (Fault::Congested, [0.5, 0.9, 1.0]),
    (Fault::SendFails, [0.0, 0.01, 0.03]),
    (Fault::BatchFails, [0.0, 0.2, 1.0]),
    (Fault::ReceiveFails, [0.0, 0.05, 0.3]),
    (Fault::Coalesced, [0.0, 0.8, 1.0]),
];

/// `run` returns the faults that have happened.
fn check_seeds(run: fn(Uplink, &mut Rng) -> BTreeSet<Fault>) {
    let seeds = if sweep::is_full() { 100 } else { 12 };
    let (mut all, mut failed) = (BTreeSet::new(), Vec::new());
    for seed in 0..seeds {
        let mut random = Rng::with_seed(seed);
        let link = Uplink {
            megabits: random.choice([20.0, 1000.0, 10_000.0]).unwrap(),
            round_trip: random.choice([FAST.round_trip, 10 * MILLISECOND]).unwrap(),
            batches: Batches::Whole,
            ..FAST
        };
        match catch_unwind(move || run(link, &mut random)) {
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

fn add_faults(socket: &Socket, random: &mut Rng) {
    let rates = RATES.map(|(fault, rates)| (fault, random.choice(rates).unwrap()));
    *socket.faults.lock().unwrap() = Faults::new(rates.into(), random.fork());
}

fn happened(socket: &Socket) -> BTreeSet<Fault> {
    socket.faults.lock().unwrap().happened.clone()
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
        cluster
            .hosts()
            .for_each(|host| add_faults(&host.socket, random));
        if random.bool() {
            cluster.without_node_2(|cluster| cluster.compact(lengths(random)[0]));
        }
        for length in lengths(random) {
            cluster.propose(length);
            cluster.run_for(random.u32(..20) * MILLISECOND);
        }
        cluster.run_until(|it| it.has_caught_up(1) && it.has_caught_up(2));
        cluster.run_until(|it| it.hosts().all(Host::is_idle));
        cluster
            .hosts()
            .flat_map(|host| happened(&host.socket))
            .collect()
    });
}

#[test]
fn commands_and_answers_arrive() {
    check_seeds(|link, random| {
        let (service, client) = Service::with_client(link, true);
        add_faults(&service.site().host.socket, random);
        add_faults(&service.site().client, random);
        for length in lengths(random) {
            client.call(vec![7; length]).unwrap();
            let answer = client.read(length.to_string()).unwrap();
            assert!(answer == vec![7; length], "an answer is damaged");
        }
        // If the last ack was not sent, the node abandons its reply after two seconds.
        let mut site = service.site();
        let end = site.network.now() + 3 * SECOND;
        while site.network.now() < end {
            site.run_for(SECOND);
        }
        assert!(site.host.is_idle(), "a transfer does not end");
        &happened(&site.host.socket) | &happened(&site.client)
    });
}
