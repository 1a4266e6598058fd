//! Models that run the production `DiskStorage` on a fake file system.
//!
//! Each model applies [operations](workload::Step) to a storage and compares it with a [reference].
//! The models in [`races`] interleave the storage's threads. The models in [`faults`] are
//! single-threaded, and enumerate workloads, crashes, I/O errors and corruption.
//!
//! Only `storage-failed-fsync` races the wait for another thread's directory fsync.

mod beside;
mod faults;
mod folder;
mod lost_files;
mod races;
mod reference;
mod subject;
mod workload;

use biglock::disk_parts::{File, Folder};

use crate::harness::{Model, Topic};

const STORAGE: Model = Model::about(Topic::Storage, &["stable-storage"]);

const SEQUENTIAL: Model = STORAGE.sequential();

pub const MODELS: &[Model] = &[
    Model {
        name: "storage-workloads",
        property: "after any three operations, the storage returns what was written and keeps no file without need",
        goals: &[
            "a segment is freed",
            "a snapshot is freed",
            "a transfer is resumed",
        ],
        body: faults::workloads,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-crashes",
        property: "a crash or a power failure at any file operation keeps what was acknowledged, and adds nothing else",
        goals: &[
            "an interrupted write is kept",
            "an interrupted write is reported",
            "a start succeeds on a full disk",
            "a start fails on a full disk",
            "a transfer is resumed",
        ],
        body: faults::crashes,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-errors",
        property: "if any file operation fails, only what is durable is acknowledged, also after a restart",
        goals: &["an error is returned", "an error is tolerated"],
        body: faults::errors,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-damage",
        property: "a damaged, missing or outdated file is refused, or changes nothing that is read",
        goals: &["damage is refused", "damage is harmless"],
        body: faults::damage,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-open-readers",
        property: "open readers get what was written, in any order of opening and dropping",
        goals: &[
            "several readers stay",
            "a segment is freed",
            "a snapshot is freed",
        ],
        body: faults::open_readers,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-beside-workloads",
        property: "snapshot files beside another log return what was written, and are freed",
        goals: &["a transfer is resumed"],
        body: beside::workloads,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-beside-crashes",
        property: "after a crash at any moment, the snapshot that the other log names is there",
        goals: &[
            "an interrupted write is kept",
            "an interrupted write is lost",
        ],
        body: beside::crashes,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-beside-errors",
        property: "if a snapshot file or the other log fails, nothing acknowledged is lost",
        goals: &["an error is returned", "an error is tolerated"],
        body: beside::errors,
        ..SEQUENTIAL
    },
    Model {
        name: "storage-background",
        property: "the storage thread prepares and frees files, and no write waits for it or is lost",
        threads: 1,
        goals: &[
            "a job of the storage",
            "the end of a pause for the log",
            "a segment is freed",
            "a snapshot is freed",
        ],
        body: races::background,
        ..STORAGE
    },
    Model {
        name: "storage-readers",
        property: "readers of the log and of a snapshot get what was written, while their files are replaced",
        threads: 2,
        goals: &[
            "a reader succeeds",
            "a reader is too late",
            "a segment is freed",
            "a snapshot is freed",
        ],
        body: races::readers,
        ..STORAGE
    },
    Model {
        name: "storage-snapshots",
        property: "a snapshot that is saved or received beside the log is durable, and nothing changes a closed folder",
        threads: 2,
        goals: &[
            "a snapshot is stored",
            "a snapshot is refused",
            "the end of all changes of files",
        ],
        body: races::snapshots,
        ..STORAGE
    },
    Model {
        name: "storage-room-of-snapshot",
        property: "a snapshot that takes the last room gives it up to the log, and is stored whole or not at all",
        threads: 2,
        goals: &[
            "a snapshot is stored",
            "a snapshot is abandoned",
            "the end of other work on files",
        ],
        body: races::room_of_snapshot,
        ..STORAGE
    },
    Model {
        name: "storage-room-of-spare",
        property: "no write of the log fails because the storage thread has taken the last room",
        threads: 1,
        goals: &["the end of other work on files"],
        body: races::room_of_spare,
        ..STORAGE
    },
    Model {
        name: "storage-beside-another-log",
        property: "beside the log of another storage, a replaced snapshot stays readable while it is open, and is freed",
        threads: 1,
        goals: &["a job of the storage"],
        body: beside::replaced,
        ..STORAGE
    },
    Model {
        name: "storage-beside-presence",
        property: "beside the log of another storage, the loaded snapshot is reported as lost only once it is deleted",
        threads: 2,
        goals: &["a lost snapshot is reported"],
        body: beside::loaded,
        ..STORAGE
    },
    Model {
        name: "storage-failed-fsync",
        property: "a rename is never acknowledged if another thread's failed fsync discards it",
        threads: 1,
        goals: &[
            "an error is returned",
            "an error is tolerated",
            "other directory fsyncs",
        ],
        body: races::failed_fsync,
        ..STORAGE
    },
    Model {
        name: "storage-obsolete-part",
        property: "a received snapshot is deleted once the current one covers it, and a newer one can still be completed",
        threads: 2,
        goals: &["a covered part is deleted", "a newer part is kept"],
        body: races::obsolete_part,
        ..STORAGE
    },
    Model {
        name: "storage-presence",
        property: "a file that the storage itself replaces is not taken for a lost one",
        threads: 2,
        goals: &["the files are there", "a segment is freed"],
        body: lost_files::presence,
        ..STORAGE
    },
    Model {
        name: "storage-all-clear",
        property: "a warning of a lost file ends only when a restart would find all data",
        threads: 2,
        goals: &["the warning stays", "the all-clear is given"],
        body: lost_files::all_clear,
        ..STORAGE
    },
];
