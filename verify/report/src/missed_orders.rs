//! Warns about operations in a user's source that loom does not search completely. For atomics and
//! a few other operations, loom skips some interleavings but still reports a complete search. Loom
//! has no hook to detect these operations at run time, so this module scans the source for their
//! names.
//!
//! Biglock's lock offers none of these operations, so only packages that use loom directly are
//! affected. Such packages often re-export loom's types, so a file can use them without mentioning
//! loom. If any file uses loom, the scan therefore reports matching names in all files. Only names
//! qualified with `std` or `core` are exempt.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use proc_macro2::{TokenStream, TokenTree};

const ATOMIC: &str =
    "uses atomics, of which loom misses some orders: keep the value in a `Monitor`";
const TRY_LOCK: &str = "uses `try_lock` or a similar call, and loom misses some orders in which \
    that call fails: use a `Monitor`";
const YIELD: &str = "yields or spins, and loom skips the orders in which that thread continues at \
    once: use `wait_until`";

/// Scans the Rust files under `directories`. Returns one warning for each kind of operation that
/// loom does not search completely, with the location of its first use.
pub fn find(directories: &[&str]) -> Vec<String> {
    let mut scan = Scan::default();
    for directory in directories {
        scan.directory(Path::new(directory));
    }
    scan.limits()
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
}

impl Scan {
    fn directory(&mut self, directory: &Path) {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
        paths.sort();
        for path in paths {
            // A link to a directory could form a cycle.
            if path.is_dir() && !path.is_symlink() {
                self.directory(&path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let code = fs::read_to_string(&path).unwrap_or_default();
                self.tokens(&path, code.parse().unwrap_or_default(), None);
            }
        }
    }

    /// Scans `tokens` recursively. Inside the braces of an import such as `a::{b, c}`, `outer_root`
    /// is the first segment of the enclosing path, here `a`.
    fn tokens(&mut self, file: &Path, tokens: TokenStream, outer_root: Option<&str>) {
        // The first segment of the current path, and the number of colons seen since its last
        // segment.
        let (mut root, mut colons) = (String::new(), 0);
        for token in tokens {
            let continues_path = colons == 2 && !matches!(&root[..], "" | "use");
            self.uses_loom |= root == "loom" && continues_path;
            match token {
                TokenTree::Punct(sign) if sign.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Ident(word) => {
                    let name = word.to_string();
                    self.uses_loom |= root == "loom" && name == "as";
                    if !continues_path {
                        root = outer_root.unwrap_or(&name).into();
                    }
                    if let Some(reason) = reason(&name)
                        && !matches!(&root[..], "std" | "core")
                    {
                        let place = format!("{}:{}", file.display(), word.span().start().line);
                        self.places.entry(reason).or_insert(place);
                    }
                }
                TokenTree::Group(group) => {
                    self.tokens(file, group.stream(), continues_path.then_some(&root));
                    root.clear();
                }
                _ => root.clear(),
            }
            colons = 0;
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
            scan.tokens(Path::new("a.rs"), code.parse().unwrap(), None);
            let expected = Vec::from_iter(expected.map(|reason| format!("a.rs:1 {reason}")));
            assert_eq!(scan.limits(), expected, "{code}");
        }
    }
}
