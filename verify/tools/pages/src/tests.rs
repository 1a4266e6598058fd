//! Tests of the documentation. Each check runs on the repository's pages, and also on an example
//! with deliberate errors, to show that the check can fail.

mod aliases;
mod commands;
mod links;

use crate::{Findings, Page, read};

fn example(text: &str) -> [Page; 1] {
    [Page::parse("docs/example.md", text)]
}

#[test]
fn shell_text_is_split_into_commands() {
    let [page] = example(
        "`X=1 a 'b c'` and `it's`\n\
         1. A list:\n\n   \
            ```sh\n   \
            to=1=x  # d\n   \
            time e $to \\\n     \
              $unknown >f 2> g | target/debug/h < i && j; k\n   \
            3) taskset -c 0 l ;;\n   \
            ```\n\
         ```text\nm\n```\n",
    );
    let commands = page.commands.iter();
    let found = commands.map(|command| format!("{} {}", command.line, command.words.join(",")));
    let expected = ["1 a,b c", "6 e,1=x,$unknown", "6 h", "6 j", "6 k", "8 l"];
    assert_eq!(Vec::from_iter(found), expected);
}

#[test]
fn placeholders_are_replaced_or_left_out() {
    let [page] = example("`a b [NAME] ID=ADDR [--c N] FILE... ...`");
    let arguments = |prefix| page.commands[0].arguments(prefix, &[("ID", "1"), ("ADDR", "x")]);
    assert_eq!(arguments("a b").unwrap(), ["1=x", "FILE"]);
    assert_eq!(arguments("a c"), None);
}

#[test]
#[should_panic(expected = "docs/example.md:2: a quote does not end")]
fn a_block_that_the_shell_would_reject_fails() {
    example("```sh\ncargo verify --draw \"a leader\n```");
}

#[test]
#[should_panic(expected = "only 0 items were checked")]
fn a_check_that_examines_no_items_fails() {
    Findings::default().assert_none(1);
}

#[test]
#[should_panic(expected = "docs/example.md:2: `a b`: wrong")]
fn a_fault_has_its_page_its_line_and_its_cause() {
    Findings::of_commands(&example("\n`a b`"), |_| Some(Err("wrong".into()))).assert_none(1);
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
