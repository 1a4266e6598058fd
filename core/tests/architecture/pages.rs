//! The pages that describe the source. `verify/tools/pages` tests the links and commands of all.

use crate::source::{library_sources, root, text_of};

/// `LOCKING.md` lists the effect of every critical section. A missing section could hide a lost
/// wake-up.
#[test]
fn every_critical_section_is_on_the_page_about_the_lock() {
    let page = text_of(&root().join("core/LOCKING.md"));
    let shipped = library_sources().filter(|(path, _)| path.starts_with("core/src/node/"));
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

/// The package's copy runs as a doctest. Excerpts are marked `rust,ignore`, and are skipped here.
#[test]
fn both_readmes_have_the_same_example_program() {
    let example = |page: &str| {
        let text = text_of(&root().join(page));
        let (_, rest) = text.split_once("```rust\n").expect("an example");
        rest.split("```").next().map(String::from)
    };
    assert!(
        example("README.md") == example("core/README.md"),
        "copy the example program of README.md to core/README.md"
    );
}

/// Whether the page's first `rust,ignore` block is an excerpt of the source, ignoring indentation.
fn quotes(page: &str, source: &str) -> bool {
    let [page, source] = [page, source].map(|path| text_of(&root().join(path)));
    let (_, block) = page.split_once("```rust,ignore").expect("the excerpt");
    let (block, _) = block.split_once("```").expect("its end");
    let [quoted, source] =
        [block.trim(), &source].map(|text| Vec::from_iter(text.lines().map(str::trim)));
    assert!(quoted.len() >= 10);
    source.windows(quoted.len()).any(|lines| lines == quoted)
}

#[test]
fn the_readme_quotes_the_vote_count_of_the_lecture() {
    let is_quoted = quotes("README.md", "core/small/tests/loom/lecture.rs");
    assert!(is_quoted, "copy the loop of `campaign` to README.md");
    assert!(!quotes("README.md", "core/small/small_raft.rs"));
}

#[test]
fn the_course_quotes_the_count_of_votes() {
    let is_quoted = quotes("docs/course.md", "core/small/small_raft.rs");
    assert!(is_quoted, "copy `count_votes` to docs/course.md");
}

/// The script takes too long for `.ci/run`, which would not notice a renamed test target.
#[test]
fn every_test_target_of_the_mutation_script_exists() {
    let text = text_of(&root().join("verify/tools/mutants/check"));
    let lists = text.split("targets=(").skip(1);
    let lists = lists.filter_map(|rest| rest.split(')').next());
    let names: Vec<&str> = lists.flat_map(str::split_whitespace).collect();
    assert!(names.contains(&"node"), "it has no `targets=(..)`");
    for name in names.into_iter().filter(|&name| name != "lib") {
        let target = root().join("core/tests").join(name);
        let exists = target.with_extension("rs").exists() || target.join("main.rs").exists();
        assert!(exists, "there is no test target `{name}`");
    }
}
