//! Models that race the periodic check for lost files against the storage's writes.
//!
//! Interleaving every read of the check takes over 50,000 executions for one workload. So each case
//! races on one kind of file, and treats opening and reading a file as one step.

use std::sync::{Arc, Mutex};

use biglock::disk_parts::DiskState;
use biglock::lock::Monitor;
use biglock::{Clock, DiskStorage, Outside};
use biglock_doubles::disk::FakeDisk;

use super::Folder;
use super::folder::IDENTITY;
use super::races::{race_and_check, used};
use super::workload::Step::{self, *};
use super::workload::{CHUNK, Layout, NODE};
use crate::world::World;

/// An entry that fills a segment, so that the next write starts a new one.
const FULL: Step = Append(1, 900);

fn warns(monitor: &Monitor<DiskState>, outside: &mut Outside) -> bool {
    monitor.enter(outside, "look for a warning", |state| {
        state.has_lost_files()
    })
}

/// Runs `check_files` while the storage rotates, compacts, installs a snapshot, replaces its
/// identity or closes. Neither this check nor the next one may report a lost file.
pub fn presence(world: &World) {
    const DATA: &[&str] = &["log-", "snapshot-"];
    // Each case has setup steps, the steps that race with the check, and the kinds of files.
    let cases: [(&[Step], &[Step], &[&str]); 6] = [
        (&[], &[FULL, Put(20), Jobs], DATA),
        (&[FULL, Jobs, Save(1, 20)], &[Compact(0), Jobs], DATA),
        (&[FULL, Jobs, Save(0, 20)], &[Compact(1), Jobs], &["log-"]),
        (&[Receive(6 * CHUNK - 1)], &[Install, Jobs], DATA),
        (&[], &[Register], &[IDENTITY]),
        (&[], &[Close], DATA),
    ];
    let (before, steps, prefixes) = world.choose(cases);
    let mut driver = used(world, Layout::Prepared);
    driver.run(before);
    driver.folder.controls().racing_names = Some(world.choose(prefixes.iter().copied()));
    let (monitor, store) = (
        driver.opened().storage.monitor(),
        driver.opened().store.clone(),
    );
    let check = move || {
        if let Err(error) = store.check_files() {
            panic!("the storage reports a loss on a sound disk: {error}");
        }
    };
    let (check_again, there) = (check.clone(), world.clone());
    world.thread("transfer", move |_| {
        check();
        there.reached("the files are there");
    });
    race_and_check(world, driver, steps, move || {
        let mut has_warned = warns(&monitor, &mut Outside::caller());
        check_again();
        has_warned |= warns(&monitor, &mut Outside::caller());
        assert!(
            !has_warned,
            "the storage warns of a lost file on a sound disk"
        );
    });
}

/// Deletes a file, and runs `check_files` while a snapshot's record repairs the loss. If that check
/// gives the all-clear, the storage must survive a power failure at that moment.
///
/// A lost identity may come back as an outdated copy, and a new registry may repair it instead.
pub fn all_clear(world: &World) {
    let layout = Layout::Created;
    let mut driver = used(world, layout);
    let outdated = driver.folder.disk.content(IDENTITY);
    driver.run(&[Register, FULL]);
    let name = world.choose(driver.folder.list("", ".biglock"));
    driver.run(&[Save(0, 20)]);
    let (folder, disk) = (driver.folder.clone(), driver.folder.disk.clone());
    disk.remove(&name).expect("the file was listed");
    disk.sync().expect("the folder is sound");
    let (monitor, store) = (
        driver.opened().storage.monitor(),
        driver.opened().store.clone(),
    );
    let check_warns = move |outside: &mut Outside| {
        store.check_files().expect("a lost file stops no node");
        warns(&monitor, outside)
    };
    assert!(check_warns(&mut Outside::caller()), "{name} is not missed");
    let mut repair: &[Step] = &[Compact(0)];
    if name == IDENTITY {
        repair = world.choose([repair, &[Register]]);
        if world.choose([false, true]) {
            disk.put(IDENTITY, &outdated);
        }
    }
    let mut prefixes = ["log-", "snapshot-", IDENTITY].into_iter();
    driver.folder.controls().racing_names = prefixes.find(|prefix| name.starts_with(prefix));
    driver.folder.controls().synced_name = Some(IDENTITY);
    let (still_warns, there) = (check_warns.clone(), world.clone());
    let at_all_clear = Arc::new(Mutex::new(None));
    let crashed = at_all_clear.clone();
    world.thread("transfer", move |outside| {
        if check_warns(outside) {
            there.reached("the warning stays");
        } else {
            there.reached("the all-clear is given");
            // This access lets loom put the power failure before or after the directory fsync.
            drop(folder.open(IDENTITY));
            *crashed.lock().unwrap() = Some(disk.state().crashed(|_, _| false));
        }
    });
    race_and_check(world, driver, repair, move || {
        if let Some(disk) = at_all_clear.lock().unwrap().take().map(FakeDisk::new) {
            assert!(
                disk.file(IDENTITY).is_some() && disk.content(IDENTITY) != outdated,
                "the all-clear comes before the identity"
            );
            let opened =
                DiskStorage::open_in(Arc::new(disk), NODE, layout.sizes(), Clock::manual());
            opened.expect("the storage opens after the all-clear");
        }
        assert!(
            !still_warns(&mut Outside::caller()),
            "the repair is not reported"
        );
    });
}
