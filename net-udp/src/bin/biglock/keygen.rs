//! `biglock keygen`: creates a key file.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::ensure;
use biglock_udp::Keys;

use crate::errors::report_success;
use crate::output::print_line;

/// Create a key file for a new cluster
///
/// The file gets one random key, and only its owner can read it. Give it to all nodes and clients
/// with --key-file. Anyone who has the key can read and change the data.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The file to create; it must not exist
    file: PathBuf,
}

/// Runs `biglock keygen`.
pub fn run(Args { file }: &Args) -> anyhow::Result<ExitCode> {
    ensure!(
        file.as_os_str() != "-",
        "a key is never written to standard output: name a file"
    );
    Keys::create(file)?;
    report_success(|| {
        Ok(print_line(format_args!(
            "created {}: give it to all nodes and clients with --key-file",
            file.display()
        ))?)
    })
}
