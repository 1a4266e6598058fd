//! `biglock ready`: tells a supervisor whether one node is a working member of its cluster.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use biglock::Clock;
use biglock_udp::internals::Answers;
use biglock_udp::internals::readiness::{self, PATIENCE};
use biglock_udp::{Client, ClientConfig, Keys};

use crate::client::pause;
use crate::one_node::{self, OneNode};
use crate::{access, value_parsers};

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

fn check(node: &OneNode, keys: Option<&Keys>, wait: Duration) -> anyhow::Result<()> {
    let read = |answers: &Answers| {
        let id = answers.report.status.id;
        let mut config = ClientConfig::new(node.cluster, [(id, answers.at)]);
        (config.timeout, config.patience) = (wait, config.patience.max(2 * wait));
        (config.keys, config.insecure) = (keys.cloned(), keys.is_none());
        Ok(Client::connect(config)?.members_at(id).is_ok())
    };
    readiness::check(|| node.query(keys, wait), read)
}
