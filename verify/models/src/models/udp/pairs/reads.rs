//! Checks that the result of a read and the member list reflect every change that was complete
//! before the request's read barrier. A backup has a read barrier too, but is not checked here.
//!
//! A follower can learn of a committed change at any time until it passes the barrier, and the
//! transport cannot tell when the change was committed. So the transport must not read any part of
//! the result earlier. The check runs on a leader, whose transport uses the same code.

use std::collections::BTreeSet;

use biglock::Outside;
use biglock_udp::codec::Outcome;

use super::Request;
use super::cluster::Cluster;
use crate::models::udp::process::count_reply;
use crate::world::World;

pub(super) const AFTER_COMMAND: &str = "a read follows a command";
pub(super) const AT_BARRIER: &str = "a request for the members waits at its read barrier";

/// Whether the node has begun request `xid`, and has not yet answered it.
pub(super) fn is_pending(cluster: &Cluster, xid: u64) -> bool {
    let (process, id) = (cluster.process(), (cluster.client.id, xid));
    let (monitor, outside) = (process.udp.monitor(), &mut Outside::caller());
    monitor.enter(outside, "read the state", |state| {
        state.pending_requests().contains(&id)
    })
}

/// Checks the `outcome` of a request that took part in a race. `has_waited` is true if the request
/// was still pending when both racing threads had finished.
pub(super) fn check(
    world: &World,
    cluster: &Cluster,
    (request, outcome): (&Request, &Outcome),
    has_waited: bool,
) {
    match outcome {
        // A command in the same race was committed before the read arrived.
        Outcome::Value(reply) if request.is_read() => {
            let commands = cluster.process().record().applied.len();
            assert!(
                *reply == count_reply(commands),
                "a read misses a command that was committed before its read barrier"
            );
            if commands > 0 {
                world.reached(AFTER_COMMAND);
            }
        }
        // A reply that was sent during the race may precede the racing membership change.
        Outcome::Members { members, .. } if has_waited => {
            let listed = BTreeSet::from_iter(members.keys().map(|id| id.0));
            let expected = BTreeSet::from_iter(cluster.members.keys().copied().chain([1]));
            // Compare only the IP addresses in the log, because a host name may be unresolved.
            let are_addresses_current = members.iter().all(|(id, member)| {
                let logged = cluster.members.get(&id.0).and_then(|at| at.parse().ok());
                logged.is_none() || logged == member.address
            });
            assert!(
                listed == expected && are_addresses_current,
                "a member list misses a change that was complete before its read barrier: \
                 it has {members:?}, but the other members are {:?}",
                cluster.members
            );
            world.reached(AT_BARRIER);
        }
        _ => {}
    }
}
