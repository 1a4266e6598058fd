//! The saved diagram of the failure that a planted bug causes. The diagram is stored twice: as text
//! under "What happens" on the bug's Markdown page, and as data from which that text is drawn.

use super::check::Check;
use crate::diagram::Diagram;

/// The heading above the diagram.
pub(super) const HEADING: &str = "## What happens";

/// The prefix of the sentence on a bug's page that names the check that drew the diagram. The
/// sentence is omitted if the diagram comes from the bug's main ("found by") check.
const DRAWN: &str = "Drawn by ";

/// The diagram of a bug, as it was last saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredDiagram {
    /// The check that drew it.
    pub by: Check,
    /// The text: a diagram, the output of a test, or the errors of the compiler.
    pub text: String,
    /// The data of the diagram, if there is any.
    pub drawing: Option<Diagram>,
}

impl StoredDiagram {
    /// Parses a page's "What happens" section. Leaves `drawing` empty, because it is stored in a
    /// separate JSON file.
    pub(super) fn parse(page: &str, cheapest: &Check) -> Option<StoredDiagram> {
        let (_, below) = page.split_once(HEADING)?;
        let (above, rest) = below.split_once("```text\n")?;
        let (text, _) = rest.rsplit_once("\n```")?;
        let by = above.trim().strip_prefix(DRAWN).and_then(Check::parse);
        Some(StoredDiagram {
            by: by.map_or(cheapest.clone(), |(by, _)| by),
            text: text.into(),
            drawing: None,
        })
    }

    /// Returns a copy without source line numbers, which would go stale with every edit.
    pub(super) fn without_line_numbers(&self) -> StoredDiagram {
        let mut stored = self.clone();
        stored.text = without_line_numbers(&self.text);
        if let Some(drawing) = &mut stored.drawing {
            drawing.broken = without_line_numbers(&drawing.broken);
        }
        stored
    }
}

/// Removes the line and column from locations such as `a.rs:3:4`, and the line numbers from the
/// left margin of compiler errors.
fn without_line_numbers(text: &str) -> String {
    let is_digit = |c: char| c.is_ascii_digit();
    let lines = text.split('\n').map(|line| match line.split_once(" |") {
        Some((margin, code))
            if text.starts_with("error") && margin.trim().chars().all(is_digit) =>
        {
            format!("{} |{code}", " ".repeat(margin.len()))
        }
        _ => line.into(),
    });
    let text = Vec::from_iter(lines).join("\n");
    let parts = text.split(".rs").map(|mut part| {
        while let Some(rest) = part
            .strip_prefix(':')
            .filter(|rest| rest.starts_with(is_digit))
        {
            part = rest.trim_start_matches(is_digit);
        }
        part
    });
    Vec::from_iter(parts).join(".rs")
}

/// The part of a page above its diagram.
pub(super) fn without_diagram(page: &str) -> &str {
    page.split(HEADING).next().unwrap_or(page).trim_end()
}

/// The page with this diagram in place of the old one.
pub(super) fn with_diagram(page: &str, new: &StoredDiagram, cheapest: &Check) -> String {
    let above = without_diagram(page);
    let by = if new.by == *cheapest {
        String::new()
    } else {
        format!(
            "{DRAWN}{}, which also finds it. The cheapest check draws no diagram.\n\n",
            new.by.words()
        )
    };
    let text = new.text.trim_end();
    format!("{above}\n\n{HEADING}\n\n{by}```text\n{text}\n```\n")
}
