//! Refused changes of the membership. Another copy of the same request may have made the change.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use biglock::NodeId;
use biglock::raft::{BadChange, Change};
use biglock_doubles::udp::FakeServer;
use biglock_udp::codec::{AnyAsk, MemberInfo, Outcome, Refused};
use biglock_udp::{Client, ClientError};

use crate::cluster::CLUSTER;
use crate::common::{TIMEOUT, client_config};
use crate::fake_node::fake_node;

const FOUR: NodeId = NodeId(4);

fn at(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// A client that knows `nodes` nodes, all of which are the same fake server.
fn client(fake: &FakeServer, nodes: u64, timeout: Duration) -> Client {
    let servers = (1..=nodes).map(|id| (NodeId(id), fake.address));
    let mut config = client_config(CLUSTER, servers);
    config.timeout = timeout;
    Client::connect(config).unwrap()
}

/// A server whose list of members contains node 1, and node 4 if it is given. For a change,
/// `answer` receives the number of changes so far and the change, and returns the replies.
fn lists(
    four: Option<MemberInfo>,
    mut answer: impl FnMut(u32, Change) -> Vec<Outcome> + Send + 'static,
) -> FakeServer {
    let mut changes = 0;
    // The address at which the server lists itself.
    let own = Arc::new(OnceLock::new());
    let listed = own.clone();
    let server = fake_node(1, move |request| match request.ask {
        AnyAsk::Members => {
            let one = MemberInfo {
                voter: true,
                address: listed.get().copied(),
            };
            let mut members = BTreeMap::from([(NodeId(1), one)]);
            members.extend(four.clone().map(|four| (FOUR, four)));
            let leader = Some(NodeId(1));
            vec![Outcome::Members { members, leader }]
        }
        AnyAsk::Change(change) => {
            changes += 1;
            answer(changes, change)
        }
        // A query about a request whose answer is late.
        AnyAsk::Transfer(_) => vec![],
        AnyAsk::Move { id, .. } => {
            let why = BadChange::SameAddress(id);
            vec![Outcome::Refused(Refused::Change(why))]
        }
        other => panic!("{other:?}"),
    });
    own.set(server.address).unwrap();
    server
}

/// Another copy of the request may have made the change. That is assumed exactly if the list of
/// members shows the requested state.
#[test]
fn a_refused_change_counts_as_made_only_if_the_members_show_it() {
    let listed = |voter, port: Option<u16>| {
        let address = port.map(at);
        Some(MemberInfo { voter, address })
    };
    let learner = || listed(false, Some(4));
    let voter = || listed(true, Some(4));
    let add = |address: &str| Change::AddLearner {
        id: FOUR,
        address: address.into(),
    };
    for (change, four, made) in [
        (add("127.0.0.1:4"), learner(), true),
        (add("127.0.0.1:4"), voter(), true),
        (add("127.0.0.1:9"), learner(), false),
        (add("127.0.0.1:9"), voter(), false),
        (add("127.0.0.1:4"), listed(false, None), false),
        (add(""), learner(), false),
        (add("127.0.0.1:4"), None, false),
        (Change::Promote(FOUR), voter(), true),
        (Change::Promote(FOUR), learner(), false),
        (Change::Promote(FOUR), None, false),
        (Change::Demote(FOUR), learner(), true),
        (Change::Demote(FOUR), voter(), false),
        (Change::Demote(FOUR), None, false),
        (Change::Remove(FOUR), None, true),
        (Change::Remove(FOUR), learner(), false),
    ] {
        let case = format!("{change:?} of {four:?}");
        let fake = lists(four, |_, change| {
            let why = match change {
                Change::AddLearner { id, .. } => BadChange::AlreadyAMember(id),
                Change::Promote(id) | Change::Demote(id) => BadChange::NoDifference(id),
                Change::Remove(id) => BadChange::NotAMember(id),
            };
            vec![Outcome::Refused(Refused::Change(why))]
        });
        match client(&fake, 1, TIMEOUT).change_members(change) {
            Ok(()) => assert!(made, "a refused change was reported as made: {case}"),
            Err(ClientError::Refused(Refused::Change(_))) => assert!(!made, "{case}"),
            Err(error) => panic!("{case}: {error}"),
        }
    }
}

#[test]
fn a_refused_move_counts_as_made_only_if_the_member_has_the_address() {
    for (address, made) in [("127.0.0.1:4", true), ("127.0.0.1:9", false)] {
        let (voter, there) = (true, Some(at(4)));
        let listed = MemberInfo {
            voter,
            address: there,
        };
        let fake = lists(Some(listed), |_, change| panic!("{change:?}"));
        let moved = client(&fake, 1, TIMEOUT).move_member(FOUR.0, address);
        assert_eq!(moved.is_ok(), made, "{address}: {moved:?}");
    }
}

/// A deposed leader may report that a learner lags behind, although the next leader has already
/// made it a voter.
#[test]
fn a_learner_reported_as_behind_is_a_voter_if_the_members_show_it() {
    let promote = |voter, timeout| {
        let address = None;
        let mut is_first = true;
        let fake = lists(Some(MemberInfo { voter, address }), move |_, _| {
            let why = if std::mem::take(&mut is_first) || !voter {
                Refused::CatchingUp { entries: 7 }
            } else {
                Refused::Change(BadChange::NoDifference(FOUR))
            };
            vec![Outcome::Refused(why)]
        });
        client(&fake, 1, timeout).change_members(Change::Promote(FOUR))
    };
    promote(true, TIMEOUT).unwrap();
    // The client waits for half of the timeout. On a busy machine, the rest may be too short.
    let timeouts = [1, 4, 16, 64].map(|part| Duration::from_millis(200) * part);
    let mut errors = timeouts
        .iter()
        .map(|timeout| promote(false, *timeout).unwrap_err());
    let error = errors.find(|error| !matches!(error, ClientError::TimedOut { .. }));
    let Some(ClientError::Refused(Refused::CatchingUp { entries: 7 })) = error else {
        panic!("{error:?}");
    };
}

#[test]
fn a_promotion_waits_until_the_learner_replies_and_has_caught_up() {
    let (voter, address) = (false, None);
    let fake = lists(Some(MemberInfo { voter, address }), |attempt, _| {
        let outcome = match attempt {
            1 => Outcome::Refused(Refused::Silent),
            2..=4 => Outcome::Refused(Refused::CatchingUp { entries: 7 }),
            _ => Outcome::Changed,
        };
        vec![outcome]
    });
    let promoted = client(&fake, 1, TIMEOUT).change_members(Change::Promote(FOUR));
    promoted.unwrap();
}

/// Without the list of members, the outcome remains unknown, and the error shows that.
#[test]
fn a_refused_change_may_have_run_if_the_members_are_unknown() {
    let fake = fake_node(1, |request| {
        let AnyAsk::Change(Change::Promote(id)) = request.ask else {
            return None;
        };
        Some(Outcome::Refused(Refused::Change(BadChange::NoDifference(
            id,
        ))))
    });
    let timeout = Duration::from_millis(500);
    let error = client(&fake, 1, timeout).change_members(Change::Promote(FOUR));
    let error = error.unwrap_err();
    assert!(matches!(error, ClientError::TimedOut { .. }), "{error}");
    assert!(error.may_have_run(), "{error}");
}

/// The first copy made the change, and its answer was lost. Then node 1 lost the leadership, and
/// the network duplicates the datagram that reports this.
#[test]
fn a_duplicated_not_leader_reply_does_not_settle_a_change() {
    let four = Some(MemberInfo {
        voter: false,
        address: Some(at(4)),
    });
    let fake = lists(four, |sent, change| {
        let Change::AddLearner { id, .. } = change else {
            panic!("{change:?}")
        };
        match sent {
            1 => vec![],
            2 => vec![
                Outcome::NotLeader { leader: None },
                Outcome::NotLeader { leader: None },
            ],
            _ => vec![Outcome::Refused(Refused::Change(
                BadChange::AlreadyAMember(id),
            ))],
        }
    });
    let change = Change::AddLearner {
        id: FOUR,
        address: "127.0.0.1:4".into(),
    };
    let made = client(&fake, 1, TIMEOUT).change_members(change);
    assert!(made.is_ok(), "{made:?}");
}
