//! Tests that the model quoted in README.md matches its source.

use std::fs;
use std::path::Path;

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// Returns the lines of all Rust code blocks in `page`, without indentation.
fn quoted(page: &str) -> Vec<&str> {
    let blocks = page.split("```rust").skip(1);
    let lines = blocks.flat_map(|block| block.lines().skip(1).take_while(|line| *line != "```"));
    lines.map(str::trim).collect()
}

#[test]
fn the_readme_quotes_every_line_of_one_model() {
    let source = read("models/src/models/votes.rs");
    let lines: Vec<&str> = source.lines().collect();
    let find = |from: usize, start: &str| {
        let found = lines[from..]
            .iter()
            .position(|line| line.starts_with(start));
        from + found.unwrap_or_else(|| panic!("no line starts with {start:?}"))
    };
    let shared = find(0, "const VOTES");
    let name = find(0, "        name: \"votes-stale\"");
    let body = find(0, "fn stale(");
    let parts = [
        shared..=shared,
        name - 1..=find(name, "    },"),
        body..=find(body, "}"),
    ];
    let model = parts.into_iter().flatten().map(|at| lines[at].trim());
    assert_eq!(quoted(&read("README.md")), model.collect::<Vec<_>>());
}
