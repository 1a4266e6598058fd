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
    /// A part of the message with which that check fails.
    pub says: String,
    /// Other checks that find it, each with a part of its message.
    pub also: Vec<(Check, String)>,
    /// What does not find it, although one might expect it to, in the words of the page.
    pub not_seen_by: Vec<String>,
    /// The checks among them.
    pub unseen: Vec<Check>,
    /// The description, in Markdown.
    pub story: String,
    /// The change, as a unified diff.
    pub diff: String,
    /// The stored diagram. Only the pages of the course have one.
    pub picture: Option<StoredDiagram>,
}

/// The heading above the diff of a page.
const CHANGE: &str = "## The change";

/// A page of a checkout with CRLF, as it is in the repository.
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

    /// The same bug for each of the other checks that find it.
    pub fn by_others(&self) -> impl Iterator<Item = Bug> + '_ {
        self.also.iter().map(|(check, says)| Bug {
            check: check.clone(),
            says: says.clone(),
            ..self.clone()
        })
    }

    /// The same bug for each check that does not find it, with any message.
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
    /// If the change no longer applies to the source under `root`, or in several places.
    pub fn plant(&self, root: &Path) -> Result<Vec<(PathBuf, String)>, String> {
        let planted = self.plant_in(&Source::read(root)?)?.into_iter();
        Ok(planted
            .map(|(path, text)| (root.join(path), text))
            .collect())
    }

    /// The same for a source that was read before. The paths are relative to its root.
    ///
    /// # Errors
    /// If the change no longer applies, or in several places.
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

    /// Whether the course uses the bug: it is from the lectures, or `docs/course.md` under `root`
    /// links to its page. Only these pages store a diagram.
    pub fn is_of_course(&self, root: &Path) -> bool {
        let link = format!("verify/bugs/{}-", self.id);
        let course = || fs::read_to_string(root.join("docs/course.md"));
        self.id.starts_with('K') || course().is_ok_and(|course| course.contains(&link))
    }

    /// The same bug for the cheapest check that draws a diagram. `None` if the cheapest of all
    /// does.
    pub fn by_who_draws(&self) -> Option<Bug> {
        let mut others = self.by_others().filter(|bug| bug.check.is_drawn());
        others.next().filter(|_| !self.check.is_drawn())
    }

    /// The file for the data of the diagram.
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

    /// Writes the text of the diagram again, from its saved data. Returns whether the page changed.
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

    /// Saves a new diagram: the text in the page, the data beside it.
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
