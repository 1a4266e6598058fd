//! Stores how many executions or states each model-checking search is expected to visit. If the
//! actual count differs, a check written by a user fails, whereas `cargo verify` only prints a
//! note.

use std::collections::BTreeMap;

use super::ModelRow;

/// The expected number of executions or states of each search.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Golden(BTreeMap<String, u64>);

impl Golden {
    /// Parses lines of the form "name count".
    pub fn parse(text: &str) -> Golden {
        let line = |line: &str| {
            let (name, count) = line.split_once(' ')?;
            Some((name.to_string(), count.trim().parse().ok()?))
        };
        Golden(text.lines().filter_map(line).collect())
    }

    /// Formats the counts as lines of the form "name count".
    pub fn print(&self) -> String {
        let lines = self
            .0
            .iter()
            .map(|(name, count)| format!("{name} {count}\n"));
        lines.collect()
    }

    /// The expected count of a search.
    pub fn count(&self, name: &str) -> Option<u64> {
        self.0.get(name).copied()
    }

    /// Stores the count of each passing row as its new expected count. Any other stored count is
    /// kept only if `stays` returns true for its name.
    pub fn bless(&mut self, rows: &[ModelRow], stays: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| stays(name));
        for row in rows.iter().filter(|row| row.passed()) {
            self.0.insert(row.name.clone(), row.searched.count());
        }
    }

    /// Returns the searches that have a stored count but no longer exist. `rows` must contain the
    /// results of all searches.
    pub fn missing(&self, rows: &[ModelRow]) -> Vec<&str> {
        let there = |name: &&str| !rows.iter().any(|row| row.name == **name);
        self.0.keys().map(String::as_str).filter(there).collect()
    }

    /// The names of the rows that passed and have no expected count yet.
    pub fn new_names(&self, rows: &[ModelRow]) -> Vec<String> {
        let new = |row: &&ModelRow| row.passed() && self.count(&row.name).is_none();
        rows.iter()
            .filter(new)
            .map(|row| row.name.clone())
            .collect()
    }

    /// Returns a one-line note on how many counts are changed, new or unused, or `None` if all
    /// match. A stored count is unused if `exists` returns false for its name.
    #[doc(hidden)]
    pub fn note(&self, rows: &[ModelRow], exists: impl Fn(&str) -> bool) -> Option<String> {
        let differs = |row: &&ModelRow| {
            row.passed()
                && self
                    .count(&row.name)
                    .is_some_and(|count| count != row.searched.count())
        };
        let kinds = [
            (rows.iter().filter(differs).count(), "changed"),
            (self.new_names(rows).len(), "new"),
            (self.0.keys().filter(|name| !exists(name)).count(), "unused"),
        ];
        let kinds = kinds.iter().filter(|(number, _)| *number > 0);
        let kinds: Vec<String> = kinds
            .map(|(number, kind)| format!("{number} {kind}"))
            .collect();
        let note = format!(
            "Note: counts differ ({}); `--bless` stores them.",
            kinds.join(", ")
        );
        (!kinds.is_empty()).then_some(note)
    }

    /// Fails each row whose count differs from the expected count. Rows without an expected count
    /// are left alone; [`Golden::new_names`] lists them.
    pub fn compare(&self, rows: &mut [ModelRow]) {
        for row in rows {
            let count = row.searched.count();
            if let Some(kept) = self.count(&row.name)
                && row.passed()
                && kept != count
            {
                row.fail(format!(
                    "{count} {}, but {kept} expected: if the model or its code changed on purpose, run \
                     again with `--bless` and give the reason in the commit",
                    row.searched.unit()
                ));
            }
        }
    }
}
