//! The pages that describe the source.

use std::path::Path;

use crate::source::{library_sources, repository_paths, root, text_of};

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

fn has_extension(path: &str, extension: &str) -> bool {
    Path::new(path).extension() == Some(extension.as_ref())
}

/// The text of a page without its fenced blocks.
fn prose_of(page: &Path) -> String {
    let text = text_of(page);
    let mut fenced = false;
    let prose = text.lines().filter(|line| {
        let fence = line.trim_start().starts_with("```");
        fenced ^= fence;
        !fence && !fenced
    });
    prose.collect::<Vec<_>>().join("\n")
}

/// The path and the prose of every Markdown page.
fn pages() -> Vec<(String, String)> {
    let paths = repository_paths().into_iter();
    let pages = paths.filter(|path| has_extension(path, "md"));
    let pages = pages.map(|path| (path.clone(), prose_of(&root().join(path))));
    let pages: Vec<_> = pages.collect();
    assert!(pages.iter().any(|(path, _)| path == "docs/guide.md"));
    pages
}

/// The source paths in backticks: Rust files, folders with a final `/`, and whatever begins with
/// a folder of the root. Patterns, absolute paths and build results do not count.
fn source_paths(prose: &str) -> impl Iterator<Item = &str> {
    let paragraphs = prose.split("\n\n");
    let code = paragraphs.flat_map(|paragraph| paragraph.split('`').skip(1).step_by(2));
    let words = code.flat_map(str::split_whitespace);
    let words = words.filter_map(|word| word.split(':').next());
    words.filter(|word| {
        let plain = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
        let first = word.split_once('/').map(|(first, _)| first);
        let in_root = first.is_some_and(|first| root().join(first).is_dir());
        word.chars().all(plain)
            && !matches!(first, Some("" | "." | ".." | "target"))
            && (has_extension(word, "rs") || in_root || word.ends_with('/'))
    })
}

/// A page may leave out the first folders of a path. The changelog also names former paths.
#[test]
fn every_source_path_on_a_page_exists() {
    let existing = repository_paths();
    let mut missing = Vec::new();
    for (page, prose) in pages().iter().filter(|(page, _)| page != "CHANGELOG.md") {
        for path in source_paths(prose) {
            if !existing.iter().any(|full| Path::new(full).ends_with(path)) {
                missing.push(format!("{page}: {path}"));
            }
        }
    }
    assert!(missing.is_empty(), "no such path:\n{}", missing.join("\n"));
}

/// The targets of `[text](target)` and `[text]: target` that are not on the web.
fn relative_links(prose: &str) -> impl Iterator<Item = &str> {
    let inline = prose.split("](").skip(1);
    let inline = inline.filter_map(|rest| rest.split(')').next());
    let named = prose.lines().filter_map(|line| line.strip_prefix('['));
    let named = named.filter_map(|line| Some(line.split_once("]: ")?.1));
    inline.chain(named).filter(|link| !link.contains("://"))
}

/// The anchors of the headings: in lower case, without punctuation, with `-` for a space.
fn anchors(prose: &str) -> impl Iterator<Item = String> {
    let headings = prose.lines().filter(|line| line.starts_with('#'));
    headings.map(|heading| {
        let mut title = heading.trim_start_matches('#').trim().to_lowercase();
        title.retain(|c| c.is_alphanumeric() || " -_".contains(c));
        title.replace(' ', "-")
    })
}

#[test]
fn every_relative_link_leads_somewhere() {
    let mut broken = Vec::new();
    for (page, prose) in pages() {
        for link in relative_links(&prose) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let mut target = root().join(&page);
            if !file.is_empty() {
                target.set_file_name(file);
            }
            let has_anchor = || anchors(&prose_of(&target)).any(|name| name == anchor);
            if !(target.exists() && (anchor.is_empty() || target.is_file() && has_anchor())) {
                broken.push(format!("{page}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

/// A package is read outside the repository, where relative links lead nowhere.
#[test]
fn the_readme_of_a_package_links_to_no_file() {
    for page in ["core/README.md", "net-udp/README.md"] {
        let prose = prose_of(&root().join(page));
        let link = relative_links(&prose).find(|link| !link.starts_with('#'));
        assert_eq!(link, None, "{page}: write the path in backticks");
    }
}

#[test]
fn paths_links_and_anchors_are_recognised() {
    let prose = "## The `Lock`, again\n`a.rs:7` b.rs `core/x` `y/` `target/z/` `*.rs` `a / b` \
                 [c](d.md#e) [f](https://g)\n[h]: i.md";
    assert!(source_paths(prose).eq(["a.rs", "core/x", "y/"]));
    assert!(relative_links(prose).eq(["d.md#e", "i.md"]));
    assert!(anchors(prose).eq(["the-lock-again"]));
}

/// The one in the package is compiled and run as a doctest.
#[test]
fn both_readmes_begin_with_the_same_example() {
    let example = |page: &str| {
        let text = text_of(&root().join(page));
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
    let scripts: [(&str, &[&str]); 2] = [
        ("verify/tools/mutants/check", &["core"]),
        ("verify/tools/tsan/check", &["core", "net-udp"]),
    ];
    for (script, packages) in scripts {
        let text = text_of(&root().join(script));
        let lists = text.split("targets=(").skip(1);
        let lists = lists.filter_map(|rest| rest.split(')').next());
        let names: Vec<&str> = lists.flat_map(str::split_whitespace).collect();
        assert!(names.contains(&"node"), "{script} has no `targets=(..)`");
        for name in names.into_iter().filter(|&name| name != "lib") {
            let exists = packages.iter().any(|package| {
                let target = root().join(package).join("tests").join(name);
                target.with_extension("rs").exists() || target.join("main.rs").exists()
            });
            assert!(exists, "{script}: there is no test target `{name}`");
        }
    }
}
