//! Writes the arguments in hints so that a POSIX shell passes them on unchanged.

use std::path::Path;

/// Linux refuses an argument of this length, in bytes.
const TOO_LONG: usize = 128 << 10;

/// Whether a program can receive this text as an argument.
pub fn can_be_argument(text: &str) -> bool {
    text.len() < TOO_LONG && !text.contains('\0')
}

/// The text in quotes.
pub fn quoted(text: &str) -> String {
    if !text.contains(|c: char| c.is_control() || "\"$`\\!".contains(c)) {
        return format!("\"{text}\"");
    }
    let escape = |c: char| match c {
        '\'' => r"'\''".into(),
        // A terminal would act on these. A line break must stay, because `$(..)` drops it.
        c if c.is_control() && c != '\n' => {
            let octal = |byte| format!("\\{byte:03o}");
            let bytes: String = c.to_string().bytes().map(octal).collect();
            format!(r#"'"$(printf '{bytes}')"'"#)
        }
        c => c.to_string(),
    };
    format!("'{}'", text.chars().map(escape).collect::<String>())
}

/// The text, in quotes if it needs them.
pub fn word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./:,=".contains(c);
    if text.starts_with(|c| c != '=') && text.chars().all(is_plain) {
        text.into()
    } else {
        quoted(text)
    }
}

/// A path as the value of a flag.
pub fn path(path: &Path) -> String {
    let text = path.to_string_lossy();
    let folder = if text.starts_with('-') { "./" } else { "" };
    word(&format!("{folder}{text}"))
}
