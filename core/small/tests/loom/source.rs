//! What only the text of `small_raft.rs` shows: sections that have not run, and calls that loom
//! cannot search. This goes by names, after undoing renamed imports, and includes the other files
//! that `small_raft.rs` loads.

mod files;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeSet;
use std::path::Path;

pub use self::files::tokens_of_crate;
pub use self::tokens::{Token, tokens_of};

const SLEEP: &str = "sleeps on the real clock, which the tests cannot control.\n\
    Call `self.sleep(outside, duration)?` instead. That does not compile inside a critical \
    section,\n\
    because a thread must not sleep while it holds the lock (rule 4).";

const THREAD: &str = "starts a std thread, which loom cannot schedule.\n\
    Add a long-running thread to `SmallNode::THREADS` instead. A request needs no thread, \
    because\n\
    `send` does not wait for a reply. To try one thread per request, edit tests/loom/lecture.rs.";

const CLOCK: &str = "reads the real clock, which the tests cannot control.\n\
    Call `state.now()` in a critical section instead.";

const OTHER_DATA: &str = "shares data outside the node's lock. Loom does not vary the order\n\
    of those accesses. Keep the data in `State` instead (rule 1).";

const CHANNEL: &str = "uses a channel or a `Condvar` of std, which the tests cannot see.\n\
    Keep the data in `State` instead, such as a `VecDeque` for a channel. To wait for it, copy\n\
    the function `wait`, and let the copy pass the whole `State` to its condition.\n\
    The tests check the lines that `next_line` returns.";

const ATOMIC: &str = "uses an atomic. Loom misses some orders of its own atomics,\n\
    and does not see those of std. Keep the value under the lock instead (rule 1).";

const TRY_LOCK: &str = "uses `try_lock` or a similar call. Loom misses some orders\n\
    in which such a call fails. Use the blocking call instead.";

const YIELD: &str = "yields or spins. Loom skips the orders in which that thread\n\
    continues at once. Delete the call, or wait for a condition instead.";

/// Returns the reason and the remedy if loom misses some orders of the type or function with this
/// name. Loom still reports such a search as complete.
pub fn missed_orders(name: &str) -> Option<&'static str> {
    match name {
        "try_lock" | "try_read" | "try_write" | "try_recv" => Some(TRY_LOCK),
        "yield_now" | "spin_loop" | "spin_loop_hint" => Some(YIELD),
        _ => {
            let kind = name.strip_prefix("Atomic")?;
            let bits = kind.strip_prefix(['I', 'U']);
            let is_integer = bits.is_some_and(|it| it == "size" || it.parse::<u8>().is_ok());
            (is_integer || matches!(kind, "Bool" | "Ptr")).then_some(ATOMIC)
        }
    }
}

/// The line and the name of each section that has run.
pub type Entered = BTreeSet<(u32, &'static str)>;

/// A critical section in the text.
#[derive(Clone, Copy)]
pub struct Section {
    /// Its name.
    pub name: &'static str,
    /// The file that contains it.
    pub file: &'static str,
    /// The line of its call of `step` or `enter`.
    pub line: u32,
    /// The function that contains it.
    pub function: &'static str,
}

/// The code of a small Raft.
pub struct Source {
    all: Vec<Token>,
    /// The part without the imports, the demo and `Udp`, which do not run under loom.
    node: Vec<Token>,
}

impl Source {
    /// The code under test.
    ///
    /// # Errors
    /// Why the tests can give no verdict on this code, and what to change.
    pub fn of_node() -> Result<Source, String> {
        let directory = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
        let code = include_str!("../../small_raft.rs");
        Source::new(tokens_of_crate(directory, "small_raft.rs", code, &[])?)
    }

    fn new(all: Vec<Token>) -> Result<Source, String> {
        let (mut node, mut functions) = (Vec::new(), Vec::new());
        for item in items_of(&all) {
            let head = &item[..position(item, "{").unwrap_or(item.len())];
            if ["use", "Udp", "test"].iter().any(|word| has(head, word)) {
                continue;
            }
            match position(head, "fn").and_then(|at| head.get(at + 1)) {
                Some(name) if name.text != "(" => functions.push((name.text, item)),
                _ => node.extend_from_slice(item),
            }
        }
        // A free function belongs to the node if the node names it.
        while let Some(at) = functions.iter().position(|(name, _)| has(&node, name)) {
            node.extend_from_slice(functions.swap_remove(at).1);
        }
        find_unsupported(&node, &all).map_or(Ok(Source { all, node }), Err)
    }

    /// The calls of `step` and `enter` whose second argument is a literal name, and such calls of
    /// other functions with a closure after that name.
    pub fn sections(&self) -> Vec<Section> {
        let (mut sections, mut function) = (Vec::new(), "");
        // For each open parenthesis: the token before it, and the commas since.
        let mut calls: Vec<(Token, u32)> = Vec::new();
        for row in self.all.windows(4) {
            match (row[1].text, calls.last_mut()) {
                ("(", _) => calls.push((row[0], 0)),
                (")", _) => drop(calls.pop()),
                (",", Some((_, commas))) => *commas += 1,
                ("fn", _) if row[2].text != "(" => function = row[2].text,
                (text, Some((callee, 1))) if text.starts_with('"') => {
                    let has_closure = row[2].text == "," && matches!(row[3].text, "|" | "move");
                    let is_wait = callee.text.contains("wait");
                    if matches!(callee.text, "step" | "enter") || has_closure && !is_wait {
                        sections.push(Section {
                            name: text.trim_matches('"'),
                            file: callee.file,
                            line: callee.line,
                            function,
                        });
                    }
                }
                _ => {}
            }
        }
        sections
    }

    /// The sections that have not run. Lines tell those of the same name apart, unless a helper has
    /// reported another line than that of the name.
    pub fn sections_without(&self, entered: &Entered) -> Vec<Section> {
        let sections = self.sections();
        let mut left = sections.clone();
        for &(line, name) in entered {
            let is_exact = sections.iter().any(|it| it.name == name && it.line == line);
            left.retain(|it| it.name != name || is_exact && it.line != line);
        }
        left
    }

    /// Whether the node or the tests name this function, apart from its definition.
    pub fn is_called(&self, function: &str) -> bool {
        let is_use = |row: &[Token]| row[0].text != "fn" && row[1].text == function;
        self.node.windows(2).any(is_use)
            || include_str!("support/node.rs").contains(&format!(".{function}("))
    }
}

/// Returns the first place in `node` that loom cannot judge, with advice. The imports are in `all`.
fn find_unsupported(node: &[Token], all: &[Token]) -> Option<String> {
    let renames = Vec::from_iter(all.windows(3).filter(|row| row[1].text == "as"));
    node.windows(4).find_map(|row| {
        // Two modules may use one name for different imports, so try every meaning.
        let mut names = vec![row[2].text];
        for _ in &renames {
            for rename in &renames {
                if names.contains(&rename[2].text) && !names.contains(&rename[0].text) {
                    names.push(rename[0].text);
                }
            }
        }
        let advice = |name| advice([row[0].text, row[1].text, name, row[3].text]);
        names.into_iter().find_map(advice).map(|it| row[2].says(it))
    })
}

/// The advice for four tokens in a row, if the third is something that loom cannot judge.
fn advice(words: [&str; 4]) -> Option<&'static str> {
    match words {
        [_, "." | "fn", "sleep", _] | ["Self" | "SmallNode", "::", "sleep", _] => None,
        [.., "sleep" | "park_timeout", "("] => Some(SLEEP),
        [.., "spawn" | "spawn_scoped" | "park", "("] => Some(THREAD),
        [.., "mpsc" | "Condvar", _] | [.., "Sender" | "SyncSender" | "Receiver", "<"] => {
            Some(CHANNEL)
        }
        [.., "Instant" | "SystemTime", "::"] => Some(CLOCK),
        [.., "Mutex" | "RwLock" | "Barrier" | "Once" | "OnceLock", _] => Some(OTHER_DATA),
        [.., name, _] => missed_orders(name),
    }
}

/// Splits a file into its imports, types, `impl` blocks and free functions.
fn items_of(tokens: &[Token]) -> impl Iterator<Item = &[Token]> {
    let mut depth = 0;
    tokens.split_inclusive(move |token| {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        depth == 0 && matches!(token.text, ";" | "}")
    })
}

fn position(tokens: &[Token], word: &str) -> Option<usize> {
    tokens.iter().position(|token| token.text == word)
}

fn has(tokens: &[Token], word: &str) -> bool {
    position(tokens, word).is_some()
}
