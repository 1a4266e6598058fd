//! The packages. The compiler keeps each within its manifest; these tests check the manifests.

use std::fs;
use std::path::{Path, PathBuf};

use crate::source::{root, sources, text_of};

/// The directory of each layer, and the packages of Biglock that it may use.
const LAYERS: &[(&str, &[&str])] = &[
    ("core/base", &[]),
    ("core/lock", &["biglock-base"]),
    ("core/raft", &["biglock-base"]),
    (
        "core/storage",
        &["biglock-base", "biglock-lock", "biglock-raft"],
    ),
    (
        "core",
        &[
            "biglock-base",
            "biglock-lock",
            "biglock-raft",
            "biglock-storage",
        ],
    ),
    (
        "core/small",
        &["biglock-base", "biglock-lock", "biglock-raft"],
    ),
    (
        "core/small/tests/loom",
        &[
            "biglock-base",
            "biglock-lock",
            "biglock-raft",
            "biglock-small",
        ],
    ),
    ("net-udp", &["biglock"]),
    ("verify/doubles", &["biglock"]),
    ("verify/launcher", &[]),
    (
        "verify/site",
        &["biglock", "biglock-doubles", "biglock-udp"],
    ),
    ("verify/report", &["biglock-scanner", "biglock-suggestions"]),
    ("verify/spec", &["biglock", "biglock-verify-report"]),
    (
        "verify/simulator",
        &["biglock", "biglock-doubles", "biglock-spec"],
    ),
    (
        "verify/explorer",
        &["biglock", "biglock-spec", "biglock-verify-report"],
    ),
    (
        "verify/models",
        &[
            "biglock",
            "biglock-doubles",
            "biglock-site",
            "biglock-spec",
            "biglock-udp",
            "biglock-verify-report",
        ],
    ),
];

/// Other packages, and the only layers that may use them.
const RESTRICTED: &[(&str, &[&str])] = &[
    ("bincode", &["core/base"]),
    (
        "loom",
        &["core/lock", "core/small/tests/loom", "verify/models"],
    ),
    ("parking_lot", &["core/lock"]),
];

/// The protocol gets time and randomness as inputs, and has no output but its results.
const NOT_IN_THE_PROTOCOL: &[&str] = &["fastrand", "getrandom", "rand", "rustix", "tracing"];

/// The packages that a manifest names, without those that only its tests use.
fn dependencies(manifest: &str) -> Vec<&str> {
    let (mut names, mut is_list) = (Vec::new(), false);
    for line in manifest.lines() {
        if let Some(table) = line.strip_prefix('[') {
            is_list = table.ends_with("dependencies]") && !table.ends_with("dev-dependencies]");
            let single = table.strip_prefix("dependencies.");
            names.extend(single.and_then(|name| name.strip_suffix(']')));
        } else if is_list && line.starts_with(char::is_alphabetic) {
            names.extend(line.split([' ', '.', '=']).next());
        }
    }
    names
}

/// The dependencies that this layer must not have.
fn forbidden<'a>(layer: &str, manifest: &'a str) -> Vec<&'a str> {
    let (_, lower) = LAYERS.iter().find(|(dir, _)| *dir == layer).unwrap();
    let is_plain = ["core/base", "core/raft"].contains(&layer);
    let mut names = dependencies(manifest);
    names.retain(|name| {
        let users = RESTRICTED.iter().find(|(package, _)| package == name);
        name.starts_with("biglock") && !lower.contains(name)
            || users.is_some_and(|(_, users)| !users.contains(&layer))
            || is_plain && NOT_IN_THE_PROTOCOL.contains(name)
    });
    names
}

#[test]
fn no_layer_names_a_forbidden_dependency() {
    for (layer, _) in LAYERS {
        let manifest = text_of(&format!("{layer}/Cargo.toml"));
        assert!(!dependencies(&manifest).is_empty(), "{layer}");
        assert_eq!(forbidden(layer, &manifest), [""; 0], "{layer}");
    }
}

/// The directory of the package that has this file.
fn package_of(file: &Path) -> PathBuf {
    let file = fs::canonicalize(file).unwrap_or_else(|why| panic!("{}: {why}", file.display()));
    let mut dirs = file.ancestors();
    let package = dirs.find(|dir| dir.join("Cargo.toml").exists());
    package.expect("a package").to_owned()
}

/// `#[path]` could get around the manifests.
#[test]
fn no_package_compiles_a_file_of_another() {
    for (path, source) in sources() {
        let file = root().join(&path);
        let attributes = source
            .lines()
            .filter_map(|line| line.strip_prefix("#[path = \""));
        for included in attributes.filter_map(|rest| rest.strip_suffix("\"]")) {
            let owner = package_of(&file.with_file_name(included));
            assert_eq!(owner, package_of(&file), "{path} includes {included}");
        }
    }
}

/// `cargo vendor` copies each package separately, so a path that leaves the package breaks.
#[test]
fn code_that_users_compile_embeds_only_files_of_its_own_package() {
    let embeds_foreign_file = |(path, source): &(String, String)| {
        let file = root().join(path);
        let calls = ["str", "bytes"].map(|kind| format!("include_{kind}!("));
        let arguments = calls.iter().flat_map(|call| source.split(call).skip(1));
        let mut embedded = arguments.filter_map(|rest| rest.split('"').nth(1));
        embedded.any(|name| package_of(&file.with_file_name(name)) != package_of(&file))
    };
    let files = sources().filter(embeds_foreign_file).map(|(path, _)| path);
    let exceptions = [
        // The `user-checks` feature does not depend on this package.
        "core/small/tests/loom/source.rs",
        // It embeds the manual only for doctests.
        "net-udp/src/lib.rs",
    ];
    assert_eq!(Vec::from_iter(files), exceptions);
}
