//! The flags with which `status` and `ready` find their node, and the query of that node.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use biglock::NodeId;
use biglock_udp::internals::{Answers, query_lookups, this_machine};
use biglock_udp::{Keys, NodeAddress, find_node, query_details_with_keys};

use crate::node::settings::{NodeOptions, toml_file};
use crate::value_parsers::{self, Servers};
use crate::{environment, shell};

#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// The address that the node listens on, e.g. 127.0.0.1:7001
    #[arg(value_parser = address)]
    addr: Option<NodeAddress>,
    /// The node's own configuration file, which supplies its address, cluster number, key file and
    /// `insecure`; the other arguments override it
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The cluster number; must match `biglock node --cluster` [default: 1]
    #[arg(long, value_name = "N")]
    cluster: Option<u64>,
    /// The cluster's key file, as for `biglock node --key-file` [default without --config:
    /// $BIGLOCK_KEY_FILE]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Without a key file, send plain text, for a cluster that has no keys. `status` sends no user
    /// data, and does not need this flag [default: true if $BIGLOCK_INSECURE is 1]
    #[arg(long)]
    insecure: bool,
}

impl Flags {
    fn takes_keys_from_variable(&self) -> bool {
        self.key_file.is_none() && self.config.is_none()
    }

    /// Whether the flags select one node.
    pub fn name_a_node(&self) -> bool {
        self.addr.is_some() || self.config.is_some()
    }

    /// If no node has answered, says where the keys came from, unless the command line shows that.
    pub fn explain_silence(&self, error: &anyhow::Error) {
        if self.takes_keys_from_variable() {
            environment::explain_silence(error);
        }
    }

    /// The same flags, for the node at `addr`.
    pub fn at(&self, addr: NodeAddress) -> Flags {
        let addr = Some(addr);
        Flags {
            addr,
            ..self.clone()
        }
    }
}

/// Parses the node's address. Gives a specific error for the common mistake of using the
/// `ID=ADDR,...` syntax of `--servers`.
fn address(text: &str) -> Result<NodeAddress, String> {
    if text.contains(['=', ',']) {
        one_address(text)?;
    }
    value_parsers::address(text)
}

/// Always fails, with a message that the command takes one address rather than a server list.
pub fn one_address(text: &str) -> Result<Servers, String> {
    let Servers(servers) = text.parse()?;
    let first = servers
        .first()
        .map(|peer| shell::word(&peer.addr.to_string()));
    let first = first.unwrap_or_else(|| "127.0.0.1:7001".into());
    Err(format!(
        "name one node, by its address alone: write for example `biglock status {first}`"
    ))
}

/// Where a node is, and how to query it.
pub struct OneNode {
    pub address: NodeAddress,
    pub cluster: u64,
    /// The ID that the node must have, if the address is from a file that has one.
    id: Option<NodeId>,
    key_file: Option<PathBuf>,
    takes_keys_from_variable: bool,
    /// Whether the flags or the file allow plain text.
    pub insecure: bool,
}

impl OneNode {
    pub fn new(flags: &Flags) -> anyhow::Result<OneNode> {
        let file = match &flags.config {
            Some(path) => toml_file::read(path)?.0,
            None => NodeOptions::default(),
        };
        let listen = file.listen.filter(|at| at.port() != 0);
        let listen = listen.map(|at| this_machine::address_of(at).into());
        let address = flags.addr.clone().or(listen).context(
            "the configuration file has no `listen` with a port: add it, or give the node's \
             address as an argument",
        )?;
        Ok(OneNode {
            address,
            cluster: flags.cluster.or(file.cluster).unwrap_or(1),
            id: file.id.filter(|_| flags.addr.is_none()).map(NodeId),
            key_file: flags.key_file.clone().or(file.key_file),
            takes_keys_from_variable: flags.takes_keys_from_variable(),
            insecure: flags.insecure || file.insecure,
        })
    }

    /// Reads the key file. Call this once, because the file may be a pipe.
    pub fn read_keys(&self) -> anyhow::Result<Option<Keys>> {
        if self.takes_keys_from_variable {
            return environment::keys();
        }
        Ok(self.key_file.as_ref().map(Keys::read).transpose()?)
    }

    pub fn query(&self, keys: Option<&Keys>, timeout: Duration) -> anyhow::Result<Answers> {
        let mut answers = self.query_without_lookups(keys, timeout)?;
        answers.lookups = Some(query_lookups(answers.at, self.cluster, timeout, keys)?);
        Ok(answers)
    }

    pub fn query_without_lookups(
        &self,
        keys: Option<&Keys>,
        timeout: Duration,
    ) -> anyhow::Result<Answers> {
        let (at, report) = find_node(&self.address, self.cluster, timeout, keys)?;
        let found = report.status.id;
        ensure!(
            self.id.is_none_or(|id| id == found),
            "{found} listens on {at}, but the configuration file has another `id`: correct the \
             file, or stop that node"
        );
        let details = query_details_with_keys(at, self.cluster, timeout, keys)?;
        let details =
            details.context("the node runs a release that is not supported: upgrade it")?;
        Ok(Answers {
            at,
            report,
            details,
            lookups: None,
        })
    }
}
