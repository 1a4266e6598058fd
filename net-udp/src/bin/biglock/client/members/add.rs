//! `biglock members add`: runs the steps of `Client::add_member`, and lists the members.

use std::process::ExitCode;

use anyhow::{Context, anyhow};
use biglock_udp::internals::Addition;
use biglock_udp::{AddMemberError, Client};

use super::{first_list, hint, list, print};
use crate::client::cluster::Cluster;
use crate::errors::{self, TooLate, report_success, with_effect};
use crate::output::note;
use crate::value_parsers::Peer;

/// Makes a node a voter, waits until it can serve, and lists the members.
pub(super) fn add(
    cluster: &Cluster,
    client: &Client,
    node: &Peer,
    force: bool,
) -> anyhow::Result<ExitCode> {
    let (id, addition) = (node.id, Addition::new(client, node.id, &node.addr));
    let was_voter = first_list(cluster, client).and_then(|(members, _)| {
        let made = addition.make_voter(&members, force);
        made.map_err(|why| with_flags(why, cluster, node))?;
        Ok(members.get(&id).is_some_and(|member| member.voter))
    });
    if was_voter.with_context(|| format!("cannot add {id} at {}", node.addr))? {
        note(format_args!("{id} is already a voter: nothing was changed"));
    }
    // Fetch the member list before waiting. Listing needs a quorum, which the cluster could lose if
    // the new voter fails during the wait.
    let listed = list(client);
    if let Ok((members, _)) = &listed
        && let Err(why) = addition.await_service(members)
    {
        note(format_args!(
            "warning: {id} is a voter, but may not be able to serve: {why}"
        ));
    }
    report_success(|| print(listed?, cluster.json))
}

/// States the remedy in terms of the binary's flags, and keeps the cause that decides the exit
/// status.
fn with_flags(error: AddMemberError, cluster: &Cluster, node: &Peer) -> anyhow::Error {
    let in_part = "the command may have run in part: the node was added as a learner";
    match error {
        AddMemberError::Client(why) => why.into(),
        AddMemberError::NoAnswer(why) => {
            let mut advice = format!("start it with the flags `--join --id {}`", node.id.0);
            if node.addr.ip().is_none() {
                advice +=
                    "; if the members resolve its name differently, run this on their machine";
            }
            errors::with_remedy(why, "the node does not respond", &advice)
        }
        AddMemberError::OtherAddress(_) => anyhow!("{error} with {}", hint(cluster, "move", node)),
        AddMemberError::NotNew => anyhow!(
            "{error}: use --join, an --id that this cluster has never used, and a new --data \
             directory"
        ),
        AddMemberError::NotPromoted(why) => with_effect(why.into(), in_part),
        AddMemberError::Behind(_) => with_effect(TooLate(error.to_string()).into(), in_part),
        error => error.into(),
    }
}
