//! Keeps command lines from earlier releases working: the `goals` target, and filters that name
//! openraft 0.9.

/// The notice that is printed when a user runs the retired `goals` target.
pub const GOALS: &str = "The target `goals` is retired: running `cargo bench --bench raft_rs`.";

/// The notice that is printed when a benchmark filter names openraft 0.9.
pub const OPENRAFT: &str = "openraft 0.9 is retired from these benchmarks: running openraft 0.10.";

/// The ways in which a benchmark filter, which is a regular expression, may spell version 0.9.
const VERSIONS: [&str; 3] = ["0.9", r"0\.9", "0.(9|10)"];

/// Some criterion options can have `0.9` in their value, as in `--confidence-level 0.9`. Such a
/// value must not be mistaken for a benchmark filter. These suffixes identify those options.
const OPTIONS: [&str; 7] = [
    "-b",
    "-s",
    "-baseline",
    "-lenient",
    "-level",
    "-threshold",
    "-time",
];

/// If the command line has a benchmark filter that names openraft 0.9, returns that filter with the
/// version replaced by 0.10.
pub fn filter(command_line: &[String]) -> Option<String> {
    command_line.windows(2).find_map(|pair| {
        let (before, word) = (&pair[0], &pair[1]);
        let version = VERSIONS.iter().find(|version| word.contains(*version))?;
        let is_value = word.starts_with('-') || OPTIONS.iter().any(|end| before.ends_with(end));
        (!is_value).then(|| word.replace(version, "0.10"))
    })
}

#[test]
fn only_a_filter_for_the_retired_version_is_replaced() {
    for (line, replaced) in [
        ("bench,openraft 0.9", Some("openraft 0.10")),
        (r"bench,--quick,0\.9,--bench", Some("0.10")),
        (
            "bench,calls/openraft 0.9/64",
            Some("calls/openraft 0.10/64"),
        ),
        ("bench,openraft 0.9|raft-rs", Some("openraft 0.10|raft-rs")),
        ("bench,openraft 0.(9|10)", Some("openraft 0.10")),
        ("bench,threads/openraft", None),
        ("bench,openraft 0.10", None),
        ("bench,--confidence-level,0.9", None),
        ("bench,--confidence-level=0.9,raft-rs 0.7", None),
        ("bench,--save-baseline,openraft 0.9,UDP", None),
    ] {
        let words: Vec<String> = line.split(',').map(String::from).collect();
        assert_eq!(filter(&words).as_deref(), replaced, "{line}");
    }
}
