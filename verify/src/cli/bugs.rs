//! Plants bugs and prints the results.

use biglock_verify_report::catalogue::{self, Bug, Changes, Check, StoredDiagram};
use biglock_verify_report::diagram::Diagram;
use biglock_verify_report::options::Options;
use biglock_verify_report::report::{BugRow, ModelRow, bug_table, layout, many, that_were_found};
use biglock_verify_report::workers::{cores, spread_in_order};

use crate::bugs::plant::SourceCopy;
use crate::bugs::queue::{Queue, worker_count};

use super::context::{print_list, print_report, root, typed};
use super::jobs::JOBS;
use super::partition::Partition;

/// Returns the bugs that the name filter selects.
fn select(options: &Options) -> Result<Vec<Bug>, String> {
    let all = catalogue::read(root())?;
    let listed = options.filter.as_deref().and_then(|ids| listed(ids, &all));
    let wanted = |bug: &&Bug| match &listed {
        Some(ids) => ids.contains(&bug.id.as_str()),
        None => options.want_bug(&bug.id, &bug.title),
    };
    let bugs: Vec<Bug> = all.iter().filter(wanted).cloned().collect();
    if bugs.is_empty() {
        // Collect candidates for the suggestions in the error message: all bug IDs and, unless
        // `--exact` was given, the words of the bugs' titles.
        let words = all
            .iter()
            .flat_map(|bug| bug.title.split(|c: char| !c.is_alphanumeric() && c != '-'));
        let words = words.filter(|_| !options.exact);
        let ids = all.iter().map(|bug| bug.id.as_str());
        let why = options.nothing(&ids.chain(words).collect::<Vec<_>>());
        return Err(format!(
            "no bug{why} `cargo verify bugs --list` lists all bugs."
        ));
    }
    let ids: Vec<&str> = bugs.iter().map(|bug| bug.id.as_str()).collect();
    options.note_exact_name(&ids);
    Ok(bugs)
}

/// Splits a filter such as `K2,B1` into bug IDs. Returns `None` unless it is a list of known IDs.
fn listed<'a>(filter: &str, all: &'a [Bug]) -> Option<Vec<&'a str>> {
    let ids = || all.iter().map(|bug| bug.id.as_str());
    let find = |id: &str| ids().find(|known| known.eq_ignore_ascii_case(id.trim()));
    filter
        .contains(',')
        .then(|| filter.split(',').map(find).collect())?
}

pub(super) fn run(
    options: &Options,
    also: bool,
    changed: Option<String>,
    part: Option<Partition>,
) -> Result<bool, String> {
    let mut bugs = select(options)?;
    let is_named = options.filter.is_some() && bugs.len() == 1;
    if let Some(revision) = &changed {
        let (changes, selected) = (Changes::since(root(), revision)?, bugs.len());
        bugs.retain(|bug| changes.concern(bug, also));
        let all = many(selected as u64, "planted bug");
        let concern = match (bugs.len(), selected) {
            (0, 1) => "do not affect this planted bug".into(),
            (_, 1) => "affect this planted bug".into(),
            (0, _) => format!("affect none of {all}"),
            (count, _) => format!("affect {count} of {all}"),
        };
        print_note(options, &format!("The changes since {revision} {concern}."));
    }
    if let Some(part) = part {
        let selected = bugs.len();
        bugs.retain(|bug| part.has(&bug.id));
        let all = many(selected as u64, "planted bug");
        print_note(options, &format!("{part} has {} of {all}.", bugs.len()));
    }
    if options.list {
        list(&bugs);
        return Ok(true);
    }
    let report = options.begin_report(&typed())?;
    let at_once = worker_count(options.jobs, cores()).min(bugs.len());
    let copies: Vec<SourceCopy> = (0..at_once)
        .map(|slot| SourceCopy::new(root(), slot, blank))
        .collect::<Result<_, _>>()
        .map_err(|e| format!("cannot copy the source to target/bugs: {e}"))?;
    if !bugs.is_empty() {
        eprintln!("Compiling each bug in target/bugs. The first build there takes minutes.");
    }
    let names: Vec<&str> = bugs.iter().map(|bug| bug.id.as_str()).collect();
    let job = |slot: usize, at: usize, progress: &dyn Fn(u64)| {
        let (copy, bug) = (&copies[slot], &bugs[at]);
        let stores = options.bless && bug.is_of_course(root());
        let shows = options.show || report.is_some() && bug.picture.is_none();
        let mut rows = match (also, stores || shows) {
            (true, _) => copy.run_all(bug, progress),
            (false, true) => copy.run_with_picture(bug, progress),
            (false, false) => vec![copy.run_cheapest(bug, progress)],
        };
        let diagram = best_diagram(bug, &rows);
        // A second check may have run only to draw a diagram. Leave it out of the results unless
        // something failed.
        if !also && rows.iter().all(BugRow::passed) {
            rows.truncate(1);
        }
        let blessed = match &diagram {
            Some(diagram) if stores => bug.bless(diagram),
            _ if options.bless && !stores => bug.remove_diagram(),
            _ => Ok(()),
        };
        let blessed = blessed.map_err(|e| format!("{}: {e}", bug.page.display()));
        (rows, blessed.map(|()| diagram))
    };
    let finished = |(rows, _): &(Vec<BugRow>, _)| {
        let line = |row: &BugRow| {
            let found = row.outcome();
            format!(
                "{:4} {found:8} {:6.1} s  {}",
                row.name, row.seconds, row.check
            )
        };
        rows.iter().map(line).collect::<Vec<_>>().join("\n")
    };
    let queue = Queue::new(&bugs);
    let next = |slot| queue.next(slot);
    let planted = spread_in_order(&names, at_once, "executions", next, job, finished);
    let (mut pages, mut rows, mut reported) = (Vec::new(), Vec::new(), Vec::new());
    let draws = options.show || is_named && !also;
    for (bug, (own_rows, diagram)) in bugs.iter().zip(planted) {
        let diagram = diagram?;
        if draws {
            for row in own_rows.iter().filter(|row| row.passed()) {
                print_diagram(bug, row);
            }
            let by_other = diagram
                .as_ref()
                .filter(|diagram| !also && diagram.by != bug.check);
            if let Some(StoredDiagram {
                by,
                drawing: Some(drawing),
                ..
            }) = by_other
            {
                layout::print(&format!(
                    "\n{}, drawn by {by}, which also finds it:\n",
                    bug.id
                ));
                layout::print_unwrapped(&drawing.screen_text_without_repeat());
            }
        }
        // In the report, a check without a diagram borrows that of another check.
        let drawing = bug.picture.clone().or(diagram).and_then(|it| it.drawing);
        reported.extend(own_rows.iter().filter(|row| row.finds).map(|row| BugRow {
            drawing: row.drawing.clone().or(drawing.clone()),
            ..row.clone()
        }));
        pages.extend(own_rows.iter().map(|_| bug));
        rows.extend(own_rows);
    }
    if !rows.is_empty() {
        print_results(&rows, draws);
    }
    if options.bless && !bugs.iter().all(|bug| bug.is_of_course(root())) {
        layout::print("Diagrams are stored only for the course's bugs; --show prints the others.");
    }
    let passed = rows.iter().all(BugRow::passed);
    options.write_json(&rows)?;
    if let Some(report) = &report {
        report.bugs(&reported)?;
        print_report(report, []);
    }
    for (bug, row) in pages.iter().zip(&rows).filter(|(_, row)| !row.passed()) {
        print_failure(bug, row, also);
    }
    Ok(passed)
}

fn print_note(options: &Options, note: &str) {
    // With `--list`, keep stdout free of everything but the list.
    if options.list {
        eprintln!("{}", layout::wrap(note))
    } else {
        layout::print(note)
    }
}

/// Prints the results table and the totals. A failure message that is printed elsewhere, in a
/// diagram or by `print_failure`, is not repeated in the table.
fn print_results(rows: &[BugRow], has_diagrams: bool) {
    let mut table = rows.to_vec();
    for row in &mut table {
        // Keep the message of a test even if diagrams are printed. It holds only the test's name
        // and seed, so it does not duplicate the failure output.
        let is_of_test = matches!(&row.level[..], "test" | "simulation");
        if !row.passed() || has_diagrams && row.diagram.is_some() && !is_of_test {
            row.message.clone_from(&row.check);
        }
    }
    println!("{}", bug_table(&table));
    let (find, blind): (Vec<&BugRow>, Vec<&BugRow>) = rows.iter().partition(|row| row.finds);
    let found = find.iter().filter(|row| row.found).count();
    println!("{found} of {}.", that_were_found(find.len()));
    if !blind.is_empty() {
        let unseen = blind.iter().filter(|row| row.passed()).count();
        println!(
            "{unseen} of {} found nothing, as expected.",
            many(blind.len() as u64, "other check")
        );
    }
}

fn print_diagram(bug: &Bug, row: &BugRow) {
    let fitted = row
        .drawing
        .as_ref()
        .map(Diagram::screen_text_without_repeat);
    if let Some(diagram) = fitted.as_ref().or(row.diagram.as_ref()) {
        layout::print(&format!("\n{}: {}\n", bug.id, bug.title));
        layout::print_unwrapped(diagram);
    }
}

/// Explains a result that contradicts the bug's page, and how to reproduce it.
fn print_failure(bug: &Bug, row: &BugRow, also: bool) {
    print_diagram(bug, row);
    let (id, check) = (&bug.id, &row.check);
    let message = match row.drawing {
        Some(_) if row.finds => format!("{check} fails for another reason, as drawn above"),
        Some(_) => "see the diagram above".into(),
        None => row.message.trim().into(),
    };
    layout::print(&if row.finds {
        format!("\n{id} was not found: {message}")
    } else {
        format!(
            "\n{id}: {check} found it, but the bug's page says that this check misses it: \
            {message}"
        )
    });
    let also = if also { " --also" } else { "" };
    layout::print(&format!(
        "To repeat it:\n    cargo verify bugs {id} --exact{also}"
    ));
}

/// Returns an empty result row for the named model, lesson, comparison or exploration.
fn blank(name: &str) -> Option<ModelRow> {
    let job = JOBS.iter().find(|job| job.row.name == name)?;
    Some(job.row.clone())
}

fn list(bugs: &[Bug]) {
    let line = |bug: &Bug| layout::list_item(&bug.id, 4, &format!("{}: {}", bug.title, bug.check));
    print_list(bugs.iter().map(line));
}

/// Picks the diagram to store for `bug`, taking it from the cheapest check that drew a diagram. If
/// no check did, falls back to the text output of `bug.check`. Returns `None` if `bug.check` did
/// not find the bug.
fn best_diagram(bug: &Bug, rows: &[BugRow]) -> Option<StoredDiagram> {
    let shown = bug.checks().filter_map(|by| {
        let row = rows.iter().find(|row| row.check == by.to_string())?;
        Some((by, row)).filter(|(_, row)| row.found)
    });
    let shown: Vec<(&Check, &BugRow)> = shown.collect();
    let first = shown.first().filter(|(by, _)| **by == bug.check)?;
    let drawn = shown.iter().find(|(_, row)| row.drawing.is_some());
    let (by, row) = *drawn.unwrap_or(first);
    Some(StoredDiagram {
        by: by.clone(),
        text: row.diagram.clone()?,
        drawing: row.drawing.clone(),
    })
}
