//! Fits text to the width of the screen without breaking a word.

/// The width of redirected output.
pub const COLUMNS: usize = 80;

/// Returns the terminal's width, or `None` if standard output is not a terminal.
fn terminal_width() -> Option<usize> {
    let (_, width) = console::Term::stdout()
        .size_checked()
        .filter(|_| !cfg!(test))?;
    Some(usize::from(width).max(COLUMNS))
}

/// The width of standard output.
pub fn width() -> usize {
    terminal_width().unwrap_or(COLUMNS)
}

/// Wraps each line that is too wide. An indented line continues with the same indentation.
pub fn wrap(text: &str) -> String {
    let width = width();
    let lines = text.split('\n').map(|line| {
        let indent = line.len() - line.trim_start_matches(' ').len();
        fold(line, width, indent.min(width / 2)).join("\n")
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Prints wrapped text and a newline. Write errors such as a closed pipe are ignored, so that the
/// exit status still reflects the result of the checks.
pub fn print(text: &str) {
    print_unwrapped(&wrap(text));
}

/// Like [`print()`], but without wrapping, which would garble tables and diagrams.
pub fn print_unwrapped(text: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Indents `text` by four spaces and wraps it.
pub fn indented(text: &str) -> String {
    wrap(&format!("    {}", text.replace('\n', "\n    ")))
}

/// Indents a shell command, and wraps it with backslashes so that it can still be pasted.
pub fn command(text: &str) -> String {
    fold(&format!("    {text}"), width() - 2, 6).join(" \\\n")
}

/// Truncates `line` at a word boundary to fit into [`COLUMNS`], and marks the cut with "...".
pub fn shortened(line: &str) -> String {
    if line.chars().count() <= COLUMNS {
        line.into()
    } else {
        format!("{} ...", fold(line, COLUMNS - 4, 0)[0])
    }
}

/// Formats one entry of `--list`. A long entry is wrapped on a terminal. In redirected output it is
/// truncated instead, because scripts read the first word of each line as a name.
pub fn list_item(name: &str, name_width: usize, text: &str) -> String {
    let line = format!("{name:name_width$} {text}");
    match terminal_width() {
        Some(width) => fold(&line, width, name_width + 1).join("\n"),
        None => shortened(&line),
    }
}

/// Wraps a line at spaces, preferably not inside backticks. An overlong word is never split.
pub(crate) fn fold(line: &str, width: usize, indent: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut rest = line.trim_end().to_string();
    while let Some((limit, _)) = rest.char_indices().nth(width) {
        let start = rest.len() - rest.trim_start().len();
        let spaces = rest.match_indices(' ').map(|(at, _)| at);
        let mut spaces = spaces.filter(|&at| at > start);
        let fitting: Vec<usize> = spaces.clone().take_while(|&at| at <= limit).collect();
        let outside_code = |at: &&usize| rest[..**at].matches('`').count().is_multiple_of(2);
        let best = fitting.iter().rfind(outside_code).or(fitting.last());
        let Some(at) = best.copied().or_else(|| spaces.next()) else {
            break;
        };
        lines.push(rest[..at].trim_end().to_string());
        rest = " ".repeat(indent) + rest[at..].trim_start();
    }
    lines.push(rest);
    lines
}

#[cfg(test)]
#[track_caller]
pub(crate) fn assert_fits(text: &str) {
    for line in text.lines() {
        assert!(line.chars().count() <= COLUMNS, "{line}\nin\n{text}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_only_between_words() {
        assert_eq!(fold("ää bb cc-dd", 5, 0), ["ää bb", "cc-dd"]);
        assert_eq!(fold(" too-long a b", 5, 1), [" too-long", " a b"]);
        assert_eq!(fold("run `a b` now", 7, 0), ["run", "`a b`", "now"]);
        assert_eq!(wrap("a  b\n\n  c\n"), "a  b\n\n  c\n");
    }

    #[test]
    fn a_redirected_list_has_one_line_for_each_name() {
        let item = list_item("votes-3", 32, &"word ".repeat(30));
        assert_fits(&item);
        assert!(item.starts_with("votes-3 ") && item.ends_with(" word ..."));
        assert_eq!(item.lines().count(), 1);
    }
}
