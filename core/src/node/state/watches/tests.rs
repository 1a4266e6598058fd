//! Compares the queues with a plain list that checks every watch, on random histories of a cluster.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::mpsc::channel;

use biglock_doubles::cluster::{Cluster, HEARTBEAT, MAX, command};
use fastrand::Rng;

use super::*;
use crate::Outside;

fn random_condition(random: &mut Rng, raft: &Raft, now: Time) -> WaitCondition {
    let (id, term) = (NodeId(random.u64(1..=4)), raft.term());
    let age = random.u64(..MAX.as_nanos() as u64);
    match random.u8(..8) {
        0 => WaitCondition::Leader,
        1 => WaitCondition::Change(Leadership::of(raft)),
        2 => WaitCondition::Applied(raft.applied() + random.u64(..4)),
        3 => WaitCondition::Learner(id),
        4 => WaitCondition::Transfer { to: id, term },
        5 => WaitCondition::Stop,
        _ => WaitCondition::MemberChange {
            without: random.bool().then_some(id),
            asked: Time::from_nanos(now.as_nanos().saturating_sub(age)),
        },
    }
}

fn random_step(random: &mut Rng, cluster: &mut Cluster) {
    let id = NodeId(random.u64(2..=3));
    let change = random
        .choice([Change::Demote(id), Change::Promote(id)])
        .unwrap();
    match random.u8(..20) {
        0 => cluster.cut = vec![random.u64(..=3)],
        1 => _ = cluster.with_raft(1, |raft, at| raft.change_members(at, &change)),
        2 => _ = cluster.with_raft(1, |raft, at| raft.transfer(at, id)),
        3..=5 => _ = cluster.with_raft(id.0, |raft, at| raft.transfer(at, NodeId(1))),
        6..=9 => _ = cluster.with_raft(1, |raft, at| raft.propose(at, command(b""))),
        _ => {}
    }
    cluster.run(HEARTBEAT * 3 / 4, cluster.now + HEARTBEAT, &[]);
}

#[test]
fn each_watch_ends_when_a_check_of_all_watches_would_end_it() {
    let (outside, mut ended_kinds) = (Outside::claim("test"), Vec::new());
    for seed in 0..20 {
        let (random, mut cluster) = (&mut Rng::with_seed(seed), Cluster::of(3));
        cluster.elect(1);
        let (mut watches, mut list) = (Watches::default(), BTreeMap::new());
        let (sender, answered) = channel();
        for number in 0..1000 {
            if number % 5 == 0 {
                random_step(random, &mut cluster);
            }
            let (raft, now, sender) = (cluster.raft(1), cluster.now, sender.clone());
            let condition = random_condition(random, raft, now);
            let deadline = now + HEARTBEAT * random.u32(..30);
            let deadline = random.choice([deadline, Time::NEVER]).unwrap();
            let caller = Responder::call(move |_, _| sender.send(number).unwrap());
            watches.add(raft, now, condition, deadline, caller);
            list.insert(number, (condition, deadline));

            let reached = watches.may_end().then(|| watches.take_reached(raft, now));
            for caller in reached.unwrap_or_default() {
                Completion::Seen(caller, Ok(Leadership::default())).respond(&outside);
            }
            for ended in answered.try_iter() {
                let (condition, deadline) = list.remove(&ended).unwrap();
                assert!(condition.is_reached(raft, now, deadline), "seed {seed}");
                let kind = discriminant(&condition);
                if ended < number && now < deadline && !ended_kinds.contains(&kind) {
                    ended_kinds.push(kind);
                }
            }
            let mut due = Time::NEVER;
            for &(condition, deadline) in list.values() {
                assert!(!condition.is_reached(raft, now, deadline), "seed {seed}");
                due = due.min(condition.next_timeout(raft, now, deadline));
            }
            assert_eq!(watches.due().unwrap_or(Time::NEVER), due, "seed {seed}");
        }
    }
    assert_eq!(
        ended_kinds.len(),
        6,
        "every condition except `Stop` has ended a wait"
    );
}
