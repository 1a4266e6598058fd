//! Reads the settings of a node from a TOML file.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use biglock_udp::internals::read_small_file;
use serde::de::{DeserializeOwned, IntoDeserializer};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error};

use super::options::NodeOptions;
use super::text_file;
use crate::election_options::ElectionOptions;
use crate::errors;
use crate::value_parsers::{self, Peers};

/// Error messages truncate an invalid value to this many characters.
const MAX_SHOWN: usize = 60;

/// Error messages do not quote a line that is longer than this many bytes.
const MAX_LINE: usize = 500;

/// Error messages do not quote a line of at least this many bytes without a space, because it may
/// be a secret key.
const MIN_SECRET: usize = 32;

/// Reads the node and election options from the TOML file at `path`.
///
/// # Errors
/// If the file cannot be read or a value is invalid. The error names the file, the line, the key
/// and a remedy.
pub fn read(path: &Path) -> anyhow::Result<(NodeOptions, ElectionOptions)> {
    let file = path.display();
    let (what, advice) = (
        format!("cannot read {file}"),
        "check the path after --config",
    );
    let bytes = read_small_file(path).map_err(|why| errors::with_remedy(why, &what, advice))?;
    let text = text_file::decode(&bytes).map_err(|why| anyhow!("{what}: {why}"))?;
    let table = DeTable::parse(&text).map_err(|error| {
        let (what, remedy) = (describe(&text, &error), remedy(&text, &error));
        anyhow!("{file} is not valid TOML: {what}{remedy}")
    })?;
    options(Keys {
        text: &text,
        table: table.into_inner(),
        known: Vec::new(),
    })
    .with_context(|| format!("in {file}"))
}

/// Formats a TOML syntax error. Quotes the offending line unless it is very long or looks like a
/// secret, as it would if the user passed the key file to `--config` by mistake.
fn describe(text: &str, error: &Error) -> String {
    let span = error.span().unwrap_or_default();
    let (before, after) = text.split_at_checked(span.start).unwrap_or((text, ""));
    // For an error at the end of the file, the parser quotes the last line, even a blank one. A
    // blank line reveals nothing, so check the last line that has text.
    let before = if after.is_empty() {
        before.trim_end()
    } else {
        before
    };
    let (start, end) = (before.rsplit('\n').next(), after.split('\n').next());
    let wrong: String = start.into_iter().chain(end).collect();
    let may_be_secret = wrong.trim().len() >= MIN_SECRET && !wrong.trim().contains(' ');
    if may_be_secret || wrong.len() > MAX_LINE {
        format!("{}: {}", line(text, &span), error.message())
    } else {
        error.to_string().trim_end().into()
    }
}

fn line(text: &str, span: &Range<usize>) -> String {
    let before = text.get(..span.start).unwrap_or_default();
    format!("line {}", before.matches('\n').count() + 1)
}

/// Returns a hint if the syntax error is at a look-alike or invisible Unicode character, such as a
/// curly quote. Otherwise returns an empty string.
fn remedy(text: &str, error: &Error) -> String {
    let at = error.span().map_or(0, |span| span.start);
    let found = text.get(at..).and_then(|rest| rest.chars().next());
    let instead = match found {
        Some('“' | '”' | '„' | '‟' | '«' | '»' | '＂' | '″' | '‘' | '’' | '‚' | '‛') => {
            "a straight quote, \""
        }
        Some(space) if !space.is_ascii() && space.is_whitespace() => "an ordinary space",
        Some('\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}') => "nothing",
        _ => return String::new(),
    };
    let code = found.map_or(0, u32::from);
    format!("\n(the character U+{code:04X} is at that position: write {instead} instead)")
}

fn options(mut keys: Keys<'_>) -> anyhow::Result<(NodeOptions, ElectionOptions)> {
    let options = NodeOptions {
        id: keys.take("id", "id = 1")?,
        cluster: keys.take("cluster", "cluster = 1")?,
        listen: keys
            .take("listen", "listen = \"127.0.0.1:7001\"")?
            .map(|Listen(at)| at),
        peers: keys.take_peers()?,
        join: keys.take("join", "join = true")?.unwrap_or(false),
        max_datagram: keys.take("max-datagram", "max-datagram = 1200")?,
        offload: keys.take("offload", "offload = false")?,
        probe_port: keys.take("probe-port", "probe-port = 7001")?,
        check_processes: keys.take("check-processes", "check-processes = false")?,
        key_file: keys.take_path("key-file", "key-file = \"/etc/biglock/keys\"")?,
        data: keys.take_path("data", "data = \"./node-1\"")?,
        require_data: keys
            .take("require-data", "require-data = true")?
            .unwrap_or(false),
        memory: keys.take("memory", "memory = true")?.unwrap_or(false),
        seed: keys.take("seed", "seed = 42")?,
    };
    let elections = ElectionOptions {
        election_timeout_min_ms: keys
            .take("election-timeout-min-ms", "election-timeout-min-ms = 150")?,
        election_timeout_max_ms: keys
            .take("election-timeout-max-ms", "election-timeout-max-ms = 300")?,
        heartbeat_ms: keys.take("heartbeat-ms", "heartbeat-ms = 30")?,
        pre_vote: keys.take("pre-vote", "pre-vote = true")?,
        check_quorum: keys.take("check-quorum", "check-quorum = true")?,
        ordered_succession: keys.take("ordered-succession", "ordered-succession = true")?,
        lease_ms: keys.take("lease-ms", "lease-ms = 100")?,
    };
    keys.end()?;
    Ok((options, elections))
}

/// The `listen` address, deserialised with the same parser as the `--listen` flag.
#[derive(serde::Deserialize)]
#[serde(try_from = "String")]
struct Listen(SocketAddr);

impl TryFrom<String> for Listen {
    type Error = String;

    fn try_from(text: String) -> Result<Listen, String> {
        value_parsers::ip_address(&text).map(Listen)
    }
}

/// A TOML table whose keys are removed as they are read. Any key left over is reported as unknown.
struct Keys<'a> {
    text: &'a str,
    table: DeTable<'a>,
    known: Vec<&'static str>,
}

impl<'a> Keys<'a> {
    fn take<T: DeserializeOwned>(
        &mut self,
        key: &'static str,
        example: &str,
    ) -> anyhow::Result<Option<T>> {
        let value = self.remove(key);
        value
            .map(|value| self.parse(key, value, example))
            .transpose()
    }

    fn remove(&mut self, key: &'static str) -> Option<Spanned<DeValue<'a>>> {
        self.known.push(key);
        self.table.remove(key)
    }

    fn parse<T: DeserializeOwned>(
        &self,
        key: &str,
        value: Spanned<DeValue<'a>>,
        example: &str,
    ) -> anyhow::Result<T> {
        let span = value.span();
        T::deserialize(value.into_deserializer()).map_err(|_| {
            let (line, shown) = (self.line(&span), self.shown(&span));
            anyhow!("{line}: `{key}` cannot be {shown}: write for example {example}")
        })
    }

    fn take_path(&mut self, key: &'static str, example: &str) -> anyhow::Result<Option<PathBuf>> {
        let Some(value) = self.remove(key) else {
            return Ok(None);
        };
        let line = self.line(&value.span());
        let path: PathBuf = self.parse(key, value, example)?;
        ensure!(
            !path.as_os_str().is_empty(),
            "{line}: `{key}` is empty: write for example {example}"
        );
        Ok(Some(path))
    }

    fn take_peers(&mut self) -> anyhow::Result<Option<Vec<Peers>>> {
        let key = "peers";
        let example = "peers = [\"1=127.0.0.1:7001\", \"2=127.0.0.1:7002\", \"3=127.0.0.1:7003\"]";
        let Some(value) = self.remove(key) else {
            return Ok(None);
        };
        let span = value.span();
        let DeValue::Array(entries) = value.into_inner() else {
            let (line, shown) = (self.line(&span), self.shown(&span));
            bail!("{line}: `{key}` cannot be {shown}: write for example {example}");
        };
        let parse = |(number, entry): (usize, Spanned<DeValue<'a>>)| {
            let line = self.line(&entry.span());
            let shown = self.shown(&entry.span());
            let peers = match entry.get_ref() {
                // As with `--peers`, one string may hold several comma-separated nodes.
                DeValue::String(text) => text.parse::<Peers>(),
                _ => Err(format!("it cannot be {shown}: write for example {example}")),
            };
            peers.map_err(|why| anyhow!("{line}: `{key}`, entry {number}: {why}"))
        };
        let peers = (1..).zip(entries).map(parse).collect::<Result<_, _>>()?;
        Ok(Some(peers))
    }

    fn end(self) -> anyhow::Result<()> {
        let Some((key, value)) = self.table.iter().next() else {
            return Ok(());
        };
        let (line, name) = (self.line(&key.span()), key.get_ref());
        let plain = name.to_lowercase().replace('_', "-");
        let remedy = match self.known.iter().find(|known| **known == plain) {
            _ if value.get_ref().is_table() => "write the keys without a [table]".into(),
            Some(known) => format!("write `{known}`"),
            None => format!(
                "remove it or correct its name; the keys are {}",
                self.known.join(", ")
            ),
        };
        bail!("{line}: unknown key `{name}`: {remedy}")
    }

    fn line(&self, span: &Range<usize>) -> String {
        line(self.text, span)
    }

    /// Returns the source text at `span`, truncated for use in an error message.
    fn shown(&self, span: &Range<usize>) -> String {
        let written = self.text.get(span.clone()).unwrap_or_default();
        let start: String = written.chars().take(MAX_SHOWN).collect();
        let dots = if start == written { "" } else { "..." };
        start + dots
    }
}
