//! Clusters of every size, shutdown in every state, drifting clocks, expiring sessions, and all
//! faults together.

use std::time::Duration;

use biglock::{NodeId, Time, Undecided};

use super::cluster::{BUDGET, Cluster};
use super::kv::anything;
use super::load::{busy, conclude, lead};
use crate::{LinkFaults, Outcome, Sim};

/// Clusters of 1 to 8 nodes. They continue without a minority, stop without a majority, and
/// continue when all nodes are back.
pub fn every_size(seed: u64) {
    for nodes in 1..=8 {
        let mut cluster = Cluster::new(seed, nodes);
        cluster.agree(nodes as usize, false);
        let may_fail = (nodes as usize - 1) / 2;
        let ids = cluster.ids();
        let (fail, rest) = ids.split_at(may_fail);
        fail.iter().for_each(|&id| cluster.sim.crash(id));
        cluster.agree(rest.len(), true);
        let one_more = rest[0];
        cluster.sim.crash(one_more);
        cluster.sleep(2 * BUDGET);
        let committed = cluster.sim.last_committed();
        cluster.check_no_leader();
        cluster.sim.start_all();
        cluster.agree(ids.len(), true);
        assert!(cluster.sim.last_committed() > committed);
        cluster.finish();
    }
}

/// One and two nodes with clients, crashes and slow disks.
pub fn one_and_two(seed: u64) {
    for nodes in 1..=2 {
        let mut cluster = busy(seed, nodes, 3);
        for _ in 0..15 {
            cluster.sleep_up_to(2000);
            let id = cluster.any();
            cluster.restart(id);
        }
        conclude(cluster);
    }
}

/// Even sizes under crashes and partitions.
pub fn even_sizes(seed: u64) {
    for nodes in [4, 6] {
        let mut cluster = busy(seed, nodes, 3);
        for _ in 0..10 {
            let ids = cluster.ids();
            let half = ids.len() / 2;
            let mut mixed = ids.clone();
            cluster.sim.random().shuffle(&mut mixed);
            cluster.sim.partition(&[&mixed[..half], &mixed[half..]]);
            cluster.sleep(BUDGET / 2);
            // Half of the nodes are no majority. The old leader may not know yet that it is cut
            // off.
            cluster.restart(mixed[0]);
            let committed = cluster.sim.last_committed();
            cluster.sleep(BUDGET);
            assert_eq!(cluster.sim.last_committed(), committed);
            cluster.connect_all();
            cluster.sleep_up_to(1000);
        }
        conclude(cluster);
    }
}

/// Shuts a node down in every state in which one of its threads or callers can wait. No caller may
/// be left waiting.
pub fn shut_down_in_every_state(seed: u64) {
    type State = fn(&Sim, NodeId) -> bool;
    let states: [(&str, State); 6] = [
        ("follows", |sim, id| sim.is_up(id) && !sim.leads(id)),
        ("waits for votes", |sim, id| sim.is_campaigning(id)),
        ("waits for the disk", |sim, id| sim.is_writing(id)),
        ("leads with callers", |sim, id| {
            sim.leads(id) && sim.waiting_callers(id) > 0
        }),
        ("follows with callers", |sim, id| {
            sim.is_up(id) && !sim.leads(id) && sim.waiting_callers(id) > 0
        }),
        ("applies", |sim, id| sim.is_applying(id)),
    ];
    for (name, state) in states {
        let mut cluster = busy(seed, 3, 3);
        for id in cluster.ids() {
            // Makes every state last for a while.
            let slow = Duration::from_millis(2)..Duration::from_millis(8);
            cluster.sim.set_apply_time(id, Some(slow));
            cluster.restart(id);
        }
        for id in cluster.ids() {
            match name {
                // It campaigns only if there is no leader.
                "waits for votes" => cluster.sim.partition(&[]),
                "leads with callers" => lead(&mut cluster, id),
                "follows" | "follows with callers" => {
                    let other = cluster.after(id, 1);
                    lead(&mut cluster, other);
                    // Makes sure that clients have found the leader.
                    assert!(cluster.sim.read(id, "key").is_ok());
                }
                _ => {}
            }
            let reached = cluster
                .sim
                .run_until(Duration::from_secs(10), |sim| state(sim, id));
            assert!(reached, "{id} never {name}");
            // This asserts that no caller waits.
            cluster.sim.shut_down(id);
            cluster.connect_all();
            cluster.sleep_up_to(300);
            cluster.sim.start(id);
        }
        conclude(cluster);
    }
}

/// Every call at a leader in the minority ends within its timeout, with a correct result.
pub fn no_call_hangs(seed: u64) {
    let mut cluster = Cluster::new(seed, 5);
    let leader = cluster.check_one_leader();
    let committed = cluster.sim.last_committed();
    for id in cluster.ids() {
        if id != leader {
            cluster.disconnect(id);
        }
    }
    let command = cluster.new_command();
    let proposals: Vec<_> = (0..20)
        .filter_map(|_| cluster.start(leader, &command))
        .map(|(_, ticket)| ticket)
        .collect();
    assert_eq!(proposals.len(), 20);
    let reads: Vec<_> = (0..20)
        .filter_map(|_| cluster.sim.read(leader, "key").ok())
        .collect();
    assert_eq!(reads.len(), 20);
    let done = |sim: &Sim| sim.waiting_callers(leader) == 0;
    // The leader gives up after half a second, and its callers wait for another second and a half.
    assert!(
        cluster.sim.run_until(4 * BUDGET, done),
        "a caller still waits"
    );
    assert_eq!(cluster.sim.last_committed(), committed);
    for ticket in proposals {
        let outcome = cluster.sim.take_outcome(ticket);
        assert!(
            matches!(outcome, Some(Outcome::Decided(Err(Undecided::Unknown)))),
            "{outcome:?}"
        );
    }
    for ticket in reads {
        let outcome = cluster.sim.take_outcome(ticket);
        assert!(
            matches!(outcome, Some(Outcome::Served(Err(_), _))),
            "{outcome:?}"
        );
    }
    cluster.finish();
}

/// Votes are rarely split with timeouts from 250 to 500 ms and a network delay of half a
/// millisecond (paper, figure 16).
pub fn split_votes(seed: u64) {
    let mut cluster = Cluster::new(seed, 5);
    let mut slowest = Duration::ZERO;
    let rounds = 50;
    cluster.check_one_leader();
    let before = cluster.sim.terms_led();
    let first_term = cluster.leader().map_or(0, |id| cluster.sim.term(id).0);
    for _ in 0..rounds {
        let leader = cluster.check_one_leader();
        let start = cluster.sim.now();
        cluster.sim.crash(leader);
        let elected = cluster
            .sim
            .run_until(10 * BUDGET, |sim| sim.leader().is_some());
        assert!(elected);
        slowest = slowest.max(cluster.sim.now().since(start));
        cluster.sim.start(leader);
    }
    let leader = cluster.check_one_leader();
    let terms = cluster.sim.term(leader).0 - first_term;
    let led = (cluster.sim.terms_led() - before) as u64;
    // A term without a leader is a split vote.
    let split = terms - led;
    assert!(split * 5 <= terms, "{split} of {terms} votes were split");
    assert!(slowest < 3 * BUDGET, "an election took {slowest:?}");
    cluster.finish();
}

/// Clocks run up to a tenth too fast or too slow, and start at any time.
pub fn clocks_drift(seed: u64) {
    let mut cluster = busy(seed, 5, 4);
    cluster.sim.let_clocks_drift(100_000);
    for _ in 0..15 {
        let id = cluster.any();
        cluster.restart(id);
        cluster.sleep_up_to(1500);
    }
    conclude(cluster);
}

/// A session expires after it was idle for too long, and its client opens another one. No command
/// runs twice.
pub fn sessions_expire(seed: u64) {
    let mut cluster = Cluster::unreliable(seed, 3);
    cluster.sim.network().to_clients = LinkFaults::unreliable();
    for _ in 0..4 {
        let mut plan = anything();
        plan.session = Duration::from_millis(400);
        plan.think = Duration::ZERO..Duration::from_millis(800);
        cluster.sim.add_client(plan);
    }
    cluster.sleep(15 * BUDGET);
    assert!(cluster.sim.sessions_expired() > 0, "none has expired");
    conclude(cluster);
}

/// A session in use outlives every leader: the log time continues from the last leader's value,
/// whatever the new leader's clock shows.
pub fn sessions_outlive_leaders(seed: u64) {
    let mut cluster = Cluster::new(seed, 3);
    for _ in 0..4 {
        let mut plan = anything();
        plan.session = 10 * BUDGET;
        cluster.sim.add_client(plan);
    }
    for _ in 0..10 {
        let leader = cluster.check_one_leader();
        cluster.restart(leader);
    }
    assert_eq!(
        cluster.sim.sessions_expired(),
        0,
        "a session that is in use expired: log time is not the time of this leader's clock"
    );
    conclude(cluster);
}

/// All faults together.
pub fn everything_at_once(seed: u64) {
    let mut cluster = busy(seed, 5, 5);
    cluster.sim.let_clocks_drift(50_000);
    for _ in 0..60 {
        let id = cluster.any();
        let other = cluster.any();
        match cluster.sim.random().u8(..14) {
            0 | 1 => cluster.sim.crash(id),
            2 => cluster.sim.shut_down(id),
            3..6 => cluster.sim.start_all(),
            6 => cluster.sim.network().cut(id, other),
            7 => cluster.sim.heal(),
            8 => cluster.sim.stall_disk(id, Duration::from_secs(1)),
            9 => cluster.sim.network().weather = LinkFaults::unreliable(),
            10 => cluster.sim.network().weather = LinkFaults::fair(),
            11 => {
                let bad = LinkFaults {
                    repeated: 0.3,
                    ..LinkFaults::long_reordering()
                };
                cluster.sim.network().local_weather.insert((id, other), bad);
            }
            12 => cluster.sim.network().local_weather.clear(),
            _ => cluster.sim.network().loses_acks ^= true,
        }
        cluster.sleep_up_to(800);
    }
    for id in cluster.ids() {
        cluster.sim.stall_disk(id, Duration::ZERO);
    }
    cluster.sleep(BUDGET);
    conclude(cluster);
}

/// Equal seeds give equal runs, and different seeds different ones.
pub fn a_seed_replays(seed: u64) {
    let run = |seed| {
        let mut cluster = busy(seed, 3, 3);
        cluster.sim.network().weather = LinkFaults::unreliable();
        cluster.sleep(3 * BUDGET);
        let leader = cluster.check_one_leader();
        cluster.restart(leader);
        cluster.sleep(2 * BUDGET);
        let sim = &cluster.sim;
        (sim.fingerprint(), sim.traffic(), sim.now() > Time::ZERO)
    };
    assert_eq!(run(seed), run(seed));
    assert_ne!(run(seed).0, run(seed.wrapping_add(1)).0);
}
