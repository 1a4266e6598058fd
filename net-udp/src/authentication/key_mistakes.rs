//! Detects likely copy-and-paste mistakes in a valid key, such as surrounding quotes.

/// The length of a key from `biglock keygen`.
const USUAL_HEX: usize = 64;

/// This many consecutive letters and digits are assumed to be key material rather than a word.
const RUN: usize = 30;

pub(super) const QUOTES: [char; 3] = ['"', '\'', '`'];

/// Returns a warning for each likely mistake in `key`. The warnings never reveal any of the key.
pub(super) fn likely_mistakes(key: &str) -> impl Iterator<Item = &'static str> + use<> {
    let value = after_name(key);
    let rest = value.unwrap_or(key);
    let mistakes = [
        (
            value.is_some(),
            "begins with a name and `=`, which count as part of the key: remove them, unless all \
             nodes and clients have them",
        ),
        (
            has_quotes(rest),
            "has quotes, which count as part of the key: remove them, unless all nodes and clients \
             have them",
        ),
        (
            is_joined(rest),
            "looks like two joined keys, which count as one: put each key on its own line, unless \
             all nodes and clients have this one",
        ),
    ];
    let found = mistakes.into_iter().filter(|(is_found, _)| *is_found);
    found.map(|(_, mistake)| mistake)
}

/// The value in `KEY=value`.
fn after_name(key: &str) -> Option<&str> {
    let (name, value) = key.trim_start_matches(QUOTES).split_once('=')?;
    let is_word = |c: char| c.is_ascii_alphanumeric() || "_-.".contains(c);
    let is_name = !name.is_empty() && name.chars().all(is_word);
    // Do not mistake Base64's `=` padding for an assignment. Unlike a typical variable name, Base64
    // is long and contains lowercase letters.
    let is_base64 = name.len() >= RUN && name.contains(|c: char| c.is_ascii_lowercase());
    let has_value = !value.trim_matches('=').is_empty();
    (is_name && !is_base64 && has_value).then_some(value)
}

/// Whether the key is enclosed in quotes, or has a quote next to a hex or Base64 string. Other
/// quotes are not suspicious, because a random password may contain them.
fn has_quotes(key: &str) -> bool {
    let encloses = |quote: &char| key.starts_with(*quote) && key.ends_with(*quote);
    QUOTES.iter().any(encloses) || (key.contains(QUOTES) && key.split(QUOTES).any(is_encoded))
}

/// Whether `key` looks like two keys on one line, with or without a separator such as a comma.
fn is_joined(key: &str) -> bool {
    let parts = key.split(|c| !is_digit(c));
    let parts: Vec<&str> = parts.filter(|part| part.len() >= RUN).collect();
    // Two concatenated hex keys have no `=` padding between them, so detect them by their length.
    let is_double = |part: &&str| {
        let is_hex = part.chars().all(|c| c.is_ascii_hexdigit());
        is_hex && part.len() > USUAL_HEX && part.len().is_multiple_of(USUAL_HEX / 2)
    };
    parts.len() > 1 || parts.iter().any(is_double)
}

/// Whether this looks like one key in hexadecimal or in Base64.
fn is_encoded(text: &str) -> bool {
    text.len() >= RUN && text.trim_end_matches('=').chars().all(is_digit)
}

/// Whether `c` is in the standard or the URL-safe Base64 alphabet, which include all hex digits.
fn is_digit(c: char) -> bool {
    c.is_ascii_alphanumeric() || "+/-_".contains(c)
}
