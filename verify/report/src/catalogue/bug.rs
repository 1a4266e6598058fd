//! Parses the Markdown page that describes one planted bug.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io, iter};

use super::check::Check;
use super::source::Source;
use super::stored_diagram::{StoredDiagram, with_diagram, without_diagram};
use super::{change, patch};

/// One planted bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bug {
    /// Its id, such as K2.
    pub id: String,
    /// The title.
    pub title: String,
    /// Where the bug comes from, if the page states it.
    pub made_by: Option<String>,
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
    /// The page's "not seen by" rows, which name checks or situations that miss the bug.
    pub not_seen_by: Vec<String>,
    /// The rows of `not_seen_by` that name a runnable check.
    pub unseen: Vec<Check>,
    /// The description, in Markdown.
    pub story: String,
    /// The change, as a unified diff.
    pub diff: String,
    /// The stored diagram of the failure. Only the bugs used in the course have one.
    pub picture: Option<StoredDiagram>,
}

/// The heading above the diff of a page.
const CHANGE: &str = "## The change";

/// Converts CRLF line endings, as in a Windows checkout, to LF.
fn with_lf(page: &str) -> String {
    page.replace("\r\n", "\n")
}

/// The byte range of the diff in a page, without the fences of its code block.
fn diff_range(page: &str) -> Result<Range<usize>, &'static str> {
    const FENCE: &str = "```diff";
    const MISSING: &str = "it has no ```diff block";
    let line_break = page.find(&format!("{FENCE}\n")).ok_or(MISSING)? + FENCE.len();
    let length = page[line_break..].find("\n```").ok_or(MISSING)?;
    let start = line_break + 1;
    Ok(start..start + length)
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
        let diff = text[diff_range(text).map_err(wrong)?].to_string();
        // The text between the table and the change.
        let above = text.split(CHANGE).next().unwrap_or_default();
        let lines = above.lines().skip(1);
        let lines: Vec<&str> = lines.filter(|line| !line.starts_with('|')).collect();
        let story = lines.join("\n").trim().to_string();
        Ok(Bug {
            id: id.into(),
            title: title.into(),
            made_by: rows("made by").next().map(String::from),
            breaks: rows("breaks").next().unwrap_or_default().into(),
            page: page.into(),
            picture: StoredDiagram::parse(text, &check),
            check,
            says: row("says")?.trim_matches('`').into(),
            also,
            not_seen_by: rows("not seen by").map(String::from).collect(),
            unseen: rows("not seen by")
                .filter_map(|words| Some(Check::parse(words)?.0))
                .collect(),
            story,
            diff,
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

    /// Applies the change. Returns each changed file with its new content.
    ///
    /// # Errors
    /// If the diff matches nowhere, or in several places, in the source under `root`.
    pub fn plant(&self, root: &Path) -> Result<Vec<(PathBuf, String)>, String> {
        let planted = self.plant_in(&Source::read(root)?)?.into_iter();
        Ok(planted
            .map(|(path, text)| (root.join(path), text))
            .collect())
    }

    /// Like `plant`, but for source that is already loaded. The paths are relative to its root.
    ///
    /// # Errors
    /// If the diff matches nowhere, or in several places.
    pub fn plant_in(&self, source: &Source) -> Result<Vec<(PathBuf, String)>, String> {
        change::apply(&self.diff, source).map_err(|e| self.wrong(e))
    }

    /// Rewrites the diff on the bug's page as an exact patch for `source`. Returns whether the page
    /// changed.
    ///
    /// # Errors
    /// If the diff no longer applies, or if the page cannot be read or written.
    pub fn update_diff(&self, source: &Source) -> Result<bool, String> {
        let diff = patch::updated(&self.diff, source).map_err(|e| self.wrong(e))?;
        if diff == self.diff {
            return Ok(false);
        }
        let mut page = with_lf(&fs::read_to_string(&self.page).map_err(|e| self.wrong(e))?);
        page.replace_range(diff_range(&page).map_err(|e| self.wrong(e))?, &diff);
        fs::write(&self.page, page).map_err(|e| self.wrong(e))?;
        Ok(true)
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

    /// Regenerates the page's diagram from the stored counterexample. Returns whether the page
    /// changed.
    ///
    /// # Errors
    /// If the page cannot be read or written.
    pub fn redraw(&self) -> io::Result<bool> {
        let Some(StoredDiagram {
            by,
            drawing: Some(drawing),
            ..
        }) = &self.picture
        else {
            return Ok(false);
        };
        let new = StoredDiagram {
            by: by.clone(),
            text: drawing.text(),
            drawing: None,
        };
        let page = with_lf(&fs::read_to_string(&self.page)?);
        let redrawn = with_diagram(&page, &new, &self.check);
        if redrawn != page {
            fs::write(&self.page, &redrawn)?;
        }
        Ok(redrawn != page)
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
