//! Numbers and plurals for messages.

/// Formats a number with a comma between thousands.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with a singular or plural noun: `1 model`, `2 models`.
pub fn many(number: u64, what: &str) -> String {
    let s = if number == 1 { "" } else { "s" };
    format!("{} {what}{s}", thousands(number))
}

/// `1 model holds`, `2 models hold`.
pub fn that_hold(number: usize, what: &str) -> String {
    let hold = if number == 1 { "holds" } else { "hold" };
    format!("{} {hold}", many(number as u64, what))
}

/// `1 planted bug was found`, `2 planted bugs were found`.
pub fn that_were_found(number: usize) -> String {
    let were = if number == 1 { "was" } else { "were" };
    format!("{} {were} found", many(number as u64, "planted bug"))
}
