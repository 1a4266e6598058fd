//! The pages that describe the source. `verify/tools/pages` tests the links and commands of all.

use crate::source::{LIBRARY, text_of};

/// `LOCKING.md` lists the effect of every critical section. A missing section could hide a lost
/// wake-up.
#[test]
fn every_critical_section_is_on_the_page_about_the_lock() {
    let page = text_of("core/LOCKING.md");
    let node = LIBRARY
        .iter()
        .filter(|file| file.path.starts_with("core/src/node/"));
    let calls = node.flat_map(|file| &file.calls);
    let calls = calls.filter(|call| call.name == "enter" || call.name == "run_section");
    let sections = Vec::from_iter(calls.filter_map(|call| call.label.as_deref()));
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
        let text = text_of(page);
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
    let [page, source] = [page, source].map(text_of);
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
}

#[test]
fn the_course_quotes_the_count_of_votes() {
    let is_quoted = quotes("docs/course.md", "core/small/small_raft.rs");
    assert!(is_quoted, "copy `count_votes` to docs/course.md");
}
