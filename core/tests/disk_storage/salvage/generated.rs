//! Salvages random histories of a follower, and compares each result with the logs that it held.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use biglock::disk_parts::{Directory, Salvaged, Sizes, salvage};
use biglock::{Batch, Clock, DiskStorage, Entry, NodeId, Stored};
use biglock_doubles::data_dir::{entry, load, open, snapshot, state, write};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::sweep;
use fastrand::Rng;

type Files = BTreeMap<String, Vec<u8>>;

/// A follower's log in memory, including the entries that its snapshot covers.
#[derive(Default)]
struct Follower {
    term: u64,
    log: Vec<Entry>,
    covered: usize,
}

impl Follower {
    /// Receives entries, perhaps from a new leader that overwrites others. A snapshot may cover new
    /// entries before they are written, as one from the leader does.
    fn step(&mut self, random: &mut Rng, takes_snapshot: bool) -> Batch {
        let before = self.log.clone();
        if self.term == 0 || random.u8(..3) == 0 {
            self.term += 1;
            self.log.truncate(random.usize(self.covered..=before.len()));
        }
        let unchanged = self.log.len();
        for index in unchanged..unchanged + random.usize(..6) {
            self.log.push(entry(self.term, &index.to_string()));
        }
        let mut batch = Batch::new(state(self.term, None));
        if takes_snapshot && self.covered < self.log.len() {
            self.covered = random.usize(self.covered + 1..=self.log.len());
            let term = self.log[self.covered - 1].term;
            batch = batch.with_snapshot(snapshot(term.0, self.covered as u64, "the state"));
        }
        if self.log == before {
            return batch;
        }
        let skipped = unchanged.max(self.covered);
        batch.with_log(skipped as u64 + 1, self.log[skipped..].to_vec())
    }
}

struct History {
    files: Files,
    /// What a normal opening finds.
    stored: Stored,
    /// Each log that the follower has held, from its first entry.
    logs: Vec<Vec<Entry>>,
}

fn files_of(disk: &FakeDisk) -> Files {
    let read = |name: String| (name.clone(), disk.content(&name));
    disk.names().unwrap().into_iter().map(read).collect()
}

fn history(random: &mut Rng) -> History {
    let (disk, mut sizes) = (FakeDisk::default(), Sizes::default());
    sizes.long = random.choice([0, 500, 1 << 20]).unwrap();
    let storage = DiskStorage::open_in(Arc::new(disk.clone()), NodeId(1), sizes, Clock::manual());
    let (mut storage, mut follower, mut logs) = (storage.unwrap(), Follower::default(), Vec::new());
    for _ in 0..random.usize(2..12) {
        let takes_snapshot = random.u8(..4) == 0;
        write(&mut storage, &follower.step(random, takes_snapshot));
        logs.push(follower.log.clone());
        if random.u8(..4) == 0 {
            storage.run_jobs();
        }
    }
    let (mut files, stored) = (files_of(&disk), load(&mut storage));
    if random.u8(..4) == 0 {
        // A crash leaves a snapshot file that no record refers to.
        write(&mut storage, &follower.step(random, true));
        logs.push(follower.log);
        let later = files_of(&disk).into_iter();
        files.extend(later.filter(|(name, _)| name.starts_with("snapshot-")));
    }
    History {
        files,
        stored,
        logs,
    }
}

/// Deletes a segment or a snapshot, or changes one of its bytes. Returns the file's name.
fn damage(files: &mut Files, random: &mut Rng) -> Option<String> {
    let names = files.keys().filter(|name| name.ends_with(".biglock"));
    let name = random.choice(Vec::from_iter(names))?.clone();
    let mut bytes = files.remove(&name)?;
    if random.u8(..5) > 0 {
        // Spare the version of a segment, and the padding at its end.
        let at = random.usize(12..=bytes.iter().rposition(|byte| *byte != 0)?);
        bytes[at] ^= 1;
        files.insert(name.clone(), bytes);
    }
    Some(name)
}

/// The report and the contents after salvaging, or `None` if nothing can be kept.
fn salvaged(files: &Files) -> Option<(Option<Salvaged>, Stored)> {
    let dir = crate::dir();
    for (name, bytes) in files {
        fs::write(dir.path().join(name), bytes).unwrap();
    }
    match salvage(dir.path(), NodeId(1)) {
        Ok(report) => Some((report, load(&mut open(dir.path(), 1)))),
        Err(why) => {
            assert!(why.to_string().contains("use a backup"), "{why}");
            None
        }
    }
}

fn is_prefix(stored: &Stored, log: &[Entry]) -> bool {
    let (at, base) = (
        |index: u64| log.get(index as usize - 1),
        stored.log.before(),
    );
    (base.index == 0 || at(base.index).is_some_and(|entry| entry.term == base.term))
        && stored
            .log
            .iter()
            .all(|(index, entry)| at(index) == Some(entry))
}

fn seeds() -> impl Iterator<Item = Rng> {
    let seeds = 0..if sweep::is_full() { 2000 } else { 200 };
    seeds
        .inspect(|seed| println!("seed {seed}"))
        .map(Rng::with_seed)
}

#[test]
fn without_damage_salvaging_equals_a_normal_opening() {
    for mut random in seeds() {
        let history = history(&mut random);
        let (report, stored) = salvaged(&history.files).unwrap();
        assert!(report.is_none(), "{report:?}");
        assert_eq!(stored, history.stored);
    }
}

#[test]
fn with_damage_a_prefix_of_a_former_log_is_kept_and_the_loss_is_reported() {
    let mut losses = 0;
    for mut random in seeds() {
        let mut history = history(&mut random);
        let damaged =
            (0..random.usize(1..4)).filter_map(|_| damage(&mut history.files, &mut random));
        let damaged = Vec::from_iter(damaged);
        let Some((report, stored)) = salvaged(&history.files) else {
            // An intact snapshot can always be kept.
            let hits_snapshot = damaged.iter().any(|name| name.starts_with("snapshot-"));
            assert!(
                hits_snapshot || history.stored.snapshot.is_none(),
                "{damaged:?}"
            );
            continue;
        };
        let Some(report) = report else {
            assert_eq!(stored, history.stored);
            continue;
        };
        let last = stored.log.last();
        assert!(
            history.logs.iter().any(|log| is_prefix(&stored, log)),
            "salvaging gives a log that the node never held: {stored:?}"
        );
        assert!(report.kept == last.index && !report.damage.is_empty());
        // If all records are intact, they show whether anything is lost.
        let whole = &history.stored.log;
        if damaged.iter().all(|name| name.starts_with("snapshot-"))
            && stored.log.before().index <= whole.before().index
            && last != whole.last()
        {
            assert!(report.kept < report.known, "{report:?}");
            assert!(report.known >= whole.last().index, "{report:?}");
            losses += 1;
        }
    }
    assert!(losses > 0);
}
