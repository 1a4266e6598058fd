//! Words that the code may not use in a part of `core/`, with the reasons. They name parts of the
//! standard library or of the same package, which no manifest can withhold. Each rule also runs on
//! an example that breaks it, so that every rule is known to detect something.

use crate::source::{code_of, library_sources, names};

/// Words that the code may not use in a part of `core/`.
struct Rule {
    /// The words, or paths such as `a::b`.
    words: &'static [&'static str],
    /// Where the rule applies: how the paths begin.
    within: &'static str,
    /// Parts of the paths in which the words are allowed.
    except: &'static [&'static str],
    why: &'static str,
    /// Code that breaks the rule.
    bad: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        words: &[
            "Mutex", "RwLock", "Condvar", "OnceLock", "LazyLock", "atomic",
        ],
        within: "core/raft/",
        except: &[],
        why: "the protocol is plain data: other parts decide who shares it, and with which lock",
        bad: "use std::sync::Mutex;",
    },
    Rule {
        words: &["sync", "Arc", "Rc"],
        within: "core/raft/",
        except: &["entries.rs"],
        why: "the protocol is plain data: only entries are shared, because they never change",
        bad: "use std::sync::Arc;",
    },
    Rule {
        words: &["thread", "spawn", "mpsc"],
        within: "core/raft/",
        except: &[],
        why: "the protocol runs under the lock and in the simulator, so it must not wait",
        bad: "std::thread::yield_now();",
    },
    Rule {
        words: &["net", "fs", "io", "env", "process", "println", "eprintln"],
        within: "core/raft/",
        except: &[],
        why: "input and output may block",
        bad: "use std::{fs, fmt};",
    },
    Rule {
        words: &["RandomState"],
        within: "core/raft/",
        except: &[],
        why: "randomness is an input, so that a seed repeats a run",
        bad: "let extra = RandomState::new().hash_one(0);",
    },
    Rule {
        words: &["parking_lot", "loom", "biglock_loom"],
        within: "core/",
        except: &["lock/src/sync"],
        why: "the shipped code is the checked code: only the facade differs",
        bad: "#[cfg(biglock_loom)] use loom::thread;",
    },
    Rule {
        words: &["park", "park_timeout", "yield_now"],
        within: "core/",
        // It spins for a moment before a thread sleeps on a condition variable. The checked
        // build makes its condition variable from parked threads.
        except: &["lock/src/spin.rs", "lock/src/sync"],
        why: "threads wait for an event or a deadline, on a condition variable of the one lock",
        bad: "std::thread::park();",
    },
    Rule {
        words: &["try_lock"],
        within: "core/",
        // The lock of a directory, against a second process. No thread waits for it.
        except: &["storage/src/disk/file_lock"],
        why: "an attempt to lock adds a second path, which no model checks",
        bad: "if let Some(state) = self.state.try_lock() {}",
    },
    Rule {
        words: &["Instant", "SystemTime"],
        within: "core/",
        except: &["lock/src/clock.rs"],
        why: "only one file reads the clock",
        bad: "let age = std::time::Instant::elapsed(&start);",
    },
    Rule {
        words: &["bincode"],
        within: "core/",
        except: &["base/src/codec.rs"],
        why: "one file defines the format of stored and sent data, so that bincode can be replaced",
        bad: "use bincode::serde::encode_to_vec;",
    },
    Rule {
        words: &["async", "await"],
        within: "core/",
        except: &[],
        why: "the library uses threads",
        bad: "async fn receive() {}",
    },
    Rule {
        words: &[
            "crate::backup",
            "crate::contract",
            "crate::kv",
            "crate::typed",
        ],
        within: "core/src/node",
        except: &[],
        why: "these parts are built on the node, which can be read without them",
        bad: "use crate::kv::KvStore;",
    },
    Rule {
        words: &["Node", "NodeState", "NodeThreads"],
        within: "core/src/transport",
        except: &[],
        why: "a transport reaches its node only through the inbox",
        bad: "use crate::Node;",
    },
];

/// The violations in a source file with this path, one sentence each.
fn broken(path: &str, source: &str) -> Vec<String> {
    let code = code_of(source);
    let mut sentences = Vec::new();
    for Rule {
        words,
        within,
        except,
        why,
        ..
    } in RULES
    {
        if !path.starts_with(within) || except.iter().any(|part| path.contains(part)) {
            continue;
        }
        for word in words.iter().filter(|word| names(&code, word)) {
            let line = 1 + code.lines().take_while(|line| !names(line, word)).count();
            sentences.push(format!("{path}:{line} uses {word}: {why}"));
        }
    }
    sentences
}

#[test]
fn the_source_follows_every_rule() {
    let library: Vec<_> = library_sources().collect();
    for Rule { within, except, .. } in RULES {
        for part in except.iter().chain([within]) {
            let exists = library.iter().any(|(path, _)| path.contains(part));
            assert!(exists, "a rule names {part}, which does not exist");
        }
    }
    let broken = library
        .iter()
        .flat_map(|(path, source)| broken(path, source));
    let broken: Vec<String> = broken.collect();
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

/// Each rule detects its bad example, and ignores comments, strings and allowed files.
#[test]
fn every_rule_can_fail() {
    for rule in RULES {
        let is_found = |path: &str, source: &str| {
            let found = broken(path, source);
            found.iter().any(|sentence| sentence.ends_with(rule.why))
        };
        let (path, source) = (rule.within, rule.bad);
        assert!(is_found(path, source), "{source}");
        for part in rule.except {
            assert!(!is_found(&format!("{path}{part}"), source), "{part}");
        }
        let comment = format!("//! {source}\nlet text = \"{source}\";");
        assert!(
            !is_found(path, &comment),
            "comments and strings are no code"
        );
    }
}

#[test]
fn every_word_of_every_rule_is_found() {
    for rule in RULES {
        for word in rule.words {
            let found = broken(rule.within, &format!("fn f() {{}}\nuse x::{word};"));
            let place = format!("{}:2 uses {word}: ", rule.within);
            let is_found = found.iter().any(|sentence| sentence.starts_with(&place));
            assert!(is_found, "{word}: {found:?}");
        }
    }
}
