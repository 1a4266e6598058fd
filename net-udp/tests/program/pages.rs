//! The commands of the program on the Markdown pages.

use biglock_pages::{Command, Findings, Page};

use crate::process::biglock;

/// Values for the placeholders that the parser would reject.
const SAMPLES: [(&str, &str); 8] = [
    ("ADDR", "127.0.0.1:7001"),
    ("$servers", "1=127.0.0.1:7001"),
    ("BYTES", "1200"),
    ("COMMAND", "status"),
    ("ID", "1"),
    ("MS", "100"),
    ("N", "3"),
    ("TERM", "5"),
];

/// The ways to call the program, each with the subcommand that it implies.
const CALLS: [(&str, Option<&str>); 3] = [
    ("biglock", None),
    ("cargo demo", Some("demo")),
    ("just demo", Some("demo")),
];

/// With a final `--help`, the program parses each argument and runs nothing. It does not report
/// arguments that are missing or that exclude each other.
fn parse(command: &Command) -> Option<Result<(), String>> {
    let (subcommand, arguments) = CALLS
        .iter()
        .find_map(|(call, subcommand)| Some((*subcommand, command.arguments(call, &SAMPLES)?)))?;
    let arguments = arguments.iter().map(String::as_str);
    // After `--`, the flag would be a value.
    let arguments = arguments.take_while(|word| *word != "--");
    let mut words: Vec<&str> = subcommand.into_iter().chain(arguments).collect();
    // The package has the same name: alone, in a manifest, or before one of its test targets.
    if matches!(*words.first()?, "=" | "--test" | "--lib" | "--doc") {
        return None;
    }
    // An option that accepts a leading hyphen may take the first as its value.
    words.extend(["--help", "--help"]);
    let output = biglock(&words).output().expect("the program starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    // A command with keys or values refuses the flag, but only after parsing the words before it.
    let is_parsed = output.status.success() || stderr.contains("a word asks for the help");
    Some(if is_parsed {
        Ok(())
    } else {
        Err(stderr.into())
    })
}

#[test]
fn the_program_accepts_its_commands_on_the_pages() {
    Findings::of_commands(&biglock_pages::all(), parse).assert_none(30);
    let wrong = "`biglock members move ID=ADDR` `biglock node --config` `biglock --version`\n\
                 `biglock absent`\n\
                 `biglock members absent`\n\
                 `biglock get --server $servers fruit`\n\
                 `biglock get fruit apple`\n\
                 `cargo demo --nodes 2`\n\
                 ```sh\n\
                 biglock node --id 1 --listen 7001\n\
                 biglock node --config\n\
                 ```";
    Findings::of_commands(&[Page::parse("example", wrong)], parse).assert_faults(&[
        (2, "absent"),
        (3, "absent"),
        (4, "'--server'"),
        (5, "'apple'"),
        (6, "'2'"),
        (8, "'7001'"),
        (9, "value is required"),
    ]);
}
