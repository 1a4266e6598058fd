//! Keys and values that begin with a dash: which are accepted as data.

use crate::cluster::Cluster;
use crate::process::biglock;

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

/// For each word and place: `.` is accepted, `R` is refused, and `H` prints the help.
const TABLE: [(&str, &str); 13] = [
    ("f", "......... .. . ... .. ..R"),
    ("-", "......... .. . ... .. ..R"),
    ("-1", "......... .. . ... .. .RR"),
    ("-2.5", "......... .. . ... .. .RR"),
    ("-h", "RRHRRHRRH R. R ... .. RRH"),
    ("-hello", "RRRRRRRRR R. R ... .. RRR"),
    ("-f", "RRRRRRRRR R. R ... .. RRR"),
    ("-f=x", "RRRRRRRRR R. R ... .. RRR"),
    ("-1=x", "RRRRRRRRR R. R ... .. RRR"),
    ("-la", "RRRRRRRRR R. R ... .. RRR"),
    ("--f", "RRRRRRRRR R. R ... .. RRR"),
    ("-json", "RRRRRRRRR R. R ... .. RRR"),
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
        (Some(2), _) => 'R',
        _ => '?',
    }
}

#[test]
fn a_mistyped_flag_is_never_taken_as_data() {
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
fn data_that_asks_for_the_help_is_no_success() {
    for word in ["-h", "--help"] {
        for place in [
            "put k W",
            "append W v",
            "cas k W",
            "get W",
            "delete W",
            "list W",
        ] {
            let place = place.replacen(' ', " --servers=127.0.0.1:1 ", 1);
            assert_eq!(outcome(word, &place), 'R', "{word} in {place}");
        }
        assert_eq!(outcome(word, "put W"), 'H');
    }
}

#[test]
fn data_that_begins_with_a_dash_is_stored_unchanged() {
    let cluster = Cluster::start(1);
    cluster.run(&["put", "-1", "-2.5"]).succeeded();
    assert_eq!(cluster.run(&["get", "-1"]).stdout, "-2.5\n");
    assert_eq!(cluster.run(&["list", "--after", "--json"]).stdout, "-1\n");
}
