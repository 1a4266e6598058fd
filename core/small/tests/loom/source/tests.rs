use super::*;

fn source(code: String) -> Result<Source, String> {
    Source::new(tokens_of("small_raft.rs", code.leak()))
}

fn advice(code: String) -> Result<(), String> {
    source(code).map(drop)
}

#[test]
fn std_gets_advice_in_the_node_and_its_helpers_but_not_in_the_demo() {
    for (call, expected) in [
        ("std::thread::sleep(d)", SLEEP),
        ("sleep(d)", SLEEP),
        ("thread::spawn(f)", THREAD),
        ("thread::scope(|s| s.spawn(f))", THREAD),
        ("Instant::now()", CLOCK),
        ("mpsc::channel()", CHANNEL),
        ("let lines: Sender<u8>", CHANNEL),
        ("Mutex::new(0)", OTHER_DATA),
        ("AtomicBool::new(false)", ATOMIC),
        ("loom::sync::atomic::AtomicU64::new(0)", ATOMIC),
        ("lock.try_lock()", TRY_LOCK),
        ("lock.try_read()", TRY_LOCK),
        ("lock.try_write()", TRY_LOCK),
        ("lines.try_recv()", TRY_LOCK),
        ("thread::yield_now()", YIELD),
        ("hint::spin_loop()", YIELD),
    ] {
        let expected = Err(format!("small_raft.rs:2 {expected}"));
        let f = format!("fn f() {{ g('\"', '{{', \"\\\"\");\n{call}; }}");
        assert_eq!(advice(format!("impl SmallNode {{ {f} }}")), expected);
        let helper = format!("{f} fn main() {{}} fn e() {{ f() }} impl A {{ fn d() {{ e() }} }}");
        assert_eq!(advice(helper), expected);
        assert_eq!(advice(format!("{f} fn main() {{ f() }}")), Ok(()));
        assert_eq!(advice(format!("impl Socket for Udp {{ {f} }}")), Ok(()));
        let quoted = format!("impl A {{ // {call}\n /* {call} */ \"ü {call}\" r#\"\"{call}\"# }}");
        assert_eq!(advice(quoted), Ok(()));
    }
}

#[test]
fn the_form_of_an_import_does_not_matter() {
    for (import, call, expected) in [
        ("std::sync", "sync::RwLock::new(0)", OTHER_DATA),
        ("std::sync::*", "Barrier::new(2)", OTHER_DATA),
        ("std::sync::{Arc, Mutex as A}", "A::new(0)", OTHER_DATA),
        ("{B as A, std::sync::Mutex as B}", "A::new(0)", OTHER_DATA),
        ("std::sync::atomic::AtomicU64 as A", "A::new(0)", ATOMIC),
        ("std::thread::spawn as go", "go(f)", THREAD),
        ("std::thread::yield_now as pause", "pause()", YIELD),
        ("std::time::Instant as A", "A::now()", CLOCK),
    ] {
        let code = format!("use {import}; impl Node {{ fn f() {{\n{call}; }} }}");
        assert_eq!(advice(code), Err(format!("small_raft.rs:2 {expected}")));
        assert_eq!(
            advice(format!("use {import}; fn main() {{ {call}; }}")),
            Ok(())
        );
    }
}

#[test]
fn other_files_are_read() {
    // These are files of this package, and `source.rs` declares the three in `source/`.
    let files = |code, skipped| {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR"));
        let tokens = tokens_of_crate(directory, "root.rs", code, skipped)?;
        let stems = tokens
            .iter()
            .flat_map(|it| Path::new(it.file).file_stem()?.to_str());
        Ok::<_, String>(Vec::from_iter(BTreeSet::from_iter(stems)).join(" "))
    };
    for (code, skipped, expected) in [
        ("mod source;", &[][..], "files root source tests tokens"),
        (
            "mod source;",
            &["source/tests.rs"],
            "files root source tokens",
        ),
        (
            "mod source { mod tokens; } mod wording;",
            &[],
            "root tokens wording",
        ),
        (
            "#[path = \"source/tokens.rs\"] pub mod a;",
            &[],
            "root tokens",
        ),
        (
            "mod source { #[path = \"tokens.rs\"] mod a; }",
            &[],
            "root tokens",
        ),
        ("fn f() { include!(\"wording.rs\"); }", &[], "root wording"),
    ] {
        assert_eq!(files(code, skipped), Ok(expected.into()), "{code}");
    }
    for code in ["mod missing;", "include!(concat!(\"wording\", \".rs\"));"] {
        let error = files(code, &[]).unwrap_err();
        assert!(error.starts_with("root.rs:1 loads a file"), "{error}");
    }
}

#[test]
fn the_sleep_of_the_node_gets_no_advice() {
    let code = "impl A { fn sleep(&self) { self.sleep(o, d); Self::sleep(self, o, d); } }";
    assert_eq!(advice(code.into()), Ok(()));
}

#[test]
fn each_section_that_has_not_run_is_found() {
    let source = source(
        r#"impl A { fn a() { self.step(outside, "same", |s| wait(s, "a wait", |_| b())); }
        fn b() { self.monitor
            .enter(&mut Outside::claim("thread"), "same", body); }
        fn c() { self.helper(outside, "third", move |_| ()); self.propose(outside, "line"); } }"#
            .into(),
    )
    .unwrap();
    let left = |entered: &[_]| {
        let sections = source.sections_without(&entered.iter().copied().collect());
        Vec::from_iter(sections.iter().map(|it| it.function))
    };
    assert_eq!(left(&[]), ["a", "b", "c"]);
    assert_eq!(left(&[(1, "same")]), ["b", "c"]);
    assert_eq!(left(&[(3, "same"), (99, "third")]), ["a"]);
    assert!(source.is_called("b") && source.is_called("next_line") && !source.is_called("c"));
}
