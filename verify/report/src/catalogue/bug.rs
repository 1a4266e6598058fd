//! Parses the Markdown page that describes one planted bug.

use std::path::{Path, PathBuf};
use std::{fmt, fs, io, iter};

use super::change;
use super::check::Check;
use super::source::Source;
use super::stored_diagram::{StoredDiagram, with_diagram, without_diagram};

/// One planted bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Its id, such as K2.
    pub id: String,
    /// The title.
    pub title: String,
    /// What goes wrong.
    pub breaks: String,
    /// The file of the page.
    pub page: PathBuf,
    /// The cheapest check that finds it.
    pub check: Check,
    /// Text that the failure message of `check` must contain.
    pub says: String,
    /// Other checks that find the bug, each with text that its failure message must contain.
    pub also: Vec<(Check, String)>,
    /// The checks that miss the bug, from the page's "not seen by" rows.
    pub unseen: Vec<Check>,
    /// The change, as a unified diff.
    pub diff: String,
    /// The stored diagram of the failure. Only the bugs used in the course have one.
    pub picture: Option<StoredDiagram>,
}

/// Converts CRLF line endings, as in a Windows checkout, to LF.
fn with_lf(page: &str) -> String {
    page.replace("\r\n", "\n")
}

impl Bug {
    /// Parses a page.
    ///
    /// # Errors
    /// If a part is missing.
    pub fn parse(page: &Path, text: &str) -> Result<Bug, String> {
        let text = &with_lf(text);
        let wrong = |what: &str| format!("{}: {what}", page.display());
        let (id, title) = text
            .lines()
            .next()
            .and_then(|line| line.strip_prefix("# "))
            .and_then(|line| line.split_once(": "))
            .ok_or_else(|| wrong("its first line must be `# ID: title`"))?;
        let rows = |name: &'static str| {
            let rows = text.lines().filter_map(|line| {
                let row = line.strip_prefix("| ")?.strip_suffix(" |")?;
                row.split_once(" | ")
            });
            rows.filter(move |(key, _)| *key == name)
                .map(|(_, value)| value.trim())
        };
        let row = |name| {
            let missing = || wrong(&format!("its table has no row `{name}`"));
            rows(name).next().ok_or_else(missing)
        };
        let parse = |words| {
            let form = "a check must be \"the model `name`\", \"the compiler, `error[E0000]`\" or \"the test `name` of `package --test target`\"";
            Check::parse(words).ok_or_else(|| wrong(form))
        };
        let (check, _) = parse(row("found by")?)?;
        let mut also = Vec::new();
        for words in rows("also found by") {
            let (check, says) = parse(words)?;
            let says =
                says.ok_or_else(|| wrong("`also found by` must end with \", which says `..`\""))?;
            also.push((check, says.into()));
        }
        let block = text
            .split_once("\n```diff\n")
            .and_then(|(_, rest)| rest.split_once("\n```"));
        let (diff, _) = block.ok_or_else(|| wrong("it has no ```diff block"))?;
        Ok(Bug {
            id: id.into(),
            title: title.into(),
            breaks: rows("breaks").next().unwrap_or_default().into(),
            page: page.into(),
            picture: StoredDiagram::parse(text, &check),
            check,
            says: row("says")?.trim_matches('`').into(),
            also,
            unseen: rows("not seen by")
                .filter_map(|words| Some(Check::parse(words)?.0))
                .collect(),
            diff: format!("{diff}\n"),
        })
    }

    /// The checks that find the bug, the cheapest first.
    pub fn checks(&self) -> impl Iterator<Item = &Check> {
        iter::once(&self.check).chain(self.also.iter().map(|(check, _)| check))
    }

    /// Returns a copy of the bug for each "also found by" row, with that row's check and message.
    pub fn by_others(&self) -> impl Iterator<Item = Bug> + '_ {
        self.also.iter().map(|(check, says)| Bug {
            check: check.clone(),
            says: says.clone(),
            ..self.clone()
        })
    }

    /// Returns a copy of the bug for each check that is expected to miss it. The copies have no
    /// expected failure message (`says`), so any failure counts as finding the bug.
    pub fn by_blind(&self) -> impl Iterator<Item = Bug> + '_ {
        self.unseen.iter().map(|check| Bug {
            check: check.clone(),
            says: String::new(),
            ..self.clone()
        })
    }

    /// Applies the change. Returns each changed file, relative to the root, with its new content.
    ///
    /// # Errors
    /// If the diff matches nowhere, or in several places.
    pub fn plant_in(&self, source: &Source) -> Result<Vec<(PathBuf, String)>, String> {
        change::apply(&self.diff, source).map_err(|e| self.wrong(e))
    }

    fn wrong(&self, what: impl fmt::Display) -> String {
        format!("{}: {what}", self.page.display())
    }

    /// Whether this bug is course material, meaning that it comes from the MIT lectures or that
    /// `docs/course.md` links to its page. Only such bugs have a stored diagram.
    pub fn is_of_course(&self, root: &Path) -> bool {
        let link = format!("verify/bugs/{}-", self.id);
        let course = || fs::read_to_string(root.join("docs/course.md"));
        self.id.starts_with('K') || course().is_ok_and(|course| course.contains(&link))
    }

    /// Returns a copy of this bug, with `check` replaced by the cheapest check that draws a
    /// diagram. Returns `None` if `self.check` already draws a diagram, or if no check does.
    pub fn by_who_draws(&self) -> Option<Bug> {
        let mut others = self.by_others().filter(|bug| bug.check.is_drawn());
        others.next().filter(|_| !self.check.is_drawn())
    }

    /// The JSON file that stores the counterexample from which the diagram is drawn.
    pub fn diagram_file(&self) -> PathBuf {
        let file = format!("drawings/{}.json", self.id);
        self.page.with_file_name(file)
    }

    /// Reads the data of the diagram, if there is any.
    pub(super) fn read_diagram_data(&mut self) -> Result<(), String> {
        let file = self.diagram_file();
        let Ok(text) = fs::read_to_string(&file) else {
            return Ok(());
        };
        let drawing = serde_json::from_str(&text);
        let drawing = drawing.map_err(|e| format!("{}: {e}", file.display()))?;
        match &mut self.picture {
            Some(picture) => picture.drawing = Some(drawing),
            None => {
                return Err(
                    self.wrong("the page has no diagram, but a file with the data of one exists")
                );
            }
        }
        Ok(())
    }

    /// Saves a new diagram as text on the bug's page, and as JSON in `diagram_file`.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn bless(&self, new: &StoredDiagram) -> io::Result<()> {
        let new = &new.without_line_numbers();
        let page = with_lf(&fs::read_to_string(&self.page)?);
        fs::write(&self.page, with_diagram(&page, new, &self.check))?;
        let file = self.diagram_file();
        match &new.drawing {
            Some(drawing) => {
                file.parent().map_or(Ok(()), fs::create_dir_all)?;
                fs::write(file, serde_json::to_string(drawing)? + "\n")
            }
            None if file.exists() => fs::remove_file(file),
            None => Ok(()),
        }
    }

    /// Removes the stored diagram and its data, if there are any.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn remove_diagram(&self) -> io::Result<()> {
        if self.picture.is_some() {
            let page = with_lf(&fs::read_to_string(&self.page)?);
            fs::write(&self.page, format!("{}\n", without_diagram(&page)))?;
        }
        match self.diagram_file() {
            file if file.exists() => fs::remove_file(file),
            _ => Ok(()),
        }
    }
}
