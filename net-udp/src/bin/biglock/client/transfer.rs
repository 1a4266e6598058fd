//! `biglock transfer`: transfers leadership to a given node.

use std::process::ExitCode;

use anyhow::Context;
use biglock::NodeId;
use biglock_udp::ClientError;
use biglock_udp::codec::Refused;
use serde_json::json;

use super::cluster::Cluster;
use crate::errors::report_success;
use crate::output::{or_force, print_json, print_line};
use crate::value_parsers;

/// Transfer leadership to another node.
#[derive(Debug, clap::Args)]
pub struct Transfer {
    /// The node ID of the new leader
    #[arg(value_parser = value_parsers::node_id)]
    id: u64,
    /// Try even if the node does not respond or lags far behind. Writes are blocked during the
    /// attempt, for up to an election timeout
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(super) cluster: Cluster,
}

/// Runs `biglock transfer`.
pub fn transfer(args: &Transfer) -> anyhow::Result<ExitCode> {
    let client = args.cluster.connect()?;
    let to = NodeId(args.id);
    let mut done = if args.force {
        client.client().force_transfer_leadership(to.0)
    } else {
        client.client().transfer_leadership(to.0)
    };
    // If the target is not even a member, replace "not a voter" with a more precise error.
    if let Err(ClientError::Refused(Refused::NotAVoter(_))) = done
        && let Ok((members, _)) = client.client().members()
        && !members.contains_key(&to)
    {
        let members = members.into_keys().collect();
        done = Err(ClientError::NotAMember { node: to, members });
    }
    or_force(done).with_context(|| format!("cannot transfer the leadership to {to}"))?;
    report_success(|| {
        if args.cluster.json {
            print_json(&json!({ "leader": to }))
        } else {
            Ok(print_line(format_args!("{to} leads"))?)
        }
    })
}
