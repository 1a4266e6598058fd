//! `biglock measure-elections`: times leadership transfers on a running cluster.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use biglock::{Clock, NodeId};
use biglock_udp::Client;
use crossbeam_channel::{Receiver, unbounded};
use serde_json::json;

use super::cluster::Cluster;
use crate::errors::{report_success, with_effect};
use crate::output::{print_json, print_line};
use crate::signals::{self, Signal};

/// The pause before each election, in which the cluster serves writes and followers catch up.
const PAUSE: Duration = Duration::from_millis(200);

/// Measure elections by moving the leadership through all voters.
///
/// Each election is timed from the request for the transfer until the new leader has committed an
/// entry and answered a read. Writes wait meanwhile. The command changes no data, and returns the
/// leadership to the current leader, even after a failure or Ctrl-C.
#[derive(Debug, clap::Args)]
pub struct MeasureElections {
    /// How often each voter is elected, 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: u16,
    #[command(flatten)]
    pub(super) cluster: Cluster,
}

/// Runs `biglock measure-elections`.
pub fn run(args: &MeasureElections) -> anyhow::Result<ExitCode> {
    let client = args.cluster.connect()?;
    let client = client.client();
    let (voters, leader) = voters_in_turn(client)?;
    let (stop, stops) = unbounded();
    signals::listen(move |signal| signal == Signal::Inspect || stop.send(()).is_ok())?;
    let targets = std::iter::repeat_n(&voters, args.rounds.into()).flatten();
    let times = targets.map(|&to| Ok((time_election(client, to, &stops)?, to)));
    let mut times: Vec<(Duration, NodeId)> = times
        .collect::<anyhow::Result<_>>()
        .map_err(|why| with_effect(why, &return_leadership(client, leader)))?;
    times.sort();
    let (count, (longest, slowest)) = (times.len(), times[times.len() - 1]);
    let median = (times[(count - 1) / 2].0 + times[count / 2].0) / 2;
    report_success(|| {
        if args.cluster.json {
            return print_json(&json!({
                "elections": count,
                "median_us": median.as_micros(),
                "longest_us": longest.as_micros(),
                "longest_node": slowest,
                "leader": leader,
            }));
        }
        Ok(print_line(format_args!(
            "{count} elections: median {median:.1?}, longest {longest:.1?} (of {slowest}); \
             {leader} leads again"
        ))?)
    })
}

/// Returns the voters in an order that ends with the leader, and that leader. Fails unless all of
/// them answer, because this command could not take the leadership back from one that does not.
fn voters_in_turn(client: &Client) -> anyhow::Result<(Vec<NodeId>, NodeId)> {
    let members = client.members()?.0.into_iter();
    let mut voters = Vec::from_iter(members.filter(|(_, it)| it.voter).map(|(id, _)| id));
    ensure!(
        voters.len() > 1,
        "the cluster has only one voter: add another with `biglock members add`"
    );
    for &id in &voters {
        (client.members_at(id)).with_context(|| {
            format!("every voter must answer, so start {id} or repair its link")
        })?;
    }
    let Some(leader) = client.members()?.1.filter(|id| voters.contains(id)) else {
        bail!("the leader is changing: try again");
    };
    voters.sort_by_key(|&id| (id <= leader, id));
    Ok((voters, leader))
}

fn time_election(client: &Client, to: NodeId, stops: &Receiver<()>) -> anyhow::Result<Duration> {
    ensure!(stops.recv_timeout(PAUSE).is_err(), "interrupted");
    let clock = Clock::monotonic();
    let began = clock.now();
    // The list of members is a linearizable read, which waits for the new leader's first commit.
    (client.transfer_leadership(to.0))
        .and_then(|()| client.members_at(to))
        .with_context(|| format!("cannot transfer the leadership to {to}"))?;
    Ok(clock.now().since(began))
}

/// Returns a description of the result.
fn return_leadership(client: &Client, to: NodeId) -> String {
    match client.transfer_leadership(to.0) {
        Ok(()) => format!("the command has run in part, and {to} leads again"),
        Err(why) => format!(
            "the command has run in part, and cannot return the leadership: {why}; \
             run `biglock transfer {}` later",
            to.0
        ),
    }
}
