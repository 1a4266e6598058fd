//! Tests that the checks named by the planted bugs exist, and that the manual counts every bug.

use std::fs;
use std::path::{Path, PathBuf};

use biglock_verify_report::catalogue::{Bug, Check, read};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Whether this check exists in the checkout.
fn exists(check: &Check) -> bool {
    match check {
        Check::Compiler(_) => true,
        Check::Model(name) => {
            let golden = ["verify/data/models.golden", "verify/data/orders.golden"];
            let golden = golden.map(|file| fs::read_to_string(root().join(file)).unwrap());
            let mut kept = golden.iter().flat_map(|golden| golden.lines());
            kept.any(|line| line.split_whitespace().next() == Some(name))
        }
        Check::Test { target, name, .. } if target == "lab" => crate::labs::find(name).is_some(),
        Check::Test {
            package,
            target,
            name,
        } => {
            let tests = match &package[..] {
                "biglock" => root().join("core/tests"),
                "biglock-udp" => root().join("net-udp/tests"),
                "biglock-verify" => root().join("verify/tests"),
                _ => return false,
            };
            let file = [format!("{target}.rs"), format!("{target}/main.rs")]
                .map(|file| tests.join(file))
                .into_iter()
                .find(|file| file.exists());
            let main = fs::read_to_string(file.expect("a test target")).unwrap();
            let has = |source: &str, function: &str| {
                let source = source.replace("\r\n", "\n");
                source.contains(&format!("#[test]\nfn {function}() {{"))
            };
            let Some((module, function)) = name.rsplit_once("::") else {
                return has(&main, name);
            };
            let module = module.replace("::", "/");
            let source = fs::read_to_string(tests.join(format!("{target}/{module}.rs")));
            source.is_ok_and(|source| has(&source, function))
        }
    }
}

#[test]
fn every_check_that_a_page_names_exists() {
    for bug in read(&root()).unwrap() {
        for check in bug.checks().chain(&bug.unseen) {
            assert!(
                exists(check),
                "{}: there is no {check:?}",
                bug.page.display()
            );
        }
    }
    let test = |package: &str, target: &str, name: &str| {
        exists(&Check::Test {
            package: package.into(),
            target: target.into(),
            name: name.into(),
        })
    };
    assert!(test("biglock", "node", "waiting::for_a_transfer"));
    assert!(!test("biglock", "node", "waiting::does_not_exist"));
    assert!(!test("biglock", "node", "dancing::for_a_transfer"));
    assert!(test("biglock-udp", "wire", "decoding_reverts_encoding"));
    assert!(!test("biglock-udp", "wire", "decoding_dances"));
    assert!(!test("biglock-verify", "lab", "holes::dance"));
    assert!(!exists(&Check::Model("dance".into())));
}

/// The first row of the manual's table that applies to `bug`. The three kinds of model share row 0,
/// because only the build for loom knows how many threads a model has.
fn row_in_the_manual(bug: &Bug) -> usize {
    let row = |check: &Check| match check {
        Check::Model(_) => 0,
        Check::Test { target, .. } if target == "lab" => 1,
        Check::Test { .. } => 2,
        Check::Compiler(_) => 3,
    };
    bug.checks().map(row).min().unwrap()
}

#[test]
fn the_manual_counts_every_planted_bug() {
    let manual = fs::read_to_string(root().join("docs/verification.md")).unwrap();
    let table = manual
        .lines()
        .skip_while(|line| !line.starts_with("| found by |"));
    let rows = table.skip(2).take_while(|line| line.starts_with('|'));
    let cells: Vec<Vec<&str>> = rows.map(|row| row.split('|').collect()).collect();

    let bugs = read(&root()).unwrap();
    // The IDs of the bugs that were once real begin with B.
    for (column, prefix) in [(2, ""), (3, "B")] {
        let mut counted = [0; 5];
        for bug in bugs.iter().filter(|bug| bug.id.starts_with(prefix)) {
            counted[row_in_the_manual(bug)] += 1;
            counted[4] += 1;
        }
        let cell = |row: &Vec<&str>| row[column].trim().parse().unwrap();
        let mut stated: Vec<usize> = cells.iter().map(cell).collect();
        let found_by_models = stated.drain(..3).sum();
        stated.insert(0, found_by_models);
        assert_eq!(stated, counted, "column {column} of the table");
    }
}
