//! Maps failure messages that were reworded since release 0.1.0 to their old wording. A user's
//! check can expect a particular failure by quoting its message, and such a check must keep passing
//! if it quotes the old wording.

use crate::diagram::DEADLOCK;

/// Pairs of a message's current and old wording. `{}` is a placeholder for a value.
#[rustfmt::skip]
const REWORDED: [(&str, &str); 14] = [
    (
        DEADLOCK,
        "deadlock: whoever is left waits, and nobody can end it",
    ),
    (
        "it declares {} threads but has {}, including those of a node",
        "it says that so many threads run: {}, and has {}, those of a node included",
    ),
    (
        "it has no thread, so nothing is checked",
        "it has no thread, so nothing would be checked",
    ),
    (
        "{} acquires another lock before the first node or monitor of the model. What a thread does \
         before that runs in one order only: start with a node or a monitor of the model",
        "{} takes a lock that the gate does not hold before it asks for one that it does, and what \
         comes first is tried in one order only: it must begin with a node or a monitor that was \
         made for it to begin with",
    ),
    (
        "{} does not start by using a node or a monitor of the model: each thread must",
        "{} does not begin by asking for a lock that the gate holds: of a node, or of a monitor \
         that was made for it to begin with",
    ),
    (
        "the check has no thread of its own, so nothing is checked: add one with `Scenario::thread`",
        "the check makes no thread of its own, so nothing is checked: give it one with \
         `Stage::thread`",
    ),
    (
        "no thread takes the requested snapshot: add the apply thread with `Setup::snapshots`",
        "nobody takes a snapshot here: the node's apply thread does, and takes part with \
         `Setup::snapshots`",
    ),
    (
        "an invariant uses a node or a monitor whose lock may be held: let the threads record what \
         it needs",
        "a law enters a node or a monitor, under whose lock it may be asked: let it look at what \
         the threads have noted",
    ),
    (
        "a check can have only one leader: use a second check for another one",
        "a check has one leader, node 1 of the only cluster that there is: what is done with \
         another belongs into a check of its own",
    ),
    (
        "{} is not a valid name for a thread; these are reserved: {}",
        "a thread of a check can't be called {}, as the harness and the node call theirs ({}): \
         give it another name",
    ),
    (
        "two threads have the name {}: give each thread a unique name",
        "two threads are called {}: give each a name of its own",
    ),
    (
        "a thread cannot add a {}: create it in the function of the check, before the threads run",
        "the stage is set before the threads run, and no thread adds a {} to it: make it in the \
         function of the check",
    ),
    (
        "a thread that waits for {} until {} would sleep past {}",
        "who waits for {} until {} would sleep past {}",
    ),
    (
        "no caller got the result of {}",
        "nobody was told what became of {}",
    ),
];

/// Translates `message` into its old wording, or returns `None` if it was never reworded.
pub(super) fn former(message: &str) -> Option<String> {
    REWORDED.iter().find_map(|(present, former)| {
        let values = values(message, present)?;
        Some(fill(former, &values))
    })
}

/// Matches the start of `message` against the pattern `text`, and returns the value of each `{}`.
/// The last element is always the rest of the message, after the pattern's last literal part.
fn values<'a>(message: &'a str, text: &str) -> Option<Vec<&'a str>> {
    let mut parts = text.split("{}");
    let mut rest = message.strip_prefix(parts.next()?)?;
    let mut values = Vec::new();
    for part in parts.filter(|part| !part.is_empty()) {
        let (value, after) = rest.split_once(part)?;
        values.push(value);
        rest = after;
    }
    values.push(rest);
    Some(values)
}

/// Substitutes `values` for the `{}` placeholders in `text`.
fn fill(text: &str, values: &[&str]) -> String {
    let mut values = values.iter().copied();
    let mut parts = text.split("{}");
    let first = parts.next().unwrap_or_default().to_string();
    parts.fold(first, |text, part| {
        text + values.next().unwrap_or_default() + part
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn each_reworded_message_has_its_former_text() {
        for (present, before) in REWORDED {
            let values = ["\"one\"", "2", "3"];
            assert_eq!(former(&fill(present, &values)), Some(fill(before, &values)));
        }
        assert_eq!(former("more was paid out than there was"), None);
    }

    /// The expected messages here come from checks written for release 0.1.0.
    #[test]
    fn former_quotes_match() {
        for (message, quote) in [
            (
                "it declares 2 threads but has 3, including those of a node (src/harness.rs:9)",
                "so many threads run: 2, and has 3",
            ),
            (
                "\"gate\" is not a valid name for a thread; these are reserved: gate, setup",
                "can't be called \"gate\"",
            ),
            (
                "a thread cannot add a leader: create it in the function of the check, before the \
                 threads run",
                "no thread adds a leader to it",
            ),
        ] {
            let former = former(message).unwrap();
            assert!(former.contains(quote), "{former}");
        }
    }

    /// Detects stale entries in `REWORDED`, whose current wording no longer occurs in the source.
    #[test]
    fn the_present_texts_are_current() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let files = [
            "core/lock/src/monitor.rs",
            "verify/report/src/diagram/data.rs",
            "verify/models/src/harness.rs",
            "verify/models/src/world.rs",
            "verify/models/src/scenario.rs",
        ];
        let source = files.map(|file| fs::read_to_string(root.join(file)).unwrap());
        // Join multi-line string literals, and reduce format placeholders such as `{name}` to `{}`.
        let lines: Vec<&str> = source.iter().flat_map(|text| text.lines()).collect();
        let source = lines
            .iter()
            .fold(String::new(), |text, line| match text.strip_suffix('\\') {
                Some(text) => text.to_string() + line.trim_start(),
                None => text + "\n" + line,
            });
        let mut parts = source.split('{');
        let first = parts.next().unwrap_or_default().to_string();
        let source = parts.fold(first, |text, part| {
            let is_name = |c: char| c.is_alphanumeric() || "_:?".contains(c);
            match part.trim_start_matches(is_name).strip_prefix('}') {
                Some(after) => text + "{}" + after,
                None => text + "{" + part,
            }
        });
        for (present, _) in REWORDED {
            assert!(source.contains(present), "{present:?} is not in the source");
        }
    }
}
