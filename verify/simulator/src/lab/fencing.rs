//! Confirmations of the leadership, and their terms as fencing tokens.

use std::time::Duration;

use biglock::{NodeId, Term};

use super::cluster::{BUDGET, Cluster};
use crate::{LinkFaults, Outcome, Sim, Ticket};

/// A confirmation in progress.
struct Call {
    ticket: Ticket,
    token: Term,
    /// The latest term that had a leader when the call began, and the commit index then.
    latest_led: Term,
    committed: u64,
    node: NodeId,
}

/// Every node that considers itself the leader asks for a token all the time.
#[derive(Default)]
struct Jobs {
    calls: Vec<Call>,
    /// The latest term that had a leader.
    latest_led: Term,
    confirmed: u64,
    refused: u64,
}

impl Jobs {
    fn run_for(&mut self, sim: &mut Sim, millis: u64) {
        for _ in 0..millis / 10 {
            let led = sim.leader().map_or(Term(0), |leader| sim.term(leader));
            self.latest_led = self.latest_led.max(led);
            for node in Vec::from_iter(sim.ids()) {
                let committed = sim.last_committed();
                if let Ok((ticket, token)) = sim.confirm_leadership(node) {
                    let latest_led = self.latest_led;
                    self.calls.push(Call {
                        ticket,
                        token,
                        latest_led,
                        committed,
                        node,
                    });
                }
                self.judge(sim);
            }
            sim.run_for(Duration::from_millis(10));
            self.judge(sim);
        }
    }

    fn judge(&mut self, sim: &mut Sim) {
        self.calls.retain(|call| match sim.take_outcome(call.ticket) {
            None => true,
            Some(Outcome::Served(Ok(()), _)) => {
                let Call { node, token, latest_led, .. } = call;
                assert!(
                    token >= latest_led,
                    "{node} is confirmed in {token}, but {latest_led} had a leader before the call"
                );
                assert!(
                    sim.applied(*node) >= call.committed,
                    "{node} is confirmed before it has applied what was committed"
                );
                self.confirmed += 1;
                false
            }
            Some(_) => {
                self.refused += 1;
                false
            }
        });
    }
}

/// Leaders are cut off, return and transfer their leadership. Without check-quorum, one that is cut
/// off considers itself the leader for as long as it receives nothing.
pub fn deposed_leaders(seed: u64) {
    let mut cluster = Cluster::with(seed, 3, |settings| {
        settings.check_quorum = seed.is_multiple_of(2)
    });
    cluster.sim.network().weather = LinkFaults {
        repeated: 0.2,
        ..LinkFaults::unreliable()
    };
    let mut jobs = Jobs::default();
    for round in 0..4 {
        let leader = cluster.check_one_leader();
        let command = cluster.new_command();
        let _ = cluster.sim.propose(leader, command);
        jobs.run_for(&mut cluster.sim, 200);
        if round % 3 == 2 {
            let _ = cluster.sim.transfer(leader, cluster.after(leader, 1));
        } else {
            cluster.disconnect(leader);
        }
        let millis = cluster.sim.random().u64(600..2000);
        jobs.run_for(&mut cluster.sim, millis);
        cluster.connect_all();
        jobs.run_for(&mut cluster.sim, 200);
    }
    cluster.sleep(2 * BUDGET);
    jobs.judge(&mut cluster.sim);
    assert!(jobs.calls.is_empty(), "a confirmation hangs");
    assert!(
        jobs.confirmed > 0 && jobs.refused > 0,
        "both outcomes occur"
    );
    cluster.finish();
}

/// A leader that is cut off serves reads with its lease, but gets no token with it.
pub fn no_token_by_lease(seed: u64) {
    let mut cluster = Cluster::with(seed, 3, |settings| {
        settings.lease = Some(settings.election_timeout_min * 9 / 10);
    });
    cluster.agree(3, true);
    let leader = cluster.check_one_leader();
    let mut jobs = Jobs::default();
    jobs.run_for(&mut cluster.sim, 100);
    cluster.sleep(Duration::from_millis(100));
    jobs.judge(&mut cluster.sim);
    assert_eq!((jobs.confirmed, jobs.refused), (10, 0));
    cluster.disconnect(leader);
    let read = cluster.sim.read(leader, "key").expect("a read begins");
    let (ticket, _) = cluster.sim.confirm_leadership(leader).expect("it leads");
    cluster.sleep(BUDGET);
    let [read, token] = [read, ticket].map(|ticket| cluster.sim.take_outcome(ticket));
    assert!(
        matches!(read, Some(Outcome::Served(Ok(()), _))),
        "the lease is valid: {read:?}"
    );
    assert!(
        matches!(token, Some(Outcome::Served(Err(_), _))),
        "a lease confirms: {token:?}"
    );
    cluster.connect_all();
    cluster.finish();
}
