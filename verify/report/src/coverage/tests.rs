use std::panic::Location;

use super::*;

fn coverage(files: &[(&str, &str)]) -> Coverage {
    let file =
        |(name, text): &(&str, &str)| File::parse(&format!("core/src/{name}"), text).unwrap();
    Coverage::of(&Vec::from_iter(files.iter().map(file)))
}

/// Asserts that the scanner finds a site of the right kind on each line that ends with
/// `// section`, `// wait` or `// join`, and on no other line.
#[track_caller]
fn assert_sites(files: &[(&str, &str)]) {
    let mut expected = BTreeSet::new();
    for (name, text) in files {
        for (line, text) in (1..).zip(text.lines()) {
            if let Some((_, kind @ ("section" | "wait" | "join"))) = text.split_once("// ") {
                expected.insert((format!("core/src/{name}:{line}"), kind));
            }
        }
    }
    let found = coverage(files).sites.into_iter();
    let found = found.map(|(site, _)| (site.place.to_string(), site.kind.name()));
    assert_eq!(found.collect::<BTreeSet<_>>(), expected);
}

fn model(name: &str, level: &str) -> ModelRow {
    ModelRow::new(name, level, "it holds", "2 threads".into())
}

fn place(file: &str, line: usize, column: usize) -> Place {
    let file = file.into();
    Place { file, line, column }
}

#[test]
fn finds_every_form_of_call() {
    let source = r#"
        /// m.enter(o, "in a comment", f)
        fn enter(a: A, b: B, c: C, d: D) {
            self.monitor()
                .enter(o, "a", |s| { // section
                    s.wait_checked(A, "b", |state, now| x); // wait
                    s.wait_until::<Map<A, B>>(A, what, look,) // wait
                });
            Monitor::<S>::enter(&m, o, name, f); // section
            assert!(m.enter(o, "c", |s| s.a < s.b)); // section
            info!(a = %m.enter(o, "d", f)); // section
            any!(=> f($a).lock()); // section
            changed.wait(&mut guard, None); // wait
            changed.wait_soon(&mut guard, f::<A, B>()); // wait
            cell.lock().take(); // section
            thread.join(); // join
            threads.map(JoinHandle::join); // join
            (iter.enter(node), span.enter(), names.join(", "), reply.wait(o), "m.lock()");
        }"#;
    assert_sites(&[("a.rs", source)]);
}

#[test]
fn skips_tests_and_nothing_else() {
    let source = "
        #[cfg(test)] mod fakes;
        #[cfg(all(test, unix))] mod tests { fn f() { m.lock(); } }
        #[cfg(test)] impl<A, B> T<A, B> { fn f() { m.lock(); } }
        #[track_caller] #[cfg(test)] fn f() -> Result<A, B> { m.lock(); }
        #[cfg(not(test))] fn g() { m.lock(); } // section
        #[cfg(any(test, unix))] fn f() { m.lock(); } // section
        fn f() { S { #[cfg(test)] a: 1, b: m.lock() } } // section
        fn f() { g(); }";
    assert_sites(&[
        ("a.rs", source),
        ("a/fakes.rs", "fn f() { m.lock(); }"),
        ("a/fakes/disk.rs", "fn f() { m.lock(); }"),
        ("a/fakes_not.rs", "fn f() { m.lock(); } // section"),
    ]);
}

#[test]
fn callers_of_wrappers_are_the_sites() {
    let source = r#"
        #[track_caller]
        fn outer(s: &S) { s.with(|a, b| ()) }
        #[track_caller]
        pub(super) fn with<F: Fn(A) -> B>(&self, f: Map<A, F>) {
            self.0.enter(o, "a", |s|
                s.wait_checked(A, "in a closure", f)) // wait
        }
        #[track_caller]
        fn unrelated() {}
        #[track_caller]
        pub fn only_for_users() { m.lock(); } // section
        fn f() {
            outer(s); // section
            (s.outer(), s.with(a, b), unrelated());
        }"#;
    assert_sites(&[
        ("disk/a.rs", source),
        ("disk/b.rs", "fn f() { outer(s);\n s.with(g) } // section"),
        ("node.rs", "fn f() { KEY.with(g) }"),
    ]);
}

#[test]
fn locks_and_threads_of_std_are_no_sites() {
    let std = "use std::{sync::{Arc, Mutex}, thread::JoinHandle}; fn f() { m.lock(); t.join(); }";
    let facade = "use super::sync::Mutex; fn f() { option.lock().unwrap(); } // section";
    let both = "use std::sync::Mutex; use crate::lock::sync::{self, spawn};
        fn f(a: sync::Mutex<A>) {
            a.lock(); // section
            b.lock().unwrap_or_else(g);
            t.join(); // join
        }";
    assert_sites(&[("a.rs", std), ("b.rs", facade), ("c.rs", both)]);
}

#[test]
fn sites_are_where_the_compiler_reports_them() {
    struct Lock;
    impl Lock {
        #[track_caller]
        fn lock(&self) -> Place {
            let caller = Place::from(Location::caller());
            place("core/src/a.rs", caller.line, caller.column)
        }
    }
    #[track_caller]
    fn wrapped() -> [Place; 2] {
        let in_closure = || Lock.lock();
        [Lock.lock(), in_closure()]
    }
    macro_rules! locked {
        () => {
            Lock.lock()
        };
    }
    let mut reached = vec![("ä", Lock.lock()).1, Lock::lock(&Lock)];
    reached.push(locked!());
    reached.extend(wrapped());
    let mut coverage = coverage(&[("a.rs", include_str!("tests.rs"))]);
    coverage.add(&model("m", "threads"), &reached);
    let row = coverage.row(true);
    assert!(row.passed() && row.sizes.starts_with("5 of 5 "), "{row:?}");
}

#[test]
fn an_unreached_site_fails_a_whole_run() {
    let source = "fn f() { m.enter(o, \"vote\", |s| s.wait_checked(A, \"votes\", f)) }";
    let mut coverage = coverage(&[("a.rs", source)]);
    let [section, wait] = [12, 35].map(|column| [place("core/src/a.rs", 1, column)]);
    coverage.add(&model("votes-3", "threads"), &section);
    coverage.add(&model("course-bank", "course"), &wait);
    assert!(coverage.row(false).passed());
    let message = coverage.row(true).failure.unwrap().message;
    assert!(message.contains("1 place:\n    core/src/a.rs:1: wait \"votes\"\nAdd"));
    assert!(coverage.listing().contains("\"vote\"\n    votes-3\n"));
    coverage.add(&model("votes-5", "threads"), &wait);
    assert!(coverage.row(true).passed());
}

#[test]
fn a_site_of_the_storage_needs_a_race_unless_it_opens_the_storage() {
    const FILE: &str = "core/storage/src/a.rs";
    let source = "fn open_in() { m.lock() }\nfn load()    { m.lock() }\nfn write()   { m.lock() }";
    let mut coverage = Coverage::of(&[File::parse(FILE, source).unwrap()]);
    let sites = [1, 2, 3].map(|line| place(FILE, line, 18));
    coverage.add(&model("storage-workloads", "threads"), &sites);
    assert!(coverage.row(false).passed());
    let message = coverage.row(true).failure.unwrap().message;
    let expected = format!("No race of the storage reaches 1 place:\n    {FILE}:3");
    assert!(message.starts_with(&expected), "{message}");
    coverage.add(&model("storage-races-log", "threads"), &sites[2..]);
    assert!(coverage.row(true).passed());
}

#[test]
fn a_reached_place_that_is_no_site_fails() {
    let mut coverage = coverage(&[("a.rs", "fn f() { hidden(); m.lock() }")]);
    coverage.add(&model("m", "threads"), &[place("verify/src/a.rs", 1, 1)]);
    assert!(coverage.row(false).passed());
    coverage.add(&model("m", "threads"), &[place("core/src/a.rs", 1, 1)]);
    let message = coverage.row(false).failure.unwrap().message;
    assert!(message.contains("scanner") && message.contains("core/src/a.rs:1"));
}

#[test]
fn only_public_methods_with_a_receiver_are_listed() {
    let methods = public_methods(&crate::tests::root(), "Node").unwrap();
    assert!(methods.contains("propose") && methods.contains("shutdown"));
    assert!(!methods.contains("start") && !methods.contains("drop"));
}
