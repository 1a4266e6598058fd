//! `biglock members add`: adds a learner, waits until it has caught up, and promotes it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use biglock::raft::Change;
use biglock::{Clock, NodeId, Status};
use biglock_udp::codec::{MemberInfo, Refused};
use biglock_udp::{Client, ClientError, NodeAddress, QueryError};

use super::{
    POLL_INTERVAL, as_resolved_here, change, check_not_hidden, first_list, hint, list, pause,
    print, progress, status_at,
};
use crate::client::cluster::Cluster;
use crate::errors::{self, TooLate, report_success, with_effect};
use crate::output::note;
use crate::this_machine;
use crate::value_parsers::Peer;

/// Makes a node a voter, waits until it can serve, and lists the members.
pub(super) fn add(
    cluster: &Cluster,
    client: &Client,
    node: &Peer,
    force: bool,
) -> anyhow::Result<ExitCode> {
    let (id, clock) = (node.id, Clock::monotonic());
    let until = clock.now() + cluster.timeout();
    make_voter(cluster, client, node, force)
        .with_context(|| format!("cannot add {id} at {}", node.addr))?;
    // Fetch the member list before waiting. Listing needs a quorum, which the cluster could lose if
    // the new voter fails during the wait.
    let listed = list(client);
    if let Ok((members, _)) = &listed
        && let Err(why) = progress::await_service(cluster, node, members, (&clock, until))
    {
        note(format_args!(
            "warning: {id} is a voter, but may not be able to serve: {}",
            errors::with_causes(&why)
        ));
    }
    report_success(|| print(listed?, cluster.json))
}

/// Adds a node as a learner, waits until it has caught up, and promotes it to voter. Skips the
/// steps that an earlier, interrupted run has already completed.
fn make_voter(cluster: &Cluster, client: &Client, node: &Peer, force: bool) -> anyhow::Result<()> {
    let (id, addr) = (node.id, &node.addr);
    let (members, _) = first_list(cluster, client)?;
    let known = members.get(&id);
    let address = addr.to_string();
    let learner = Change::AddLearner { id, address };
    if let Some(listed) = known.and_then(|member| member.address) {
        // Adding an existing member again changes nothing, and succeeds only if the address
        // matches. Use that to have the leader verify the address.
        match client.change_members(learner.clone()) {
            Err(ClientError::Refused(_) | ClientError::RefusedInDoubt(_)) => ensure!(
                is_own_name(addr, listed, cluster.timeout()),
                "it is already a member, at {listed}, which is not {addr}{}: correct the address, \
                 or move the node with {}",
                as_resolved_here(addr),
                hint(cluster, "move", node)
            ),
            checked => checked?,
        }
    }
    if known.is_some_and(|member| member.voter) {
        // The list may show a promotion that is not committed.
        change(client, Change::Promote(id), force)?;
        note(format_args!("{id} is already a voter: nothing was changed"));
        return Ok(());
    }
    if known.is_none() {
        check_not_hidden(addr, &members)?;
    }
    if force {
        if known.is_none() {
            client.change_members(learner)?;
        }
        return change(client, Change::Promote(id), true).map_err(after_first_step);
    }
    let (_, status) = await_status(cluster, addr, &members).map_err(|why| {
        let mut advice = format!("start it with the flags `--join --id {}`", id.0);
        if addr.ip().is_none() {
            advice += "; if the members resolve its name differently, run this on their machine";
        }
        errors::with_remedy(why, "the node does not respond", &advice)
    })?;
    ensure!(
        status.id == id,
        "{} listens on this address{}: correct the node ID or the address",
        status.id,
        as_resolved_here(addr)
    );
    if known.is_none() {
        // A node that already has a membership of its own could never catch up, so reject it before
        // adding it. A matching cluster number does not rule out another cluster, because every
        // cluster has the number 1 by default.
        let is_new = status.members.is_empty() && status.learners.is_empty();
        ensure!(
            // Another run of this command may have added the node meanwhile.
            is_new || list(client)?.0.contains_key(&id),
            "it already has members, from another cluster or from before it was removed. Its data \
             directory may hold the only copy of that data, so keep it. If the cluster in \
             --servers has your data, start a node with --join, an --id that this cluster has \
             never used, and a new --data directory"
        );
        client.change_members(learner)?;
    }
    promote(cluster, client, node, &members).map_err(after_first_step)
}

fn after_first_step(error: anyhow::Error) -> anyhow::Error {
    with_effect(
        error,
        "the command may have run in part: the node was added as a learner",
    )
}

/// Makes a learner a voter as soon as it has caught up.
fn promote(
    cluster: &Cluster,
    client: &Client,
    node: &Peer,
    members: &BTreeMap<NodeId, MemberInfo>,
) -> anyhow::Result<()> {
    let (id, addr) = (node.id, &node.addr);
    let clock = Clock::monotonic();
    let until = clock.now() + cluster.timeout();
    let reason = loop {
        let wait = cluster.time_to_answer(until.since(clock.now()));
        let answer = status_at(cluster, addr, members, wait);
        let mut refusal = None;
        // Once the node lists itself, it has received the log up to the entry that added it, so try
        // to promote it. That also succeeds if another run of this command has been quicker.
        if answer
            .as_ref()
            .is_ok_and(|(_, status)| status.learners.contains(&id) || status.members.contains(&id))
        {
            match client.change_members(Change::Promote(id)) {
                Err(ClientError::Refused(why @ (Refused::CatchingUp { .. } | Refused::Silent))) => {
                    refusal = Some(why);
                }
                promoted => return Ok(promoted?),
            }
        }
        if clock.now() >= until {
            break match (refusal, answer) {
                (Some(why), _) => why.to_string(),
                (None, Ok((at, status))) => progress::why_behind(cluster, members, at, &status),
                (None, Err(why)) => errors::with_causes(&why),
            };
        }
        pause();
    };
    bail!(TooLate(format!(
        "it is a learner and did not become a voter in time; run this command again: {reason}"
    )))
}

/// Whether `addr` appears to be this machine's own host name, and `listed` its IP address. Many
/// machines resolve their own name to loopback, so the two cannot be compared directly.
fn is_own_name(addr: &NodeAddress, listed: SocketAddr, wait: Duration) -> bool {
    let is_alias = |at: &SocketAddr| at.ip().is_loopback() && at.port() == listed.port();
    addr.ip().is_none()
        && this_machine::has(listed.ip())
        && (addr.resolve_within(wait)).is_ok_and(|found| found.iter().any(is_alias))
}

/// Queries the status of a node that may still be starting. Retries until the timeout while the
/// node's port is closed or its host name does not resolve.
fn await_status(
    cluster: &Cluster,
    addr: &NodeAddress,
    members: &BTreeMap<NodeId, MemberInfo>,
) -> anyhow::Result<(SocketAddr, Status)> {
    let clock = Clock::monotonic();
    let until = clock.now() + cluster.timeout();
    let may_start = |why: &anyhow::Error| {
        use QueryError::{Refused, Unresolved};
        matches!(why.downcast_ref(), Some(Refused { .. } | Unresolved { .. }))
    };
    loop {
        match status_at(cluster, addr, members, until.since(clock.now())) {
            Err(why) if may_start(&why) && until.since(clock.now()) > 2 * POLL_INTERVAL => pause(),
            answered => return answered,
        }
    }
}
