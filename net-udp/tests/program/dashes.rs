//! Keys and values that begin with a dash: which are accepted, and which cause a warning.

use crate::cluster::Cluster;
use crate::process::{Ended, biglock};

/// The places of a word `W` in a command.
const PLACES: [&str; 20] = [
    // As a key or a value.
    "put W v",
    "put k W",
    "get W",
    "append W v",
    "append k W",
    "delete W",
    "cas W v",
    "cas k W",
    "list W",
    // After a flag.
    "cas k v --expect W",
    "list --after W",
    // Before `--`.
    "put W -- v",
    // After it.
    "put -- W v",
    "put k -- W",
    "list -- W",
    // After `=`.
    "cas k v --expect=W",
    "list --after=W",
    // As something else.
    "put k --value-file W",
    "get k --key-file W",
    "transfer W",
];

/// For each word and place: `.` is accepted, `w` is accepted with a warning, `R` is refused, and
/// `H` prints the help. Apart from the warnings, this is what release 0.3.3 does.
const TABLE: [(&str, &str); 20] = [
    ("-f", "wwwwwwwww ww w ... .. .RR"),
    ("-V", "wwwwwwwww ww w ... .. .RR"),
    ("-é", "wwwwwwwww ww w ... .. .RR"),
    ("-f=x", "wwwwwwwww ww w ... .. .RR"),
    ("-f=", "wwwwwwwww ww w ... .. .RR"),
    ("-h=x", "wwwwwwwww ww w ... .. .RH"),
    ("-h", "HHHHHHHHH ww H ... .. RRH"),
    ("f", "......... .. . ... .. ..R"),
    ("-", "......... .. . ... .. ..R"),
    ("-1", "......... .. . ... .. .RR"),
    ("-1=x", "......... .. . ... .. .RR"),
    ("-=x", "......... .. . ... .. .RR"),
    ("-la", "......... .. . ... .. .RR"),
    ("-la=x", "......... .. . ... .. .RR"),
    ("-f x", "......... .. . ... .. .RR"),
    ("---f", "......... .. . ... .. .RR"),
    ("--f", "RRRRRRRRR R. R ... .. RRR"),
    ("-json", "RRRRRRRRR R. R ... .. .RR"),
    ("-timeout-ms=5", "RRRRRRRRR R. R ... .. .RR"),
    ("--value-fle=x", "RRRRRRRRR R. R ... .. RRR"),
];

/// Without `--servers`, a command fails with status 1 after its arguments were accepted.
fn outcome(word: &str, place: &str) -> char {
    let args = Vec::from_iter(place.split(' ').map(|part| part.replace('W', word)));
    let output = biglock(&[]).args(args).output().expect("it starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    let lines = Vec::from_iter(stderr.lines());
    match (output.status.code(), &lines[..]) {
        (Some(0), []) => 'H',
        (Some(1), [_]) => '.',
        (Some(1), [first, _]) if first.contains("warning") && first.contains("`--`") => 'w',
        (Some(2), _) => 'R',
        _ => '?',
    }
}

#[test]
fn only_a_key_or_value_like_a_short_flag_causes_a_warning() {
    let mut wrong = Vec::new();
    for (word, row) in TABLE {
        let found = String::from_iter(PLACES.map(|place| outcome(word, place)));
        if found != row.replace(' ', "") {
            wrong.push(format!("{word}: {found} instead of {row}"));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn a_word_with_a_warning_stays_data() {
    let cluster = Cluster::start(1);
    let warned = |args: &[&str], words: &[&str]| -> Ended {
        let ended = cluster.run(args);
        ended.exited_with(0, words);
        assert_eq!(ended.stderr.lines().count(), words.len(), "{ended:?}");
        ended
    };
    let put = warned(&["put", "-k", "-p=secret"], &["\"-k\"", "\"-p=...\""]);
    assert!(!put.stderr.contains("secret"), "{put:?}");
    assert_eq!(
        warned(&["get", "-k", "--json"], &["\"-k\""]).stdout,
        "{\"key\":\"-k\",\"value\":\"-p=secret\"}\n"
    );
    assert_eq!(warned(&["list", "-k"], &["\"-k\""]).stdout, "-k\n");
}
