//! The sentences that say how much was searched. `cargo verify` uses the same words, but a copy of
//! the small Raft cannot depend on its packages.

/// How much of a model's behaviour a search has covered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// Every interleaving, from start to end.
    Complete,
    /// Every interleaving of the phase in which the threads race.
    OnePhase,
    /// A fixed list of scenarios, each on one schedule.
    CaseList,
    /// Random scenarios, each on one schedule.
    Sample,
    /// Less than the model was written to cover. The run then passes only in part.
    Partial,
}

impl Extent {
    /// A sentence such as "2 models hold in a sample: 1,000 executions."
    pub fn sentence(self, count: usize, noun: &str, executions: usize) -> String {
        let how = match self {
            Extent::Complete => "in every interleaving",
            Extent::OnePhase => "in every interleaving of one phase",
            Extent::CaseList => "in every listed case",
            Extent::Sample => "in a sample",
            Extent::Partial => "in the searched part",
        };
        let verb = if count == 1 { "holds" } else { "hold" };
        let (subject, size) = (many(count, noun), many(executions, "execution"));
        format!("{subject} {verb} {how}: {size}.")
    }
}

/// A count with its noun, such as "1 model" or "1,000 executions".
pub fn many(count: usize, noun: &str) -> String {
    let mut digits = count.to_string();
    for at in (1..digits.len()).rev().skip(2).step_by(3) {
        digits.insert(at, ',');
    }
    format!("{digits} {noun}{}", if count == 1 { "" } else { "s" })
}

/// A heading with indented lines below it.
pub fn block(heading: &str, lines: &[String]) -> String {
    let lines = lines.iter().flat_map(|text| text.lines());
    lines.fold(heading.into(), |text, line| text + "\n    " + line)
}

#[test]
fn counts_have_commas_and_plurals() {
    let texts = [1, 999, 1_000, 1_234_567].map(|count| many(count, "run"));
    assert_eq!(texts, ["1 run", "999 runs", "1,000 runs", "1,234,567 runs"]);
}
