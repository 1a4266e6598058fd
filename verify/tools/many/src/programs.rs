//! Compiles the test programs, and finds the tests in them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use biglock_suggestions::nothing_is_called;

use crate::arguments::Arguments;

/// A test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Test {
    /// The directory of its package, in which it runs.
    pub folder: PathBuf,
    /// The program that contains it.
    pub program: PathBuf,
    /// Its name, with its modules.
    pub name: String,
}

/// Compiles, and returns the tests with the filter in their names.
///
/// # Errors
/// If cargo fails, or if there is no such test.
pub fn find(arguments: &Arguments) -> Result<Vec<Test>, String> {
    let programs = compile(&arguments.cargo)?;
    let mut all = Vec::new();
    for (folder, program) in programs {
        for name in names(&program)? {
            let (folder, program) = (folder.clone(), program.clone());
            all.push(Test {
                folder,
                program,
                name,
            });
        }
    }
    let fits = |test: &&Test| test.name.contains(&arguments.filter);
    let found: Vec<Test> = all.iter().filter(fits).cloned().collect();
    if found.is_empty() {
        // Most users type a name without its modules.
        let full = all.iter().map(|test| test.name.as_str());
        let names: Vec<&str> = full
            .flat_map(|name| [name.rsplit("::").next().unwrap_or(name), name])
            .collect();
        let why = nothing_is_called(&arguments.filter, false, &names);
        return Err(format!(
            "no test{why} `cargo test -- --list` lists all tests"
        ));
    }
    Ok(found)
}

/// The options of `cargo test` that select packages, and those that select programs.
const PACKAGES: [&str; 5] = ["-p", "--package", "--workspace", "--all", "--manifest-path"];
const TARGETS: [&str; 8] = [
    "--lib",
    "--bin",
    "--bins",
    "--test",
    "--tests",
    "--example",
    "--examples",
    "--all-targets",
];

/// Compiles the test programs. Returns each with the folder of its package.
fn compile(options: &[String]) -> Result<Vec<(PathBuf, PathBuf)>, String> {
    // Both `-p biglock` and `-pbiglock`, `--test lab` and `--test=lab`.
    let selects = |all: &[&str]| {
        options.iter().any(|option| {
            let name = option.split('=').next().unwrap_or(option);
            all.contains(&name) || all.contains(&"-p") && name.starts_with("-p")
        })
    };
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args([
        "test",
        "--no-run",
        "--message-format",
        "json-render-diagnostics",
    ]);
    if !selects(&PACKAGES) {
        cargo.arg("--workspace");
    }
    if !selects(&TARGETS) {
        cargo.arg("--tests");
    }
    let output = cargo
        .args(options)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|why| format!("cannot start cargo: {why}"))?;
    if !output.status.success() {
        return Err("cargo did not compile the tests; its message is above".into());
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    Ok(messages.lines().filter_map(test_program).collect())
}

/// The package folder and the path of a test program, from a message of cargo about it.
fn test_program(message: &str) -> Option<(PathBuf, PathBuf)> {
    let (_, profile) = message.split_once("\"profile\":{")?;
    let (profile, _) = profile.split_once('}')?;
    if !profile.contains("\"test\":true") {
        return None;
    }
    let manifest = PathBuf::from(text(message, "manifest_path")?);
    let program = text(message, "executable")?.into();
    Some((manifest.parent()?.into(), program))
}

/// The value of a field, if it is a text. A parser for JSON would double the time to compile this
/// program.
fn text(message: &str, field: &str) -> Option<String> {
    let (_, rest) = message.split_once(&format!("\"{field}\":\""))?;
    let (mut text, mut rest) = (String::new(), rest.chars());
    loop {
        match rest.next()? {
            '"' => return Some(text),
            // A path has no other escapes than these of a quote and of a backslash.
            '\\' => text.push(rest.next()?),
            other => text.push(other),
        }
    }
}

/// The tests of a program.
fn names(program: &Path) -> Result<Vec<String>, String> {
    let output = Command::new(program)
        .args(["--list", "--format", "terse"])
        .stdin(Stdio::null())
        .output()
        .map_err(|why| format!("cannot start {}: {why}", program.display()))?;
    let list = String::from_utf8_lossy(&output.stdout).into_owned();
    let names = list.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(String::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_programs_are_taken_from_the_messages_of_cargo() {
        let message = |test, executable| {
            format!(
                r#"{{"reason":"compiler-artifact","manifest_path":"/a \"b\"/Cargo.toml","target":{{"test":true}},"profile":{{"opt_level":"0","test":{test}}},"executable":{executable},"fresh":true}}"#
            )
        };
        assert_eq!(
            test_program(&message("true", r#""/t/lab-1""#)),
            Some(("/a \"b\"".into(), "/t/lab-1".into()))
        );
        assert_eq!(test_program(&message("false", r#""/t/lab-1""#)), None);
        assert_eq!(test_program(&message("true", "null")), None);
        assert_eq!(test_program(r#"{"reason":"build-finished"}"#), None);
    }
}
