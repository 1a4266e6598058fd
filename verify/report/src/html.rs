//! Writes the report as an HTML page: what was searched, how far, and a diagram of each failure.
//!
//! The page is one file without scripts or external resources. Each diagram is in the page and in a
//! separate SVG file.

use std::fs;
use std::path::{Path, PathBuf};

use maud::{DOCTYPE, Html, html};

use crate::diagram::{self, Diagram};
use crate::output::words::{many, that_were_found, thousands};
use crate::table::{BugRow, Failure, ModelRow, outcome, summary};

/// Every generated page contains this text, which distinguishes it from a user's own `index.html`.
const OURS: &str = "<title>Biglock";

/// What a report needs to know about a run, besides its results.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    /// The number of checks that did not run.
    pub others: usize,
    /// Models that no longer exist but still have an expected count.
    pub gone: Vec<String>,
    /// A clause that limits the verdict on a user's program to what the checker can see.
    pub caveat: String,
}

/// The directory of a report.
#[derive(Debug)]
pub struct Report {
    dir: PathBuf,
    /// The command as typed.
    command: String,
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
        let report = Report {
            dir: dir.into(),
            command: command.into(),
        };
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
        report.write_page(
            "Biglock",
            html! { p.lead.wrong { "This run has not ended yet." } },
        )?;
        Ok(report)
    }

    /// Writes the report of a model-checking run.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn models(&self, rows: &[ModelRow], scope: &Scope) -> Result<(), String> {
        let failed = Vec::from_iter(rows.iter().filter(|row| !row.passed()));
        let verdict = match &scope.caveat[..] {
            "" => summary::verdict(rows, true),
            caveat => {
                let sound = Vec::from_iter(rows.iter().filter(|row| row.found.is_none()));
                summary::of_threads(&sound, "model", caveat, "")
            }
        };
        let body = html! {
            @if !failed.is_empty() {
                p.lead.wrong { "Failed:" @for row in &failed { " " a href={ "#" (row.name) } { (row.name) } } }
            }
            @if !scope.gone.is_empty() {
                p.lead.wrong { "Models that no longer exist, but still have an expected count: " (scope.gone.join(", ")) "." }
            }
            @for sentence in verdict { p.lead { (sentence.trim()) } }
            p.quiet { "Not run: " (many(scope.others as u64, "other check")) "." }
            @for row in rows {
                @if let Some(failure) = &row.failure { (self.failure(row, failure)?) }
            }
            h2 { "Results" }
            (table(rows))
            @for row in rows {
                @if let Some(found) = &row.found { (self.failure(row, found)?) }
            }
        };
        self.write_page("Biglock: results of the checks", body)
    }

    /// Writes the report of `cargo verify bugs`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn bugs(&self, rows: &[BugRow]) -> Result<(), String> {
        let found = rows.iter().filter(|row| row.found).count();
        let body = html! {
            p.lead.wrong[found < rows.len()] { (found) " of " (that_were_found(rows.len())) "." }
            @for (at, row) in rows.iter().enumerate() {
                // A bug has one row for each check, and the later rows get a suffix: `K2-2`.
                @let id = match rows[..at].iter().filter(|other| other.name == row.name).count() {
                    0 => row.name.clone(),
                    before => format!("{}-{}", row.name, before + 1),
                };
                h2 id=(id) { (row.name) ": " (row.title) }
                p { "Breaks: " (row.breaks) "." }
                p.wrong[!row.found] { @if row.found { "Found: " } @else { "Not found: " } (row.message.trim()) }
                pre { (row.diff) }
                (self.figure(&id, row.drawing.as_ref(), row.diagram.as_deref())?)
            }
        };
        self.write_page("Biglock: planted bugs", body)
    }

    /// Writes a report that shows the diagram of one passing execution, for `--draw`.
    ///
    /// # Errors
    /// If a file cannot be written.
    pub fn execution(&self, name: &str, drawing: &Diagram) -> Result<(), String> {
        let body = self.figure(name, Some(drawing), Some(&drawing.text()))?;
        self.write_page(&format!("Biglock: {name}"), body)
    }

    /// The path of the page.
    pub fn page(&self) -> PathBuf {
        self.dir.join("index.html")
    }

    /// The path of the SVG file for the named check or bug.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.svg"))
    }

    /// Renders a failure, which may be an expected one.
    fn failure(&self, row: &ModelRow, failure: &Failure) -> Result<Html, String> {
        Ok(html! {
            h2 id=(row.name) { (row.name) @if row.passed() { ": broken on purpose" } @else { ": failed" } }
            p { "Property: " (row.property) "." }
            @for line in failure.message.trim().lines() { p.wrong[!row.passed()] { (line) } }
            (self.figure(&row.name, failure.drawing.as_ref(), failure.diagram.as_deref())?)
        })
    }

    /// Writes the SVG file of a diagram. Returns the diagram for the page, with a collapsible text
    /// version, or just the text if there is no drawing.
    fn figure(
        &self,
        name: &str,
        drawing: Option<&Diagram>,
        text: Option<&str>,
    ) -> Result<Html, String> {
        let text = html! { @if let Some(text) = text { pre { (text) } } };
        let Some(drawing) = drawing else {
            return Ok(text);
        };
        self.write(&format!("{name}.svg"), &drawing.svg_file(name))?;
        Ok(html! {
            figure.wide[drawing.is_wide()] {
                div.scroll tabindex="0" role="region" aria-label={ "Diagram of " (name) } { (drawing.svg(name)) }
                figcaption { a href={ (name) ".svg" } { "Diagram as SVG" } }
            }
            details.text { summary { "Diagram as text" } (text) }
        })
    }

    fn write_page(&self, title: &str, body: Html) -> Result<(), String> {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (title) }
                    style {
                        (Html::from_already_escaped_const(include_str!("html/style.css")))
                        (Html::from_already_escaped_const(diagram::STYLE))
                    }
                }
                body { main {
                    h1 { (title) }
                    p.quiet { "Written by " code { (self.command) } "." }
                    (body)
                } }
            }
        };
        self.write("index.html", &(page.into_string() + "\n"))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), String> {
        let path = self.dir.join(name);
        fs::write(&path, text).map_err(|e| format!("cannot write {}: {e}", path.display()))
    }
}

fn read(file: &Path) -> Option<String> {
    fs::read_to_string(file).ok()
}

fn table(rows: &[ModelRow]) -> Html {
    html! {
        div.box { table {
            tr { th { "name" } th { "property" } th.number { "searched" } th { "result" } th.number { "seconds" } }
            @for row in rows { tr {
                td.name { (row.name) }
                td {
                    (row.property)
                    div.quiet { (row.size()) }
                    @for (goal, &times) in &row.goals {
                        div.quiet { span.wrong[times == 0] { (goal) ": " (many(times, "time")) } }
                    }
                }
                td.number { (thousands(row.searched.count())) " " (row.counted_unit()) }
                td.wrong[!row.passed()] { (outcome(row)) }
                td.number { (format!("{:.1}", row.seconds)) }
            } }
        } }
    }
}
