//! Selects the call sites that the models must cover: calls that lock, wait or join through
//! `biglock-lock`, directly or through a wrapper.
//!
//! Without type information, a call is recognised by its name and number of arguments. Doubtful
//! calls are included, because a false match fails the run visibly, whereas a missed site would go
//! unnoticed.

use std::fmt;

use biglock_scanner::{Call, File, Wrapper};

use crate::table::places::Place;

/// Whether `file` belongs to `module` or to one of its submodules.
pub(super) fn is_within(file: &str, module: &str) -> bool {
    let rest = file.strip_prefix(module);
    rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

/// What a thread does at a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Section,
    Wait,
    Join,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Section => "section",
            Kind::Wait => "wait",
            Kind::Join => "join",
        }
    }

    /// Classifies a call to `Monitor` or to the `sync` module by its name and argument count. The
    /// count includes the receiver.
    fn of(name: &str, arguments: usize) -> Option<Kind> {
        match (name, arguments) {
            ("enter", 4..) | ("lock", 1) => Some(Kind::Section),
            ("wait_checked" | "wait_until", 4..) | ("wait" | "wait_soon", 3) => Some(Kind::Wait),
            ("join", 1) => Some(Kind::Join),
            _ => None,
        }
    }
}

/// A call that a model must reach.
#[derive(Debug)]
pub(super) struct Site {
    pub(super) place: Place,
    pub(super) kind: Kind,
    /// The name given to the critical section or wait, or else the name of the enclosing function.
    label: String,
    has_receiver: bool,
    /// The name of the enclosing function.
    function: String,
}

impl Site {
    /// Whether this site belongs to the storage, and can run while another thread uses the storage.
    /// That is so for every site except those that open and load it.
    pub(super) fn needs_storage_race(&self) -> bool {
        let opens = ["open_in", "recover", "load"].contains(&self.function.as_str());
        is_within(&self.place.file, "core/storage/src") && !opens
    }

    /// Whether `place`, a location reported at run time, refers to this site. For a method call,
    /// the columns must be equal. For a call like `Mutex::lock(..)`, `place` may be further left,
    /// because it points at `Mutex` while the site points at `lock`.
    pub(super) fn is_at(&self, place: &Place) -> bool {
        let Place { file, line, column } = &self.place;
        (*line, file) == (place.line, &place.file)
            && (place.column == *column || place.column < *column && !self.has_receiver)
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} {}", self.place, self.kind.name(), self.label)
    }
}

/// Guesses from the file's imports whether `call` is the standard library's `lock` or `join`,
/// rather than Biglock's. If the imports are ambiguous, checks whether the return value is used as
/// a `Result`, which only the standard library's versions return.
fn is_of_std(call: &Call, file: &File) -> bool {
    let items: &[&str] = match call.name.as_str() {
        "lock" => &["sync::Mutex", "io::stdout", "io::stderr"],
        "join" => &[
            "::JoinHandle",
            "::spawn",
            "thread::Builder",
            "thread::scope",
        ],
        _ => return false,
    };
    let names = file.names.iter().map(|name| &name.path);
    let mut names = names.filter(|name| items.iter().any(|item| name.ends_with(item)));
    let is_std = |name: &String| {
        ["std::", "thread::", "io::"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    let names_facade = names
        .clone()
        .any(|name| !is_std(name) && name.contains("sync::"));
    match (names_facade, names.any(is_std)) {
        (true, false) => false,
        (false, true) => true,
        _ => call.is_fallible,
    }
}

fn is_call_of(call: &Call, file: &File, wrapper: &Wrapper) -> bool {
    let is_visible = |scope: &String| is_within(&file.path, scope);
    (call.arguments, &call.name) == (wrapper.arguments, &wrapper.name)
        && (wrapper.is_method || !call.has_receiver)
        && wrapper.scope.as_ref().is_none_or(is_visible)
}

fn kind_of(call: &Call, file: &File, wrappers: &[(&Wrapper, Kind)]) -> Option<Kind> {
    match wrappers
        .iter()
        .find(|(wrapper, _)| is_call_of(call, file, wrapper))
    {
        Some(&(_, kind)) => Some(kind),
        None => Kind::of(&call.name, call.arguments).filter(|_| !is_of_std(call, file)),
    }
}

/// Returns the sites in these files, sorted by source location.
pub(super) fn find(files: &[File]) -> Vec<Site> {
    let tests: Vec<&String> = files.iter().flat_map(|file| &file.test_modules).collect();
    let is_shipped = |file: &&File| !tests.iter().any(|module| is_within(&file.path, module));
    let shipped = files.iter().filter(is_shipped);
    let calls = shipped.flat_map(|file| file.calls.iter().map(move |call| (call, file)));
    let calls: Vec<(&Call, &File)> = calls.collect();

    // Find the wrappers that lock, wait or join. Wrappers can call each other, so iterate to a
    // fixed point.
    let mut wrappers: Vec<(&Wrapper, Kind)> = Vec::new();
    while let Some(new) = calls.iter().find_map(|(call, file)| {
        let is_new = |new: &&Wrapper| wrappers.iter().all(|(known, _)| known != new);
        Some((
            call.wrapper.as_ref().filter(is_new)?,
            kind_of(call, file, &wrappers)?,
        ))
    }) {
        wrappers.push(new);
    }

    let site = |&(call, file): &(&Call, &File)| {
        let kind = kind_of(call, file, &wrappers)?;
        let function = || format!("in `{}`", call.function);
        let label = call.label.as_ref();
        let mut label = label.map_or_else(function, |text| format!("{text:?}"));
        if let Some(wrapper) = &call.wrapper {
            let is_primitive = Kind::of(&wrapper.name, wrapper.arguments).is_some();
            if is_primitive
                || calls
                    .iter()
                    .any(|(call, file)| is_call_of(call, file, wrapper))
            {
                return None;
            }
            // Normally the wrapper's callers are the sites to cover, but the libraries never call
            // this wrapper. Use the call inside it as the site instead. Otherwise `#[track_caller]`
            // on a public function would exempt its critical sections from coverage.
            label += " (it has no shipped caller: remove `#[track_caller]`)";
        }
        let (file, (line, column)) = (file.path.clone(), call.position);
        Some(Site {
            place: Place { file, line, column },
            kind,
            label,
            has_receiver: call.has_receiver,
            function: call.function.clone(),
        })
    };
    let mut sites: Vec<Site> = calls.iter().filter_map(site).collect();
    sites.sort_by(|a, b| a.place.cmp(&b.place));
    sites
}
