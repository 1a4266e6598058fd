//! Models that run the production `DiskStorage` on a fake file system.
//!
//! Each model applies [operations](workload::Step) to a storage and compares it with a [reference].
//! The models in [`races`] race every pair of operations. The models in [`faults`] are
//! single-threaded, and enumerate workloads, crashes, I/O errors and corruption.

mod beside;
mod conflicts;
mod dir;
mod faults;
pub(super) mod races;
mod reference;
mod subject;
mod workload;

use biglock::disk_parts::{Directory, File};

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
            "a deletion catches up in larger steps",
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
        name: "storage-beside-presence",
        property: "beside the log of another storage, the loaded snapshot is reported as lost only once it is deleted",
        threads: 2,
        goals: &["a lost snapshot is reported"],
        body: beside::loaded,
        ..STORAGE
    },
];
