//! The command-line arguments of `just faults`.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use super::plan::Kind;

/// Runs real nodes on a faulty network, faulty disks and faulty machines, and checks that all
/// replies to clients are linearizable. In every second round only a minority is faulty, and the
/// others must serve all clients meanwhile.
///
/// Everything happens in namespaces that end with this program: it changes no interface, mount or
/// clock of the machine. All choices come from the printed seed. Their exact timing differs from
/// run to run.
///
/// The exit status is 1 if a check fails. The logs of the nodes are kept then.
#[derive(Debug, Parser)]
#[command(name = "just faults", max_term_width = 100, args_override_self = true)]
pub struct Args {
    /// How long to disturb the cluster, in minutes
    #[arg(long, value_name = "N", default_value_t = 5.0, value_parser = minutes)]
    pub(super) minutes: f64,
    /// Repeats the choices of an earlier run [default: random]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,
    /// The number of nodes: 3 to 7
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=7))]
    pub(super) nodes: u8,
    /// The number of clients: 1 to 1000
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(super) clients: u16,
    /// The clients are threads that share one `KvClient` for the whole run, so their calls travel
    /// in batches
    #[arg(long)]
    pub(super) shared: bool,
    /// Only these kinds of faults, with commas between them
    #[arg(long, value_name = "KIND", value_enum, value_delimiter = ',')]
    only: Vec<Kind>,
    /// All kinds of faults but these, with commas between them
    #[arg(
        long,
        value_name = "KIND",
        value_enum,
        value_delimiter = ',',
        conflicts_with = "only"
    )]
    except: Vec<Kind>,
    /// Run this many independent clusters at once, with consecutive seeds: 1 to 64
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(super) jobs: u8,
    /// Record the state of each node after each critical section, and check the records against the
    /// specification of Raft at the end
    #[arg(long)]
    pub(super) trace: bool,
    /// The program `biglock` to test [default: the one beside this program]
    #[arg(long, value_name = "PATH")]
    pub(super) program: Option<PathBuf>,
    /// Start the nodes with this older program, and replace it node by node, for as long as that
    /// takes
    #[arg(long, value_name = "PATH")]
    pub(super) upgrade_from: Option<PathBuf>,
    /// After the upgrade, return to the older program node by node
    #[arg(long, requires = "upgrade_from")]
    pub(super) roll_back: bool,
    /// Where to keep the logs of a failed run
    #[arg(long, value_name = "DIR", default_value = "target/faults")]
    pub(super) logs: PathBuf,
    /// Set when this program has started itself in its namespaces
    #[arg(long, hide = true)]
    pub(super) inside: bool,
}

impl Args {
    /// The kinds of faults that may happen.
    pub(super) fn kinds(&self) -> Vec<Kind> {
        let is_chosen = |kind: &Kind| self.only.is_empty() || self.only.contains(kind);
        let all = Kind::value_variants().iter().copied().filter(is_chosen);
        all.filter(|kind| !self.except.contains(kind)).collect()
    }
}

fn minutes(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(minutes) if f64::is_normal(minutes) && (0.0..=10_000.0).contains(&minutes) => {
            Ok(minutes)
        }
        _ => Err("the number of minutes must be greater than 0, for example 0.5".into()),
    }
}
