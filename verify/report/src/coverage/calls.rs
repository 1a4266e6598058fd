//! Lists the function, method and macro calls in one source file, skipping test code.
//!
//! It works on token trees, because a syntax tree does not show what is inside a macro.

use std::collections::BTreeSet;

use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

use crate::table::places::Place;

/// The result of scanning one source file.
#[derive(Default)]
pub(super) struct File {
    pub(super) path: String,
    pub(super) calls: Vec<Call>,
    /// The modules that this file declares with `#[cfg(test)] mod name;`, as paths without `.rs`.
    pub(super) test_modules: Vec<String>,
    /// The Rust paths that the file imports or mentions, such as `std::sync::Mutex`.
    pub(super) names: BTreeSet<String>,
}

/// A call of a function, a method or a macro.
pub(super) struct Call {
    /// The callee's name. A macro's name includes the `!`.
    pub(super) name: String,
    /// The number of arguments, including the receiver. Always 0 for a macro.
    pub(super) arguments: usize,
    pub(super) has_receiver: bool,
    /// The source location of the callee's name in this call.
    pub(super) place: Place,
    /// The first string literal among the arguments.
    pub(super) label: Option<String>,
    /// Whether the return value is used like a `Result`, for example with `?` or `unwrap`.
    pub(super) is_fallible: bool,
    /// The name of the enclosing function.
    pub(super) function: String,
    /// The macro or `#[track_caller]` function whose body contains this call, if any. At run time,
    /// such a call is attributed to the place where the wrapper was invoked.
    pub(super) wrapper: Option<Wrapper>,
}

/// A function with `#[track_caller]`, or a macro.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Wrapper {
    pub(super) name: String,
    pub(super) arguments: usize,
    pub(super) is_method: bool,
    /// The module in which the wrapper is visible, or `None` if it is visible everywhere.
    pub(super) scope: Option<String>,
}

/// The module, function and wrapper that enclose the tokens being scanned.
#[derive(Clone, Copy, Default)]
struct Context<'a> {
    module: &'a str,
    function: &'a str,
    wrapper: Option<&'a Wrapper>,
    /// The path prefix of a grouped import: `a::` inside the braces of `use a::{..}`.
    prefix: &'a str,
}

/// A token with its text. The text of a group is its opening delimiter.
struct Token {
    text: String,
    tree: TokenTree,
}

/// The tokens between two delimiters.
#[derive(Default)]
struct Tokens(Vec<Token>);

impl Tokens {
    fn new(stream: TokenStream) -> Tokens {
        let token = |tree: TokenTree| {
            let text = match &tree {
                TokenTree::Group(group) => opening(group).into(),
                other => other.to_string(),
            };
            Token { text, tree }
        };
        Tokens(stream.into_iter().map(token).collect())
    }

    fn text(&self, at: usize) -> &str {
        self.0.get(at).map_or("", |token| &token.text)
    }

    fn before(&self, at: usize, distance: usize) -> &str {
        at.checked_sub(distance).map_or("", |at| self.text(at))
    }

    fn follows_colons(&self, at: usize) -> bool {
        self.before(at, 1) == ":" && self.before(at, 2) == ":"
    }

    fn inside(&self, at: usize) -> Tokens {
        match self.0.get(at).map(|token| &token.tree) {
            Some(TokenTree::Group(group)) => Tokens::new(group.stream()),
            _ => Tokens::default(),
        }
    }

    /// Returns the index of the first token at or after `from` that matches one of `texts`, or the
    /// number of tokens if none matches.
    fn find(&self, from: usize, texts: &[&str]) -> usize {
        let found = (from..self.0.len()).find(|&at| texts.contains(&self.text(at)));
        found.unwrap_or(self.0.len())
    }

    /// Skips the generics (`<..>`) that start at `at`, if any, and returns the next token's index.
    fn after_generics(&self, at: usize) -> usize {
        let mut depth = 0;
        for next in at..self.0.len() {
            match self.text(next) {
                "<" => depth += 1,
                _ if depth == 0 => return next,
                ">" if self.before(next, 1) != "-" => depth -= 1,
                _ => {}
            }
        }
        self.0.len()
    }

    /// Whether the token at `at` is a `|` that opens a closure, as opposed to an operator.
    fn starts_closure(&self, at: usize) -> bool {
        const BEFORE: [&str; 11] = [
            "", ",", ";", "=", ">", ":", "&", "mut", "move", "async", "return",
        ];
        self.text(at) == "|" && BEFORE.contains(&self.before(at, 1))
    }

    /// Returns the index just past the list element that starts at `at`. Set `is_type` for a
    /// parameter list, in which `<` always opens generics and is never a comparison.
    fn end_of_element(&self, mut at: usize, is_type: bool) -> usize {
        loop {
            at = match self.text(at) {
                "" | "," | ";" => return at,
                "<" if is_type || self.follows_colons(at) => self.after_generics(at),
                "|" if self.starts_closure(at) => self.find(at + 1, &["|"]) + 1,
                _ => at + 1,
            };
        }
    }

    /// Counts the elements of an argument list, or of a parameter list if `is_type` is set.
    fn elements(&self, is_type: bool) -> usize {
        let (mut at, mut count) = (0, 0);
        while at < self.0.len() {
            at = self.end_of_element(at, is_type) + 1;
            count += 1;
        }
        count
    }

    /// Whether these tokens form a `cfg` condition that is true only in test builds.
    fn needs_test(&self) -> bool {
        (0..self.0.len()).any(|at| match self.text(at) {
            "all" => self.inside(at + 1).needs_test(),
            other => other == "test",
        })
    }

    /// Returns the index of the last token of the item, field or statement that starts at `at`.
    /// This is used to skip test-only code. If the end is ambiguous, the earlier token is chosen,
    /// so that production code is never skipped by mistake.
    fn end_of_item(&self, at: usize) -> usize {
        let end = self.find(at, &[";", "{", ","]);
        let keyword = self.find(at, &["fn", "impl", ":"]);
        if keyword < end && self.text(keyword) != ":" {
            self.find(at, &[";", "{"])
        } else {
            end
        }
    }
}

fn opening(group: &Group) -> &'static str {
    match group.delimiter() {
        Delimiter::Brace => "{",
        Delimiter::Bracket => "[",
        Delimiter::Parenthesis | Delimiter::None => "(",
    }
}

/// Scans `text`, the contents of the file at `path`.
pub(super) fn read(path: &str, text: &str) -> Result<File, String> {
    let stream = text
        .parse()
        .map_err(|e| format!("cannot parse {path}: {e}"))?;
    let mut endings = ["/lib.rs", "/mod.rs", ".rs"].into_iter();
    let context = Context {
        module: endings
            .find_map(|end| path.strip_suffix(end))
            .unwrap_or(path),
        ..Context::default()
    };
    let mut file = File {
        path: path.into(),
        ..File::default()
    };
    file.walk(&Tokens::new(stream), context);
    Ok(file)
}

impl File {
    fn walk(&mut self, tokens: &Tokens, outer: Context<'_>) {
        let (mut at, mut closure_end) = (0, 0);
        let mut track_caller = None;
        let mut path = String::new();
        while let Some(token) = tokens.0.get(at) {
            // `#[track_caller]` does not extend into closures, so ignore a wrapper function while
            // inside a closure. A wrapper macro still applies, because even the calls in its
            // closures are attributed to the macro's invocation.
            let applies = |wrapper: &&Wrapper| at >= closure_end || wrapper.name.ends_with('!');
            let context = Context {
                wrapper: outer.wrapper.filter(applies),
                ..outer
            };
            match (token.text.as_str(), &token.tree) {
                ("#", _) if tokens.text(at + 1) == "[" => {
                    at += 1;
                    let attribute = tokens.inside(at);
                    match attribute.text(0) {
                        "track_caller" => track_caller = Some(at),
                        "cfg" if attribute.inside(1).needs_test() => {
                            track_caller = None;
                            at = tokens.end_of_item(at);
                            if tokens.before(at, 2) == "mod" {
                                let name = tokens.before(at, 1);
                                self.test_modules.push(format!("{}/{name}", context.module));
                            }
                        }
                        _ => {}
                    }
                }
                ("mod", _) if tokens.text(at + 2) == "{" => {
                    let module = &format!("{}/{}", context.module, tokens.text(at + 1));
                    at += 2;
                    self.walk(&tokens.inside(at), Context { module, ..context });
                }
                ("fn", _) if tokens.text(at + 1) != "(" => {
                    let function = tokens.text(at + 1);
                    let wrapper = track_caller
                        .take()
                        .map(|from| self.wrapper(tokens, from, at));
                    let wrapper = wrapper.as_ref();
                    self.walk(&tokens.inside(tokens.after_generics(at + 2)), context);
                    at = tokens.find(at, &["{", ";"]);
                    self.walk(
                        &tokens.inside(at),
                        Context {
                            function,
                            wrapper,
                            ..context
                        },
                    );
                }
                ("macro_rules", _) => {
                    let function = tokens.text(at + 2);
                    let wrapper = Wrapper {
                        name: format!("{function}!"),
                        arguments: 0,
                        is_method: false,
                        scope: None,
                    };
                    let wrapper = Some(&wrapper);
                    at += 3;
                    self.walk(
                        &tokens.inside(at),
                        Context {
                            function,
                            wrapper,
                            ..context
                        },
                    );
                }
                ("|", _) if tokens.starts_closure(at) => {
                    closure_end = closure_end.max(tokens.end_of_element(at, false));
                }
                (name, TokenTree::Ident(_)) => {
                    path = if tokens.follows_colons(at) {
                        format!("{path}::{name}")
                    } else {
                        [context.prefix, name].concat()
                    };
                    if path.len() > name.len() {
                        self.names.insert(path.clone());
                    }
                    self.calls.extend(self.call(tokens, at, context));
                }
                (_, TokenTree::Group(_)) => {
                    let prefix = tokens.follows_colons(at).then(|| format!("{path}::"));
                    let prefix = &prefix.unwrap_or_default();
                    self.walk(&tokens.inside(at), Context { prefix, ..context });
                }
                _ => {}
            }
            at += 1;
        }
    }

    /// Parses the signature of a `#[track_caller]` function. `from` is the index of the attribute,
    /// and `at` is the index of the `fn` keyword.
    fn wrapper(&self, tokens: &Tokens, from: usize, at: usize) -> Wrapper {
        let module = self.path.trim_end_matches(".rs");
        let module = module.trim_end_matches("/lib").trim_end_matches("/mod");
        let public = tokens.find(from, &["pub"]);
        let scope = match tokens.inside(public + 1).text(0) {
            _ if public > at => Some(module),
            "" => None,
            "super" => module.rsplit_once('/').map(|(parent, _)| parent),
            _ => module.split('/').next(),
        };
        let parameters = tokens.inside(tokens.after_generics(at + 2));
        Wrapper {
            name: tokens.text(at + 1).into(),
            arguments: parameters.elements(true),
            is_method: parameters.find(0, &["self"]) < parameters.0.len(),
            scope: scope.map(String::from),
        }
    }

    /// Parses a call whose callee name is the token at `at`. Returns `None` if there is no call.
    fn call(&self, tokens: &Tokens, at: usize, context: Context<'_>) -> Option<Call> {
        let name = tokens.text(at);
        let has_receiver = tokens.before(at, 1) == "." && tokens.before(at, 2) != ".";
        let next = if tokens.follows_colons(at + 3) {
            tokens.after_generics(at + 3)
        } else {
            at + 1
        };
        let inside = tokens.inside(next);
        let (name, arguments) = match (tokens.text(next), tokens.text(next + 1)) {
            ("(", _) => (
                name.into(),
                inside.elements(false) + usize::from(has_receiver),
            ),
            ("!", "(" | "[" | "{") => (format!("{name}!"), 0),
            // A function passed as a value, as in `map(JoinHandle::join)`, also counts as a call.
            _ if matches!(
                (tokens.before(at, 3), name),
                ("JoinHandle", "join") | ("Mutex", "lock")
            ) =>
            {
                (name.into(), 1)
            }
            _ => return None,
        };
        let is_fallible = match (tokens.text(next + 1), tokens.text(next + 2)) {
            ("?", _) | (".", "expect" | "ok" | "is_ok" | "is_err" | "map_err") => true,
            (".", method) => method.starts_with("unwrap"),
            _ => false,
        };
        let start = tokens.0[at].tree.span().start();
        let mut texts = inside.0.into_iter().map(|token| token.text);
        Some(Call {
            name,
            arguments,
            has_receiver,
            place: Place {
                file: self.path.clone(),
                line: start.line,
                column: start.column + 1,
            },
            label: texts.find(|text| text.starts_with('"')),
            is_fallible,
            function: context.function.into(),
            wrapper: context.wrapper.cloned(),
        })
    }
}
