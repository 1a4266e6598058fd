//! Joins the JSON of several crates into that of one. rustdoc describes each crate alone, so a
//! re-export from another crate would be a name without fields and methods.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use rustdoc_types::{Crate, FORMAT_VERSION, Id, ItemEnum};
use serde_json::Value;

use crate::Result;

/// Each crate gets this many ids.
const IDS_PER_CRATE: u64 = 1 << 24;

/// The crate `root` with the items of all crates that `folder` describes.
pub fn link(folder: &Path, root: &str) -> Result<Crate> {
    let mut crates = BTreeMap::new();
    for entry in fs::read_dir(folder)? {
        let file = entry?.path();
        if let Some(name) = file.file_stem().and_then(|stem| stem.to_str()) {
            crates.insert(name.to_owned(), read(&file)?);
        }
    }
    let offsets = || (0..).map(|number| number * IDS_PER_CRATE);

    // An item has the same path and kind in its own crate and in those that use it.
    let mut defined = BTreeMap::new();
    for (docs, offset) in crates.values().zip(offsets()) {
        for (id, summary) in docs.paths.iter().filter(|(_, at)| at.crate_id == 0) {
            if docs.index.contains_key(id) {
                let key = (&summary.path, format!("{:?}", summary.kind));
                defined.insert(key, offset + u64::from(id.0));
            }
        }
    }

    let missing = || format!("{} does not describe {root}", folder.display());
    let mut linked = crates.get(root).ok_or_else(missing)?.clone();
    linked.index.clear();
    linked.paths.clear();
    for ((name, docs), offset) in crates.iter().zip(offsets()) {
        let new_id = |old: u64| {
            let summary = docs
                .paths
                .get(&Id(old as u32))
                .filter(|at| at.crate_id != 0);
            let definition =
                summary.and_then(|at| defined.get(&(&at.path, format!("{:?}", at.kind))));
            definition.copied().unwrap_or(offset + old)
        };
        let typed = |old: Id| Id(new_id(old.0.into()) as u32);
        for item in docs.index.values().filter(|item| item.crate_id == 0) {
            let mut inner = serde_json::to_value(&item.inner)?;
            renumber(&mut inner, &new_id);
            let mut item = item.clone();
            item.id = typed(item.id);
            item.inner = serde_json::from_value(inner)?;
            linked.index.insert(item.id, item);
        }
        let paths = docs.paths.iter();
        linked
            .paths
            .extend(paths.map(|(id, summary)| (typed(*id), summary.clone())));
        if name == root {
            linked.root = typed(docs.root);
        }
    }
    Ok(linked)
}

/// Removes the items of the crate's top module that have none of these names.
pub fn keep_only(docs: &mut Crate, names: &[&str]) {
    let mut kept = Vec::new();
    collect_named(docs, docs.root, names, &mut kept);
    if let Some(ItemEnum::Module(top)) = docs.index.get_mut(&docs.root).map(|top| &mut top.inner) {
        top.items = kept;
    }
}

/// Adds the items of `module` that have one of these names, also those behind a glob import.
fn collect_named(docs: &Crate, module: Id, names: &[&str], found: &mut Vec<Id>) {
    let Some(ItemEnum::Module(module)) = docs.index.get(&module).map(|item| &item.inner) else {
        return;
    };
    for item in module.items.iter().filter_map(|id| docs.index.get(id)) {
        let name = match &item.inner {
            ItemEnum::Use(import) if import.is_glob => {
                if let Some(source) = import.id {
                    collect_named(docs, source, names, found);
                }
                continue;
            }
            ItemEnum::Use(import) => Some(&import.name),
            _ => item.name.as_ref(),
        };
        if name.is_some_and(|name| names.contains(&name.as_str())) {
            found.push(item.id);
        }
    }
}

fn read(file: &Path) -> Result<Crate> {
    let json = fs::read_to_string(file)?;
    if !json.contains(&format!("\"format_version\":{FORMAT_VERSION}")) {
        return Err(format!(
            "this toolchain does not write format {FORMAT_VERSION} of rustdoc: \
             see .ci/interface-diff/Cargo.toml"
        )
        .into());
    }
    Ok(serde_json::from_str(&json)?)
}

/// Within an `ItemEnum`, every number is an id.
fn renumber(value: &mut Value, new_id: &impl Fn(u64) -> u64) {
    match value {
        Value::Number(number) => *value = number.as_u64().map(new_id).into(),
        Value::Array(parts) => parts.iter_mut().for_each(|part| renumber(part, new_id)),
        Value::Object(parts) => parts.values_mut().for_each(|part| renumber(part, new_id)),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}
