//! A service changes its version at one log index, and a cluster its state version.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Mutex, OnceLock};

use biglock::node::Placement;
use biglock::raft::{Body, StateVersion};
use biglock::typed::{self, State, Typed, TypedError};
use biglock::{
    Applied, MemoryStorage, NodeId, Outside, Payload, ProposeError, StateMachine, codec,
};
use biglock_doubles::SharedStorage;
use serde::{Deserialize, Serialize};

use super::programs::{
    alone, assert_stops, first, first_and_second, only, second, text, third, write_earlier_log,
    write_log,
};
use crate::harness::{Bench, TIMEOUT, assembled_leader, matched};

/// A storage on which version 1 has run `Pay(1)`.
fn used_storage() -> SharedStorage {
    let storage = SharedStorage::default();
    let node = alone(storage.clone(), only::<first::Journal>()).unwrap();
    node.propose(&first::Order::Pay(1)).unwrap().wait().unwrap();
    storage
}

#[test]
fn a_rollback_works_until_the_upgrade() {
    let storage = used_storage();
    let node = alone(storage.clone(), first_and_second()).unwrap();
    let run = |order| node.propose(&order).unwrap().wait();
    run(second::Order::Pay(2)).unwrap();
    assert!(matches!(
        run(second::Order::Refund(3)),
        Err(TypedError::Undecodable)
    ));
    assert_eq!(text(&node), "Pay(1)@1, Pay(2)@1, to 2");
    node.node().snapshot().unwrap();
    drop(node);
    let node = alone(storage.clone(), only::<first::Journal>()).unwrap();
    assert_eq!(text(&node), "Pay(1)@1, Pay(2)@1");
    drop(node);
    assert_stops(
        storage.clone(),
        only::<second::Journal>(),
        "lacks version 1",
    );

    let node = alone(storage.clone(), first_and_second()).unwrap();
    for order in [second::Order::Refund(4), second::Order::Pay(5)] {
        node.upgrade().unwrap();
        node.propose(&order).unwrap().wait().unwrap();
    }
    drop(node);
    assert_stops(storage.clone(), only::<first::Journal>(), "version 2");

    // The node has taken a snapshot, so a program no longer needs the first version.
    let node = alone(storage, only::<second::Journal>()).unwrap();
    assert_eq!(
        text(&node),
        "Pay(1)@1, Pay(2)@1, to 2, Refund(4)@2, Pay(5)@2"
    );
}

#[test]
fn an_upgrade_may_pass_over_a_version() {
    let node = alone(
        used_storage(),
        first_and_second().followed_by::<third::Journal>(),
    )
    .unwrap();
    assert_eq!(text(&node), "Pay(1)@1, to 2, to 3");
    node.propose(&third::Order::Pay(2)).unwrap().wait().unwrap();
    node.upgrade().unwrap();
    node.propose(&third::Order::Pay(3)).unwrap().wait().unwrap();
    assert_eq!(text(&node), "Pay(1)@1, Pay(2)@1, to 2, to 3, Pay(3)@3");
}

#[test]
fn a_task_can_upgrade() {
    let node = alone(used_storage(), first_and_second()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.unwrap();
    let upgrade = || runtime.block_on(runtime.spawn(node.upgrade_async()));
    upgrade().unwrap().unwrap();
    let refund = node.propose(&second::Order::Refund(2)).unwrap();
    refund.wait().unwrap();
    node.node().shutdown().unwrap();
    assert!(matches!(upgrade().unwrap(), Err(TypedError::Propose(_))));
}

#[test]
fn a_new_cluster_starts_with_the_latest_version() {
    for (state, lines) in [
        (first_and_second(), "to 2, Refund(1)@2"),
        (only(), "Refund(1)@2"),
    ] {
        let node = alone(MemoryStorage::new(), state).unwrap();
        node.propose(&second::Order::Refund(1))
            .unwrap()
            .wait()
            .unwrap();
        assert_eq!(text(&node), lines);
    }
}

/// The initial states of the two programs differ.
#[test]
fn a_node_stops_in_a_cluster_that_began_with_another_version() {
    for [initial_member, other] in [[only(), first_and_second()], [first_and_second(), only()]] {
        let mut storage = SharedStorage::default();
        let check = initial_member.command_check().unwrap();
        let upgrade = Payload::Command(check.first_command().unwrap());
        let entries = [Payload::StateVersion(StateVersion::LATEST), upgrade];
        write_log(&mut storage, 1, entries.into());
        assert_stops(storage, other, "the cluster began with version");
    }
}

#[test]
fn a_snapshot_outside_the_node_does_not_upgrade_its_state() {
    let node = alone(used_storage(), first_and_second()).unwrap();
    let mut copy = only::<second::Journal>();
    copy.restore(&node.state().clone().snapshot()).unwrap();
    assert_eq!(copy.read(|copy| copy.0.join(", ")), "Pay(1)@1, to 2");
    node.propose(&second::Order::Pay(2))
        .unwrap()
        .wait()
        .unwrap();
    assert_eq!(text(&node), "Pay(1)@1, Pay(2)@1, to 2");
}

/// Lets `member` answer the version query of the leader in `term`.
fn answer(bench: &Bench, from: (u64, u64), state: u8, service: u64) {
    answer_with(bench, from, 1 << 24 | (service - 1) << 8 | u64::from(state));
}

fn answer_with(bench: &Bench, (member, term): (u64, u64), answer: u64) {
    let (read, index) = (u64::MAX, Some(answer));
    bench.deliver(member, term, Body::ReadIndexReply { read, index });
}

/// Commits and applies the leader's log, and returns the versions in its status.
fn versions(bench: &Bench) -> (u8, Option<u16>, Vec<NodeId>) {
    let status = bench.node.status();
    for member in [2, 3] {
        bench.deliver(member, status.term.0, matched(status.last_log.index));
    }
    let applied = bench.node.wait_for_applied(status.last_log.index, TIMEOUT);
    applied.unwrap();
    let versions = bench.node.status().details.versions.unwrap();
    (versions.state, versions.service, versions.delayed_by)
}

#[test]
fn the_status_names_the_member_that_delays_either_version() {
    let mut storage = SharedStorage::default();
    write_earlier_log(&mut storage, 3, &[]);
    let bench = assembled_leader(storage, first_and_second());
    let (latest, third) = (StateVersion::LATEST.0, vec![NodeId(3)]);
    let upgrade = || {
        let request = bench.node.propose(typed::encode_upgrade(2)).unwrap();
        let after = versions(&bench);
        (
            typed::decode_upgrade(&request.wait().unwrap()).is_ok(),
            after,
        )
    };
    answer(&bench, (2, 2), latest, 2);
    answer(&bench, (3, 2), latest - 1, 1);
    assert_eq!(upgrade(), (false, (1, Some(1), third.clone())));
    answer(&bench, (3, 2), latest, 1);
    assert_eq!(upgrade(), (false, (latest, Some(1), third.clone())));
    // Release 0.5.0 has version 2, but could convert another value.
    answer_with(&bench, (3, 2), 1 << 8 | u64::from(latest));
    assert_eq!(upgrade(), (false, (latest, Some(1), third)));
    answer(&bench, (3, 2), latest, 2);
    assert_eq!(upgrade(), (true, (latest, Some(2), vec![])));
}

#[test]
fn a_cluster_without_typed_commands_switches_too() {
    let mut storage = SharedStorage::default();
    write_earlier_log(&mut storage, 3, &[]);
    let bench = assembled_leader(storage, ());
    assert_eq!(versions(&bench), (1, None, vec![NodeId(2), NodeId(3)]));
    for member in [2, 3] {
        answer(&bench, (member, 2), StateVersion::LATEST.0, 1);
    }
    assert_eq!(versions(&bench), (StateVersion::LATEST.0, None, vec![]));
}

#[test]
fn the_previous_release_stops_at_an_upgrade_unless_it_is_to_the_first_version() {
    for (to, number, kind) in [(1, [0, 0, 0, 1], 5), (2, [0, 2, 0xff, 0xff], 6)] {
        let mut payload = Payload::Command(typed::encode_upgrade(to));
        let check = first_and_second().command_check().unwrap();
        assert!(check.place(&mut payload, Placement::AfterSeals, &|_| to));
        let Payload::Command(entry) = payload else {
            panic!("it stays a command");
        };
        assert_eq!((&entry[105..109], entry[116]), (&number[..], kind));
    }
}

#[test]
fn until_the_switch_a_leader_appends_what_the_previous_release_reads() {
    let mut storage = SharedStorage::default();
    write_earlier_log(&mut storage, 3, &[]);
    let bench = assembled_leader(storage, first_and_second());
    for order in [second::Order::Charge(1), second::Order::Refund(2)] {
        drop(bench.node.propose_typed(&order).unwrap());
    }
    let (monitor, outside) = (
        bench.node.internals().monitor(),
        &mut Outside::claim("test"),
    );
    let log = monitor.enter(outside, "copy the log", |section| {
        section.raft.log().clone()
    });
    let commands = log.iter().filter_map(|(_, entry)| match &entry.payload {
        Payload::Command(command) => Some(command.to_vec()),
        _ => None,
    });
    let charge = codec::encode(&first::Order::Charge(1));
    assert_eq!(Vec::from_iter(commands), [charge, vec![]]);
}

#[test]
fn a_leader_appends_no_command_behind_one_that_it_cannot_read() {
    let mut storage = SharedStorage::default();
    let mut accepted = Payload::Command(typed::encode(&second::Order::Refund(1)).unwrap());
    typed::CommandCheck::of::<second::Order>().admit(&mut accepted);
    let Payload::Command(accepted) = accepted else {
        panic!("it stays a command");
    };
    write_earlier_log(&mut storage, 3, &[accepted.to_vec()]);
    let bench = assembled_leader(storage, only::<first::Journal>());
    let refused = bench.node.propose_typed(&first::Order::Pay(1));
    assert!(matches!(
        refused,
        Err(TypedError::Propose(ProposeError::Busy))
    ));
}

#[test]
fn commands_run_while_a_read_converts_the_state() {
    /// The conversion reports its beginning, and waits for its release.
    static GATE: OnceLock<Mutex<(Sender<()>, Receiver<()>)>> = OnceLock::new();

    #[derive(Serialize, Deserialize)]
    struct Count(usize);

    impl State for Count {
        const VERSION: u16 = 2;
        type Command = first::Order;

        fn apply(&mut self, _: Applied, _: first::Order) {}
    }

    impl From<first::Journal> for Count {
        fn from(journal: first::Journal) -> Count {
            let (begun, release) = &*GATE.get().unwrap().lock().unwrap();
            begun.send(()).unwrap();
            let _ = release.recv();
            Count(journal.0.len())
        }
    }

    let ((begun, has_begun), (release, released)) = (channel(), channel());
    GATE.get_or_init(|| Mutex::new((begun, released)));
    let state: Typed<Count> = only::<first::Journal>().followed_by();
    let node = alone(used_storage(), state.clone()).unwrap();
    let reader = std::thread::Builder::new().spawn(move || state.read(|count| count.0));
    has_begun.recv().unwrap();
    node.propose(&first::Order::Pay(2)).unwrap().wait().unwrap();
    drop(release);
    assert_eq!(reader.unwrap().join().unwrap(), 1);
    assert_eq!(node.read(|count| count.0).unwrap(), 2);
}
