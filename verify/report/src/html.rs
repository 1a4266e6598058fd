//! Writes the report as an HTML page: what was searched, how far, and a diagram of each failure.
//!
//! The page is one file without scripts or external resources. Each diagram is in the page and in a
//! separate SVG file.

use std::fs;
use std::path::{Path, PathBuf};

use maud::html;

use crate::catalogue::Bug;
use crate::diagram::{self, Diagram};
use crate::table::{BugRow, ModelRow};

mod bug_list;
mod coverage;
mod elements;
mod models;
mod planted_bugs;
mod scope;
#[cfg(test)]
mod tests;

use elements::{OURS, page, shown};
pub use models::of_models;
pub use scope::Scope;

/// The directory of a report.
#[derive(Debug)]
pub struct Report {
    dir: PathBuf,
}

impl Report {
    /// Creates the directory and writes a placeholder page, which says that the run is unfinished.
    /// Deletes the diagrams of an earlier report, but leaves all other files alone.
    ///
    /// # Errors
    /// If the directory cannot be written to, or has an `index.html` that is not a report.
    pub fn begin(dir: &Path, command: &str) -> Result<Report, String> {
        let wrong = |e| {
            let dir = dir.display();
            format!("cannot create {dir}: {e}; choose a directory that exists or can be created")
        };
        fs::create_dir_all(dir).map_err(wrong)?;
        let report = Report { dir: dir.into() };
        let page = report.page();
        if page.exists() && !read(&page).is_some_and(|text| text.contains(OURS)) {
            let page = page.display();
            return Err(format!(
                "{page} exists and is not a report: choose another directory"
            ));
        }
        // Delete old diagrams, which could be mistaken for this run's. Keep the user's own files.
        for file in fs::read_dir(dir).map_err(wrong)?.flatten() {
            let path = file.path();
            if path.extension().is_some_and(|kind| kind == "svg")
                && read(&path).is_some_and(|text| text.starts_with(diagram::MARK))
            {
                fs::remove_file(path).map_err(wrong)?;
            }
        }
        report.write("index.html", &unfinished(command))?;
        Ok(report)
    }

    /// Writes the report of a model-checking run.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn models(&self, rows: &[ModelRow], scope: &Scope) -> Result<(), String> {
        for row in rows {
            let seen = row.failure.as_ref().or(row.found.as_ref());
            let drawing = seen.and_then(|f| f.drawing.as_ref());
            self.write_svg(&row.name, drawing)?;
        }
        for bug in &scope.bugs {
            self.write_svg(&bug.id, bug_list::drawing(bug))?;
        }
        self.write("index.html", &of_models(rows, scope))
    }

    /// Writes the report of `cargo verify bugs`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn bugs(&self, bugs: &[Bug], rows: &[BugRow], scope: &Scope) -> Result<(), String> {
        for ((id, row), bug) in planted_bugs::ids(rows).iter().zip(rows).zip(bugs) {
            self.write_svg(id, row.drawing.as_ref().or(bug_list::drawing(bug)))?;
        }
        self.write("index.html", &planted_bugs::page(bugs, rows, scope))
    }

    /// Writes a report that shows the diagram of one passing execution, for `--draw`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn execution(&self, name: &str, drawing: &Diagram, command: &str) -> Result<(), String> {
        self.write_svg(name, Some(drawing))?;
        let body = html! {
            p.quiet { "Written by " code { (command) } "." }
            (shown(name, Some(drawing), Some(&drawing.text())))
        };
        self.write("index.html", &page(&format!("Biglock: {name}"), body))
    }

    /// The path of the page.
    pub fn page(&self) -> PathBuf {
        self.dir.join("index.html")
    }

    /// The path of the SVG file for the named check or bug.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.svg"))
    }

    fn write_svg(&self, name: &str, drawing: Option<&Diagram>) -> Result<(), String> {
        match drawing {
            Some(drawing) => self.write(&format!("{name}.svg"), &drawing.svg_file(name)),
            None => Ok(()),
        }
    }

    fn write(&self, name: &str, text: &str) -> Result<(), String> {
        let path = self.dir.join(name);
        fs::write(&path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))
    }
}

fn read(file: &Path) -> Option<String> {
    fs::read_to_string(file).ok()
}

fn unfinished(command: &str) -> String {
    let body = html! { p.lead.wrong { "This run has not ended yet. " code { (command) } } };
    page("Biglock", body)
}
