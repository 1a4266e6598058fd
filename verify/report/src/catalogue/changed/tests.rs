//! Tests the detection of changed files, using a small Git repository.

use std::fs;

use tempfile::TempDir;

use super::*;
use crate::catalogue::read;

/// A repository with a bug for each kind of check. Bug `Xn` changes `core/src/n.rs`.
struct Repository(TempDir);

impl Repository {
    fn new() -> Repository {
        let repository = Repository(tempfile::tempdir().unwrap());
        let checks = [
            "the model `votes` |\n| also found by | the model `small`, which says `s`",
            "the test `calls::ends` of `p --test node`",
            "the compiler, `error[E0502]`",
            "the model `small`",
        ];
        for (n, check) in (1..).zip(checks) {
            repository.add_bug(n, check);
        }
        for (path, text) in [
            ("verify/src/votes.rs", "name: \"votes\","),
            (
                "verify/src/orders.rs",
                "smaller(\"small\"); like(\"votes\");",
            ),
            ("core/tests/node/calls.rs", "fn ends() {}"),
            ("core/tests/node/other.rs", "fn ends() {}"),
            ("core/tests/paper/calls.rs", "fn ends() {}"),
            (".gitignore", "ignored.rs"),
        ] {
            repository.add(path, text);
        }
        repository.git(&["init", "--quiet"]);
        repository.commit();
        repository
    }

    fn add_bug(&self, n: u32, check: &str) {
        let diff = format!("--- a/f\n+++ b/f\n@@ -1,1 +1,1 @@\n-good({n});\n+bad();\n");
        let page = format!("# X{n}: x\n| found by | {check} |\n| says | s |\n```diff\n{diff}```");
        self.add(&format!("verify/bugs/X{n}-x.md"), &page);
        self.add(&format!("core/src/{n}.rs"), &format!("good({n});"));
    }

    /// Adds a line to a file, which may be new.
    fn add(&self, path: &str, line: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, text + line + "\n").unwrap();
    }

    fn git(&self, arguments: &[&str]) {
        let settings = ["user.name=a", "user.email=a@b", "commit.gpgsign=false"];
        let mut git = Command::new("git");
        git.args(settings.iter().flat_map(|setting| ["-c", setting]));
        let output = git.args(arguments).current_dir(&self.0).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn commit(&self) {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--allow-empty", "--message", "m"]);
    }

    fn concerned(&self, revision: &str, also: bool) -> String {
        let changes = Changes::since(self.0.path(), revision).unwrap();
        let mut bugs = read(self.0.path()).unwrap();
        bugs.retain(|bug| changes.concern(bug, also));
        let ids: Vec<String> = bugs.into_iter().map(|bug| bug.id).collect();
        ids.join(" ")
    }
}

#[test]
fn a_change_concerns_a_bug_by_its_file_its_page_or_its_check() {
    let repository = Repository::new();
    assert_eq!(repository.concerned("HEAD", false), "");
    for (path, concerned) in [
        ("core/src/3.rs", "X3"),
        ("verify/bugs/X2-x.md", "X2"),
        ("verify/src/votes.rs", "X1"),
        ("verify/src/votes/new part.rs", "X1"),
        ("verify/src/votes/ignored.rs", ""),
        ("verify/src/orders.rs", "X4"),
        ("core/tests/node/calls.rs", "X2"),
        ("core/tests/node/other.rs", ""),
        ("core/tests/paper/calls.rs", ""),
        ("README.md", ""),
    ] {
        repository.add(path, "// More.");
        assert_eq!(repository.concerned("HEAD", false), concerned, "{path}");
        repository.commit();
        assert_eq!(repository.concerned("HEAD~1", false), concerned, "{path}");
    }
    repository.add("verify/src/orders.rs", "// More.");
    assert_eq!(repository.concerned("HEAD", true), "X1 X4");
    let error = Changes::since(repository.0.path(), "--all").unwrap_err();
    assert!(error.contains("git knows no commit"), "{error}");
}

#[test]
fn a_new_page_a_moved_file_and_a_diff_that_no_longer_applies_are_concerned() {
    let repository = Repository::new();
    repository.git(&["mv", "core/src/1.rs", "verify/src/moved.rs"]);
    repository.git(&["rm", "core/src/3.rs"]);
    repository.add_bug(5, "the model `votes`");
    assert_eq!(repository.concerned("HEAD", false), "X1 X3 X5");
}

#[test]
fn any_change_of_the_checks_concerns_a_model_with_a_generated_name() {
    let repository = Repository::new();
    repository.add_bug(5, "the model `a-with-b`");
    repository.commit();
    repository.add("core/src/other.rs", "// More.");
    assert_eq!(repository.concerned("HEAD", false), "");
    repository.add("verify/src/table.rs", "// More.");
    assert_eq!(repository.concerned("HEAD", false), "X5");
}
