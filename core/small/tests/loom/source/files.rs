//! Follows `mod` and `include!` from one file to the others that are compiled with it.

use std::fs;
use std::path::{Path, PathBuf};

use super::tokens::{Token, tokens_of};

const UNREADABLE: &str = "loads a file that the test cannot find, and so cannot check.\n\
    Move that file's code here instead.";

/// Returns the tokens of the crate root `root`, whose content is `code`, and of the files that it
/// loads, except those in `skipped`. All paths are relative to `directory`.
///
/// # Errors
/// The place that loads a file which cannot be read.
pub fn tokens_of_crate(
    directory: &Path,
    root: &'static str,
    code: &'static str,
    skipped: &[&str],
) -> Result<Vec<Token>, String> {
    let mut tokens = tokens_of(root, code);
    let mut known = Vec::from_iter(skipped.iter().chain([&root]).map(PathBuf::from));
    let mut loads = loads_of(&tokens, Path::new(""));
    while let Some(Load { place, candidates }) = loads.pop() {
        if candidates.iter().any(|it| known.contains(&it.path)) {
            continue;
        }
        let read = |it: File| Some((fs::read_to_string(directory.join(&it.path)).ok()?, it));
        let found = candidates.into_iter().find_map(read);
        let (code, file) = found.ok_or_else(|| place.says(UNREADABLE))?;
        let more = tokens_of(file.path.display().to_string().leak(), code.leak());
        loads.extend(loads_of(&more, &file.modules));
        tokens.extend(more);
        known.push(file.path);
    }
    Ok(tokens)
}

/// A place that loads another file, and the files that it may mean.
struct Load {
    place: Token,
    candidates: Vec<File>,
}

struct File {
    path: PathBuf,
    /// The directory of the modules that this file declares.
    modules: PathBuf,
}

impl File {
    /// A file whose modules are in its own directory, such as `mod.rs`.
    fn at(path: PathBuf) -> File {
        let modules = path.with_file_name("");
        File { path, modules }
    }
}

/// The loads in one file, whose modules are in the directory `modules`.
fn loads_of(tokens: &[Token], modules: &Path) -> Vec<Load> {
    let words = Vec::from_iter(tokens.iter().map(|token| token.text));
    // For each open brace, the name of the inline module that it begins.
    let mut braces: Vec<Option<&str>> = Vec::new();
    let (mut loads, mut path_attribute) = (Vec::new(), None);
    for (at, &place) in tokens.iter().enumerate() {
        let inline = || PathBuf::from_iter(braces.iter().flatten());
        let beside = |literal: &str| {
            Path::new(place.file)
                .with_file_name("")
                .join(unquoted(literal))
        };
        let candidates = match words[at..] {
            ["mod", name, ";", ..] => match path_attribute.take() {
                Some(path) if braces.iter().all(Option::is_none) => vec![File::at(beside(path))],
                Some(path) => vec![File::at(modules.join(inline()).join(unquoted(path)))],
                None => {
                    let modules = modules.join(inline()).join(name);
                    let (path, other) = (modules.with_extension("rs"), modules.join("mod.rs"));
                    vec![File { path, modules }, File::at(other)]
                }
            },
            ["include", "!", _, path, ..] => vec![File::at(beside(path))],
            ["[" | ",", "path", "=", path, ..] => {
                path_attribute = Some(path);
                continue;
            }
            ["{", ..] => {
                let name = (at >= 2 && words[at - 2] == "mod").then(|| words[at - 1]);
                let path = path_attribute.take().filter(|_| name.is_some());
                braces.push(path.map(unquoted).or(name));
                continue;
            }
            ["}", ..] => {
                braces.pop();
                continue;
            }
            _ => continue,
        };
        loads.push(Load { place, candidates });
    }
    loads
}

fn unquoted(literal: &str) -> &str {
    literal.trim_matches('"')
}
