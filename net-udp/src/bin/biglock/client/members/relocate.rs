//! `biglock members move`: changes a member's address, unless the move would stop the cluster.

use std::collections::BTreeSet;

use anyhow::{bail, ensure};
use biglock::{Clock, NodeId, RoleKind, StatusDetails};
use biglock_udp::Client;
use biglock_udp::internals::{as_resolved_here, check_not_hidden, short_timeout};

use super::{List, first_list, hint, list, pause};
use crate::client::cluster::Cluster;
use crate::output::{note, or_force};
use crate::value_parsers::Peer;

/// Changes a member's address. Prints a reminder if the node is not listening there yet.
pub(super) fn relocate(
    cluster: &Cluster,
    client: &Client,
    node: &Peer,
    force: bool,
) -> anyhow::Result<()> {
    let (id, addr) = (node.id, &node.addr);
    let listed = first_list(cluster, client)?;
    let members = &listed.0;
    ensure!(
        members.contains_key(&id),
        "it is not a member: add it with {}; a node that was removed needs a new ID and a new \
         data directory",
        hint(cluster, "add", node)
    );
    check_not_hidden(addr, members)?;
    let status = client.status_at(addr, members, short_timeout(cluster.timeout()));
    let has_arrived = status.is_ok_and(|(_, status)| status.id == id);
    if !has_arrived && !force && members[&id].voter {
        check_majority_without(id, cluster, client, &listed)?;
    }
    or_force(client.move_member(id.0, addr.to_string()))?;
    if !has_arrived {
        note(format_args!(
            "{id} does not listen on {addr} yet{}: stop it, and start it there with its data \
             directory",
            as_resolved_here(addr)
        ));
    }
    Ok(())
}

/// Fails if too many other voters are down for the cluster to work while `moved` is stopped. A
/// voter counts as running if the leader hears from it after this check has begun.
///
/// A cluster of one or two always pauses during a move, so it is not checked.
fn check_majority_without(
    moved: NodeId,
    cluster: &Cluster,
    client: &Client,
    (members, _): &List,
) -> anyhow::Result<()> {
    let voters = members.iter().filter(|(_, member)| member.voter);
    let mut silent = BTreeSet::from_iter(voters.map(|(id, _)| *id));
    if silent.len() <= 2 {
        return Ok(());
    }
    let tolerated = (silent.len() - 1) / 2;
    let clock = Clock::monotonic();
    let begun = clock.now();
    loop {
        let elapsed = clock.now().since(begun);
        if let Some((leader, details)) = ask_leader(cluster, client, &list(client)?) {
            let has_replied = |id: &NodeId| {
                let contact = details.followers.get(id).and_then(|it| it.last_contact);
                *id == leader || contact.is_some_and(|time| time <= elapsed)
            };
            silent.retain(|id| *id == moved || !has_replied(id));
        }
        if silent.len() <= tolerated {
            return Ok(());
        }
        if elapsed >= short_timeout(cluster.timeout()) {
            silent.remove(&moved);
            let names = Vec::from_iter(silent.iter().map(NodeId::to_string)).join(" and ");
            bail!(
                "the leader has not heard from {names}, so the cluster would have no majority \
                 while {moved} is stopped: start the missing voters first, or pass --force"
            );
        }
        pause();
    }
}

/// Queries the leader, at its listed address or else at those in `--servers`.
fn ask_leader(
    cluster: &Cluster,
    client: &Client,
    (members, leader): &List,
) -> Option<(NodeId, StatusDetails)> {
    let listed = members.get(leader.as_ref()?)?.address.map(Into::into);
    let configured = cluster.servers().into_iter().map(|server| server.addr);
    listed.into_iter().chain(configured).find_map(|address| {
        let (at, status) = cluster
            .status(&address, short_timeout(cluster.timeout()) / 2)
            .ok()?;
        let is_leader = Some(status.id) == *leader && status.role == RoleKind::Leader;
        Some((status.id, is_leader.then(|| client.details_at(at))??))
    })
}
