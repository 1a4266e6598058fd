//! The expected execution counts of a user's checks, grouped by the Biglock release that stored
//! them.
//!
//! The same check may take more or fewer executions in another release, so a mismatch fails a check
//! only if the current release stored the count. In the file, each group of counts has its release
//! as a heading. Releases up to 0.3.0 wrote no heading.

use std::collections::BTreeMap;

use biglock_verify_report::report::{Golden, ModelRow, many};

const HEADING: &str = "# counted by biglock-verify ";
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The parsed file of expected counts. `own` holds the counts stored by the current release.
pub(super) struct Counts {
    own: Golden,
    /// The counts stored by other releases, keyed by version. Counts that precede the file's first
    /// heading have the empty string as their key.
    others: BTreeMap<String, Golden>,
}

impl Counts {
    pub(super) fn parse(text: &str) -> Counts {
        let mut sections: BTreeMap<&str, String> = BTreeMap::new();
        let mut release = "";
        for line in text.lines() {
            match line.strip_prefix(HEADING) {
                Some(named) => release = named.trim(),
                None => sections.entry(release).or_default().extend([line, "\n"]),
            }
        }
        let own = Golden::parse(&sections.remove(RELEASE).unwrap_or_default());
        let parse = |(release, text): (&str, String)| (release.into(), Golden::parse(&text));
        let others = sections.into_iter().map(parse).collect();
        Counts { own, others }
    }

    pub(super) fn print(&self) -> String {
        let section = |(release, counts): (&str, &Golden)| match (release, counts.print()) {
            (_, counts) if release.is_empty() || counts.is_empty() => counts,
            (_, counts) => format!("{HEADING}{release}\n{counts}"),
        };
        let others = self.others.iter().map(|(name, counts)| (&name[..], counts));
        others.chain([(RELEASE, &self.own)]).map(section).collect()
    }

    /// Stores the counts of the passing rows under the current release. If `all_ran`, deletes the
    /// counts of checks that no longer exist. The other counts, including that of a failed check,
    /// stay under the release that stored them.
    pub(super) fn bless(&mut self, rows: &[ModelRow], all_ran: bool) {
        let may_exist = |name: &str| !all_ran || rows.iter().any(|row| row.name == name);
        self.own.bless(rows, may_exist);
        for counts in self.others.values_mut() {
            counts.bless(&[], |name| {
                may_exist(name) && self.own.count(name).is_none()
            });
        }
    }

    /// Fails each row whose count differs from the one that this release has stored.
    pub(super) fn compare(&self, rows: &mut [ModelRow]) {
        self.own.compare(rows);
    }

    /// Returns the checks that passed and for which no release has stored a count.
    pub(super) fn new_names(&self, rows: &[ModelRow]) -> Vec<String> {
        let mut names = self.own.new_names(rows);
        names.retain(|name| self.of_another_release(name).is_none());
        names
    }

    /// Returns the checks that have a stored count but no longer exist. `rows` must contain the
    /// results of all checks.
    pub(super) fn missing(&self, rows: &[ModelRow]) -> Vec<String> {
        let all = self.others.values().chain([&self.own]);
        let names = all.flat_map(|counts| counts.missing(rows));
        names.map(String::from).collect()
    }

    /// Returns a note if a passing check's count differs from the count stored by another release.
    pub(super) fn note(&self, rows: &[ModelRow]) -> Option<String> {
        let differs = |row: &&ModelRow| {
            let stored = self.of_another_release(&row.name);
            row.passed() && stored.is_some_and(|count| count != row.searched.count())
        };
        let changed = rows.iter().filter(differs).count() as u64;
        (changed > 0).then(|| {
            format!(
                "Note: another release stored different counts for {}; `--bless` stores the \
                 current ones.",
                many(changed, "check")
            )
        })
    }

    fn of_another_release(&self, name: &str) -> Option<u64> {
        let count = self.others.values().find_map(|counts| counts.count(name));
        count.filter(|_| self.own.count(name).is_none())
    }
}
