//! A program starts on its folder with another command type. The table combines each change with
//! each history of the folder, each end of the former program, a state in memory or on disk, and
//! foreign bytes in the log.

mod last_fields;
mod programs;
mod unfinished_snapshots;

use std::io::Read;

use biglock::disk_parts::Folder;
use biglock::{Applied, Bytes, RestoreError, StateMachine, typed};
use biglock_doubles::disk::FakeDisk;
use biglock_doubles::sweep;

use self::programs::{
    Account, CatchAll, Data, EarlierAccount, EarlierOperation, Operation, Program, workload,
};

/// A number that has gained an optional field.
type Wider = (u64, Option<u64>);

/// What a version makes of the commands of one workload.
#[derive(Clone, Copy, PartialEq)]
enum Effect {
    /// It does not know the variants of this many.
    Skips(usize),
    /// One of them no longer decodes.
    Breaks,
    /// The same, but an earlier command of the same shape still decodes.
    BreaksOneValue,
}

type Version = (&'static str, fn(&Data) -> Program, Effect);

#[rustfmt::skip]
const VERSIONS: [Version; 12] = [
    ("the same type", Data::start::<Operation>, Effect::Skips(0)),
    ("the way back", Data::start::<EarlierOperation>, Effect::Skips(2)),
    ("a nested way back", Data::start::<Operation<u64, EarlierAccount>>, Effect::Skips(1)),
    ("back to a catch-all", Data::start::<Operation<u64, CatchAll>>, Effect::Skips(1)),
    ("a narrower number", Data::start::<Operation<u32>>, Effect::Breaks),
    ("a new field", Data::start::<Operation<Wider>>, Effect::Breaks),
    ("a removed field", Data::start::<Operation<()>>, Effect::Breaks),
    ("a new enum in front", Data::start::<Operation<(Account, u64)>>, Effect::Breaks),
    ("a nested field", Data::start::<Operation<u64, Account<Wider>>>, Effect::Breaks),
    ("in an option", Data::start::<Operation<u64, Account, Wider>>, Effect::Breaks),
    ("in a list", Data::start::<Operation<u64, Account, u64, Wider>>, Effect::Breaks),
    ("text", Data::start::<Operation<u64, Account, u64, u64, String>>, Effect::BreaksOneValue),
];

/// The former program runs the workload twice. A *checkpoint* is a snapshot, or for a state on disk
/// the last batch that survives.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Checkpoint {
    None,
    Between,
    AtTheEnd,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Shutdown,
    Kill,
    /// Nothing survives that was not synced. So the folder is like one of an earlier release.
    PowerFailure,
}

#[derive(Clone, Copy, Debug)]
struct History {
    checkpoint: Checkpoint,
    end: End,
    state_on_disk: bool,
    has_foreign_bytes: bool,
}

fn end(program: Program, data: &mut Data, how: End) {
    let running = data.disk.state();
    drop(program);
    match how {
        End::Shutdown => {}
        End::Kill => data.disk = FakeDisk::new(running),
        End::PowerFailure => data.disk = FakeDisk::new(running.crashed(|_, _| false)),
    }
}

fn data_after(history: History) -> Data {
    let mut data = Data::new(history.state_on_disk);
    let (program, mut surviving_batches) = (data.start::<Operation>(), 0);
    for checkpoint in [Checkpoint::Between, Checkpoint::AtTheEnd] {
        for command in workload() {
            program.run(&command);
            if history.has_foreign_bytes {
                program.propose_foreign_bytes();
            }
        }
        match &data.database {
            _ if checkpoint != history.checkpoint => {}
            Some(database) => surviving_batches = database.file().batches.len(),
            None => drop(program.node.snapshot().unwrap()),
        }
    }
    end(program, &mut data, history.end);
    if let Some(database) = &data.database {
        database.file().batches.truncate(surviving_batches);
    }
    data
}

/// What is wrong for the user in this cell.
fn fault(history: History, (_, start, effect): Version) -> Option<String> {
    let (data, all) = (data_after(history), 2 * workload().len());
    let replayed = match history.checkpoint {
        Checkpoint::None => 2,
        Checkpoint::Between => 1,
        Checkpoint::AtTheEnd => 0,
    };
    let has_proof = match history.end {
        End::Shutdown => true,
        End::Kill => history.state_on_disk || effect != Effect::BreaksOneValue,
        End::PowerFailure => false,
    };
    let expected = match effect {
        Effect::Skips(unknown) => Some(all - unknown * replayed),
        _ if replayed == 0 => Some(all),
        _ if has_proof => None,
        _ => Some(all - replayed),
    };
    let program = start(&data);
    match program.count() {
        Ok(count) => (Some(count) != expected).then(|| format!("it serves {count} commands")),
        Err(why) if replayed == 0 || matches!(effect, Effect::Skips(_)) => Some(why),
        Err(why) if !why.contains("Operation<") || !why.contains("former version") => Some(why),
        Err(_) if program.node.snapshot().is_ok() => Some("it compacts its log".into()),
        Err(_) => {
            drop(program);
            let found = data.start::<Operation>().count();
            (found != Ok(all)).then(|| format!("the former program finds {found:?}"))
        }
    }
}

#[test]
fn a_node_stops_if_it_has_proof_of_a_loss_and_runs_otherwise() {
    let mut cells = Vec::new();
    for checkpoint in [Checkpoint::None, Checkpoint::Between, Checkpoint::AtTheEnd] {
        for end in [End::Shutdown, End::Kill, End::PowerFailure] {
            for bits in 0..4 {
                let history = History {
                    checkpoint,
                    end,
                    state_on_disk: bits & 1 != 0,
                    has_foreign_bytes: bits & 2 != 0,
                };
                cells.extend(VERSIONS.map(|version| (history, version)));
            }
        }
    }
    let cells = sweep::select(cells, 40, |(it, version)| {
        [
            &it.checkpoint,
            &it.end,
            &it.state_on_disk,
            &it.has_foreign_bytes,
            &version.0,
        ]
    });
    let mut wrong = Vec::new();
    for (history, version) in cells {
        let describe = |fault| format!("{}, {history:?}: {fault}", version.0);
        wrong.extend(fault(history, version).map(describe));
    }
    assert!(wrong.is_empty(), "{} cells: {wrong:#?}", wrong.len());
}

const NOTES: &str = "commands.biglock";

const PLAIN: History = History {
    checkpoint: Checkpoint::None,
    end: End::Shutdown,
    state_on_disk: false,
    has_foreign_bytes: false,
};

fn notes_of(data: &Data) -> Vec<u8> {
    let mut bytes = Vec::new();
    data.disk
        .open(NOTES)
        .unwrap()
        .read_to_end(&mut bytes)
        .unwrap();
    bytes
}

#[test]
fn notes_that_are_lost_damaged_or_of_another_folder_prove_nothing() {
    let notes = notes_of(&data_after(PLAIN));
    let altered = |at: usize| {
        let mut notes = notes.clone();
        notes[at] ^= 1;
        notes
    };
    let mut foreign = altered(25);
    let checksum = crc32fast::hash(&foreign[25..]);
    foreign[21..25].copy_from_slice(&checksum.to_be_bytes());
    assert_eq!(notes[21..25], crc32fast::hash(&notes[25..]).to_be_bytes());
    for bytes in (0..notes.len())
        .step_by(4)
        .map(altered)
        .chain([foreign, Vec::new()])
    {
        let data = data_after(PLAIN);
        data.disk
            .create(NOTES)
            .unwrap()
            .write_at(0, &bytes)
            .unwrap();
        let program = data.start::<Operation<Wider>>();
        assert_eq!(program.count(), Ok(14));
        assert_eq!(program.node.metrics().commands_skipped, 2);
    }
}

#[test]
fn one_start_of_the_unchanged_program_protects_an_older_folder() {
    let mut data = data_after(PLAIN);
    data.disk.remove(NOTES).unwrap();
    let program = data.start::<Operation>();
    assert_eq!(program.count(), Ok(16));
    end(program, &mut data, End::Kill);
    assert!(data.start::<Operation<Wider>>().count().is_err());
}

#[test]
fn an_ordinary_command_writes_no_note() {
    let data = data_after(PLAIN);
    let (before, program) = (notes_of(&data), data.start::<Operation>());
    workload().iter().for_each(|command| program.run(command));
    assert_eq!(notes_of(&data), before);
}

#[test]
fn no_snapshot_begins_before_the_replay_has_passed_the_notes() {
    let mut data = Data::new(false);
    let program = data.start::<Operation>();
    // More than one batch.
    (0..600).for_each(|_| program.run(&Operation::Text(Vec::new())));
    program.run(&Operation::Plain(1));
    drop(program);
    data.snapshot_after_bytes = 1;
    assert!(data.start::<Operation<Wider>>().count().is_err());
    let names = data.disk.names().unwrap();
    assert!(
        !names.iter().any(|name| name.starts_with("snapshot")),
        "{names:?}"
    );
}

#[test]
fn a_state_machine_may_fall_back_to_the_former_type() {
    type Fallback = fn(Applied, &[u8]) -> Bytes;
    struct Migrating(Fallback);

    impl StateMachine for Migrating {
        fn apply(&mut self, at: Applied, command: &[u8]) -> Bytes {
            let reply = typed::apply(at, command, |_: Operation<Wider>| ());
            typed::decode_reply::<Operation>(&reply)
                .map_or_else(|_| self.0(at, command), |()| reply.clone())
        }

        fn snapshot(&mut self) -> Bytes {
            Bytes::new()
        }

        fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
            Ok(())
        }
    }

    let fallbacks: [Fallback; 2] = [
        |at, command| typed::apply(at, command, |_: Operation| ()),
        |_, _| "decoded by hand".into(),
    ];
    for fallback in fallbacks {
        let node = data_after(PLAIN).start_with(Migrating(fallback));
        node.read_barrier().unwrap();
        assert_eq!(node.metrics().commands_skipped, 0);
    }
}
