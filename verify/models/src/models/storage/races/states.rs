//! The states from which the races start, in groups that each become a model.

use super::super::dir::IDENTITY;
use super::super::workload::Step::{self, *};
use super::super::workload::{CHUNK, Layout, RECEIVED};
use super::operations::Operation::{self, CheckFiles, ReadOne};
use super::operations::{SAVED, Thread};

pub(super) struct State {
    /// Completes the sentence "The storage has ...".
    pub(super) text: &'static str,
    pub(super) layout: Layout,
    /// The steps that lead from an empty directory to this state. They must leave at least two
    /// entries in the log.
    pub(super) steps: &'static [&'static [Step]],
    /// What happens to the files after those steps.
    pub(super) fault: Fault,
    /// The operations that run after the fault, and before the race.
    pub(super) earlier: &'static [Operation],
    /// If set, each directory fsync fails, except on this thread.
    pub(super) spared: Option<Thread>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fault {
    None,
    /// `Corrupt(n)` flips a bit in the last record of the `n`th newest segment, counted from 0.
    Corrupt(usize),
    /// `Lost(prefix, n)` deletes the `n`th newest file with this prefix, counted from 0.
    Lost(&'static str, usize),
    /// The identity is deleted. Just before the race, an outdated copy takes its place.
    Outdated,
}

const fn layout(spare: bool, headroom: bool, other_log: bool) -> Layout {
    Layout::Raced {
        spare,
        headroom,
        other_log,
    }
}

const SPARE: Layout = layout(true, false, false);
const HEADROOM: Layout = layout(false, true, false);
const OTHER_LOG: Layout = layout(false, false, true);

/// Three entries in a record that is longer than the stride of the index.
const LONG: Step = Append(3, 250);
/// Writes a snapshot with the first segment, and a long record in the second.
const START: &[Step] = &[Put(20), LONG, Jobs];
/// Like `START`, but the snapshot has many blocks, and is freed in steps.
const START_LARGE: &[Step] = &[Put(16 * CHUNK + 20), LONG, Jobs];
/// Saves a snapshot that makes the first segment obsolete once it is current.
const WAITING: &[Step] = &[Save(2, 20)];
/// Makes the first segment and the first snapshot obsolete. The next write starts a segment.
const COMPACTED: &[Step] = &[Save(2, 20), Compact(0)];
/// Leaves the active segment without space for another record, if the next write starts it.
const FILLED: &[Step] = &[Space(1100), LONG];
/// Leaves space for the snapshot of `Save` and its headroom, but not for a long record.
const NEARLY_FULL: &[Step] = &[Space(700)];

/// The plainest state. The others repeat a race only if its operations behave differently there.
pub(super) const PLAIN: State = State {
    text: "two segments, a long record, and a saved snapshot that waits for its batch",
    layout: layout(false, false, false),
    steps: &[START, WAITING],
    fault: Fault::None,
    earlier: &[],
    spared: None,
};

const fn state(text: &'static str, steps: &'static [&'static [Step]]) -> State {
    State {
        text,
        steps,
        ..PLAIN
    }
}

impl State {
    pub(super) fn has_lost_file(&self) -> bool {
        matches!(self.fault, Fault::Lost(..) | Fault::Outdated)
    }

    pub(super) fn has_warned(&self) -> bool {
        self.has_lost_file() && self.earlier.contains(&CheckFiles)
    }

    const fn with(self, layout: Layout) -> State {
        State { layout, ..self }
    }

    const fn after(self, fault: Fault, earlier: &'static [Operation]) -> State {
        State {
            fault,
            earlier,
            ..self
        }
    }
}

#[rustfmt::skip]
pub(super) const LOG: &[State] = &[
    PLAIN,
    state("a long record in its cache, which has overwritten the end of another",
        &[START, &[Replace(1, 2, 250), Save(3, 20)]]).after(Fault::None, &[ReadOne]),
    state("obsolete files, and a saved snapshot that makes more of them obsolete",
        &[START, COMPACTED, &[LONG], WAITING]),
    state("obsolete files, a full segment, and a snapshot that `Save` writes again",
        &[START, COMPACTED, &[Save(1, SAVED)]]),
    state("a segment to preallocate", &[&[Put(20), Jobs, Append(3, 700)], WAITING]).with(SPARE),
    state("a full segment, and the next one to preallocate", &[&[Put(20)]]).with(SPARE),
    state("a preallocated segment that the next write starts",
        &[&[Put(20), Jobs, LONG], COMPACTED, &[Jobs]]).with(SPARE),
];

#[rustfmt::skip]
pub(super) const SNAPSHOTS: &[State] = &[
    state("a partial snapshot", &[START, WAITING, &[Receive(3 * CHUNK)]]),
    state("a whole received snapshot", &[START, WAITING, &[Receive(RECEIVED)]]),
    state("a received snapshot that waits for its batch", &[START, &[Complete]]),
    state("a received snapshot that the current one covers",
        &[START, &[Receive(RECEIVED), Append(23, 1)], COMPACTED, &[Jobs]]),
    state("a snapshot of many blocks", &[START_LARGE, WAITING]),
    state("an obsolete snapshot of many blocks", &[START_LARGE, COMPACTED]),
    state("an obsolete snapshot that is being read", &[START_LARGE, &[Hold], COMPACTED, &[Jobs]]),
];

#[rustfmt::skip]
pub(super) const FULL_DISK: &[State] = &[
    state("a nearly full disk", &[&[Put(20)], FILLED, &[Space(2000)], WAITING, NEARLY_FULL])
        .with(HEADROOM),
    state("a disk on which only an obsolete segment can free space",
        &[START, COMPACTED, FILLED, &[Space(2000)], WAITING, NEARLY_FULL]).with(HEADROOM),
    state("a disk on which only an obsolete snapshot of many blocks can free space",
        &[START_LARGE, &[Save(4, 20), Compact(0)], FILLED, NEARLY_FULL]),
    state("a full segment, and no space for another without the obsolete files",
        &[START, COMPACTED, &[Space(100)]]),
    state("a partial snapshot on a nearly full disk",
        &[&[Put(20), Receive(3 * CHUNK)], FILLED, &[Space(200)]]).with(HEADROOM),
    state("a whole received snapshot on a nearly full disk",
        &[&[Put(20), Receive(RECEIVED)], FILLED, &[Space(1700)]]).with(HEADROOM),
    state("a disk on which only a snapshot that is being read can free space",
        &[START_LARGE, &[Hold, Save(0, 20), Compact(0)], FILLED, &[Jobs], NEARLY_FULL]),
    state("space for a preallocated segment or for a record",
        &[&[Put(20), Jobs, Append(3, 1200), Space(4200)]]).with(SPARE),
];

#[rustfmt::skip]
pub(super) const CORRUPT: &[State] = &[
    state("a corrupt record in the active segment", &[START, WAITING])
        .after(Fault::Corrupt(0), &[]),
    state("failed to read a record of the active segment", &[START, WAITING])
        .after(Fault::Corrupt(0), &[ReadOne]),
    state("failed to read a record, and an empty segment that the next write replaces",
        &[START, &[Tear, Reopen, Jobs], WAITING]).after(Fault::Corrupt(1), &[ReadOne]),
];

/// The waiting snapshot covers the whole log, so its batch repairs a loss.
const REPAIRABLE: &[&[Step]] = &[&[Put(20), Register, LONG, Jobs, Save(0, 20)]];

#[rustfmt::skip]
pub(super) const LOST_FILES: &[State] = &[
    state("lost its active segment", REPAIRABLE).after(Fault::Lost("log-", 0), &[]),
    state("lost an older segment", REPAIRABLE).after(Fault::Lost("log-", 1), &[]),
    state("lost its snapshot", REPAIRABLE).after(Fault::Lost("snapshot-", 1), &[]),
    state("lost its identity", REPAIRABLE).after(Fault::Lost(IDENTITY, 0), &[]),
    state("warned of its active segment", REPAIRABLE).after(Fault::Lost("log-", 0), &[CheckFiles]),
    state("warned of an older segment", REPAIRABLE).after(Fault::Lost("log-", 1), &[CheckFiles]),
    state("warned of its snapshot", REPAIRABLE).after(Fault::Lost("snapshot-", 1), &[CheckFiles]),
    state("warned of its identity", REPAIRABLE).after(Fault::Lost(IDENTITY, 0), &[CheckFiles]),
    state("an outdated identity", REPAIRABLE).after(Fault::Outdated, &[CheckFiles]),
];

const fn sparing(thread: Thread, text: &'static str) -> State {
    State {
        spared: Some(thread),
        ..state(text, &[START, &[Receive(RECEIVED)], COMPACTED])
    }
}

pub(super) const FAILED_FSYNC: &[State] = &[
    sparing(
        Thread::Disk,
        "directory fsyncs that fail, except on the disk thread",
    ),
    sparing(
        Thread::Snapshot,
        "directory fsyncs that fail, except on the snapshot thread",
    ),
];

#[rustfmt::skip]
pub(super) const BESIDE: &[State] = &[
    state("another log", &[START, WAITING]).with(OTHER_LOG),
    state("another log, and a snapshot that is being read", &[START, WAITING, &[Hold]])
        .with(OTHER_LOG),
    state("another log, and a partial snapshot on a nearly full disk",
        &[START, WAITING, &[Receive(3 * CHUNK), Space(200)]]).with(OTHER_LOG),
    state("another log, and has warned of its snapshot", &[START, WAITING])
        .with(OTHER_LOG).after(Fault::Lost("snapshot-", 1), &[CheckFiles]),
];

pub(super) const GROUPS: &[&[State]] = &[
    LOG,
    SNAPSHOTS,
    FULL_DISK,
    CORRUPT,
    LOST_FILES,
    FAILED_FSYNC,
    BESIDE,
];
