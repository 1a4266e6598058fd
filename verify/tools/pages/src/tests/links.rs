//! Checks the links, anchors and file paths in the documentation.

use std::path::Path;

use super::example;
use crate::page::anchor;
use crate::{Findings, Mention, Page, all, paths, read};

/// The pages that describe earlier releases, and so may mention paths that no longer exist.
const HISTORY: [&str; 1] = ["CHANGELOG.md"];

/// The links that are not to the web.
fn relative_links(page: &Page) -> impl Iterator<Item = &Mention> {
    page.links.iter().filter(|link| !link.text.contains("://"))
}

/// Resolves a link on `page` to a path relative to the repository root, and an anchor.
fn target<'a>(page: &str, link: &'a str) -> (String, &'a str) {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut parts: Vec<&str> = page.split('/').collect();
    if !file.is_empty() {
        parts.pop();
    }
    for part in file.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            _ => parts.push(part),
        }
    }
    (parts.join("/"), anchor)
}

fn has_anchor(page: &Page, anchor: &str) -> bool {
    anchor.is_empty() || page.anchors.iter().any(|name| name == anchor)
}

/// Checks that every relative link leads to an existing file and heading. It looks paths up in a
/// list instead of opening them, because Windows and macOS would accept a path in the wrong case.
fn links(pages: &[Page]) -> Findings {
    let (paths, mut findings) = (paths(), Findings::default());
    for page in pages {
        for link in relative_links(page) {
            let (path, anchor) = target(&page.path, &link.text);
            let result = match pages.iter().find(|page| page.path == path) {
                Some(page) if has_anchor(page, anchor) => Ok(()),
                None if !paths.contains(&path) => Err(format!("there is no file {path}")),
                None if anchor.is_empty() => Ok(()),
                _ => Err(format!("{path} has no heading #{anchor}")),
            };
            findings.add(&page.path, link.line, &link.text, result);
        }
    }
    findings
}

#[test]
fn every_link_on_the_pages_leads_somewhere() {
    links(&all()).assert_none(100);
    let wrong = example(
        "# The `Lock`, again\n# The lock again\n\
         [a](#the-lock-again) [a](#the-lock-again-1) [a](../core/) [a](https://a) `[a](a)`\n\
         [a](#the-lock)\n\
         ![a](../readme.md)\n\
         [a](../../README.md)\n\
         [a][b]\n\n[b]: ../Cargo.toml#b",
    );
    links(&wrong).assert_faults(&[
        (4, "no heading #the-lock"),
        (5, "no file readme.md"),
        (6, "no file ../README.md"),
        (7, "no heading #b"),
    ]);
}

#[test]
fn the_index_has_links_to_all_other_pages_of_the_manual() {
    let index = Page::parse("docs/README.md", &read("docs/README.md"));
    for page in all()
        .iter()
        .filter(|it| it.path.starts_with("docs/") && it.path != index.path)
    {
        let is_linked =
            relative_links(&index).any(|it| target(&index.path, &it.text).0 == page.path);
        assert!(is_linked, "{} has no link to {}", index.path, page.path);
    }
}

/// A published crate's README is read outside the repository, where relative links are broken.
#[test]
fn the_readme_of_a_package_links_to_no_file() {
    for path in ["core/README.md", "net-udp/README.md"] {
        let page = Page::parse(path, &read(path));
        let link = relative_links(&page).find(|link| !link.text.starts_with('#'));
        assert!(link.is_none(), "{path}: {link:?}: write it in backticks");
    }
}

fn is_in_a_path(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-./".contains(c)
}

/// Whether `word` looks like a path in the repository: it ends in `.rs`, `.md` or `/`, or begins
/// with a top-level directory. Globs, absolute paths and paths under `target` do not count.
fn is_source_path(word: &str, paths: &[String]) -> bool {
    let first = word.split_once('/').map(|(first, _)| first);
    let in_root = first.is_some_and(|first| paths.iter().any(|path| path == first));
    let extension = Path::new(word).extension();
    let is_source = extension.is_some_and(|extension| extension == "rs" || extension == "md");
    word.chars().all(is_in_a_path)
        && !matches!(first, Some("" | "." | ".."))
        && !word.split('/').any(|part| part == "target")
        && (is_source || in_root || word.ends_with('/'))
}

/// Checks that the paths in inline code exist. A path may omit its leading directories.
fn paths_in_backticks(pages: &[Page]) -> Findings {
    let (paths, mut findings) = (paths(), Findings::default());
    for page in pages.iter().filter(|page| !HISTORY.contains(&&*page.path)) {
        for code in &page.code {
            let words = code.text.split_whitespace();
            let words = words.filter_map(|word| word.split([':', '#']).next());
            for word in words.filter(|word| is_source_path(word, &paths)) {
                let found = paths.iter().find(|path| Path::new(path).ends_with(word));
                let result = found.map(drop).ok_or("there is no such path".into());
                findings.add(&page.path, code.line, word, result);
            }
        }
    }
    findings
}

#[test]
fn every_path_on_the_pages_exists() {
    paths_in_backticks(&all()).assert_none(100);
}

/// Checks that the Markdown pages and headings which a source file refers to exist. A reference has
/// one of the forms `page`, `page#anchor`, `"Heading" in page` and `page, "Heading"`.
fn check_named_pages(file: &str, source: &str, pages: &[Page], findings: &mut Findings) {
    for (line, text) in (1..).zip(source.lines()) {
        let text = text.replace("\\\"", "\"");
        for (at, _) in text.match_indices(".md") {
            let before = text[..at].trim_end_matches(is_in_a_path);
            let (name, after) = text[before.len()..].split_at(at + 3 - before.len());
            // Skip globs, names built by a format string, and longer words that begin with `.md`.
            if name == ".md" || before.ends_with('}') || after.starts_with(char::is_alphabetic) {
                continue;
            }
            let name = name.trim_start_matches(['.', '/']);
            let heading = named_heading(before, after).map(anchor).unwrap_or_default();
            let named = |page: &&Page| Path::new(&page.path).ends_with(name);
            let result = match Vec::from_iter(pages.iter().filter(named)) {
                pages if pages.is_empty() => Err("there is no such page".into()),
                pages if pages.iter().any(|page| has_anchor(page, &heading)) => Ok(()),
                _ => Err(format!("it has no heading #{heading}")),
            };
            findings.add(file, line, name, result);
        }
    }
}

fn named_heading<'a>(before: &'a str, after: &'a str) -> Option<&'a str> {
    if let Some(rest) = after.strip_prefix('#') {
        return rest
            .split(|c: char| !c.is_alphanumeric() && c != '-')
            .next();
    }
    if let Some(rest) = after.trim_start_matches('`').strip_prefix(", \"") {
        return Some(rest.split_once('"')?.0);
    }
    let rest = before.trim_end_matches('`').strip_suffix("\" in ")?;
    Some(rest.rsplit_once('"')?.1)
}

#[test]
fn what_the_source_names_is_on_the_pages() {
    let (pages, mut findings) = (all(), Findings::default());
    for path in paths() {
        let is_source = [".rs", ".toml", ".json"]
            .iter()
            .any(|end| path.ends_with(end));
        // Skip unit tests, which mention made-up pages.
        let invents = path.ends_with("/tests.rs") || path.contains("/src/tests/");
        if is_source && !invents {
            check_named_pages(&path, &read(&path), &pages, &mut findings);
        }
    }
    findings.assert_none(20);
}
