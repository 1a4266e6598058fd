//! Parses the names of the checks that a planted bug's Markdown page lists. A check is a loom
//! model, an explicit-state search, a test or the compiler.

use std::fmt;

/// What finds a bug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    /// The model or exploration of this name.
    Model(String),
    /// The compiler, with an error of this code.
    Compiler(String),
    /// An ordinary test, which fails.
    Test {
        /// Its package.
        package: String,
        /// Its test target.
        target: String,
        /// Its name in that target.
        name: String,
    },
}

impl Check {
    /// Parses a table cell that names a check. Also returns the expected failure message if the
    /// cell has a "which says" clause.
    pub(super) fn parse(words: &str) -> Option<(Check, Option<&str>)> {
        let quoted: Vec<&str> = words.split('`').collect();
        let (check, rest) = match quoted[..] {
            ["the model ", model, ref rest @ ..] => (Check::Model(model.into()), rest),
            ["the compiler, ", error, ref rest @ ..] => {
                let code = error.strip_prefix("error[")?.strip_suffix(']')?;
                (Check::Compiler(code.into()), rest)
            }
            ["the test ", name, " of ", place, ref rest @ ..] => {
                let (package, target) = place.split_once(" --test ")?;
                let test = Check::Test {
                    package: package.into(),
                    target: target.into(),
                    name: name.into(),
                };
                (test, rest)
            }
            _ => return None,
        };
        match rest {
            [", which says ", says, ..] => Some((check, Some(says))),
            _ => Some((check, None)),
        }
    }

    /// Whether a failure of this check prints a counterexample, as the models and the simulator do.
    pub fn draws(&self) -> bool {
        match self {
            // These checks compare two searches, and report a difference without a diagram.
            Check::Model(name) => !name.starts_with("checker-"),
            Check::Compiler(_) => false,
            Check::Test { target, .. } => target == "lab",
        }
    }

    /// The kind of check, as in the table.
    pub fn level(&self) -> &'static str {
        match self {
            Check::Model(name) if name.starts_with("orders-") => "messages",
            Check::Model(_) => "threads",
            Check::Compiler(_) => "compiler",
            Check::Test { target, .. } if target == "lab" => "simulation",
            Check::Test { .. } => "test",
        }
    }

    /// Whether the check draws a diagram that can be stored as data. The simulator prints only
    /// text.
    pub fn is_drawn(&self) -> bool {
        matches!(self, Check::Model(_)) && self.draws()
    }

    /// Formats the check as a bug's page names it.
    pub(super) fn words(&self) -> String {
        match self {
            Check::Model(name) => format!("the model `{name}`"),
            Check::Compiler(code) => format!("the compiler, `error[{code}]`"),
            Check::Test {
                package,
                target,
                name,
            } => format!("the test `{name}` of `{package} --test {target}`"),
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Check::Model(model) => write!(f, "{model}"),
            Check::Compiler(code) => write!(f, "error[{code}]"),
            Check::Test { name, .. } => write!(f, "{name}"),
        }
    }
}
