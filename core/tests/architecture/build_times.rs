//! What keeps the builds quick.

use crate::source::{code_of, library_sources, names, root, text_of};

/// The lines that let other packages compile a function of the protocol in the checked build.
fn inlined_lines(source: &str) -> Vec<usize> {
    let allowed = [
        "#[cfg_attr(not(debug_assertions), inline)]",
        "#[inline(never)]",
        "#[doc(inline)]",
    ];
    let code = code_of(source);
    let is_wrong = |line: &str| names(line, "inline") && !allowed.contains(&line.trim());
    let lines = (1..).zip(code.lines()).filter(|(_, line)| is_wrong(line));
    lines.map(|(number, _)| number).collect()
}

/// An edit that only moves an inlined function to another line compiles all its callers again. For
/// `cargo verify`, that takes minutes instead of seconds.
#[test]
fn the_checked_build_inlines_no_function_of_the_protocol() {
    let protocol = library_sources().filter(|(path, _)| path.starts_with("core/raft/"));
    let protocol: Vec<(String, String)> = protocol.collect();
    assert!(!protocol.is_empty(), "the protocol has moved");
    for (path, source) in protocol {
        let remedy = "write #[cfg_attr(not(debug_assertions), inline)] in these lines";
        assert_eq!(inlined_lines(&source), [0; 0], "{path}: {remedy}");
    }
    let manifest = text_of(&root().join("Cargo.toml"));
    let (_, rest) = manifest.split_once("[profile.verify]").expect("a profile");
    let (profile, _) = rest.split_once("\n[").expect("a further table");
    assert!(profile.contains("\ndebug-assertions = true"));
}

#[test]
fn each_form_of_inlining_is_found() {
    let source = "#[inline]\n#[inline(always)]\n#[cfg_attr(unix, inline)]\n// #[inline]\n\
        #[cfg_attr(not(debug_assertions), inline)]\n#[inline(never)]";
    assert_eq!(inlined_lines(source), [1, 2, 3]);
}
