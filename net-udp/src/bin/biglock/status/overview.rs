//! `biglock status` without an address: prints one line for each server.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::Context;
use biglock_udp::NodeAddress;
use biglock_udp::internals::{Answers, text};
use clap::error::ErrorKind::MissingRequiredArgument;
use comfy_table::{Table, presets};
use serde_json::json;

use super::{Args, Json, details};
use crate::one_node::OneNode;
use crate::output::{note, print_line};
use crate::{environment, errors};

/// A server, and what it has answered.
type Queried = (NodeAddress, anyhow::Result<Answers>);

/// Prints all lines, and then fails with the error of the first server that has not answered.
pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    if args.metrics || !environment::has_servers(&args.servers) {
        let why = "give a node's address or --config. For one line about each node, give --servers \
                   or set BIGLOCK_SERVERS, and do not pass --metrics\n";
        clap::Error::raw(MissingRequiredArgument, why).exit();
    }
    let all = query_all(args)?;
    print_line(if args.json {
        in_json(&all)?
    } else {
        table(&all)
    })?;
    let mut shown = Vec::new();
    for (address, answers) in all {
        shown.push(answers.with_context(|| format!("cannot show {address}"))?);
    }
    note_missing_members(&shown);
    Ok(ExitCode::SUCCESS)
}

/// An entry yields one answer even if it leads to several nodes, and the list may be outdated. A
/// check of all nodes, as in a key rotation, would then miss some.
fn note_missing_members(all: &[Answers]) {
    let (mut members, mut shown) = (BTreeSet::new(), BTreeSet::new());
    for answers in all {
        let status = &answers.report.status;
        members.extend(status.members.union(&status.learners));
        shown.insert(&status.id);
    }
    for id in members.difference(&shown) {
        note(format_args!(
            "{id} is a member, but its status is missing: give it its own entry in the list of \
             servers"
        ));
    }
}

/// Queries all servers at once, so that the silent ones share one timeout.
fn query_all(args: &Args) -> anyhow::Result<Vec<Queried>> {
    let servers = environment::servers(&args.servers)?.into_iter();
    let nodes = servers.map(|server| OneNode::new(&args.node.at(server.addr)));
    let nodes: Vec<OneNode> = nodes.collect::<anyhow::Result<_>>()?;
    let (keys, timeout) = (
        nodes[0].read_keys()?,
        Duration::from_millis(args.timeout_ms),
    );
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for node in &nodes {
            let query = || (node.address.clone(), node.query(keys.as_ref(), timeout));
            let thread = thread::Builder::new()
                .name("status".into())
                .spawn_scoped(scope, query);
            threads.push(thread.context("cannot start a thread for a query")?);
        }
        let joined = threads.into_iter().map(|thread| thread.join().ok());
        joined.collect::<Option<_>>().context("a query panicked")
    })
}

fn in_json(all: &[Queried]) -> anyhow::Result<String> {
    let mut lines = Vec::new();
    for (address, answers) in all {
        let mut line = match answers {
            Ok(answers) => serde_json::to_value(Json::of(answers))?,
            Err(why) => json!({ "error": errors::with_causes(why) }),
        };
        line["address"] = address.to_string().into();
        lines.push(line.to_string());
    }
    Ok(lines.join("\n"))
}

fn table(all: &[Queried]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for (address, answers) in all {
        let text = answers.as_ref().map_or_else(errors::with_causes, summary);
        table.add_row([address.to_string(), text.replace('\n', "; ")]);
    }
    table.trim_fmt()
}

/// For example `node 2, follower of node 1, term 3, applied to 8`, and any keys or problems.
fn summary(answers: &Answers) -> String {
    let status = &answers.report.status;
    let (id, role, term, applied) = (status.id, status.role, status.term, status.applied_index);
    let of = status.leader.filter(|leader| *leader != id);
    let of = of.map(|leader| format!(" of {leader}")).unwrap_or_default();
    let mut parts = vec![format!("{id}, {role}{of}, {term}, applied to {applied}")];
    let keys = answers.fingerprints().filter(|keys| !keys.is_empty());
    parts.extend(keys.map(|keys| format!("keys {}", keys.join(", "))));
    parts.extend(
        status
            .no_leader
            .iter()
            .map(|why| format!("no leader: {why}")),
    );
    let disk = answers.details.disk.iter().map(text::disk);
    parts.extend(
        disk.filter(|it| !it.is_empty())
            .map(|it| format!("disk: {it}")),
    );
    parts.extend(
        details::blocked(&answers.details.status).map(|(what, how)| format!("{what} {how}")),
    );
    parts.join("; ")
}
