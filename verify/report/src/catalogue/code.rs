//! Strips comments and formatting from lines of Rust, so that only their code is compared.

/// Strips each line of its comments, and of whitespace and commas outside string literals. Commas
/// are removed because rustfmt adds a trailing comma when it wraps a list.
///
/// A hunk can start in the middle of a multi-line string, so strings are not tracked across lines.
/// A block comment is tracked across lines only if it begins at the start of a line.
pub(super) fn of_lines<'a>(lines: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut in_comment = false;
    let of_line = |line: &str| {
        let mut line = line.trim();
        if in_comment || line.starts_with("/*") {
            let rest = line.split_once("*/");
            in_comment = rest.is_none();
            line = rest.map_or("", |(_, rest)| rest);
        }
        of_line(line)
    };
    lines.into_iter().map(of_line).collect()
}

fn of_line(line: &str) -> String {
    let (mut code, mut rest) = (Vec::with_capacity(line.len()), line.as_bytes());
    let mut in_string = false;
    loop {
        let (length, is_code) = match (in_string, rest) {
            (_, []) | (false, [b'/', b'/', ..]) => break,
            (true, [b'\\', _, ..]) => (2, true),
            (false, [b'\'', b'\\', _, b'\'', ..]) => (4, true),
            (false, [b'\'', _, b'\'', ..]) => (3, true),
            (false, [b'/', b'*', ..]) => match rest.windows(2).position(|two| two == b"*/") {
                Some(end) => (end + 2, false),
                None => break,
            },
            (_, [b'"', ..]) => {
                in_string = !in_string;
                (1, true)
            }
            (false, [b' ' | b'\t' | b',', ..]) => (1, false),
            _ => (1, true),
        };
        if is_code {
            code.extend_from_slice(&rest[..length]);
        }
        rest = &rest[length..];
    }
    String::from_utf8_lossy(&code).into_owned()
}

/// Whether the code contains an identifier or a number. A line of punctuation, such as `});`, is
/// too common to help locate an edit.
pub(super) fn has_word(code: &str) -> bool {
    code.contains(char::is_alphanumeric)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_layout_go_and_literals_stay() {
        for (line, code) in [
            ("\tlet a = f(b, c); // why\r\n", "leta=f(bc);"),
            ("    /// Documentation.", ""),
            ("a /* why */ + b", "a+b"),
            (r#"f("a, \" // é") // why"#, r#"f("a, \" // é")"#),
            (r#"['"', ' ', '\''] // why"#, r#"['"'' ''\'']"#),
            ("&'a str // it's", "&'astr"),
        ] {
            assert_eq!(of_lines([line]), [code]);
        }
        assert_eq!(of_lines(["/* a", "b", "*/ c", "d"]), ["", "", "c", "d"]);
    }
}
