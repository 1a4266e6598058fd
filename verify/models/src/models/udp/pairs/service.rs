//! Checks that a node still serves its clients after a race: it answers each retried request, and
//! sends a new backup, as far as its role allows.

use std::collections::BTreeMap;
use std::time::Duration;

use biglock::backup;
use biglock_udp::codec::{AnyAsk, Outcome, Refused};
use bytes::Bytes;

use super::{OPEN, Request, chunk, is_chunk, work};
use crate::models::udp::clients::Client;
use crate::world::World;

pub(super) const NEW_BACKUP: &str = "a new backup";

/// Loom runs five threads in an execution, including those that have ended. The main thread and the
/// two racing threads leave room for two backup threads.
const MAX_BACKUPS: usize = 2;

/// The ID of the requests that only this check makes.
const XID: u64 = 30;

/// Runs all threads and the network until they have no work, without advancing time.
pub(super) fn drain(client: &mut Client) {
    let process = client.net.process(1);
    client.net.steps = 0;
    client.exchange();
    work(&process);
    if !process.record().sent.is_empty() {
        client.net.pass(Duration::ZERO);
        client.exchange();
    }
}

/// Sends a request, and returns its outcome. Earlier replies with the same ID do not count.
pub(super) fn call(client: &mut Client, xid: u64, ask: &AnyAsk) -> Option<Outcome> {
    client.take_outcomes(xid);
    client.request(xid, ask);
    drain(client);
    take_outcomes(client, xid, ask).pop()
}

/// The replies to a request. A leader with keys runs a membership change or leadership transfer
/// only if the client repeats it, and once more if the race has changed the members meanwhile.
pub(super) fn take_outcomes(client: &mut Client, xid: u64, ask: &AnyAsk) -> Vec<Outcome> {
    use AnyAsk::{Change, ForceChange, ForceTransfer, Move, Transfer};
    let process = client.net.process(1);
    let is_change = matches!(
        ask,
        Change(_) | ForceChange(_) | Move { .. } | Transfer(_) | ForceTransfer(_)
    );
    let may_challenge = is_change && process.config().keys.is_some() && process.record().leads;
    let mut outcomes = client.take_outcomes(xid);
    for _ in 0..2 {
        if may_challenge && outcomes.first() == Some(&Outcome::NotLeader { leader: None }) {
            client.request(xid, ask);
            drain(client);
            outcomes = client.take_outcomes(xid);
        }
    }
    outcomes
}

/// Asserts that `outcome` is what a running node may answer to `request`.
pub(super) fn check_outcome(leads: bool, request: &Request, outcome: Option<Outcome>) {
    let name = request.name;
    let Some(outcome) = outcome else {
        // A follower's read waits for the leader, which is silent.
        return assert!(
            !leads && request.is_read(),
            "a request gets no answer: {name}"
        );
    };
    let is_redirect = !leads && matches!(outcome, Outcome::NotLeader { .. });
    assert!(
        (request.fits)(&outcome) || is_redirect,
        "{name} gets {outcome:?}"
    );
}

/// Retries the requests that took part in the race, and then asks for a new backup.
pub(super) fn check(world: &World, client: &mut Client, session: u64, asked: &[(u64, &Request)]) {
    let leads = client.net.process(1).record().leads;
    drain(client);
    client.fetch_ticket();
    // The backups that may have begun, each with whether its client has ended it.
    let has_begun = !client.net.process(1).record().backup_threads.is_empty();
    let mut backups = BTreeMap::from_iter(has_begun.then_some((OPEN, false)));
    let mut wanted = None;
    for (xid, request) in asked {
        match (request.ask)(session) {
            AnyAsk::Backup { number, length, .. } if leads => {
                backups.insert(number, length == 0);
                wanted = (length > 0).then_some((*xid, number));
            }
            ask => match (&ask, call(client, *xid, &ask)) {
                // A forced transfer is attempted only once, so its retry just reports the failure.
                (AnyAsk::ForceTransfer(_), Some(Outcome::Refused(Refused::NotTransferred(_)))) => {}
                (_, outcome) => check_outcome(leads, request, outcome),
            },
        }
    }
    if !leads {
        // A follower's backup begins with a read, so it never becomes ready.
        let outcome = call(client, XID, &chunk(OPEN + 2, 1000));
        return assert_eq!(
            outcome,
            Some(Outcome::Busy),
            "a follower's answer to a new backup"
        );
    }
    // A node sends one backup at a time, so the clients of all others give up first.
    for (number, has_ended) in backups {
        if has_ended {
            check_closed(client, number);
        }
        if wanted.is_none_or(|(_, wanted)| wanted != number) {
            release(client, number);
        }
    }
    if let Some((xid, number)) = wanted {
        check_backup(world, client, xid, number);
        release(client, number);
    }
    check_backup(world, client, XID, OPEN + 2);
}

/// Ends a backup, and checks that the node has closed it.
fn release(client: &mut Client, number: u64) {
    let outcome = call(client, XID, &chunk(number, 0));
    assert!(is_end(&outcome), "the end of a backup gets {outcome:?}");
    check_closed(client, number);
}

/// Asks for a later chunk, which shows whether a backup is open without starting a thread.
fn check_closed(client: &mut Client, number: u64) {
    let (offset, length) = (10, 1000);
    let outcome = call(
        client,
        XID,
        &AnyAsk::Backup {
            number,
            offset,
            length,
        },
    );
    assert!(
        is_end(&outcome),
        "a backup stays open after its end, so no other can begin"
    );
}

fn is_end(outcome: &Option<Outcome>) -> bool {
    matches!(outcome, Some(value @ Outcome::Value(_)) if !is_chunk(value))
}

/// Checks that a leader with no other open backup sends this one. It may answer `Busy` once, when
/// it starts the backup thread. Checks nothing if loom has no room for that thread.
fn check_backup(world: &World, client: &mut Client, xid: u64, number: u64) {
    if client.net.process(1).record().backup_threads.len() >= MAX_BACKUPS {
        return;
    }
    download(world, number, |ask| match call(client, xid, ask) {
        Some(Outcome::Busy) => {
            world.reached(NEW_BACKUP);
            call(client, xid, ask)
        }
        outcome => outcome,
    });
}

/// Requests each chunk of a backup through `call`, and verifies the whole backup.
pub(super) fn download(
    world: &World,
    number: u64,
    mut call: impl FnMut(&AnyAsk) -> Option<Outcome>,
) {
    let mut whole = Vec::new();
    loop {
        let (offset, length) = (whole.len() as u64, 1000);
        let outcome = call(&AnyAsk::Backup {
            number,
            offset,
            length,
        });
        let Some(Outcome::Value(reply)) = outcome.as_ref().filter(|it| is_chunk(it)) else {
            panic!("a leader sends no backup: the request for a chunk gets {outcome:?}");
        };
        let reply = biglock::codec::decode::<(u32, u64, Bytes)>(reply);
        let (_, total, part) = reply.expect("the reply is a chunk");
        whole.extend_from_slice(&part);
        if part.is_empty() || whole.len() as u64 >= total {
            break;
        }
        world.reached("a later chunk");
    }
    backup::verify(&whole[..]).expect("the chunks are the whole backup");
}
