//! Single-threaded storage models that try every choice of workload, crash, I/O error and
//! corruption.
//!
//! A model's first execution runs the workload without faults, to list where faults can be
//! injected.

use std::sync::{Arc, OnceLock};

use biglock::{Batch, Clock, DiskStorage, NodeId, Outside, Storage};
use biglock_doubles::disk::{FakeDisk, State};

use super::Directory;
use super::dir::{IDENTITY, WRITES};
use super::reference::{Reference, head, snapshot};
use super::workload::Step::{self, *};
use super::workload::{CHUNK, Driver, Layout, NODE, receive, save};
use crate::world::{World, at};

const LAYOUTS: [Layout; 3] = [Layout::Prepared, Layout::Filled, Layout::Created];

/// A long workload that covers a storage's life cycle. It is split into chapters, so that a model
/// can start from the state after any chapter.
#[rustfmt::skip]
pub const LIFE: &[&[Step]] = &[
    &[Reopen, Vote, Register, Append(2, 20), Append(4, 200), Jobs, Replace(2, 1, 30),
        Append(2, 1700)],
    &[Jobs, Save(1, 1700), Append(1, 20), Compact(2), Jobs, Append(3, 300), Replace(1, 0, 30),
        Jobs],
    &[Save(0, 1600), Compact(0), Jobs, Append(2, 1100), Jobs, Append(2, 300), Vote, Append(1, 20)],
    &[Save(2, 300), Compact(0), Jobs, Append(2, 900), Jobs, Append(1, 600), Register, Receive(300)],
    &[Vote, Abandon, Receive(1300), Reopen, Install, Append(1, 20), Put(0), Jobs, Vote],
];

/// The operations that [`workloads`] combines into every possible sequence of a fixed length.
pub const OPERATIONS: &[&[Step]] = &[
    &[Append(2, 20)],
    &[Append(4, 200), Jobs],
    &[Replace(2, 1, 30)],
    &[Replace(1, 0, 30)],
    &[Save(1, 1600), Compact(2), Jobs],
    &[Save(0, CHUNK), Compact(0)],
    &[Hold, Put(1600), Jobs],
    &[Install, Jobs],
    &[Receive(3 * CHUNK), Reopen],
];

/// Clears the counterexample diagram, and makes `case` its first line.
pub fn describe(world: &World, case: String) {
    world.run.forget();
    world.note("disk", case.leak());
}

pub fn choose<'a, T>(world: &World, cases: &'a [T]) -> &'a T {
    &cases[world.run.choose(cases.len())]
}

pub fn workloads(world: &World) {
    let (layout, mut steps, operations) = if world.choose([true, false]) {
        let mut life = LIFE[..world.choose(1..=LIFE.len())].concat();
        life.extend(world.choose([&[][..], &[Link, Put(1600), Jobs]]));
        (world.choose(LAYOUTS), life, 1)
    } else {
        (
            world.choose([Layout::Prepared, Layout::Created]),
            vec![Reopen, Put(1600), Append(3, 150), Jobs],
            3,
        )
    };
    let known = steps.len();
    for _ in 0..operations {
        steps.extend(*choose(world, OPERATIONS));
    }
    steps.extend([Jobs]);
    world.explore();
    let mut driver = Driver::empty(world, layout);
    driver.run(&steps[..known]);
    describe(
        world,
        format!("{layout:?}, after {known} steps: {:?}", &steps[known..]),
    );
    driver.check_readers();
    for step in &steps[known..] {
        let received = |driver: &Driver| driver.transfer.as_ref().map(|(_, bytes)| bytes / CHUNK);
        let before = received(&driver);
        driver.run(&[*step]);
        if matches!(step, Reopen) {
            assert!(
                !driver.opened().storage.has_dropped(),
                "a crash is reported after a clean stop"
            );
            assert!(
                received(&driver) >= before.map(|chunks| chunks - 1),
                "a restart loses a partial snapshot"
            );
        }
        if !matches!(step, Save(..) | Receive(_)) {
            driver.check_readers();
        }
    }
    driver.check_freed();
    driver.check_durable();
    check_emptied(&driver);
    check_misuse(driver);
}

/// Opens and drops up to four snapshot readers in every order, interleaved with new snapshots and
/// the storage's background jobs.
pub fn open_readers(world: &World) {
    const SNAPSHOT: &[Step] = &[Append(2, 500), Save(0, 1600), Compact(1), Jobs];
    const JOBS: &[Step] = &[Jobs];
    let (mut operations, mut held) = (vec![vec![Hold]], 1);
    for _ in 0..4 {
        let mut possible = vec![SNAPSHOT.to_vec(), JOBS.to_vec()];
        possible.extend((held < 4).then(|| vec![Hold]));
        possible.extend((0..held).map(|place| vec![Release(place)]));
        let next = world.choose(possible);
        match next[0] {
            Hold => held += 1,
            Release(_) => held -= 1,
            _ => {}
        }
        operations.push(next);
    }
    // End with a new snapshot, so that even the most recent reader's file becomes obsolete.
    let last = world.choose([SNAPSHOT, JOBS]);
    operations.extend([SNAPSHOT, last].map(<[Step]>::to_vec));
    world.explore();
    let mut driver = Driver::empty(world, Layout::Prepared);
    // This snapshot is large enough to show the size of the steps in which it is deleted.
    driver.run(&[Reopen, Put(3400), Jobs]);
    describe(world, format!("{operations:?}"));
    for operation in &operations {
        driver.run(operation);
        if operation.len() > 1 {
            driver.check_readers();
        }
    }
    if driver.held.len() > 1 {
        world.reached("several readers stay");
    }
    driver.run(&[Release(0); 4]);
    driver.run(JOBS);
    driver.check_freed();
    // The deletion is behind if a reader has delayed it until the next snapshot.
    if driver.dir.controls().largest_step > driver.layout.sizes().freed {
        world.reached("a deletion catches up in larger steps");
    }
}

/// Simulates a power failure, and deletes every file except `WRITES`. The storage must refuse to
/// open this directory, instead of treating it as new.
fn check_emptied(driver: &Driver) {
    let disk = FakeDisk::new(driver.dir.disk.state().crashed(|_, _| false));
    for name in disk.names().unwrap().iter().filter(|name| *name != WRITES) {
        disk.remove(name).unwrap();
    }
    let opened = DiskStorage::open_in(Arc::new(disk), NODE, driver.layout.sizes(), Clock::manual());
    assert!(
        opened.is_err(),
        "a directory without its log counts as a new one"
    );
}

/// Checks that the storage rejects out-of-order snapshot chunks, and any access after it is closed.
fn check_misuse(mut driver: Driver) {
    let open = driver.open.as_mut().expect("the storage is open");
    let again = open.storage.get().load(&Outside::caller());
    assert!(
        again.is_ok_and(|again| again.log == driver.expected.stored.log),
        "a second load misses writes"
    );
    let (store, reader) = (open.store.clone(), open.reader());
    let [one, other] = [900, 901].map(|index| snapshot(at(1, index), 30));
    receive(&*store, &one, 0, 10).expect("a transfer begins");
    assert_eq!(
        driver.dir.list("received-", "").len(),
        1,
        "an abandoned transfer keeps its file"
    );
    let wrong = [
        receive(&*store, &one, 20, 30),
        receive(&*store, &one, 5, 10),
        receive(&*store, &other, 10, 20),
        store.complete(&head(&one)),
    ];
    assert!(
        wrong.iter().all(Result::is_err),
        "a snapshot is accepted with wrong or missing chunks"
    );
    driver.run(&[Close]);
    let last = driver.expected.stored.log.last().index;
    let late = [
        save(&*store, &one),
        receive(&*store, &one, 0, 10),
        reader.entries(last, last, 0).map(drop),
    ];
    assert!(
        late.iter().all(Result::is_err) && store.partial().is_none(),
        "a closed storage still works"
    );
}

pub struct Crash {
    layout: Layout,
    pub moment: usize,
    pub kind: &'static str,
    pub state: State,
    pub expected: Arc<Reference>,
}

/// Returns seven disk states that a power failure could leave. Each keeps a different subset of the
/// changes that were not yet fsynced.
fn power_failures(state: &State) -> [(&'static str, State); 7] {
    let age = |change| state.pending() - change;
    [
        ("power failure", state.crashed(|_, _| false)),
        (
            "power failure that keeps the names",
            state.crashed(|change, _| state.changes_name(change)),
        ),
        (
            "power failure that keeps the data",
            state.crashed(|change, _| !state.changes_name(change)),
        ),
        (
            "power failure that keeps the last change",
            state.crashed(|change, _| age(change) == 1),
        ),
        (
            "power failure that loses the last change but one",
            state.crashed(|change, _| age(change) != 2),
        ),
        (
            "power failure that keeps the first sector",
            state.crashed(|change, sector| age(change) == 1 && sector == 0),
        ),
        (
            "power failure that loses the first sector",
            state.crashed(|change, sector| age(change) > 1 || sector > 0),
        ),
    ]
}

pub fn list_crashes(world: &World, layouts: &[Layout]) -> Vec<Crash> {
    let mut all: Vec<Crash> = Vec::new();
    for &layout in layouts {
        let mut driver = Driver::empty(world, layout);
        driver.dir.controls().tape = Some(Vec::new());
        driver.run(&LIFE.concat());
        driver.run(&[Close]);
        for (moment, (state, expected)) in driver.moments.into_iter().enumerate() {
            let torn = state.killed_in_write();
            for (kind, state) in power_failures(&state)
                .into_iter()
                .chain(torn.map(|torn| ("process crash within a write", torn)))
                .chain([("process crash", state)])
            {
                let mut recent = all
                    .iter()
                    .rev()
                    .take_while(|known| Arc::ptr_eq(&known.expected, &expected));
                if !recent.any(|known| known.state.is_like(&state)) {
                    let expected = expected.clone();
                    all.push(Crash {
                        layout,
                        moment,
                        kind,
                        state,
                        expected,
                    });
                }
            }
        }
    }
    all
}

pub fn crashes(world: &World) {
    static CASES: OnceLock<Vec<Crash>> = OnceLock::new();
    let Crash {
        layout,
        moment,
        kind,
        state,
        expected,
    } = choose(world, CASES.get_or_init(|| list_crashes(world, &LAYOUTS)));
    world.explore();
    describe(world, format!("{layout:?}, before change {moment}: {kind}"));
    let mut driver = Driver::new(world, *layout, state.clone(), Reference::clone(expected));
    let has_cache = state.pending() > 0;
    driver.dir.controls().tape = has_cache.then(Vec::new);
    driver.run(&[Reopen]);
    driver.dir.controls().tape = None;
    let is_kept = driver.expected.writes > expected.writes;
    if driver.opened().storage.has_dropped() {
        assert!(
            expected.attempted.is_some() && !is_kept,
            "a write is reported as dropped, and none is"
        );
        world.reached("an interrupted write is reported");
    }
    if is_kept {
        world.reached("an interrupted write is kept");
    }
    // The power can fail during the recovery, too.
    let mut interrupted = std::mem::take(&mut driver.moments);
    for (state, _) in &mut interrupted {
        *state = state.crashed(|change, _| change + 1 == state.pending());
    }
    interrupted.dedup_by(|next, known| Arc::ptr_eq(&next.1, &known.1) && next.0.is_like(&known.0));
    for (state, expected) in interrupted {
        let mut again = Driver::new(world, *layout, state, Reference::clone(&expected));
        again.run(&[Reopen]);
        go_on(&mut again);
    }
    if has_cache {
        // If the power fails right after this recovery, the storage must recover again.
        go_on(&mut driver.check_durable());
    }
    go_on(&mut driver);
    world.note("disk", "the same crash, with a full disk");
    let driver = Driver::new(world, *layout, state.clone(), Reference::clone(expected));
    start_on_full_disk(world, driver);
}

/// Opens the storage on a full disk. That may fail, but no data may be missing once space is freed.
fn start_on_full_disk(world: &World, mut driver: Driver) {
    driver.dir.disk.limit(Some(0));
    let started = driver.step(Reopen);
    driver.dir.disk.limit(None);
    if started.is_ok() {
        world.reached("a start succeeds on a full disk");
    } else {
        world.reached("a start fails on a full disk");
        driver.run(&[Reopen]);
    }
    go_on(&mut driver);
}

/// Checks that a recovered storage accepts writes, serves reads, and survives another power
/// failure.
pub fn go_on(driver: &mut Driver) {
    driver.run(&[Append(1, 10)]);
    driver.check_readers();
    if driver.transfer.is_some() {
        driver.run(&[Install]);
    }
    let after = driver.check_durable();
    assert!(
        !after.opened().storage.has_dropped(),
        "the rest of an interrupted write stays in the log"
    );
}

pub fn errors(world: &World) {
    static CASES: OnceLock<Vec<(Layout, usize)>> = OnceLock::new();
    let list = |layout| {
        let mut driver = Driver::empty(world, layout);
        driver.run(&LIFE.concat());
        let operations = driver.dir.controls().operations;
        (1..=operations).map(move |operation| (layout, operation))
    };
    let &(layout, operation) = choose(
        world,
        CASES.get_or_init(|| LAYOUTS.into_iter().flat_map(list).collect()),
    );
    world.explore();
    let mut driver = Driver::empty(world, layout);
    driver.dir.controls().fails_at = Some(operation);
    let mut steps = LIFE.concat().into_iter();
    let mut result = Ok(());
    while !driver.dir.controls().has_failed {
        world.run.forget();
        result = driver.step(steps.next().expect("the workload repeats itself"));
    }
    describe(
        world,
        format!("{layout:?}, operation {operation} has failed"),
    );
    if result.is_ok() {
        world.reached("an error is tolerated");
        driver.check_durable();
        for step in steps.take(10) {
            driver.run(&[step]);
            driver.check_durable();
        }
    } else {
        world.reached("an error is returned");
        let left = driver.dir.list("snapshot-", ".new");
        assert!(
            left.is_empty(),
            "a failed snapshot keeps its file: {left:?}"
        );
    }
    driver.run(&[Reopen]);
    driver.check_durable();
    go_on(&mut driver);
}

/// An intact data directory for the `damage` model to corrupt. `earlier` is an older copy of it.
struct Image {
    layout: Layout,
    earlier: FakeDisk,
    state: State,
    expected: Reference,
    /// The expected contents if the last write is treated as interrupted, and so may be missing.
    before_last: Reference,
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    Missing,
    /// The file is replaced by an older copy of itself.
    Outdated,
    /// A node with a different ID opens the data directory.
    Foreign,
    Cut(usize),
    Flipped(usize),
    /// A bit of the byte at this offset is flipped after the storage has been opened.
    FlippedLater(usize),
    /// The last two chunks of a snapshot have changed places.
    Swapped,
}

/// A bit flip is tried in each of a file's first `HEAD` bytes. Later bytes are only sampled.
const HEAD: usize = 28;

fn image(world: &World, layout: Layout) -> Image {
    let mut driver = Driver::empty(world, layout);
    driver.run(&LIFE[..3].concat());
    driver.run(&[
        Put(2 * CHUNK),
        Jobs,
        Append(2, 400),
        Jobs,
        Replace(1, 2, 30),
        Append(1, 700),
        Jobs,
        Append(1, 20),
    ]);
    let earlier = FakeDisk::new(driver.dir.disk.state());
    driver.run(&[Append(1, 20)]);
    let mut before_last = driver.expected.clone();
    driver.run(&[Receive(2 * CHUNK), Vote, Close]);
    before_last.attempted = Some(Batch::new(driver.expected.stored.hard_state));
    Image {
        layout,
        earlier,
        before_last,
        state: driver.dir.disk.state().crashed(|_, _| true),
        expected: driver.expected,
    }
}

pub fn damage(world: &World) {
    static IMAGES: OnceLock<[Image; 2]> = OnceLock::new();
    let images = IMAGES
        .get_or_init(|| [Layout::Prepared, Layout::Created].map(|layout| image(world, layout)));
    let image = choose(world, images);
    let mut driver = Driver::new(
        world,
        image.layout,
        image.state.clone(),
        image.expected.clone(),
    );
    let disk = driver.dir.disk.clone();
    let mut names = driver.dir.list("", "");
    names.retain(|name| name != "log.next");
    let name = world.choose(names);
    let mut content = disk.content(&name);
    let is_log = name.starts_with("log-");
    let used = content.len().min(1300);
    let mut kinds = vec![Damage::Missing, Damage::Outdated, Damage::Foreign];
    kinds.extend(
        (0..HEAD)
            .chain((HEAD..used).step_by(23))
            .chain([used - 1])
            .map(Damage::Flipped),
    );
    kinds.extend([0, HEAD, used / 4, used / 2, used - 1].map(Damage::Cut));
    kinds.extend(
        (0..used)
            .step_by(97)
            .filter(|_| is_log)
            .map(Damage::FlippedLater),
    );
    kinds.extend(name.contains("snapshot-").then_some(Damage::Swapped));
    let kind = world.choose(kinds);
    let is_last_log = driver.dir.list("log-", "").last() == Some(&name);
    let lacks_numbers =
        is_last_log && matches!(kind, Damage::Flipped(_)) && world.choose([false, true]);
    world.explore();
    describe(world, format!("{:?}, {name}: {kind:?}", image.layout));

    match kind {
        Damage::Missing => {}
        Damage::Outdated if image.earlier.file(&name).is_none() => {}
        Damage::Outdated => content = image.earlier.content(&name),
        Damage::Foreign => return check_foreign(&driver, &name),
        Damage::Cut(length) => content.truncate(length),
        Damage::Flipped(at) => content[at] ^= 1 << (at % 8),
        Damage::FlippedLater(at) => {
            driver.run(&[Reopen]);
            content[at] ^= 1;
            disk.put(&name, &content);
            // Reading the corrupt log may fail, but must never return wrong entries.
            return drop(driver.expected.read_all(&*driver.opened().reader()));
        }
        Damage::Swapped => content[used - 2 * (CHUNK + 4)..].rotate_left(CHUNK + 4),
    }
    disk.put(&name, &content);
    if matches!(kind, Damage::Missing) {
        disk.remove(&name).unwrap();
        driver.expected.identity.take_if(|_| name == IDENTITY);
    }
    if lacks_numbers {
        // Delete the file that records the sequence number of the last write. Without it, the
        // storage cannot tell a corrupt last write (here a vote) from a torn write, and may discard
        // it. Corruption of any earlier write must still be detected.
        disk.remove(WRITES).unwrap();
        driver.expected = Reference::clone(&image.before_last);
    }
    let before = disk.state();
    if driver.step(Reopen).is_err() {
        assert!(
            name.ends_with(".biglock"),
            "a directory is refused for a file that it does not need"
        );
        assert!(
            !is_log || disk.state() == before,
            "a directory with a damaged log is changed"
        );
        return world.reached("damage is refused");
    }
    let is_checked = matches!(kind, Damage::Flipped(at) if at < HEAD || !is_log);
    assert!(
        !is_checked || !name.ends_with(".biglock"),
        "a damaged file is accepted"
    );
    let is_silent =
        driver.expected.writes < image.expected.writes && !driver.opened().storage.has_dropped();
    assert!(!is_silent, "a write is dropped without a report");
    world.reached("damage is harmless");
    go_on(&mut driver);
}

/// Checks that a node with a different ID refuses to open the data directory. Then repeats the
/// check with only the file `name` left, which must not pass for a new directory unless the file is
/// a partly received snapshot.
fn check_foreign(driver: &Driver, name: &str) {
    let open = |disk: FakeDisk| {
        DiskStorage::open_in(
            Arc::new(disk),
            NodeId(NODE.0 + 1),
            driver.layout.sizes(),
            Clock::manual(),
        )
    };
    assert!(
        open(driver.dir.disk.clone()).is_err(),
        "the directory of another node is accepted"
    );
    let rest = FakeDisk::default();
    rest.put(name, &driver.dir.disk.content(name));
    let started = open(rest).and_then(|mut storage| storage.identity(&Outside::caller()));
    assert!(
        started.is_err() || name.starts_with("received-"),
        "the rest of a used directory counts as a new one"
    );
}
