//! Checks the commands quoted in the documentation: cargo, `just` and scripts.

use std::process;

use serde_json::Value;

use crate::{Command, Findings, all, is_placeholder, paths, read, root};

/// The subcommands of cargo and of its plug-ins that a page may use, besides the aliases.
const SUBCOMMANDS: [&str; 18] = [
    "add",
    "bench",
    "build",
    "check",
    "clean",
    "clippy",
    "criterion",
    "doc",
    "fmt",
    "install",
    "mutants",
    "new",
    "nextest",
    "publish",
    "run",
    "test",
    "tree",
    "update",
];

/// The cargo flags that select a target. A flag's name without the leading `--` equals the target's
/// `kind` in `cargo metadata`.
const TARGETS: [&str; 4] = ["--bench", "--bin", "--example", "--test"];

/// A workspace of the repository.
struct Workspace {
    /// The workspace's directory, relative to the repository root.
    dir: String,
    /// The workspace's packages, as JSON from `cargo metadata`.
    packages: Vec<Value>,
    aliases: Vec<String>,
}

fn workspaces() -> Vec<Workspace> {
    let paths = paths();
    let workspace = |manifest: &String| {
        let dir = manifest.strip_suffix("Cargo.toml")?;
        let table: toml::Table = read(manifest).parse().expect(manifest);
        table.get("workspace")?;
        let config = format!("{dir}.cargo/config.toml");
        let config = paths.contains(&config).then(|| read(&config));
        let config: toml::Table = config.unwrap_or_default().parse().expect(dir);
        let aliases = config.get("alias").and_then(toml::Value::as_table);
        Some(Workspace {
            dir: dir.trim_end_matches('/').into(),
            packages: packages(manifest),
            aliases: Vec::from_iter(aliases.into_iter().flat_map(toml::Table::keys).cloned()),
        })
    };
    paths.iter().filter_map(workspace).collect()
}

fn packages(manifest: &str) -> Vec<Value> {
    let output = process::Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .arg("--manifest-path")
        .arg(root().join(manifest))
        .output()
        .expect("cargo starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{manifest}: {errors}");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    metadata["packages"].as_array().expect("packages").clone()
}

/// Whether a workspace has the alias, the packages and the targets that these arguments name.
fn check_in(workspace: &Workspace, arguments: &[String]) -> Result<(), String> {
    let is_known = |name: &&String| {
        let is_flag = name.starts_with(['-', '+']);
        is_flag || SUBCOMMANDS.contains(&name.as_str()) || workspace.aliases.contains(name)
    };
    if let Some(name) = arguments.first().filter(|name| !is_known(name)) {
        return Err(format!("cargo has no subcommand or alias {name}"));
    }
    let own = arguments.iter().take_while(|word| *word != "--");
    let own: Vec<&str> = own.flat_map(|word| word.splitn(2, '=')).collect();
    let values = |flag: &'static str| {
        let pairs = own.windows(2).filter(move |pair| pair[0] == flag);
        let values = pairs.map(|pair| pair[1]);
        values.filter(|value| !is_placeholder(value) && *value != "*")
    };
    let mut packages = Vec::new();
    for name in values("-p").chain(values("--package")) {
        let found = workspace.packages.iter().find(|one| one["name"] == name);
        packages.push(found.ok_or(format!("there is no package {name}"))?);
    }
    if packages.is_empty() {
        packages.extend(&workspace.packages);
    }
    let targets = packages.iter().filter_map(|one| one["targets"].as_array());
    for flag in TARGETS {
        for name in values(flag) {
            let is_it = |target: &Value| target["name"] == name && target["kind"][0] == flag[2..];
            if !targets.clone().flatten().any(is_it) {
                return Err(format!("there is no target {flag} {name}"));
            }
        }
    }
    match values("--path").find(|path| !root().join(&workspace.dir).join(path).is_dir()) {
        Some(path) => Err(format!("there is no directory {path}")),
        None => Ok(()),
    }
}

/// Checks a cargo command. After a `cd` into a workspace, the command must be valid there.
/// Otherwise any workspace will do, because the surrounding prose may say where to run it.
fn cargo(workspaces: &[Workspace], command: &Command) -> Option<Result<(), String>> {
    let arguments = command.arguments("cargo", &[])?;
    let dir = command.dir.as_deref();
    let here = workspaces.iter().find(|one| Some(&*one.dir) == dir);
    let main = workspaces.iter().find(|one| one.dir.is_empty());
    let result = check_in(here.or(main).expect("a workspace"), &arguments);
    let mut others = workspaces.iter().filter(|_| here.is_none());
    let fits_another = others.any(|other| check_in(other, &arguments).is_ok());
    Some(if fits_another { Ok(()) } else { result })
}

#[test]
fn cargo_has_the_aliases_packages_and_targets_on_the_pages() {
    let workspaces = workspaces();
    let check = |command: &Command| cargo(&workspaces, command);
    Findings::of_commands(&all(), check).assert_none(50);
}

fn recipe(justfile: &str, command: &Command) -> Option<Result<(), String>> {
    let arguments = command.arguments("just", &[])?;
    let name = arguments.first()?;
    if name.starts_with('-') || is_placeholder(name) {
        return None;
    }
    let headers = justfile.lines().filter(|line| !line.starts_with("set "));
    let mut names = headers.filter_map(|line| line.split([' ', ':']).next());
    let found = names.find(|recipe| recipe == name);
    Some(found.map(drop).ok_or("there is no such recipe".into()))
}

#[test]
fn just_has_the_recipes_on_the_pages() {
    let justfile = read("justfile");
    let check = |command: &Command| recipe(&justfile, command);
    Findings::of_commands(&all(), check).assert_none(5);
}

/// Checks that a command which runs one of the repository's scripts names an existing file. For
/// `.ci/run`, the first argument must also be a mode that the script's header comment lists.
fn script(paths: &[String], command: &Command) -> Option<Result<(), String>> {
    let program = &command.words[0];
    let (dir, _) = program.split_once('/')?;
    let is_script = dir == ".ci" || !command.is_inline && paths.iter().any(|p| p == dir);
    if !is_script || program.ends_with('/') {
        return None;
    }
    if !paths.contains(program) {
        return Some(Err("there is no such script".into()));
    }
    let arguments = command.arguments(".ci/run", &[]).unwrap_or_default();
    Some(match arguments.first() {
        Some(mode) if !read(program).contains(&format!("#   .ci/run {mode} ")) => {
            Err(format!(".ci/run has no mode {mode}"))
        }
        _ => Ok(()),
    })
}

#[test]
fn the_scripts_on_the_pages_exist() {
    let paths = paths();
    let check = |command: &Command| script(&paths, command);
    Findings::of_commands(&all(), check).assert_none(3);
}
