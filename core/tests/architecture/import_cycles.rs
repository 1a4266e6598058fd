//! Files and folders import each other without a cycle, so each can be read and changed with only
//! those below it in mind. An import of a re-exported name counts for the file that defines it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::source::{code_of, sources_of};

/// A module or an item, from the root of its crate or as the source writes it.
type ItemPath = Vec<String>;

/// For each file or folder, those that it imports, with one imported name for each.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

/// The source folders whose files have no cycle.
const BY_FILE: [&str; 7] = [
    "core/src",
    "net-udp/src",
    "net-udp/src/bin/biglock",
    "benches/src",
    "verify/report/src",
    "verify/faults/src",
    "verify/tools/many/src",
];

#[test]
fn no_files_import_each_other() {
    let cycles = BY_FILE.iter().flat_map(|folder| {
        let cycles = cycles(&Crate::read(folder).imports(usize::MAX));
        cycles.into_iter().map(move |it| format!("{folder}: {it}"))
    });
    let cycles: Vec<String> = cycles.collect();
    assert!(cycles.is_empty(), "\n{}\n", cycles.join("\n"));
}

#[test]
fn no_top_level_folders_import_each_other() {
    for folder in BY_FILE.into_iter().chain(["verify/src"]) {
        let mut imports = Crate::read(folder).imports(1);
        assert!(imports.values().any(|to| !to.is_empty()), "{folder}");
        // Every part re-exports its former names from there.
        imports.remove("compat");
        assert_eq!(cycles(&imports), [""; 0], "{folder}");
    }
}

/// The paths that each file of a crate names, and the name under which it imports each.
struct Crate(BTreeMap<ItemPath, Vec<(ItemPath, Option<String>)>>);

impl Crate {
    fn read(folder: &str) -> Crate {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        Crate::of(sources_of(&root.join(folder)))
    }

    fn of(sources: Vec<(String, String)>) -> Crate {
        let mut files = BTreeMap::new();
        for (file, source) in sources {
            let parts = file.trim_end_matches(".rs").split('/');
            let mut module: ItemPath = parts.map(String::from).collect();
            if module == ["lib"] || module == ["main"] {
                module.clear();
            }
            if !module.iter().any(|part| part == "tests" || part == "bin") {
                files.insert(module, paths(&flattened(&code_of(&source))));
            }
        }
        Crate(files)
    }

    /// The imports between the modules of this depth.
    fn imports(&self, depth: usize) -> Imports {
        let name = |module: &[String]| module[..depth.min(module.len())].join("/");
        let mut imports = Imports::new();
        for (module, paths) in &self.0 {
            for (path, _) in paths {
                let Some(other) = self.file_of(module, path, 8) else {
                    continue;
                };
                if name(&other) != name(module) {
                    let of_module = imports.entry(name(module)).or_default();
                    of_module.entry(name(&other)).or_insert(path.join("::"));
                }
            }
        }
        imports
    }

    /// The file that defines what `path` means in `from`. `None` for other crates and for modules.
    fn file_of(&self, from: &[String], path: &[String], fuel: u8) -> Option<ItemPath> {
        let mut module = from.to_vec();
        for (position, segment) in path.iter().enumerate() {
            let child = [&module[..], std::slice::from_ref(segment)].concat();
            match segment.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ if self.0.contains_key(&child) => module = child,
                _ => {
                    let mut imported = self.0.get(&module)?.iter();
                    return match imported.find(|(_, name)| name.as_ref() == Some(segment)) {
                        Some((origin, _)) => {
                            let path = [origin, &path[position + 1..]].concat();
                            self.file_of(&module, &path, fuel.checked_sub(1)?)
                        }
                        None => (position > 0).then_some(module),
                    };
                }
            }
        }
        None
    }
}

/// The code without its tests and its re-exports of former names, and as if the modules within the
/// file were the file itself.
fn flattened(code: &str) -> String {
    let (mut flat, mut in_module) = (String::new(), false);
    for line in code.lines().take_while(|line| *line != "mod tests {") {
        let is_module = line.split(' ').take(2).any(|word| word == "mod");
        in_module = is_module && line.ends_with('{') || in_module && line != "}";
        if in_module {
            flat += &line.replacen("super::", "self::", 1);
        } else if !line.starts_with("pub use crate::compat::") {
            flat += line;
        }
        flat.push('\n');
    }
    flat
}

/// Every path of several segments in this code. Those of a `use` have the name that they bind.
fn paths(code: &str) -> Vec<(ItemPath, Option<String>)> {
    let mut spaced = code.replace("::", " \u{1} ");
    for sign in "{}()[]<>,;:&|=!?.*+-#$".chars() {
        spaced = spaced.replace(sign, &format!(" {sign} "));
    }
    let mut found = Vec::new();
    let (mut path, mut groups, mut in_use) = (ItemPath::new(), Vec::<ItemPath>::new(), false);
    let (mut previous, mut alias) = ("", None);
    for token in spaced.split_whitespace() {
        let is_word = token.starts_with(|c: char| c.is_alphabetic() || c == '_');
        match token {
            "\u{1}" => {}
            "as" if in_use => {}
            _ if previous == "as" && in_use => alias = Some(token.to_string()),
            "{" if in_use => groups.push(path.clone()),
            "*" if in_use => path.push(token.into()),
            _ if is_word && (in_use || previous == "\u{1}") => {
                path.extend((token != "self" || path.is_empty()).then(|| token.into()));
            }
            _ => {
                let name = alias.take().or(path.last().cloned()).filter(|_| in_use);
                let is_empty_item = in_use && matches!(previous, "," | "}");
                if path.len() > 1 && !is_empty_item {
                    found.push((path, name));
                }
                if token == "}" && in_use {
                    groups.pop();
                }
                in_use = token == "use" || in_use && token != ";";
                path = groups.last().cloned().unwrap_or_default();
                path.extend((is_word && !in_use).then(|| token.into()));
            }
        }
        previous = token;
    }
    found
}

/// One cycle for each import that closes one in a depth-first search.
fn cycles(imports: &Imports) -> Vec<String> {
    fn search<'a>(
        imports: &'a Imports,
        path: &mut Vec<&'a String>,
        seen: &mut BTreeSet<&'a String>,
        found: &mut Vec<String>,
    ) {
        let last = path[path.len() - 1];
        for (other, name) in imports.get(last).into_iter().flatten() {
            if let Some(first) = path.iter().position(|file| *file == other) {
                let files = path[first..].iter().map(|file| format!("{file} -> "));
                found.push(format!("{}{other} ({name})", files.collect::<String>()));
            } else if seen.insert(other) {
                path.push(other);
                search(imports, path, seen, found);
                path.pop();
            }
        }
    }
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    for file in imports.keys() {
        if seen.insert(file) {
            search(imports, &mut vec![file], &mut seen, &mut found);
        }
    }
    found
}

fn cycles_in(sources: &[(&str, &str)], depth: usize) -> Vec<String> {
    let root = ("lib.rs", "pub use a::{One, Two};\npub use c::Three;");
    let empty = ["a.rs", "b.rs", "c.rs"].map(|file| (file, ""));
    let all = [&[root], &empty[..], sources].concat();
    let all = all.iter().map(|&(file, code)| (file.into(), code.into()));
    cycles(&Crate::of(all.collect()).imports(depth))
}

#[test]
fn a_cycle_is_found_however_it_is_written() {
    let back = ("b.rs", "use crate::{\n    Three,\n    a::{Four, Five},\n};");
    let ways = [
        ("a/x.rs", "use crate::b::Six;"),
        ("a/x.rs", "fn f() -> crate::b::Six {}"),
        ("a/x.rs", "use super::super::b::{self, Six as Seven};"),
        ("a.rs", "use super::b;\nfn f() { b::g() }"),
        ("a.rs", "use crate::b::*;"),
    ];
    for way in ways {
        let found = cycles_in(&[way, back], 1);
        assert_eq!(found, ["a -> b -> a (crate::a::Four)"], "{way:?}");
    }
}

#[test]
fn a_cycle_through_an_export_of_the_root_is_found() {
    let sources = [
        ("a.rs", "use crate::Three;"),
        ("b.rs", "use crate::Two;"),
        ("c.rs", "use crate::b::Six;"),
    ];
    assert_eq!(cycles_in(&sources, 1), ["a -> c -> b -> a (crate::Two)"]);
}

#[test]
fn a_cycle_within_a_folder_is_one_of_files_only() {
    let sources = [
        (
            "a.rs",
            "// crate::b::Six\nuse x::Four;\nuse crate::c::Three;",
        ),
        ("a/x.rs", "use crate::One;"),
        ("b.rs", "use crate::{One, Three};"),
        ("c.rs", "use std::fmt;"),
    ];
    assert_eq!(cycles_in(&sources, 1), [""; 0]);
    assert_eq!(cycles_in(&sources, 9), ["a -> a/x -> a (crate::One)"]);
}
