//! Words that the code may not use in a part of `core/`, with the reasons. They name parts of the
//! standard library or of the same package, which no manifest can withhold.

use biglock_scanner::{Name, names};

use crate::source::{LIBRARY, text_of};

/// Words that the code may not use in a part of `core/`.
struct Rule {
    /// The words, or paths such as `a::b`.
    words: &'static [&'static str],
    /// Where the rule applies: how the paths begin.
    within: &'static str,
    /// Parts of the paths in which the words are allowed.
    except: &'static [&'static str],
    why: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        words: &[
            "Mutex", "RwLock", "Condvar", "OnceLock", "LazyLock", "atomic",
        ],
        within: "core/raft/",
        except: &[],
        why: "the protocol is plain data: other parts decide who shares it, and with which lock",
    },
    Rule {
        words: &["sync", "Arc", "Rc"],
        within: "core/raft/",
        except: &["entries.rs"],
        why: "the protocol is plain data: only entries are shared, because they never change",
    },
    Rule {
        words: &["thread", "spawn", "mpsc"],
        within: "core/raft/",
        except: &[],
        why: "the protocol runs under the lock and in the simulator, so it must not wait",
    },
    Rule {
        words: &["net", "fs", "io", "env", "process", "println", "eprintln"],
        within: "core/raft/",
        except: &[],
        why: "input and output may block",
    },
    Rule {
        words: &["RandomState"],
        within: "core/raft/",
        except: &[],
        why: "randomness is an input, so that a seed repeats a run",
    },
    Rule {
        words: &["parking_lot", "loom", "biglock_loom"],
        within: "core/",
        except: &["lock/src/sync"],
        why: "the shipped code is the checked code: only the facade differs",
    },
    Rule {
        words: &["park", "park_timeout", "yield_now"],
        within: "core/",
        // It spins for a moment before a thread sleeps on a condition variable. The checked
        // build makes its condition variable from parked threads.
        except: &["lock/src/spin.rs", "lock/src/sync"],
        why: "threads wait for an event or a deadline, on a condition variable of the one lock",
    },
    Rule {
        words: &["try_lock"],
        within: "core/",
        // The lock of a directory, against a second process. No thread waits for it.
        except: &["storage/src/disk/file_lock"],
        why: "an attempt to lock adds a second path, which no model checks",
    },
    Rule {
        words: &["Instant", "SystemTime"],
        within: "core/",
        except: &["lock/src/clock.rs"],
        why: "only one file reads the clock",
    },
    Rule {
        words: &["bincode"],
        within: "core/",
        except: &["base/src/codec.rs"],
        why: "one file defines the format of stored and sent data, so that bincode can be replaced",
    },
    Rule {
        words: &["async", "await"],
        within: "core/",
        except: &[],
        why: "the library uses threads",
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
    },
    Rule {
        words: &["Node", "NodeState", "NodeThreads"],
        within: "core/src/transport",
        except: &[],
        why: "a transport reaches its node only through the inbox",
    },
];

/// The violations in a source file with this path, one sentence each.
fn broken(path: &str, source: &str) -> Vec<String> {
    let names = names(source);
    let mut sentences = Vec::new();
    for rule in RULES.iter().filter(|rule| path.starts_with(rule.within)) {
        let is_forbidden = |name: &&Name| {
            let is_listed = rule.words.contains(&name.word()) || rule.words.contains(&&*name.path);
            is_listed && !rule.except.iter().any(|part| path.contains(part))
        };
        for name in names.iter().filter(is_forbidden) {
            sentences.push(format!(
                "{path}:{} uses {}: {}",
                name.line, name.path, rule.why
            ));
        }
    }
    sentences
}

#[test]
fn the_source_follows_every_rule() {
    for Rule { within, except, .. } in RULES {
        for part in except.iter().chain([within]) {
            let exists = LIBRARY.iter().any(|file| file.path.contains(part));
            assert!(exists, "a rule names {part}, which does not exist");
        }
    }
    let broken = LIBRARY
        .iter()
        .flat_map(|file| broken(&file.path, &text_of(&file.path)));
    let broken: Vec<String> = broken.collect();
    assert!(broken.is_empty(), "\n{}\n", broken.join("\n"));
}

#[test]
fn every_word_of_every_rule_is_found_in_code_only() {
    for rule in RULES {
        for word in rule.words {
            let found = broken(
                rule.within,
                &format!("f(\"{word}\"); // {word}\nuse {word};"),
            );
            assert_eq!(
                found,
                [format!("{}:2 uses {word}: {}", rule.within, rule.why)]
            );
        }
    }
}
