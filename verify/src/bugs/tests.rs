//! Tests that the checks named by the planted bugs exist.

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
}
