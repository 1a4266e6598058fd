//! Decides how an error shows a path that the user has given. A secret store or a CI system easily
//! delivers the key itself where the path of its file belongs, and errors end up in logs.

use std::path::Path;

use super::key_mistakes::QUOTES;
use super::keys::MIN_KEY;

/// Whether `path` may be a key, or the content of a key file, so that no message may show it.
///
/// Any long text without spaces is a valid key, and Base64 contains slashes. So a long text counts
/// as a path only if it starts with a directory that exists, is written like `/secrets/my.keys`, or
/// ends with a usual extension.
pub fn may_be_key(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let text = text.trim_matches(is_stray);
    let exists = |above: &&Path| above.file_name().is_some() && above.exists();
    let existing = Path::new(text).ancestors().find(exists);
    let missing = &text[existing.map_or(0, |above| above.as_os_str().len())..];
    let is_usual = |c| matches!(c, 'a'..='z' | '0'..='9' | '/' | '.' | '_' | '-' | '~');
    let has_extension = [".key", ".keys", ".toml", ".txt"]
        .iter()
        .any(|it| text.ends_with(it));
    let is_path =
        existing.is_some() || has_extension || (text.contains('/') && text.chars().all(is_usual));
    let is_in_key = if is_path {
        char::is_ascii_alphanumeric
    } else {
        char::is_ascii_graphic
    };
    (missing.split(|c| !is_in_key(&c))).any(|run| run.len() >= MIN_KEY)
}

/// Formats a path that is no key. Quotes and escapes it if it has stray or invisible characters.
pub(super) fn escaped(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.trim_matches(is_stray) != text || text.contains(char::is_control) {
        format!("{text:?}")
    } else {
        text.into()
    }
}

fn is_stray(c: char) -> bool {
    c.is_whitespace() || QUOTES.contains(&c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_file_name_is_no_key_unless_it_contains_one() {
        for (text, is_key) in [
            ("production-cluster-eu-west-1-node-1.keys", false),
            ("secrets/Production/biglock-cluster.toml", false),
            ("correct-horse-battery-staple-and-so-on", true),
            ("5c1d0e7fa3b94862d07c41f9e8a2b635.keys", true),
        ] {
            assert_eq!(may_be_key(Path::new(text)), is_key, "{text}");
        }
    }
}
