//! `biglock ready`: tells a supervisor whether one node is a working member of its cluster.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use biglock::{Clock, DiskCondition, NoLeader, Status};
use biglock_udp::{Client, ClientConfig, Keys};

use crate::client::pause;
use crate::errors::Negative;
use crate::one_node::{self, Answers, OneNode};
use crate::status::details;
use crate::{access, value_parsers};

/// How long a single check waits for each answer.
const PATIENCE: Duration = Duration::from_secs(1);

const PUBLISH_NAMES: &str = "a node's name must resolve before the node is ready; in Kubernetes, \
    set `publishNotReadyAddresses` and `podManagementPolicy: Parallel`";

/// Check that a node is a working member, for a readiness probe or a rolling restart
///
/// Exits with 0 only if the node is a voter or a learner, has applied everything that was committed
/// when the command began, and has no damaged or lost files. Otherwise prints the reason. A node is
/// not ready while its cluster has no leader, so never restart a node because this check fails.
#[derive(Debug, clap::Args)]
#[command(mut_arg("addr", |addr| addr.required_unless_present("config")))]
pub struct Args {
    #[command(flatten)]
    node: one_node::Flags,
    /// The other commands have this flag.
    #[arg(long, hide = true, value_name = "ID=ADDR", value_parser = one_node::one_address)]
    servers: Option<value_parsers::Servers>,
    /// Wait this long for the node to become ready, in milliseconds [default: check once]
    #[arg(long, value_name = "MS", value_parser = value_parsers::millis)]
    timeout_ms: Option<u64>,
}

/// Runs `biglock ready`.
pub fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let (node, clock) = (OneNode::new(&args.node)?, Clock::monotonic());
    let keys = node.read_keys()?;
    if keys.is_none() {
        access::check_client_without_keys(node.insecure)?;
    }
    let until = clock.now() + Duration::from_millis(args.timeout_ms.unwrap_or(0));
    loop {
        let wait = until.since(clock.now()).max(PATIENCE);
        match check(&node, keys.as_ref(), wait) {
            Err(_) if clock.now() < until => pause(),
            result => {
                let result = result.inspect_err(|why| args.node.explain_silence(why));
                result.with_context(|| format!("{} is not ready", node.address))?;
                return Ok(ExitCode::SUCCESS);
            }
        }
    }
}

/// A linearizable read at the node proves that it has caught up. Its own commit index would not,
/// because the node or its leader may be cut off from the majority.
fn check(node: &OneNode, keys: Option<&Keys>, wait: Duration) -> anyhow::Result<()> {
    let before = node.query(keys, wait)?;
    check_status(&before)?;
    let id = before.report.status.id;
    let mut config = ClientConfig::new(node.cluster, [(id, before.at)]);
    (config.timeout, config.patience) = (wait, config.patience.max(2 * wait));
    (config.keys, config.insecure) = (keys.cloned(), keys.is_none());
    let has_caught_up = Client::connect(config)?.members_at(id).is_ok();
    let after = node.query(keys, wait)?;
    check_status(&after)?;
    ensure!(has_caught_up, "{id} {}", why_behind(&after));
    Ok(())
}

fn check_status(
    Answers {
        report,
        details,
        lookups,
        ..
    }: &Answers,
) -> anyhow::Result<()> {
    let Status {
        id,
        members,
        learners,
        no_leader,
        ..
    } = &report.status;
    if let Some(disk) = &details.disk
        && (disk.damaged || disk.condition == DiskCondition::Hung)
    {
        bail!(
            "the disk of {id} {}",
            details::disk(disk).replace('\n', "; ")
        );
    }
    if members.is_empty() {
        bail!("{id} waits to be added with `biglock members add`");
    }
    if let Some(why) = no_leader {
        // A refusal matters more than the election that it prevents.
        let refusals = report
            .mismatches()
            .filter(|_| !matches!(why, NoLeader::Mismatched(_)));
        let why = String::from_iter(refusals.map(|it| format!("{it}; "))) + &why.to_string();
        let names = lookups.as_ref().map(|it| it.unresolved.join(", "));
        let cause = match names.filter(|names| !names.is_empty()) {
            Some(names) => format!("it cannot resolve {names} ({PUBLISH_NAMES}); "),
            None => String::new(),
        };
        bail!(Negative::NoLeader(format!(
            "{id} has no leader: {cause}{why}"
        )));
    }
    ensure!(
        members.contains(id) || learners.contains(id),
        "{id} is not a member: it was removed, or has not received the entry that adds it"
    );
    Ok(())
}

/// Explains why a node that knows a leader has not served a read.
fn why_behind(
    Answers {
        report, details, ..
    }: &Answers,
) -> String {
    let status = &report.status;
    let (applied, snapshot) = (status.applied_index, status.last_snapshot.index);
    match (
        &details.status.receiving_snapshot,
        status.commit_index.max(snapshot),
    ) {
        (Some(progress), _) => format!("is receiving {}", details::snapshot(progress)),
        (None, known) if applied < known => {
            format!("is still loading its state: it has applied {applied} of {known} entries")
        }
        _ => {
            "could not confirm that it is up to date: it is still receiving the log, or it or its \
              leader is cut off from the majority"
                .into()
        }
    }
}
