//! Tests of the documentation.

mod commands;
mod links;

use crate::{Page, paths, read};

fn example(text: &str) -> [Page; 1] {
    [Page::parse("docs/example.md", text)]
}

/// Whether `excerpt` quotes whole lines of `text` in order. A line of `...` in the excerpt stands
/// for omitted lines.
fn is_excerpt(excerpt: &str, mut text: &str) -> bool {
    excerpt.split("...\n").all(|part| {
        let found = text.split_once(&format!("\n{part}"));
        found.map(|(before, _)| text = &text[before.len() + part.len()..]) == Some(())
    })
}

#[test]
fn the_course_shows_a_stored_diagram() {
    let course = read("docs/course.md");
    let (_, section) = course.split_once("`cargo verify bugs ").expect("a bug");
    let (id, _) = section.split_once(' ').expect("its id");
    let (_, block) = section.split_once("```text\n").expect("its diagram");
    let (diagram, _) = block.split_once("```").expect("the end of the diagram");
    let prefix = format!("verify/bugs/{id}-");
    let mut pages = crate::all().into_iter().map(|page| page.path);
    let path = pages.find(|path| path.starts_with(&prefix)).expect(id);
    let stored = read(&path);
    assert!(diagram.lines().count() > 5);
    assert!(
        is_excerpt(diagram, &stored),
        "copy the diagram in docs/course.md from {path}; a line of `...` stands for omitted lines"
    );
    assert!(!is_excerpt(&diagram.replacen("node", "nod", 1), &stored));
    assert!(!is_excerpt(&diagram.replacen("...\n", "", 1), &stored));
}

/// All pages must give the same `git` and `rev`. Cargo treats dependencies that differ in `rev` as
/// different sources, so a user who copied both lines would get two copies of `biglock`.
#[test]
fn all_dependency_lines_on_the_pages_have_one_source() {
    const SOURCE: &str = r#"{ git = "https://YOUR-HOST/biglock.git", rev = "COMMIT""#;
    let mut count = 0;
    for page in crate::all() {
        let text = read(&page.path);
        for line in text.lines().filter(|line| line.contains("{ git = ")) {
            assert!(line.contains(SOURCE), "{}: {line}", page.path);
            count += 1;
        }
    }
    assert!(count >= 7, "only {count} lines were checked");
}

/// Clones that share a `build.build-dir` can run each other's programs, so that a broken source
/// passes. A fixed path below `target` is not enough, because `target` may be a shared link.
#[test]
fn aliases_for_model_checks_on_the_pages_have_their_own_build_directory() {
    let mut count = 0;
    for path in paths()
        .iter()
        .filter(|it| it.ends_with(".md") || it.ends_with("config.toml"))
    {
        let text = read(path);
        let tables = text
            .split("[alias]\n")
            .skip(1)
            .flat_map(|rest| rest.split("```").next());
        for alias in tables.flat_map(|table| table.split(" = [")) {
            if alias.contains("'biglock_loom'") {
                assert!(alias.contains("/{workspace-path-hash}'"), "{path}: {alias}");
                count += 1;
            }
        }
    }
    assert!(count >= 5, "only {count} aliases were checked");
}
