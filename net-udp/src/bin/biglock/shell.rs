//! Quotes arguments for a POSIX shell, so that users can paste the commands that messages suggest.

use std::path::Path;

/// Linux rejects a command-line argument of this many bytes or more.
const TOO_LONG: usize = 128 << 10;

/// Whether a program can receive this text as an argument.
pub fn can_be_argument(text: &str) -> bool {
    text.len() < TOO_LONG && !text.contains('\0')
}

/// Quotes `text` for the shell, with double quotes if nothing needs escaping, or else single
/// quotes.
pub fn quoted(text: &str) -> String {
    if !text.contains(|c: char| c.is_control() || "\"$`\\!".contains(c)) {
        return format!("\"{text}\"");
    }
    let escape = |c: char| match c {
        '\'' => r"'\''".into(),
        // Produce control characters with `printf`, so that the terminal does not interpret them. A
        // newline stays literal, because `$(..)` would strip it.
        c if c.is_control() && c != '\n' => {
            let octal = |byte| format!("\\{byte:03o}");
            let bytes: String = c.to_string().bytes().map(octal).collect();
            format!(r#"'"$(printf '{bytes}')"'"#)
        }
        c => c.to_string(),
    };
    format!("'{}'", text.chars().map(escape).collect::<String>())
}

/// Formats `text` as one shell word, quoting it only if necessary.
pub fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=".contains(c);
    if text.starts_with(|c| c != '=') && text.chars().all(is_plain) {
        text.into()
    } else {
        quoted(text)
    }
}

/// Formats `path` as one shell word. Prepends `./` if a leading dash would make it look like a
/// flag.
pub fn path(path: &Path) -> String {
    let text = path.to_string_lossy();
    let dir = if text.starts_with('-') { "./" } else { "" };
    word(&format!("{dir}{text}"))
}
