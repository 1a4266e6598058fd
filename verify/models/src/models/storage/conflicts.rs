//! Tells loom which file operations conflict. Loom tries both orders of two operations only if they
//! lock the same mutex, so each operation locks a dummy mutex for each resource that it accesses.
//!
//! An access is exclusive or shared. Two shared accesses commute, as two reads of a file do. So a
//! resource has one mutex for each thread: a shared access locks that of its own thread, and an
//! exclusive access locks them all.

use std::collections::BTreeMap;
use std::sync::Arc;

use biglock::lock::sync::without_switch;
use loom::thread::{self, ThreadId};

use crate::checker::Mutex;

/// The most threads that use the directory at once: the storage's own thread, and two others.
const THREADS: usize = 3;
/// Reads and overwrites conflict only if they touch the same part of this size.
const PART: u64 = 256;

/// A file operation. A number identifies an open file, and a pair of numbers a range of its bytes.
#[derive(Clone, Copy, Debug)]
pub enum Access<'a> {
    Open(&'a str),
    Create(&'a str),
    Rename(&'a str, &'a str),
    /// Removes a name, and the file that has it, if any.
    Remove(&'a str, Option<usize>),
    List,
    Read(usize, (u64, u64)),
    Overwrite(usize, (u64, u64)),
    Grow(usize),
    Shorten(usize),
    /// Reads a file's length. The model treats this as part of the thread's previous operation.
    Length,
    Close(usize),
    /// Follows `Close` without a switch of threads, if the file has no name.
    Free,
    Sync,
    SyncDirectory,
    /// The model notes what a power failure would leave.
    CrashPoint,
    /// The storage is closed, and another one may use the directory from now on.
    HandOver,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Name(String),
    /// The names that a running storage looks for in a listing: snapshots and obsolete files.
    Listing,
    /// A whole file. Only a change of its length is exclusive.
    File(usize),
    Part(usize, u64),
    /// The free space. Using space is exclusive, and freeing it is shared.
    Space,
    /// Whether a file is open. If it is removed, that decides when its space becomes free.
    Handles(usize),
    /// The changes of names that a failing directory fsync discards.
    PendingNames,
    /// What a power failure would leave.
    Durable,
    /// The right to change the directory. Each change is a shared access.
    Ownership,
}

/// The resources of an operation. Each comes with a flag that is true if the access is exclusive.
pub type Footprint = Vec<(Resource, bool)>;

/// How many of `these` operations conflict with one of `those`. The hand-over does not count,
/// because the storage's lock should order it after every change.
pub fn count_conflicts(these: &[Footprint], those: &[Footprint]) -> usize {
    let conflicts = |(resource, is_exclusive): &(Resource, bool)| {
        let mut others = those.iter().flatten();
        *resource != Resource::Ownership
            && others.any(|other| other.0 == *resource && (other.1 || *is_exclusive))
    };
    these.iter().filter(|it| it.iter().any(conflicts)).count()
}

/// The dummy mutexes of one execution. Some resources matter only in some races.
#[derive(Default)]
pub struct Conflicts {
    pub is_limited: bool,
    pub fails_directory_syncs: bool,
    pub has_crash_points: bool,
    /// If set, records what each operation accesses.
    pub footprints: Option<Vec<Footprint>>,
    threads: Vec<ThreadId>,
    mutexes: BTreeMap<Resource, [Arc<Mutex<()>>; THREADS]>,
}

/// The mutexes of one file operation.
pub struct Step(Vec<Arc<Mutex<()>>>);

impl Conflicts {
    pub fn step(&mut self, access: Access<'_>) -> Step {
        let id = thread::current().id();
        if !self.threads.contains(&id) {
            self.threads.push(id);
        }
        let own = self.threads.iter().take_while(|it| **it != id).count();
        let mut footprint = footprint(access);
        footprint.retain(|(resource, _)| match resource {
            Resource::Space | Resource::Handles(_) => self.is_limited,
            Resource::PendingNames => self.fails_directory_syncs,
            Resource::Durable => self.has_crash_points,
            _ => true,
        });
        if let Some(footprints) = &mut self.footprints {
            footprints.push(footprint.clone());
        }
        let mut step = Vec::new();
        for (resource, is_exclusive) in footprint {
            let all = self.mutexes.entry(resource).or_default();
            step.extend_from_slice(if is_exclusive { all } else { &all[own..=own] });
        }
        Step(step)
    }
}

impl Step {
    /// Lets loom switch threads, and reports the accesses. The mutexes can be released at once,
    /// because loom does not switch threads between here and the file operation.
    pub fn begin(self) {
        if let Some((first, others)) = self.0.split_first() {
            drop(first.lock());
            without_switch(|| others.iter().for_each(|mutex| drop(mutex.lock())));
        }
    }
}

fn footprint(access: Access<'_>) -> Footprint {
    use Resource::*;
    let parts = |file, (start, end): (u64, u64), is_exclusive| {
        let parts = (start / PART..end.div_ceil(PART)).map(|at| (Part(file, at), is_exclusive));
        parts.chain([(File(file), false)]).collect()
    };
    let naming = |name: &str| {
        let mut all = vec![(Name(name.into()), true), (PendingNames, false)];
        let is_listed = name.contains("snapshot-") || name.ends_with(".old");
        all.extend(is_listed.then_some((Listing, false)));
        all
    };
    let mut all = match access {
        Access::Open(name) => vec![(Name(name.into()), false)],
        Access::Create(name) | Access::Remove(name, None) => naming(name),
        Access::Rename(from, to) => [naming(from), naming(to)].concat(),
        Access::Remove(name, Some(file)) => {
            [naming(name), vec![(Handles(file), true), (Space, false)]].concat()
        }
        Access::List => vec![(Listing, true)],
        Access::Read(file, range) => parts(file, range, false),
        Access::Overwrite(file, range) => parts(file, range, true),
        Access::Grow(file) => vec![(File(file), true), (Space, true)],
        Access::Shorten(file) => vec![(File(file), true), (Space, false)],
        Access::Length => Vec::new(),
        Access::Close(file) => vec![(Handles(file), false)],
        Access::Free => vec![(Space, false)],
        Access::Sync => vec![(Durable, false)],
        Access::SyncDirectory => vec![(PendingNames, true), (Durable, false)],
        Access::CrashPoint => vec![(Durable, true)],
        Access::HandOver => vec![(Ownership, true)],
    };
    let is_change = |(resource, is_exclusive): &(Resource, bool)| {
        *is_exclusive && matches!(resource, Name(_) | File(_) | Part(..))
    };
    all.extend(all.iter().any(is_change).then_some((Ownership, false)));
    all
}
