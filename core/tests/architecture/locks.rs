//! The libraries share state only through a `Monitor`. The table "Other locks" in `LOCKING.md` is
//! the one list of exceptions: it names each file, what it may use, and the reason.

use std::collections::BTreeSet;

use biglock_scanner::File;

use crate::source::{LIBRARY, text_of};

/// How the paths of the facade begin, and that of the monitor that is built on it.
const FACADE: [&str; 2] = ["core/lock/src/sync", "core/lock/src/monitor"];

/// The ways to import from the facade.
const FACADE_PATHS: [&str; 3] = ["lock::sync::", "crate::sync::", "super::sync::"];

/// The ways to synchronise that this source uses besides a monitor, without its unit tests.
fn primitives(file: &File) -> BTreeSet<&'static str> {
    let (mut found, mut from_facade) = (BTreeSet::new(), BTreeSet::new());
    // An import precedes the uses of its names.
    for name in &file.names {
        let word = name.word();
        if FACADE_PATHS.iter().any(|path| name.path.contains(path)) {
            from_facade.insert(word);
        }
        let is_checked = from_facade.contains(word) && name.root() != "std";
        found.extend(match word {
            "Mutex" | "Condvar" | "JoinHandles" if is_checked => Some("facade"),
            "Mutex" | "Condvar" | "RwLock" | "Barrier" | "parking_lot" => Some("lock"),
            "Once" | "OnceLock" | "LazyLock" => Some("lock"),
            "mpsc" => Some("channel"),
            "spawn" | "scope" | "Builder" if name.path.contains("thread::") => Some("thread"),
            "sleep" | "park" | "park_timeout" | "wait_until" => Some("wait"),
            _ if word.starts_with("crossbeam") => Some("channel"),
            _ if word.starts_with("Atomic") => Some("atomic"),
            _ => None,
        });
    }
    found
}

/// The files and primitives of the table on this page.
fn exceptions(page: &str) -> BTreeSet<(String, &str)> {
    let (_, rest) = page.split_once("\n## Other locks\n").expect("the section");
    let section = rest.lines().take_while(|line| !line.starts_with("## "));
    let mut all = BTreeSet::new();
    for row in section.filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        assert!(!cells[3].is_empty(), "{row} needs a reason");
        let file = cells[1].trim_matches('`');
        all.extend(cells[2].split(", ").map(|kind| (file.to_string(), kind)));
    }
    all
}

#[test]
fn the_libraries_use_no_lock_that_is_not_listed() {
    let mut used = BTreeSet::new();
    for file in LIBRARY.iter() {
        if !FACADE.iter().any(|start| file.path.starts_with(start)) {
            used.extend(
                primitives(file)
                    .iter()
                    .map(|kind| (file.path.clone(), *kind)),
            );
        }
    }
    let page = text_of("core/LOCKING.md");
    let listed = exceptions(&page);
    let new: Vec<_> = used.difference(&listed).collect();
    assert!(
        new.is_empty(),
        "{new:?}: use `Monitor`, `wait_checked` and `lock::sync::spawn`, or give the reason under \
         \"Other locks\" in core/LOCKING.md"
    );
    let gone: Vec<_> = listed.difference(&used).collect();
    assert!(gone.is_empty(), "remove {gone:?} from core/LOCKING.md");
}
