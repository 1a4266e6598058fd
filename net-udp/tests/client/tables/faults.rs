//! Many callers share a client while the network loses, duplicates and reorders datagrams, leaders
//! fail, and nodes restart. [`World::audit`] judges every call.

use biglock_doubles::sweep;
use biglock_udp::ClientError;
use fastrand::Rng;

use super::node::State;
use super::world::{COMMAND, Plan, READ, TIMEOUT, World};
use super::{check_cells, ms};

const CALLERS: usize = 24;
const CALLS: usize = 500;

fn any_call(random: &mut Rng) -> Plan {
    let mut size = || match random.u8(..50) {
        0 => 20_000,
        1..5 => 3000,
        _ => 10,
    };
    let sizes = (size(), size());
    let timeout = [20, 150, 1000, 3000, 3000, 3000][random.usize(..6)];
    let kind = [COMMAND, COMMAND, READ][random.usize(..3)];
    kind.sized(sizes.0, sizes.1).within(ms(timeout))
}

fn any_fault(world: &mut World, random: &mut Rng, ends_sessions: bool) {
    let (host, recent) = (random.u64(1..=3), world.calls.len() - random.usize(..8));
    let mut site = world.site();
    let has_leader = site.nodes.values().any(|node| node.leads());
    match random.u8(..12) {
        _ if !has_leader => {
            for node in site.nodes.values_mut().filter(|it| it.state != State::Runs) {
                node.restart();
            }
            site.elect(host);
        }
        0..3 => {
            let state = [State::Runs, State::Killed, State::Silent][random.usize(..3)];
            site.depose(random.usize(..8), state);
        }
        3..5 => site.node(host).restart(),
        5 => site.store().refuses = Some(recent),
        6 if ends_sessions => site.store().expires_before = Some(recent),
        7..9 => site.detains.extend(recent..recent + 4),
        _ => site.release(),
    }
}

fn run(seed: u64, calls: usize) -> Result<World, String> {
    let (mut world, random) = (World::cold(seed), &mut Rng::with_seed(seed));
    let (mut site, ends_sessions) = (world.site(), seed % 2 == 1);
    site.set_delay(ms(random.u64(1..15)));
    (site.loss_percent, site.duplicate_percent) = (random.u8(..10), random.u8(..20));
    site.jitter = ms(random.u64(..10));
    (1..=3).for_each(|host| site.node(host).work = ms(random.u64(1..20)));
    drop(site);
    world.start_all((0..CALLERS).map(|_| any_call(random)));
    while world.calls.len() < calls {
        let next_fault = world.now() + ms(random.u64(..200));
        while world.calls.len() < calls && world.next_end(next_fault).is_some() {
            world.start(any_call(random));
            if random.u8(..30) == 0 {
                world.detach(any_call(random));
            }
            if random.u8(..15) == 0 {
                world.give_up(world.calls.len() - random.usize(1..CALLERS));
                world.start(any_call(random));
            }
        }
        any_fault(&mut world, random, ends_sessions);
    }

    // Once the faults end, the client must work again.
    let mut site = world.site();
    site.depose(usize::MAX, State::Runs);
    (1..=3).for_each(|host| site.node(host).restart());
    site.elect(1);
    site.release();
    (site.loss_percent, site.store().expires_before) = (0, None);
    drop(site);
    world.run_for(TIMEOUT);
    // The first command may be the one that finds the session expired.
    let probe = world.start(COMMAND);
    world.error(probe);
    for call in world.start_all([COMMAND, READ].repeat(8)) {
        if let Some(error) = world.error(call) {
            return Err(format!("after the faults: {error}"));
        }
    }
    world.audit()?;
    for result in world.calls.iter().flat_map(|call| &call.result) {
        match result {
            Ok(_) | Err(ClientError::TimedOut { .. }) => {}
            Err(ClientError::SessionExpired) if ends_sessions => {}
            Err(other) => return Err(format!("an error has no reason: {other}")),
        }
    }
    Ok(world)
}

#[test]
fn concurrent_calls_run_once_read_fresh_state_and_fail_truthfully_under_faults() {
    let seeds = Vec::from_iter(0..if sweep::is_full() { 100 } else { 3 });
    check_cells(&seeds, |seed| {
        let world = run(*seed, CALLS)?;
        let results = world.calls.iter().flat_map(|call| &call.result);
        let answered = results.filter(|result| result.is_ok()).count();
        (answered > CALLS / 4)
            .then_some(())
            .ok_or(format!("only {answered} calls succeed"))
    });
}

#[test]
fn a_seed_gives_the_same_run_each_time() {
    let history = || format!("{:?}", run(0, 100).map(|world| world.calls));
    assert!(history() == history());
}
