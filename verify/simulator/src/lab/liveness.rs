//! Nodes that could keep others from leading, or leaders that could step down without a reason.
//! Such bugs break no safety property, but nothing is ever committed.

use std::time::Duration;

use super::cluster::{BUDGET, Cluster};
use super::load::{busy, conclude, lead};
use crate::Sim;

/// A disk that is always busy is not stuck: the leader stays.
pub fn a_busy_disk_is_not_stuck(seed: u64) {
    let mut cluster = busy(seed, 3, 12);
    for id in cluster.ids() {
        cluster.sim.disk(id).change(|disk| {
            disk.latency = Duration::from_millis(20)..Duration::from_millis(60);
        });
    }
    let leader = cluster.check_one_leader();
    let term = cluster.sim.term(leader);
    cluster.sleep(10 * BUDGET);
    assert_eq!(
        (cluster.leader(), cluster.sim.term(leader)),
        (Some(leader), term),
        "a leader whose disk is busy, and not stuck, stays"
    );
    conclude(cluster);
}

/// A candidate that can send but not receive requests pre-votes for ever, and they are granted. A
/// pre-vote promises nothing, so the others elect a leader meanwhile.
pub fn a_deaf_candidate_keeps_nobody_quiet(seed: u64) {
    let mut cluster = Cluster::with(seed, 5, |settings| {
        // It always campaigns first.
        if settings.id.0 == 1 {
            settings.election_timeout_min = Duration::from_millis(100);
            settings.election_timeout_max = Duration::from_millis(120);
        }
    });
    let (restless, ids) = (cluster.ids()[0], cluster.ids());
    lead(&mut cluster, ids[1]);
    cluster.agree(5, true);
    for &id in &ids[1..] {
        cluster.sim.network().cut(id, restless);
    }
    cluster.sim.crash(ids[1]);
    let elected = |sim: &Sim| sim.leader().is_some();
    assert!(
        cluster.sim.run_until(5 * BUDGET, elected),
        "a candidate that cannot receive keeps all others from campaigning"
    );
    cluster.finish();
}

/// A candidate with an outdated log cannot win. Nodes that refuse its vote campaign after their own
/// timeout, however often it asks.
pub fn a_candidate_that_is_behind_keeps_nobody_quiet(seed: u64) {
    let mut cluster = Cluster::with(seed, 3, |settings| {
        settings.pre_vote = false;
        settings.check_quorum = false;
        if settings.id.0 == 1 {
            settings.election_timeout_min = Duration::from_millis(100);
            settings.election_timeout_max = Duration::from_millis(120);
        }
    });
    let (restless, ids) = (cluster.ids()[0], cluster.ids());
    lead(&mut cluster, ids[1]);
    cluster.disconnect(restless);
    cluster.agree(2, false);
    cluster.sim.crash(ids[1]);
    cluster.connect_all();
    let elected = |sim: &Sim| sim.leader().is_some();
    assert!(
        cluster.sim.run_until(5 * BUDGET, elected),
        "a candidate that cannot win keeps the others from campaigning"
    );
    assert_ne!(cluster.leader(), Some(restless));
    cluster.finish();
}
