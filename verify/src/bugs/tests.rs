//! Tests that every check named on a planted bug's page exists.

use std::fs;
use std::path::{Path, PathBuf};

use biglock_verify_report::catalogue::{Check, read};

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
        Check::Test { target, name, .. } if target == "lab" => {
            biglock_simulator::lab::find(name).is_some()
        }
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
            let Some((module, function)) = name.split_once("::") else {
                return has(&main, name);
            };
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
