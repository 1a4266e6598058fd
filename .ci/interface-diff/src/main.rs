//! `interface-diff RELEASED PRESENT all|documented`: prints what the released interface has and the
//! present one lacks, and fails if there is any. `documented` omits the release's hidden items.
//! Each folder contains the JSON of rustdoc for every crate: in `shipped` for the libraries, and in
//! `checked` for the checked build of `biglock-verify`.
//!
//! `public-api` lists an interface as lines of text. An addition that breaks programs must remove a
//! line, too, so each type that a program can spell out completely gets a line with all its parts.

mod hidden;
mod link;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use public_api::PublicItem;
use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, StructKind, VariantKind};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The modules of `biglock-verify` that users take, with their former names.
const USER_MODULES: [&str; 7] = [
    "simulator",
    "spec",
    "user_checks",
    "sim",
    "lab",
    "linearizable",
    "check",
];

/// Marker traits that a program on stable Rust cannot name.
const UNSTABLE_TRAITS: [&str; 2] = ["::Freeze for", "::UnsafeUnpin for"];

const ACCEPTED: &str = include_str!("../accepted.txt");

/// The crates of the libraries. All others belong to `biglock-verify`.
const LIBRARIES: [&str; 6] = [
    "biglock",
    "biglock_base",
    "biglock_lock",
    "biglock_raft",
    "biglock_storage",
    "biglock_udp",
];

/// The current name for each former name of a type. Libraries and checks may have had the same one.
#[derive(Default)]
struct Renames {
    libraries: BTreeMap<String, String>,
    checks: BTreeMap<String, String>,
}

#[derive(Default)]
struct Interface {
    lines: Vec<String>,
    renames: Renames,
    omits_hidden: bool,
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [released, present, items] = &arguments[..] else {
        return Err("usage: interface-diff RELEASED PRESENT all|documented".into());
    };
    let released = Interface::read(released, items == "documented")?;
    let present = Interface::read(present, false)?;
    let required = released.comparable(&present.renames);
    let offered = present.comparable(&present.renames);
    let breaks: Vec<&String> = required
        .difference(&offered)
        .filter(|line| !ACCEPTED.lines().any(|accepted| accepted == *line))
        .collect();
    for line in &breaks {
        println!("{line}");
    }
    println!(
        "{} of {} lines no longer hold",
        breaks.len(),
        required.len()
    );
    Ok(ExitCode::from(u8::from(!breaks.is_empty())))
}

impl Interface {
    fn read(folder: &str, omits_hidden: bool) -> Result<Interface> {
        let mut interface = Interface {
            omits_hidden,
            ..Interface::default()
        };
        let folder = Path::new(folder);
        // `public-api` reads only files.
        let scratch = folder.join("linked.json");
        for name in ["biglock", "biglock_udp"] {
            let mut library = link::link(&folder.join("shipped"), name)?;
            interface.renames.libraries.extend(renames_in(&library));
            interface.add_crate(&mut library, &scratch)?;
        }
        let mut verify = link::link(&folder.join("checked"), "biglock_verify")?;
        let Renames { libraries, checks } = &mut interface.renames;
        checks.extend(renames_in(&verify).filter(|(old, new)| libraries.get(old) != Some(new)));
        link::keep_only(&mut verify, &USER_MODULES);
        interface.add_crate(&mut verify, &scratch)?;
        Ok(interface)
    }

    fn add_crate(&mut self, docs: &mut Crate, scratch: &Path) -> Result<()> {
        if self.omits_hidden {
            hidden::detach(docs);
        }
        fs::write(scratch, serde_json::to_vec(docs)?)?;
        let listing = public_api::Builder::from_rustdoc_json(scratch).omit_blanket_impls(true);
        for listed in listing.build()?.items() {
            let line = listed.to_string();
            let is_negative_impl = line.starts_with("impl") && line.contains(" !");
            if is_negative_impl
                || is_method_of_trait_impl(docs, listed)
                || UNSTABLE_TRAITS.iter().any(|name| line.contains(name))
            {
                continue;
            }
            let item = docs.index.get(&listed.id());
            if self.omits_hidden && item.is_some_and(hidden::is_hidden) {
                continue;
            }
            if let Some(parts) = item.and_then(|item| all_parts(docs, item)) {
                self.lines.push(format!("{line} has exactly: {parts}"));
            }
            self.lines.push(line);
        }
        Ok(())
    }

    /// The lines in a form that stays if a type moves or is renamed, and a line for each path by
    /// which a program can import an item.
    fn comparable(&self, renames: &Renames) -> BTreeSet<String> {
        let mut lines = BTreeSet::new();
        for line in &self.lines {
            let own_path = words(line).find(|word| is_ours(word));
            if let Some(path) = own_path
                && !line.starts_with("impl")
                && without_modules(path).len() == 1
            {
                lines.insert(format!("use {path}"));
            }
            let line: String = words(line).map(|word| canonical(word, renames)).collect();
            lines.insert(with_sorted_bounds(&line));
        }
        lines
    }
}

/// Each type that is imported under another name: that name, and its own.
fn renames_in(docs: &Crate) -> impl Iterator<Item = (String, String)> {
    let renames = docs.index.values().filter_map(|item| {
        let ItemEnum::Use(import) = &item.inner else {
            return None;
        };
        let current = import.source.rsplit("::").next()?;
        (import.name.starts_with(char::is_uppercase) && current != import.name)
            .then(|| (import.name.clone(), current.to_owned()))
    });
    // The index has a random order.
    BTreeSet::from_iter(renames).into_iter()
}

/// The line of the implementation implies such a method.
fn is_method_of_trait_impl(docs: &Crate, listed: &PublicItem) -> bool {
    let kind = |id: Id| docs.index.get(&id).map(|item| &item.inner);
    matches!(
        (listed.parent_id().and_then(kind), kind(listed.id())),
        (Some(ItemEnum::Impl(parent)), Some(ItemEnum::Function(_))) if parent.trait_.is_some()
    )
}

/// The variants of a closed enum, the fields of an open struct or variant, or the items that each
/// implementation of a trait must have.
fn all_parts(docs: &Crate, item: &Item) -> Option<String> {
    if item.attrs.contains(&Attribute::NonExhaustive) {
        return None;
    }
    let mut parts: Vec<Id> = match &item.inner {
        ItemEnum::Enum(choice) => choice.variants.clone(),
        ItemEnum::Struct(record) => match &record.kind {
            StructKind::Unit => Vec::new(),
            StructKind::Tuple(fields) => fields.iter().copied().collect::<Option<_>>()?,
            StructKind::Plain {
                fields,
                has_stripped_fields,
            } => (!has_stripped_fields).then(|| fields.clone())?,
        },
        ItemEnum::Variant(variant) => match &variant.kind {
            VariantKind::Struct { fields, .. } => fields.clone(),
            // Their own lines show all fields.
            VariantKind::Plain | VariantKind::Tuple(_) => return None,
        },
        ItemEnum::Trait(definition) => definition.items.clone(),
        _ => return None,
    };
    parts.retain(|id| !has_default(&docs.index[id]));
    let names = parts.iter().filter_map(|id| docs.index[id].name.as_deref());
    Some(Vec::from_iter(BTreeSet::from_iter(names)).join(", "))
}

fn has_default(item: &Item) -> bool {
    match &item.inner {
        ItemEnum::Function(function) => function.has_body,
        ItemEnum::AssocConst { value, .. } => value.is_some(),
        _ => false,
    }
}

/// Splits a line into paths and the single characters between them.
fn words(line: &str) -> impl Iterator<Item = &str> {
    let in_path = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    line.split_inclusive(move |c| !in_path(c))
        .flat_map(move |chunk| {
            let path = chunk
                .trim_end_matches(|c| !in_path(c))
                .trim_end_matches(':');
            [path, &chunk[path.len()..]]
        })
}

fn is_ours(path: &str) -> bool {
    path.split_once("::")
        .is_some_and(|(first, _)| first.starts_with("biglock"))
}

/// The segments from the type on, or else the last one.
fn without_modules(path: &str) -> Vec<&str> {
    let mut segments: Vec<&str> = path.split("::").collect();
    let of_type = segments
        .iter()
        .position(|segment| segment.starts_with(char::is_uppercase));
    segments.split_off(of_type.unwrap_or(segments.len() - 1))
}

fn canonical(word: &str, renames: &Renames) -> String {
    if !is_ours(word) {
        return word.into();
    }
    let mut segments = without_modules(word);
    let renames = match word.split_once("::") {
        Some((first, _)) if LIBRARIES.contains(&first) => &renames.libraries,
        _ => &renames.checks,
    };
    if let Some(current) = renames.get(segments[0]) {
        segments[0] = current;
    }
    segments.join("::")
}

/// rustdoc derives the bounds of an auto trait from the private fields, in no fixed order.
fn with_sorted_bounds(line: &str) -> String {
    let Some((head, clause)) = line
        .split_once(" where ")
        .filter(|_| line.starts_with("impl"))
    else {
        return line.into();
    };
    let mut sorted = BTreeSet::new();
    for predicate in clause.split(", ") {
        let (subject, bounds) = predicate.split_once(": ").unwrap_or(("", predicate));
        sorted.extend(
            bounds
                .split(" + ")
                .map(|bound| format!("{subject}: {bound}")),
        );
    }
    format!("{head} where {}", Vec::from_iter(sorted).join(", "))
}
