//! Finds the operations in a user's source that a check does not search completely. Loom has no
//! hook to detect them at run time, so this module scans the source for their names.
//!
//! - **Unseen types.** Loom never switches threads at a lock or an atomic of std. The scan goes by
//!   the type's name, which must appear somewhere however the type is imported. A name is exempt
//!   only if its path, or an earlier import in the same file, begins with `loom` or `biglock`.
//! - **Missed orders.** For its own atomics and a few other operations, loom skips some
//!   interleavings but still reports a complete search. Biglock's lock offers none of them, so only
//!   packages that use loom directly are affected. Such packages often re-export loom's types, so
//!   if any file uses loom, the scan reports matching names in all files. Only names qualified with
//!   `std` or `core` are exempt.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use biglock_scanner::Name;

const ATOMIC: &str =
    "uses atomics, of which loom misses some orders: keep the value in a `Monitor`";
const TRY_LOCK: &str = "uses `try_lock` or a similar call, and loom misses some orders in which \
    that call fails: use a `Monitor`";
const YIELD: &str = "yields or spins, and loom skips the orders in which that thread continues at \
    once: use `wait_until`";

/// What the checks of a package cannot search completely.
pub struct BlindSpots {
    /// If the package uses a lock or an atomic that loom cannot see, the clause that limits each
    /// sentence of the verdict. It names the first use.
    pub unseen: Option<String>,
    /// One warning for each kind of operation of which loom misses some orders, with the location
    /// of its first use.
    pub missed_orders: Vec<String>,
}

/// Scans the Rust files under `directories`, in this order.
pub fn find(directories: &[&str]) -> BlindSpots {
    let mut scan = Scan::default();
    let files = |directory| biglock_scanner::files(Path::new(directory), &["rs"]);
    for path in directories.iter().flat_map(files).flatten() {
        scan.file(&path, &fs::read_to_string(&path).unwrap_or_default());
    }
    let clause = |place| format!(", for Biglock's locks only ({place})");
    BlindSpots {
        missed_orders: scan.limits(),
        unseen: scan.unseen.map(clause),
    }
}

fn is_lock_or_atomic(name: &str) -> bool {
    match name.strip_prefix("Atomic") {
        Some("Bool" | "Ptr" | "Isize" | "Usize") => true,
        Some(rest) => rest
            .strip_prefix(['I', 'U'])
            .is_some_and(|bits| bits.parse::<u8>().is_ok()),
        None => matches!(name, "Mutex" | "RwLock" | "Condvar" | "Barrier"),
    }
}

fn reason(name: &str) -> Option<&'static str> {
    match name {
        // Match the module rather than types like `AtomicU64`, because the module's path shows
        // whether the atomics come from loom or from std.
        "atomic" => Some(ATOMIC),
        "try_lock" | "try_read" | "try_write" | "try_recv" => Some(TRY_LOCK),
        "yield_now" | "spin_loop" | "spin_loop_hint" => Some(YIELD),
        _ => None,
    }
}

#[derive(Default)]
struct Scan {
    uses_loom: bool,
    /// Maps each warning to the first `file:line` that triggered it.
    places: BTreeMap<&'static str, String>,
    /// The first use of a lock or atomic that is not loom's or Biglock's.
    unseen: Option<String>,
}

impl Scan {
    fn file(&mut self, file: &Path, code: &str) {
        let names = biglock_scanner::names(code);
        let is_renamed = |[name, next]: &[Name; 2]| name.path == "loom" && next.word() == "as";
        self.uses_loom |= names.array_windows().any(is_renamed);
        // The locks and atomics that this file has taken from loom or Biglock.
        let mut seen_types = BTreeSet::new();
        for name in &names {
            self.uses_loom |= name.path.starts_with("loom::");
            let (root, word) = (name.root(), name.word());
            let place = || format!("{}:{}", file.display(), name.line);
            if let Some(reason) = reason(word).filter(|_| !matches!(root, "std" | "core")) {
                self.places.entry(reason).or_insert_with(place);
            }
            if is_lock_or_atomic(word) {
                if matches!(root, "loom" | "biglock") {
                    seen_types.insert(word);
                } else if root != word || !seen_types.contains(word) {
                    self.unseen
                        .get_or_insert_with(|| format!("{} uses `{word}`", place()));
                }
            }
        }
    }

    fn limits(&self) -> Vec<String> {
        let places = self.places.iter().filter(|_| self.uses_loom);
        places
            .map(|(reason, place)| format!("{place} {reason}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_or_an_atomic_of_std_is_found_however_it_is_imported() {
        for (code, expected) in [
            ("use std::sync::{Arc, Mutex};", Some("Mutex")),
            ("use std::sync; struct A(sync::RwLock<u8>);", Some("RwLock")),
            ("use std::sync::*; Condvar::new()", Some("Condvar")),
            ("use core::sync::atomic::AtomicU8 as A;", Some("AtomicU8")),
            ("use loom::sync::Mutex; std::sync::Mutex", Some("Mutex")),
            ("use loom::sync::{Arc, Mutex}; Mutex::new(0)", None),
            ("use biglock::lock::sync::Mutex; Mutex::new(0)", None),
            (
                "use std::sync::Arc; AtomicUpdate(\"Mutex\") // RwLock",
                None,
            ),
        ] {
            let mut scan = Scan::default();
            scan.file(Path::new("a.rs"), code);
            let expected = expected.map(|name| format!("a.rs:1 uses `{name}`"));
            assert_eq!(scan.unseen, expected, "{code}");
        }
    }

    #[test]
    fn only_operations_that_may_be_those_of_loom_are_found() {
        for (code, expected) in [
            ("use loom::sync::atomic::AtomicU64;", Some(ATOMIC)),
            ("use ::loom::{sync::{Arc, atomic::*}};", Some(ATOMIC)),
            ("use {std::fmt, loom::sync::atomic as a};", Some(ATOMIC)),
            ("use loom as l; use l::sync::atomic;", Some(ATOMIC)),
            ("use loom::sync; use crate::sync::atomic;", Some(ATOMIC)),
            (
                "fn f(m: loom::sync::Mutex) { m.try_lock() }",
                Some(TRY_LOCK),
            ),
            ("use loom::*; std::mem::drop(m.try_read())", Some(TRY_LOCK)),
            ("use loom::thread; thread::yield_now()", Some(YIELD)),
            ("loom::hint::spin_loop()", Some(YIELD)),
            ("use loom::sync::Mutex; \"try_lock\" // atomic", None),
            ("use loom::thread; use std::{sync::{Arc, atomic}};", None),
            ("use loom::thread; use ::core::sync::atomic;", None),
            ("#[cfg(loom)] m.try_lock(); thread::yield_now()", None),
            ("use biglock_verify::loom::world; m.try_lock()", None),
        ] {
            let mut scan = Scan::default();
            scan.file(Path::new("a.rs"), code);
            let expected = Vec::from_iter(expected.map(|reason| format!("a.rs:1 {reason}")));
            assert_eq!(scan.limits(), expected, "{code}");
        }
    }
}
