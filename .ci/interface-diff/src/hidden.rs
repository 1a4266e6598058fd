//! Finds the items with `#[doc(hidden)]`. rustdoc could omit them itself, but then it also omits a
//! documented item that a hidden module defines.

use std::collections::BTreeSet;

use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum};

pub fn is_hidden(item: &Item) -> bool {
    item.attrs
        .contains(&Attribute::Other("#[doc(hidden)]".into()))
}

/// Removes the hidden items from their modules, and empties the hidden implementations. A hidden
/// field or variant stays, because it decides whether a program can spell out its type.
pub fn detach(docs: &mut Crate) {
    let imports_hidden = |item: &Item| match &item.inner {
        ItemEnum::Use(import) if !import.is_glob => import
            .id
            .and_then(|id| docs.index.get(&id))
            .is_some_and(is_hidden),
        _ => false,
    };
    let items = docs
        .index
        .values()
        .filter(|item| is_hidden(item) || imports_hidden(item));
    let hidden: BTreeSet<Id> = items.map(|item| item.id).collect();
    for item in docs.index.values_mut() {
        match &mut item.inner {
            ItemEnum::Module(module) => module.items.retain(|id| !hidden.contains(id)),
            ItemEnum::Impl(block) if hidden.contains(&item.id) => block.items.clear(),
            _ => {}
        }
    }
}
