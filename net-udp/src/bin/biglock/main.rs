//! The program `biglock`: runs a node of a replicated key-value store, accesses a running cluster,
//! and demonstrates failover.
#![forbid(unsafe_code)]

mod client;
mod demo;
mod election_options;
mod errors;
mod logging;
mod new_folder;
mod node;
mod node_event;
mod progress;
mod recover;
mod restore;
mod shell;
mod signals;
mod status;
mod this_machine;
mod value_parsers;

use std::ffi::OsString;
use std::process::ExitCode;
use std::{env, io};

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};
use mimalloc::MiMalloc;
use tracing_subscriber::util::SubscriberInitExt;

/// Several threads free what others have allocated. The allocator of glibc keeps much of that.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// A replicated key-value store on Biglock, a Raft library with one lock.
#[derive(Parser)]
#[command(name = "biglock", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Node(node::Args),
    #[command(flatten)]
    Client(client::Command),
    Status(status::Args),
    Restore(restore::Args),
    Recover(recover::Args),
    Demo(demo::Args),
}

/// Parses the arguments. A key or value may begin with a dash, unless it looks like a long flag: a
/// misspelt `--value-file=x` must not be stored.
fn parse() -> Result<Cli, clap::Error> {
    let is_flag = |word: &str| {
        let name = word.strip_prefix("--");
        name.is_some_and(|name| name.is_empty() || name.starts_with(char::is_alphabetic))
    };
    let without_dashes = |word: OsString| match word.to_str() {
        Some(text) if !is_flag(text) => text.trim_start_matches('-').into(),
        _ => word,
    };
    Cli::try_parse().or_else(|_| {
        if let Err(error) = Cli::try_parse_from(env::args_os().map(without_dashes))
            && error.kind() == ErrorKind::UnknownArgument
            && let Some(word) = error.get(ContextKind::InvalidArg)
            && is_flag(&word.to_string())
        {
            return Err(error);
        }
        let lenient = Cli::command().mut_subcommands(allow_dashes);
        Cli::from_arg_matches(&lenient.try_get_matches()?)
    })
}

/// Lets keys and values begin with a dash, unless they name a flag, as `-json` does.
fn allow_dashes(command: clap::Command) -> clap::Command {
    let flags = command.get_arguments().filter_map(Arg::get_long);
    let flags: Vec<String> = flags.chain(["help"]).map(Into::into).collect();
    let no_flag = move |text: &str| {
        let name = text.trim_start_matches('-').split('=').next();
        match flags.iter().find(|flag| Some(flag.as_str()) == name) {
            Some(flag) if text.starts_with('-') => Err(format!(
                "it looks like the flag --{flag}: write that with two dashes; if it is data, write \
                 `--` before keys and values, and `=` between a flag and its value"
            )),
            _ => Ok(text.to_string()),
        }
    };
    command.mut_args(|arg| match arg.get_id().as_str() {
        "key" | "value" | "prefix" | "expect" => {
            arg.allow_hyphen_values(true).value_parser(no_flag.clone())
        }
        _ => arg,
    })
}

fn main() -> ExitCode {
    let command = parse().unwrap_or_else(|error| error.exit()).command;
    // A node has a log of its own.
    if !matches!(command, Command::Node(_)) {
        logging::only_warnings("biglock: ").init();
    }
    let result = match command {
        Command::Node(args) => node::run(args),
        Command::Client(command) => client::run(&command),
        Command::Status(args) => status::run(&args),
        Command::Restore(args) => restore::run(&args),
        Command::Recover(args) => recover::run(&args),
        Command::Demo(args) => demo::run(&args),
    };
    let is_closed = |error: &io::Error| error.kind() == io::ErrorKind::BrokenPipe;
    let (code, last_line) = match result {
        Ok(code) => (code, String::new()),
        // The reader of the output has closed the pipe, for example `head`.
        Err(error) if error.downcast_ref().is_some_and(is_closed) => {
            (ExitCode::FAILURE, String::new())
        }
        Err(error) => {
            let text = errors::with_causes(&error);
            (errors::exit_code(&error), format!("biglock: {text}\n"))
        }
    };
    logging::stderr::print_last(&last_line);
    code
}
