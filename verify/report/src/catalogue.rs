//! Reads the catalogue of known bugs in `verify/bugs/`, one page per bug.
//!
//! A page tells a reader where the bug comes from and what it breaks. For the program, it has the
//! change as a diff against the real source, and the check that must find it.

use std::fmt;
use std::iter;
use std::path::{Path, PathBuf};
use std::{fs, io};

use diffy::Patch;

mod change;
mod check;
mod picture;
#[cfg(test)]
mod tests;

pub use check::Check;
pub use picture::Picture;
use picture::with_picture;

/// One known bug.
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
    /// The diagram.
    pub picture: Option<Picture>,
}

/// The heading above the diff of a page.
const CHANGE: &str = "## The change";

impl Bug {
    /// Parses a page.
    ///
    /// # Errors
    /// If a part is missing.
    pub fn parse(page: &Path, text: &str) -> Result<Bug, String> {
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
        let diff = text
            .split_once("```diff\n")
            .and_then(|(_, rest)| rest.split_once("```"))
            .map(|(diff, _)| diff.to_string())
            .ok_or_else(|| wrong("it has no ```diff block"))?;
        // The text between the table and the change.
        let above = text.split(CHANGE).next().unwrap_or_default();
        let told = above.lines().skip(1);
        let told: Vec<&str> = told.filter(|line| !line.starts_with('|')).collect();
        let story = told.join("\n").trim().to_string();
        Ok(Bug {
            id: id.into(),
            title: title.into(),
            made_by: rows("made by").next().map(String::from),
            breaks: rows("breaks").next().unwrap_or_default().into(),
            page: page.into(),
            picture: Picture::parse(text, &check),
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
    /// If the change no longer applies to the source under `root`.
    pub fn plant(&self, root: &Path) -> Result<Vec<(PathBuf, String)>, String> {
        self.plant_in(root, |path| fs::read_to_string(path))
    }

    /// The same, with the source that `read` returns for each path.
    fn plant_in(
        &self,
        root: &Path,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Vec<(PathBuf, String)>, String> {
        let mut changed = Vec::new();
        self.each_file(root, read, |path, source, patch| {
            let of = path.strip_prefix(root).unwrap_or(&path).display();
            let planted = change::apply(source, patch);
            let planted = planted.map_err(|e| format!("no longer applies to {of}: {e}"))?;
            if planted == source {
                return Err(format!("changes nothing in {of}"));
            }
            changed.push((path, planted));
            Ok(())
        })?;
        match changed.is_empty() {
            true => Err(self.wrong("the ```diff block changes no file")),
            false => Ok(changed),
        }
    }

    fn wrong(&self, what: impl fmt::Display) -> String {
        format!("{}: {what}", self.page.display())
    }

    /// Calls `with` for each file that the change touches, with its path, its content and the
    /// patch.
    fn each_file(
        &self,
        root: &Path,
        read: impl Fn(&Path) -> io::Result<String>,
        mut with: impl FnMut(PathBuf, &str, &Patch<'_, str>) -> Result<(), String>,
    ) -> Result<(), String> {
        let options = diffy::patch_set::ParseOptions::unidiff();
        for file in diffy::patch_set::PatchSet::parse(&self.diff, options) {
            let file = file.map_err(|e| self.wrong(e))?;
            let diffy::patch_set::FileOperation::Modify { modified, .. } =
                file.operation().strip_prefix(1)
            else {
                return Err(self.wrong("a planted bug only changes files"));
            };
            let path = root.join(&*modified);
            let source = read(&path).map_err(|e| self.wrong(format!("{}: {e}", path.display())))?;
            let patch = file.patch().as_text();
            let patch = patch.ok_or_else(|| self.wrong("the change is not a text diff"))?;
            with(path, &source, patch).map_err(|e| self.wrong(e))?;
        }
        Ok(())
    }

    /// The same bug for the cheapest check that draws a diagram. `None` if the cheapest of all
    /// does.
    pub fn by_who_draws(&self) -> Option<Bug> {
        let mut others = self.by_others().filter(|bug| bug.check.is_drawn());
        others.next().filter(|_| !self.check.is_drawn())
    }

    /// The file for the data of the diagram.
    pub fn drawing_file(&self) -> PathBuf {
        let file = format!("drawings/{}.json", self.id);
        self.page.with_file_name(file)
    }

    /// Reads the data of the diagram, if there is any.
    fn read_drawing(&mut self) -> Result<(), String> {
        let file = self.drawing_file();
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
        let Some(Picture {
            by,
            drawing: Some(drawing),
            ..
        }) = &self.picture
        else {
            return Ok(false);
        };
        let new = Picture {
            by: by.clone(),
            text: drawing.text(),
            drawing: None,
        };
        let page = fs::read_to_string(&self.page)?;
        let redrawn = with_picture(&page, &new, &self.check);
        if redrawn != page {
            fs::write(&self.page, &redrawn)?;
        }
        Ok(redrawn != page)
    }

    /// Saves a new diagram: the text in the page, the data beside it.
    ///
    /// # Errors
    /// If a file cannot be read or written.
    pub fn bless(&self, new: &Picture) -> io::Result<()> {
        let page = fs::read_to_string(&self.page)?;
        fs::write(&self.page, with_picture(&page, new, &self.check))?;
        let file = self.drawing_file();
        match &new.drawing {
            Some(drawing) => {
                file.parent().map_or(Ok(()), fs::create_dir_all)?;
                fs::write(file, serde_json::to_string(drawing)? + "\n")
            }
            None if file.exists() => fs::remove_file(file),
            None => Ok(()),
        }
    }
}

/// Reads all pages of the source tree at `root`, in order.
///
/// # Errors
/// If a page is wrong: which one, and why.
pub fn read(root: &Path) -> Result<Vec<Bug>, String> {
    let folder = root.join("verify/bugs");
    let entries = fs::read_dir(&folder).map_err(|e| format!("{}: {e}", folder.display()))?;
    let mut pages: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|ext| ext == "md"))
        .filter(|path| path.file_stem().is_some_and(|stem| stem != "README"))
        .collect();
    pages.sort_by_key(|page| {
        let name = page
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let id = name.split('-').next().unwrap_or_default().to_string();
        let (letter, number) = id.split_at(1.min(id.len()));
        (letter.to_string(), number.parse::<u32>().unwrap_or(0), name)
    });
    pages
        .iter()
        .map(|page| {
            let text = fs::read_to_string(page).map_err(|e| format!("{}: {e}", page.display()))?;
            let mut bug = Bug::parse(page, &text)?;
            bug.read_drawing()?;
            Ok(bug)
        })
        .collect()
}
