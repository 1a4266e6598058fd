//! Suggests similar names when the user mistypes the name of a check or test.

use std::cmp::Reverse;

/// The maximum number of names to suggest.
const MAX_NAMES: usize = 3;
/// The minimum similarity for a name to be suggested, on a scale from 0 to 1000. It allows about
/// one letter in three to differ.
const ALIKE: u64 = 650;

/// Returns the `names` that resemble the mistyped name `wrong`, most similar first. A name also
/// qualifies if only its first words resemble `wrong`.
pub fn near<'a>(wrong: &str, names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let wrong = wrong.to_lowercase();
    let mut near: Vec<(u64, &str)> = names
        .map(|name| (likeness(&wrong, &name.to_lowercase()), name))
        .filter(|&(alike, _)| alike >= ALIKE)
        .collect();
    near.sort_by_key(|&(alike, _)| Reverse(alike));
    near.dedup();
    near.into_iter()
        .map(|(_, name)| name)
        .take(MAX_NAMES)
        .collect()
}

/// Scores how similar `wrong` is to `name`, from 0 to 1000. Prefixes of `name` that end at a `-` or
/// `:` are scored too, and the best score wins, because users often type only a prefix such as
/// "campaign" to select a group of models.
fn likeness(wrong: &str, name: &str) -> u64 {
    let ends = name.match_indices(['-', ':']).map(|(end, _)| end);
    let starts = ends.chain([name.len()]).map(|end| &name[..end]);
    let alike = starts.map(|start| strsim::normalized_damerau_levenshtein(wrong, start));
    alike
        .map(|alike| (alike * 1000.0) as u64)
        .max()
        .unwrap_or(0)
}

/// Builds the error message for a filter `wrong` that matches none of `names`, with suggestions.
/// The caller prepends the subject of the sentence, such as "no model" or "no test".
pub fn nothing_is_called(wrong: &str, exact: bool, names: &[&str]) -> String {
    let is_part = |name: &&&str| name.to_lowercase().contains(&wrong.to_lowercase());
    let longer: Vec<&str> = names.iter().filter(is_part).copied().collect();
    if exact && !longer.is_empty() {
        let first = longer[..longer.len().min(MAX_NAMES)].join(", ");
        let more = match longer.len().saturating_sub(MAX_NAMES) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        return format!(" has the exact name {wrong:?}; without --exact it matches {first}{more}.");
    }
    let has_it = if exact {
        format!(" has the exact name {wrong:?}")
    } else {
        format!(" has {wrong:?} in its name")
    };
    match near(wrong, names.iter().copied()).join(", or ") {
        none if none.is_empty() => has_it + ".",
        near => format!("{has_it}; did you mean {near}?"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 7] = [
        "votes-3",
        "votes-5",
        "votes-pre",
        "votes-stale",
        "campaign-rival",
        "reading-term-change",
        "lab_2a::re_election",
    ];

    #[test]
    fn a_typo_suggests_the_most_similar_name() {
        let meant = |wrong| near(wrong, NAMES.into_iter());
        assert_eq!(meant("vote-stale"), ["votes-stale"]);
        assert_eq!(meant("Votes-Stale"), ["votes-stale"]);
        assert_eq!(meant("campain"), ["campaign-rival"]);
        assert_eq!(meant("reading-trem"), ["reading-term-change"]);
        assert_eq!(meant("lab_2z"), ["lab_2a::re_election"]);
        assert!(meant("snapshot").is_empty());
        assert!(meant("").is_empty());
    }

    #[test]
    fn the_message_names_similar_names() {
        let message = |wrong, exact| nothing_is_called(wrong, exact, &NAMES);
        assert_eq!(
            message("vote-stale", false),
            " has \"vote-stale\" in its name; did you mean votes-stale?"
        );
        assert_eq!(
            message("snapshot", true),
            " has the exact name \"snapshot\"."
        );
        assert_eq!(
            message("votes", true),
            " has the exact name \"votes\"; without --exact it matches votes-3, votes-5, votes-pre and 1 more."
        );
    }
}
