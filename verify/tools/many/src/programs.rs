//! Compiles the test programs, and finds the tests in them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use biglock_suggestions::nothing_is_called;

use crate::arguments::Arguments;

/// A test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Test {
    /// The directory of the test's package, which is the test's working directory.
    pub dir: PathBuf,
    /// The path of the test binary.
    pub program: PathBuf,
    /// The test's full name, including its module path.
    pub name: String,
}

/// Builds the test binaries, and returns the tests whose names contain the filter.
///
/// # Errors
/// If cargo fails, or if no test matches.
pub fn find(arguments: &Arguments) -> Result<Vec<Test>, String> {
    let programs = compile(&arguments.cargo)?;
    let mut all = Vec::new();
    for (dir, program) in programs {
        for name in runnable_names(&program)? {
            let (dir, program) = (dir.clone(), program.clone());
            all.push(Test { dir, program, name });
        }
    }
    let fits = |test: &&Test| test.name.contains(&arguments.filter);
    let found: Vec<Test> = all.iter().filter(fits).cloned().collect();
    if found.is_empty() {
        // Most users omit the module path, so look for suggestions among the bare names too.
        let full = all.iter().map(|test| test.name.as_str());
        let names: Vec<&str> = full
            .flat_map(|name| [name.rsplit("::").next().unwrap_or(name), name])
            .collect();
        let why = nothing_is_called(&arguments.filter, false, &names);
        return Err(format!(
            "no test{why} `cargo test -- --list` lists all tests, but those with `#[ignore]` \
             cannot be repeated"
        ));
    }
    Ok(found)
}

/// The options of `cargo test` that select packages, and those that select targets.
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

/// Builds the test binaries. Returns `(package directory, binary path)` for each.
fn compile(options: &[String]) -> Result<Vec<(PathBuf, PathBuf)>, String> {
    // Whether the user passed any option in `all`, even in the form `-pbiglock` or `--test=lab`.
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

/// If this JSON message from cargo announces a test binary, returns the package's directory and the
/// binary's path.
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

/// Extracts a string field from a JSON message. It does not use a JSON library, because that
/// dependency would double this tool's compile time.
fn text(message: &str, field: &str) -> Option<String> {
    let (_, rest) = message.split_once(&format!("\"{field}\":\""))?;
    let (mut text, mut rest) = (String::new(), rest.chars());
    loop {
        match rest.next()? {
            '"' => return Some(text),
            // Assumes that the only escape sequences in a path are `\"` and `\\`.
            '\\' => text.push(rest.next()?),
            other => text.push(other),
        }
    }
}

/// Lists the tests in a test binary, except those with `#[ignore]`. The binary would skip such a
/// test and exit successfully, which would count as a pass.
fn runnable_names(program: &Path) -> Result<Vec<String>, String> {
    let ignored = names(program, &["--ignored"])?;
    let mut all = names(program, &[])?;
    all.retain(|name| !ignored.contains(name));
    Ok(all)
}

/// Lists the names of the tests that `options` select in a test binary.
fn names(program: &Path, options: &[&str]) -> Result<Vec<String>, String> {
    let output = Command::new(program)
        .args(["--list", "--format", "terse"])
        .args(options)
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
    #[ignore = "only an input for the next test"]
    fn example_of_an_ignored_test() {}

    #[test]
    fn ignored_tests_are_not_repeated() {
        let names = runnable_names(&std::env::current_exe().unwrap()).unwrap();
        let has = |test| names.iter().any(|name| name.ends_with(test));
        assert!(has("ignored_tests_are_not_repeated"), "{names:?}");
        assert!(!has("example_of_an_ignored_test"), "{names:?}");
    }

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
