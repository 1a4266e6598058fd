//! Runs the task that the arguments of `cargo verify` name.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;

use super::arguments::{Arguments, Selection, Task};
use super::options::Options;
use super::{audit, bugs, counts, labs, search, worker};
use crate::bugs::catalogue;
use crate::html_report::{Report, Scope};
use crate::loom::stack_reuse::{self, StackReuse};
use crate::report::check_writable::try_to_write;
use crate::report::layout;
use crate::spec::trace::{self, Wrong};

/// Runs the program with the arguments of this process. `stacks` reuses the stacks of loom's
/// threads.
///
/// The exit status is 0 if every check passed, 1 if a check failed, 2 if the arguments were wrong.
pub fn main(stacks: StackReuse) -> ExitCode {
    stack_reuse::provide(stacks);
    let arguments = Arguments::parse();
    if let Some(status) = worker::run(&arguments.worker, arguments.search.fresh_stacks) {
        return status;
    }
    match run(arguments) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(wrong) => {
            eprintln!("{}", layout::wrap(&format!("cargo verify: {wrong}")));
            ExitCode::from(2)
        }
    }
}

fn run(arguments: Arguments) -> Result<bool, String> {
    let flags = arguments.search;
    let (task, options) = arguments.task()?;
    if !options.list {
        try_outputs(&task, &options)?;
    }
    match task {
        Task::Search { selection, by_rule } => search::run(&options, selection, by_rule, flags),
        Task::Bugs { also } => bugs::run(&options, also),
        Task::Redraw => bugs::redraw(&options),
        Task::Labs(seeds) => labs::run(&options, seeds),
        Task::Trace(files) => check_traces(&files),
        Task::Compare { programs, seed } => audit::compare(&options, programs, seed),
        Task::Audit => {
            if !options.list {
                audit::print_rules();
            }
            search::run(&options, Selection::Checkers, false, flags)
        }
    }
}

/// Fails now if this run could not write its results at the end.
fn try_outputs(task: &Task, options: &Options) -> Result<(), String> {
    if let Some(path) = &options.json {
        try_to_write(path)?;
    }
    if !options.bless {
        return Ok(());
    }
    if let Task::Bugs { .. } = task {
        for bug in catalogue::read(root())? {
            try_to_write(&bug.page)?;
            try_to_write(&bug.drawing_file())?;
        }
        return Ok(());
    }
    counts::FILES
        .iter()
        .try_for_each(|path| try_to_write(&root().join(path)))
}

fn check_traces(files: &[PathBuf]) -> Result<bool, String> {
    if let Some(missing) = files.iter().find(|file| !file.is_file()) {
        return Err(format!("no such file: {}", missing.display()));
    }
    match trace::check_files(files) {
        Ok(summary) => layout::print(&summary.to_string()),
        Err(Wrong::Rule(why)) => {
            println!("{why}");
            return Ok(false);
        }
        Err(Wrong::File(why)) => return Err(why),
    }
    Ok(true)
}

/// The checkout from which this program was built.
pub(super) fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// What a report states about this call.
pub(super) fn scope(options: &Options) -> Scope {
    Scope {
        command: typed(),
        filter: options.filter.clone(),
        exact: options.exact,
        golden: counts::FILES[0].into(),
        ..Scope::default()
    }
}

/// The command as the user typed it.
pub(super) fn typed() -> String {
    let words = std::env::args().skip(1);
    words.fold("cargo verify".into(), |all, word| all + " " + &word)
}

/// Prints one line for each item, until the reader of a pipe has closed it.
pub(super) fn print_list(lines: impl Iterator<Item = String>) {
    let mut out = io::stdout().lock();
    for line in lines {
        if writeln!(out, "{line}").is_err() {
            break;
        }
    }
}

pub(super) fn print_report(report: &Report, pictures: impl IntoIterator<Item = String>) {
    for name in pictures {
        println!("Diagram of {name}: {}", report.file(&name).display());
    }
    println!("Report: {}", report.page().display());
}
