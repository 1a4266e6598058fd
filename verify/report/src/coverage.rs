//! Checks that every critical section and wait in the libraries is reached by at least one model.
//!
//! `biglock-scanner` lists the calls in the source, and `sites` selects those that lock, wait or
//! join. These are the *sites*. The models report the source locations that they reach.
//! The check also fails if a model reports a location that the scanner missed. A site in the
//! storage must be reached by one of its generated races, unless it only opens the storage.
//!
//! The sites are the calls of `Monitor::enter`, `wait_checked` and `wait_until`, and of `lock`,
//! `wait`, `wait_soon` and `join` in `core/lock/src/sync.rs`. A macro or `#[track_caller]` function
//! that contains such calls is a *wrapper*, and each call of the wrapper counts as one site
//! instead. The scanner has no type information, so a wrapper's name must be unique in its scope.

mod sites;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use biglock_scanner::File;

use self::sites::{Kind, Site, is_within};
use crate::output::layout::{indented, wrap};
use crate::output::words::many;
use crate::table::ModelRow;
use crate::table::places::Place;

/// The source directories of the released libraries.
const SHIPPED: [&str; 6] = [
    "core/src",
    "core/base/src",
    "core/lock/src",
    "core/raft/src",
    "core/storage/src",
    "net-udp/src",
];

/// Modules that need no coverage:
/// - the `biglock` binary;
/// - the wrapper around parking_lot and loom, which reports its callers' locations, not its own;
/// - the helper threads of the conformance tests, which wait in real time and run no node.
const EXCLUDED: [&str; 5] = [
    "net-udp/src/bin",
    "core/lock/src/sync",
    "core/src/contract/late_drop",
    "core/src/contract/paused",
    "core/src/contract/transport/load",
];

const PROPERTY: &str = "a model reaches every critical section and wait of the shipped source";

const UNREACHED: &str = "Add or extend a model in verify/models/src/models, so that one of its \
    threads runs this code; the set-up does not count, and a wait must sleep and wake. \
    `cargo verify NAME --coverage` lists what a model reaches.";

/// The names of the models that race every pair of storage operations begin with this.
const STORAGE_RACES: &str = "storage-races-";

const UNRACED: &str = "Add an operation or a state in verify/models/src/models/storage/races, so \
    that this code runs while another thread uses the storage.";

const UNKNOWN: &str = "If the source changed after it was compiled, run again. Otherwise add \
    this form of call to verify/report/src/coverage/sites.rs.";

fn is_shipped(file: &str) -> bool {
    let has = |module: &&str| is_within(file, module);
    file.ends_with(".rs") && SHIPPED.iter().any(has) && !EXCLUDED.iter().any(has)
}

/// Scans the library source files under `dir` that contain the text `wanted`.
fn scan_dir(root: &Path, dir: &str, wanted: &str) -> Result<Vec<File>, String> {
    let unreadable = |e| format!("cannot read {}: {e}", root.join(dir).display());
    let mut files = Vec::new();
    for path in biglock_scanner::files(&root.join(dir), &["rs"]).map_err(unreadable)? {
        let name = path
            .strip_prefix(root)
            .unwrap_or(&path)
            .to_string_lossy()
            .replace('\\', "/");
        let text = fs::read_to_string(&path).map_err(unreadable)?;
        if is_shipped(&name) && text.contains(wanted) {
            files.push(File::parse(&name, &text)?);
        }
    }
    Ok(files)
}

/// Returns the public methods of the type `name`, by scanning `core/src` in the checkout at `root`.
///
/// # Errors
/// If a file cannot be read, or is not Rust.
#[doc(hidden)]
pub fn public_methods(root: &Path, name: &str) -> Result<BTreeSet<String>, String> {
    let files = scan_dir(root, SHIPPED[0], &format!("{name} {{"))?;
    let methods = files.into_iter().flat_map(|file| file.methods);
    let own = methods.filter(|(owner, _)| owner == name);
    Ok(own.map(|(_, method)| method).collect())
}

/// Tracks which models reach each critical section, wait and join (each *site*) in the libraries.
#[derive(Debug)]
pub struct Coverage {
    /// Each site with the names of the models that reached it, sorted by source location.
    sites: Vec<(Site, BTreeSet<String>)>,
    /// Library locations at which a model locked or waited, but where the scanner found no site.
    unknown: BTreeSet<Place>,
}

impl Coverage {
    /// Finds the sites in the checkout at `root`.
    ///
    /// # Errors
    /// If a file cannot be read, or is not Rust.
    pub fn scan(root: &Path) -> Result<Coverage, String> {
        let mut files = Vec::new();
        for dir in SHIPPED {
            files.extend(scan_dir(root, dir, "")?);
        }
        Ok(Coverage::of(&files))
    }

    fn of(files: &[File]) -> Coverage {
        let sites = sites::find(files).into_iter();
        Coverage {
            sites: sites.map(|site| (site, BTreeSet::new())).collect(),
            unknown: BTreeSet::new(),
        }
    }

    /// Records the source locations that a check reached. Only thread models count towards
    /// coverage; other checks, such as the course's lessons, are ignored.
    pub fn add(&mut self, row: &ModelRow, reached: &[Place]) {
        if row.level != "threads" {
            return;
        }
        for place in reached.iter().filter(|place| is_shipped(&place.file)) {
            match self.sites.iter_mut().find(|(site, _)| site.is_at(place)) {
                Some((_, models)) => models.insert(row.name.clone()),
                None => self.unknown.insert(place.clone()),
            };
        }
    }

    /// Returns the result row of the coverage check. An unreached site is a failure only if
    /// `all_ran`, because a subset of the models is not expected to reach every site.
    pub fn row(&self, all_ran: bool) -> ModelRow {
        let mut row = ModelRow::new("coverage", "coverage", PROPERTY, self.counts());
        row.exhausted = true;
        let unreached = self.sites.iter().filter(|(_, by)| all_ran && by.is_empty());
        let unreached: Vec<String> = unreached.map(|(site, _)| site.to_string()).collect();
        let is_race = |model: &String| model.starts_with(STORAGE_RACES);
        let unraced = self.sites.iter().filter(|(site, by)| {
            all_ran && site.needs_storage_race() && !by.is_empty() && !by.iter().any(is_race)
        });
        let unraced: Vec<String> = unraced.map(|(site, _)| site.to_string()).collect();
        let unknown: Vec<String> = self.unknown.iter().map(Place::to_string).collect();
        let mut lines = Vec::new();
        for (heading, places, remedy) in [
            ("No model reaches", unreached, UNREACHED),
            ("No race of the storage reaches", unraced, UNRACED),
            (
                "Models lock or wait where the scanner found nothing, at",
                unknown,
                UNKNOWN,
            ),
        ] {
            if !places.is_empty() {
                lines.push(format!("{heading} {}:", many(places.len() as u64, "place")));
                lines.extend(places.iter().map(|place| format!("    {place}")));
                lines.push(remedy.into());
            }
        }
        if !lines.is_empty() {
            row.fail(lines.join("\n"));
        }
        row
    }

    /// How many sites of each kind are reached.
    fn counts(&self) -> String {
        let count = |kind: Kind| {
            let sites = self.sites.iter().filter(|(site, _)| site.kind == kind);
            let reached = sites.clone().filter(|(_, by)| !by.is_empty()).count();
            format!("{reached} of {}", many(sites.count() as u64, kind.name()))
        };
        [Kind::Section, Kind::Wait, Kind::Join]
            .map(count)
            .join(", ")
    }

    /// Lists each site with the models that reach it, for `--coverage`.
    pub fn listing(&self) -> String {
        let entry = |(site, models): &(Site, BTreeSet<String>)| {
            let models: Vec<&str> = models.iter().map(String::as_str).collect();
            let models = if models.is_empty() {
                "NOT REACHED in this run".into()
            } else {
                models.join(", ")
            };
            format!("{}\n{}\n", wrap(&site.to_string()), indented(&models))
        };
        self.sites.iter().map(entry).collect()
    }
}
