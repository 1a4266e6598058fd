//! The pages that describe the source.

use std::fs;
use std::path::Path;

/// `LOCKING.md` lists the effect of every critical section. A missing section could hide a lost
/// wake-up.
#[test]
fn every_critical_section_is_on_the_page_about_the_lock() {
    let core = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(core.join("LOCKING.md")).expect("a page");
    let sources = crate::source::sources_of(&core.join("src/node")).into_iter();
    let shipped = sources.filter(|(path, _)| !path.ends_with("tests.rs"));
    let code: String = shipped.map(|(_, source)| source).collect();
    let code = code.replace(".run_section(", ".enter(");
    let sections = code.split(".enter(").skip(1);
    let sections = sections.filter(|call| !call.starts_with("outside, name"));
    let sections: Vec<&str> = sections.filter_map(|call| call.split('"').nth(1)).collect();
    assert!(sections.len() > 15 && sections.contains(&"campaign"));
    assert!(sections.contains(&"finish a snapshot"));
    for section in sections {
        assert!(page.contains(&format!("\"{section}\"")), "{section}");
    }
}

/// The targets of `[text](target)` and `[text]: target`, without `#section`.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let inline = page.split("](").skip(1);
    let inline = inline.filter_map(|rest| rest.split(')').next());
    let named = page.lines().filter_map(|line| line.strip_prefix('['));
    let named = named.filter_map(|line| Some(line.split_once("]: ")?.1));
    let all = inline.chain(named);
    all.filter_map(|link| link.split('#').next())
}

/// A package is read outside the repository, where relative links lead nowhere.
#[test]
fn the_links_of_every_readme_lead_somewhere() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let repository = concat!(env!("CARGO_PKG_REPOSITORY"), "/blob/main/");
    for page in ["README.md", "core/README.md", "net-udp/README.md"] {
        let text = fs::read_to_string(root.join(page)).expect("a page");
        for link in links(&text) {
            let path = match link.strip_prefix(repository) {
                Some(path) => path,
                None if link.starts_with("https://") => continue,
                None => link,
            };
            assert!(root.join(path).exists(), "{page}: {link} does not exist");
            assert!(
                page == "README.md" || path != link,
                "{page}: write {repository}{link}"
            );
        }
    }
}

/// The one in the package is compiled and run as a doctest.
#[test]
fn both_readmes_begin_with_the_same_example() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let example = |page: &str| {
        let text = fs::read_to_string(root.join(page)).expect("a page");
        let (_, rest) = text.split_once("```rust\n").expect("an example");
        rest.split("```").next().map(String::from)
    };
    assert!(
        example("README.md") == example("core/README.md"),
        "copy the first Rust example of README.md to core/README.md"
    );
}

/// These scripts take too long for `.ci/run`, which would not notice a renamed test target.
#[test]
fn every_test_target_that_a_script_names_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let scripts: [(&str, &[&str]); 2] = [
        ("verify/tools/mutants/check", &["core"]),
        ("verify/tools/tsan/check", &["core", "net-udp"]),
    ];
    for (script, packages) in scripts {
        let text = fs::read_to_string(root.join(script)).expect("a script");
        let lists = text.split("targets=(").skip(1);
        let lists = lists.filter_map(|rest| rest.split(')').next());
        let names: Vec<&str> = lists.flat_map(str::split_whitespace).collect();
        assert!(names.contains(&"node"), "{script} has no `targets=(..)`");
        for name in names.into_iter().filter(|&name| name != "lib") {
            let exists = packages.iter().any(|package| {
                let target = root.join(package).join("tests").join(name);
                target.with_extension("rs").exists() || target.join("main.rs").exists()
            });
            assert!(exists, "{script}: there is no test target `{name}`");
        }
    }
}
