//! Words that the code may not use in a part of `core/src`, with the reasons. Each rule also runs
//! on an example that breaks it, so that every rule is known to detect something.

use crate::source::{code_of, names, sources};

/// Words that the code may not use in a part of `core/src`.
struct Rule {
    /// The words, or paths such as `a::b`.
    words: &'static [&'static str],
    /// Where the rule applies: the start of a path in `core/src`.
    within: &'static str,
    /// The files in which the words are allowed.
    except: &'static [&'static str],
    why: &'static str,
    /// A file, and code that breaks the rule there.
    bad: (&'static str, &'static str),
}

const RULES: &[Rule] = &[
    Rule {
        words: &[
            "Mutex", "RwLock", "Condvar", "OnceLock", "LazyLock", "atomic",
        ],
        within: "raft",
        except: &[],
        why: "the protocol is plain data: other parts decide who shares it, and with which lock",
        bad: ("raft/state.rs", "use std::sync::Mutex;"),
    },
    Rule {
        words: &["sync", "Arc", "Rc"],
        within: "raft",
        except: &["raft/log/entries.rs"],
        why: "the protocol is plain data: only entries are shared, because they never change",
        bad: ("raft/state.rs", "use std::sync::Arc;"),
    },
    Rule {
        words: &["thread", "spawn", "mpsc", "async", "await"],
        within: "raft",
        except: &[],
        why: "the same code runs under the lock, in the explorer and in the simulator: it may neither start a thread nor wait",
        bad: ("raft/election.rs", "std::thread::yield_now();"),
    },
    Rule {
        words: &["Instant", "SystemTime", "Clock", "now()"],
        within: "raft",
        except: &[],
        why: "time is an input, so that a test can choose it",
        bad: ("raft/election.rs", "let at = clock.now();"),
    },
    Rule {
        words: &[
            "net",
            "fs",
            "io",
            "env",
            "process",
            "UdpSocket",
            "File",
            "println",
            "eprintln",
            "tracing",
        ],
        within: "raft",
        except: &[],
        why: "input and output may block",
        bad: ("raft/state.rs", "use std::{fs, fmt};"),
    },
    Rule {
        words: &[
            "fastrand",
            "rand",
            "getrandom",
            "RandomState",
            "HashMap",
            "HashSet",
        ],
        within: "raft",
        except: &[],
        why: "randomness is an input, so that a seed repeats a run",
        bad: ("raft/state.rs", "let extra = fastrand::u64(..);"),
    },
    Rule {
        words: &[
            "crate::lock",
            "crate::node",
            "Outside",
            "Monitor",
            "NodeThreads",
            "Node",
        ],
        within: "raft",
        except: &[],
        why: "the protocol depends on no other part: it decides what happens, not when or in which thread",
        bad: ("raft/state.rs", "use crate::lock::Section;"),
    },
    Rule {
        words: &[
            "raft",
            "node",
            "Raft",
            "Term",
            "NodeId",
            "Message",
            "Node",
            "NodeThreads",
            "NodeState",
        ],
        within: "lock",
        except: &[],
        why: "the lock is independent of Raft, and guards any state by the same rules",
        bad: ("lock/monitor.rs", "use crate::raft::Raft;"),
    },
    Rule {
        words: &["parking_lot", "loom", "biglock_loom"],
        within: "",
        except: &[
            "lock/sync.rs",
            "lock/sync/parking.rs",
            "lock/sync/scheduled.rs",
        ],
        why: "the shipped code is the checked code: only the facade differs",
        bad: ("node/threads.rs", "#[cfg(biglock_loom)] use loom::thread;"),
    },
    Rule {
        words: &["notify_one"],
        within: "",
        except: &[],
        why: "use broadcasts: a signal may wake the wrong thread, and is lost then",
        bad: ("lock/sync.rs", "self.0.notify_one();"),
    },
    Rule {
        words: &["unsafe"],
        within: "",
        except: &[],
        why: "no code here needs it",
        bad: ("lock/sync.rs", "unsafe { std::mem::zeroed() }"),
    },
    Rule {
        words: &["sleep", "sleep_ms", "park", "park_timeout", "yield_now"],
        within: "",
        // It spins for a moment before a thread sleeps on a condition variable. The checked
        // build makes its condition variable from parked threads.
        except: &["lock/spin.rs", "lock/sync/parking.rs"],
        why: "threads wait for an event or a deadline, on a condition variable of the one lock",
        bad: ("node/threads.rs", "std::thread::sleep(tick);"),
    },
    Rule {
        words: &["try_lock"],
        within: "",
        // The lock of a folder, against a second process. No thread waits for it.
        except: &["storage/disk/files.rs"],
        why: "an attempt to lock adds a second path, which no model checks",
        bad: (
            "lock/monitor.rs",
            "if let Some(state) = self.state.try_lock() {}",
        ),
    },
    Rule {
        words: &["Instant", "SystemTime"],
        within: "",
        except: &["lock/clock.rs"],
        why: "only one file reads the clock",
        bad: ("node/threads.rs", "let start = std::time::Instant::now();"),
    },
    Rule {
        words: &["bincode"],
        within: "",
        except: &["codec.rs"],
        why: "one file defines the format of stored and sent data, so that bincode can be replaced",
        bad: ("node/work/applier.rs", "use bincode::serde::encode_to_vec;"),
    },
    Rule {
        words: &["async", "await", "todo", "unimplemented"],
        within: "",
        except: &[],
        why: "the library uses threads, and has no unfinished parts",
        bad: ("node/threads.rs", "async fn receive() { todo!() }"),
    },
];

/// The violations in a source file with this path in `core/src`, one sentence each.
fn broken(path: &str, source: &str) -> Vec<String> {
    let code = code_of(source);
    let mut sentences = Vec::new();
    for rule in RULES {
        let inside = path.starts_with(rule.within) && !rule.except.contains(&path);
        for word in rule.words.iter().filter(|_| inside) {
            if let Some(line) = code.lines().position(|line| names(line, word)) {
                sentences.push(format!(
                    "core/src/{path}:{} uses {word}: {}",
                    line + 1,
                    rule.why
                ));
            }
        }
    }
    if source.len() > LARGEST {
        sentences.push(format!(
            "core/src/{path} has {} bytes: split it",
            source.len()
        ));
    }
    sentences
}

/// The largest allowed size of a file, in bytes.
const LARGEST: usize = 24_000;

#[test]
fn the_source_follows_every_rule() {
    let sources = sources();
    assert!(sources.len() > 10 && sources.iter().any(|(path, _)| path == "raft/state.rs"));
    let broken: Vec<String> = sources
        .iter()
        .flat_map(|(path, source)| broken(path, source))
        .collect();
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

/// Each rule detects its bad example, and ignores comments, strings and allowed files.
#[test]
fn every_rule_can_fail() {
    for rule in RULES {
        let (path, source) = rule.bad;
        let found = broken(path, source);
        assert!(
            found.iter().any(|sentence| sentence.ends_with(rule.why)),
            "{source}: {found:?}"
        );
        for path in rule.except {
            let found = broken(path, source);
            assert!(
                !found.iter().any(|sentence| sentence.ends_with(rule.why)),
                "{path}: {found:?}"
            );
        }
        let comment = format!("//! {source}\nlet text = \"{source}\";");
        assert_eq!(
            broken(path, &comment),
            [""; 0],
            "a comment and a string are no code"
        );
    }
}

#[test]
fn every_word_of_every_rule_is_found() {
    for rule in RULES {
        for word in rule.words {
            let (path, source) = (rule.bad.0, format!("fn f() {{}}\nuse x::{word};"));
            let found = broken(path, &source);
            let place = format!("core/src/{path}:2 uses {word}: ");
            assert!(
                found.iter().any(|sentence| sentence.starts_with(&place)),
                "{word}: {found:?}"
            );
        }
    }
}

#[test]
fn a_file_that_is_too_large_is_found() {
    assert_eq!(broken("lib.rs", &"\n".repeat(LARGEST)), [""; 0]);
    let found = broken("lib.rs", &"\n".repeat(LARGEST + 1));
    assert_eq!(found, ["core/src/lib.rs has 24001 bytes: split it"]);
}
