//! The measured programs: the build of ours, and their releases.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::Result;

/// Builds `biglock` as a user does, in the main workspace. Returns its path.
pub(super) fn build() -> Result<PathBuf> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .args([
            "build",
            "--release",
            "--package=biglock-udp",
            "--bin=biglock",
        ])
        .arg("--message-format=json-render-diagnostics");
    let executable = |line: &str| {
        let message: Value = serde_json::from_str(line).ok()?;
        message["executable"].as_str().map(PathBuf::from)
    };
    let program = output(&mut cargo)?.lines().find_map(executable);
    Ok(program.ok_or("cargo built no program: name one with `--program`")?)
}

/// The first line of `--version`.
pub(super) fn release(program: &Path) -> Result<String> {
    let text = output(Command::new(program).arg("--version"))?;
    Ok(text.lines().next().unwrap_or_default().into())
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let program = command.get_program().display();
    let output = output.map_err(|why| format!("cannot start {program}: {why}"))?;
    if !output.status.success() {
        return Err(format!("{program} failed: {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
