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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::rows::tests::row;

    #[test]
    fn a_model_that_shrinks_fails() {
        let golden = Golden::parse("model 10\nother 5\n");
        let mut rows = [row(10, true, 1), row(9, true, 1)];
        golden.compare(&mut rows);
        assert!(rows[0].passed() && !rows[1].passed());
    }

    #[test]
    fn a_model_without_an_expected_count_holds_and_is_new() {
        let mut rows = [row(10, true, 1)];
        Golden::default().compare(&mut rows);
        assert!(rows[0].passed());
        assert_eq!(Golden::default().new_names(&rows), ["model"]);
        assert!(Golden::parse("model 10\n").new_names(&rows).is_empty());
        rows[0].fail("two leaders");
        assert!(Golden::default().new_names(&rows).is_empty());
    }

    #[test]
    fn blessed_counts_survive_printing() {
        let mut golden = Golden::default();
        golden.bless(&[row(12, true, 1)], |_| false);
        assert_eq!(Golden::parse(&golden.print()), golden);
    }

    #[test]
    fn a_removed_model_is_reported_and_a_failed_model_is_not_blessed() {
        let mut golden = Golden::parse("gone 3\nmodel 10\n");
        assert_eq!(golden.missing(&[row(10, true, 1)]), ["gone"]);
        let mut failed = row(7, false, 1);
        failed.judge();
        golden.bless(&[failed], |_| true);
        assert_eq!(golden, Golden::parse("gone 3\nmodel 10\n"));
    }

    #[test]
    fn all_differences_are_one_note() {
        let note = |text| Golden::parse(text).note(&[row(9, true, 1)], |name| name != "gone");
        assert_eq!(note("model 9\nlarger 5\n"), None);
        assert!(
            note("model 10\ngone 5\n")
                .unwrap()
                .contains("(1 changed, 1 unused)")
        );
        assert!(note("").unwrap().contains("(1 new)"));
    }
}
