//! The diagram of a page: as text below "What happens", and as data in a file beside the page, from
//! which the HTML report draws it.

use super::check::Check;
use crate::diagram::Diagram;

/// The heading above the diagram.
pub(super) const HEADING: &str = "## What happens";

/// How the sentence starts that names the check which drew the diagram, if that is not the cheapest
/// one.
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
    /// Parses the part of a page below the heading. The data is in another file.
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
