use super::*;

fn advice(code: String) -> Result<(), String> {
    let source = Source::new(code.leak());
    source.check_threads_and_sleeps()?;
    source.check_channels()?;
    source.unchecked().pop().map_or(Ok(()), Err)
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
fn the_sleep_of_the_node_gets_no_advice() {
    let code = "impl A { fn sleep(&self) { self.sleep(o, d); Self::sleep(self, o, d); } }";
    assert_eq!(advice(code.into()), Ok(()));
}

#[test]
fn each_section_that_has_not_run_is_found() {
    let source = Source::new(
        r#"impl A { fn a() { self.step(outside, "same", |s| wait(s, "a wait", |_| b())); }
        fn b() { self.monitor
            .enter(&mut Outside::claim("thread"), "same", body); }
        fn c() { self.helper(outside, "third", move |_| ()); self.propose(outside, "line"); } }"#,
    );
    let left = |entered: &[_]| {
        let sections = source.sections_without(&entered.iter().copied().collect());
        Vec::from_iter(sections.iter().map(|it| it.function))
    };
    assert_eq!(left(&[]), ["a", "b", "c"]);
    assert_eq!(left(&[(1, "same")]), ["b", "c"]);
    assert_eq!(left(&[(3, "same"), (99, "third")]), ["a"]);
    assert!(source.is_called("b") && source.is_called("next_line") && !source.is_called("c"));
}
