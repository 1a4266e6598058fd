//! `biglock members`: lists the members, adds, moves or removes one.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use biglock::raft::Change;
use biglock::{Clock, NodeId, Status, Time};
use biglock_udp::codec::{MemberInfo, Refused};
use biglock_udp::{Client, ClientError, Keys, NodeAddress, QueryError, query_status_with_keys};
use comfy_table::{Table, presets};
use serde_json::json;

use super::cluster::{Cluster, resolve};
use super::output::{or_force, print_json};
use crate::error_text;
use crate::exit_codes::TooLate;
use crate::this_machine;
use crate::value_parsers::{self, Peer};

/// List the members of the cluster, or add, move or remove one.
#[derive(Debug, clap::Args)]
pub struct Members {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    pub(super) cluster: Cluster,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Add a node that was started with `biglock node --join`
    ///
    /// The node joins as a learner, and becomes a voter once it has caught up with the log. If the
    /// node does not respond yet, the command retries until the timeout. It is safe to repeat an
    /// interrupted command: it skips the steps that are complete.
    Add {
        /// The node and its address, e.g. 4=127.0.0.1:7004 or 4=node-4.example:7004. The other
        /// nodes resolve a host name again every 10 s
        #[arg(value_name = "ID=ADDR", value_parser = value_parsers::reachable)]
        node: Peer,
        /// Add the node as a voter at once, even if it does not respond. The cluster may stop until
        /// it does
        #[arg(long)]
        force: bool,
    },
    /// Give a node another address
    ///
    /// The node keeps its number and its data. Stop it before or after this command, and start it
    /// at the new address with its data folder. The configuration of the other nodes can stay as it
    /// is.
    Move {
        /// The node and its new address, e.g. 3=10.0.0.7:7003 or 3=node-3.example:7003
        #[arg(value_name = "ID=ADDR", value_parser = value_parsers::reachable)]
        node: Peer,
    },
    /// Remove a node; a leader that is removed steps down
    ///
    /// If the node is not a member, the command changes nothing, prints a note and exits with
    /// status 0. It does not remove a voter while fewer than a majority of the other voters
    /// respond: the cluster could not commit anything afterwards.
    Remove {
        /// The node's number
        #[arg(value_parser = value_parsers::node_id)]
        id: u64,
        /// Remove the node even if the cluster stops until the missing nodes are started
        #[arg(long)]
        force: bool,
    },
}

/// The pause between two checks whether a node responds or has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time in which a running node answers.
const PROMPT: Duration = Duration::from_millis(500);

/// Runs `biglock members`.
pub fn members(args: &Members) -> anyhow::Result<ExitCode> {
    let mut kv = args.cluster.connect()?;
    let client = kv.client();
    match &args.action {
        None => {}
        Some(Action::Add { node, force }) => add(&args.cluster, client, node, *force)
            .with_context(|| format!("cannot add {} at {}", node.id, node.addr))?,
        Some(Action::Move { node }) => relocate(&args.cluster, client, node)
            .with_context(|| format!("cannot move {} to {}", node.id, node.addr))?,
        Some(Action::Remove { id, force }) => {
            remove(client, NodeId(*id), *force)
                .with_context(|| format!("cannot remove node {id}"))?;
        }
    }
    list(client, args.cluster.json)?;
    Ok(ExitCode::SUCCESS)
}

fn list(client: &mut Client, in_json: bool) -> anyhow::Result<()> {
    let (members, leader) = client.members().context("cannot list the members")?;
    if in_json {
        let members = members.iter().map(
            |(id, member)| json!({ "id": id, "address": member.address, "voter": member.voter }),
        );
        let members: Vec<_> = members.collect();
        return print_json(&json!({ "leader": leader, "members": members }));
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for (id, member) in members {
        let role = match (member.voter, leader == Some(id)) {
            (true, true) => "voter, leads",
            (true, false) => "voter",
            (false, _) => "learner",
        };
        let address = member.address.map_or("unknown".into(), |a| a.to_string());
        table.add_row([id.to_string(), address, role.into()]);
    }
    writeln!(io::stdout(), "{}", table.trim_fmt())?;
    Ok(())
}

/// Prints a note to standard error: standard output has the list alone.
pub(super) fn note(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "biglock: {text}");
}

/// Removes a member. It reads the list first: afterwards, a node that this request removed cannot
/// be distinguished from one that never was a member.
fn remove(client: &mut Client, id: NodeId, force: bool) -> anyhow::Result<()> {
    if !client.members()?.0.contains_key(&id) {
        note(format_args!("{id} is not a member: nothing was changed"));
        return Ok(());
    }
    change(client, Change::Remove(id), force)
}

fn change(client: &mut Client, change: Change, force: bool) -> anyhow::Result<()> {
    or_force(match force {
        true => client.force_change_members(change),
        false => client.change_members(change),
    })
}

/// Gives a member another address. The node may still run at the former one.
fn relocate(cluster: &Cluster, client: &mut Client, node: &Peer) -> anyhow::Result<()> {
    let (id, addr) = (node.id, &node.addr);
    let (members, _) = client.members()?;
    ensure!(
        members.contains_key(&id),
        "it is not a member: add it with `biglock members add`"
    );
    check_not_hidden(addr, &members)?;
    let address = addr.to_string();
    or_force(client.move_member(id.0, address))?;
    if !matches!(Probe::new(cluster, addr)?.ask(), Ok(status) if status.id == id) {
        note(format_args!(
            "{id} does not listen on {addr} yet: stop it, and start it there with its data folder"
        ));
    }
    Ok(())
}

/// Checks that the other members may be able to reach an address.
fn check_not_hidden(
    addr: &NodeAddress,
    members: &BTreeMap<NodeId, MemberInfo>,
) -> anyhow::Result<()> {
    let others = || members.values().filter_map(|member| member.address);
    let found = addr.resolve().unwrap_or_default();
    let mut found = found.into_iter();
    match found.find_map(|at| this_machine::is_hidden_from(at, others())) {
        Some(other) => {
            bail!("the member at {other} cannot reach this address: write one in its network")
        }
        None => Ok(()),
    }
}

/// Adds a node as a learner, waits until it has caught up, and makes it a voter. Continues where an
/// interrupted attempt ended.
fn add(cluster: &Cluster, client: &mut Client, node: &Peer, force: bool) -> anyhow::Result<()> {
    let (id, addr) = (node.id, &node.addr);
    let (members, _) = client.members()?;
    let known = members.get(&id);
    // The list has the current IP addresses of hosts.
    let found = addr.resolve().unwrap_or_default();
    if let Some(listed) = known.and_then(|member| member.address) {
        ensure!(
            found.contains(&listed),
            "it is already a member, at {listed}: correct the address, \
             or move the node with `biglock members move {}={addr}`",
            id.0
        );
    }
    if known.is_some_and(|member| member.voter) {
        note(format_args!("{id} is already a voter: nothing was changed"));
        return Ok(());
    }
    let address = addr.to_string();
    let learner = Change::AddLearner { id, address };
    if known.is_none() {
        check_not_hidden(addr, &members)?;
    }
    if force {
        if known.is_none() {
            client.change_members(learner)?;
        }
        return change(client, Change::Promote(id), true);
    }
    let mut probe = Probe::new(cluster, addr)?;
    let status = probe.status().with_context(|| {
        let id = id.0;
        format!("the node does not respond: start it with `biglock node --join --id {id}`")
    })?;
    ensure!(
        status.id == id,
        "{} listens on this address: correct the number or the address",
        status.id
    );
    if known.is_none() {
        // Check this before the change: a learner that can never catch up is of no use. The cluster
        // number does not prove that the node belongs here, since it is 1 by default.
        ensure!(
            status.members.is_empty() && status.learners.is_empty(),
            "it already has members, from another cluster or from before it was removed: \
             start it with --join and with an empty --data folder"
        );
        client.change_members(learner)?;
    }
    probe = Probe::new(cluster, addr)?;
    let mut reason = "the leader has not reached it yet".to_string();
    while !probe.is_late() {
        match probe.status() {
            // A node that has applied the entry that made it a learner has all entries before it.
            Ok(status) if status.learners.contains(&id) => {
                match client.change_members(Change::Promote(id)) {
                    Err(ClientError::Refused(
                        why @ (Refused::CatchingUp { .. } | Refused::Silent),
                    )) => {
                        reason = why.to_string();
                    }
                    promoted => return Ok(promoted?),
                }
            }
            Ok(_) => {}
            Err(why) => reason = error_text::with_causes(&why),
        }
        pause();
    }
    bail!(TooLate(format!(
        "it is a learner and did not become a voter in time; run this command again: {reason}"
    )))
}

pub(super) fn pause() {
    let _ = crossbeam_channel::after(POLL_INTERVAL).recv();
}

/// Queries one node until a deadline.
struct Probe {
    addr: NodeAddress,
    /// Whether the addresses of the other nodes are IPv4.
    ipv4: bool,
    cluster: u64,
    keys: Option<Keys>,
    clock: Clock,
    until: Time,
}

impl Probe {
    fn new(cluster: &Cluster, addr: &NodeAddress) -> anyhow::Result<Probe> {
        let clock = Clock::monotonic();
        Ok(Probe {
            addr: addr.clone(),
            ipv4: cluster.addresses()?.values().all(SocketAddr::is_ipv4),
            cluster: cluster.cluster,
            keys: cluster.keys()?,
            until: clock.now() + cluster.timeout(),
            clock,
        })
    }

    fn is_late(&self) -> bool {
        self.clock.now() >= self.until
    }

    /// The node's status, if it answers now.
    fn ask(&self) -> anyhow::Result<Status> {
        let addr = resolve(&self.addr, Some(self.ipv4))?;
        Ok(query_status_with_keys(addr, self.cluster, PROMPT, self.keys.as_ref())?.status)
    }

    /// The node's status. Retries while the node refuses, or its host name is unknown: one that is
    /// starting does not listen yet.
    fn status(&self) -> anyhow::Result<Status> {
        loop {
            let left = self.until.since(self.clock.now());
            let why = match resolve(&self.addr, Some(self.ipv4)) {
                Ok(addr) => {
                    match query_status_with_keys(addr, self.cluster, left, self.keys.as_ref()) {
                        Ok(report) => return Ok(report.status),
                        Err(why @ QueryError::Refused { .. }) => why.into(),
                        Err(why) => return Err(why.into()),
                    }
                }
                Err(why) => why,
            };
            if left <= POLL_INTERVAL {
                return Err(why);
            }
            pause();
        }
    }
}
