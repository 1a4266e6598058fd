//! Configurations in which a leader change interrupts a membership change. Their purpose is to
//! check that any surviving majority can still make progress.
//!
//! Each configuration enables pre-vote and check-quorum. Each also has a variant with the name
//! suffix `-plain`, which disables both features and does not run by default.

use std::sync::LazyLock;

use biglock::raft::Change::{self, Demote, Promote, Remove};
use biglock_verify_report::report::Size;

use super::shipped::{BASE, THREE, add};
use super::{node, terms};
use crate::event::Event::{self, Beat, Campaign, Propose, Snapshot};
use crate::setup::Move::{self, Exchange, Lose, On};
use crate::setup::Setup;
use crate::{Bounds, Order};

const ALL: Move = Exchange(&[0, 1, 2, 3, 4]);
const WITHOUT_FOURTH: Move = Exchange(&[0, 1, 2]);

const ELECT: &[Move] = &[On(0, Campaign), ALL];
/// Two heartbeat rounds, in which the leader registers the identity of each node's data directory
/// and all nodes learn the commit index.
const SETTLE: &[Move] = &[On(0, Beat), ALL, On(0, Beat), ALL];
/// The leader commits the first membership change in `Case::changes`, which adds a learner.
const ADD: &[Move] = &[On(0, Event::Change(0)), ALL, On(0, Beat), ALL];
/// The leader appends an entry that promotes the learner (the second change in `Case::changes`).
/// The messages that carry the entry are lost.
const LOSE_PROMOTION: &[Move] = &[On(0, Event::Change(1)), Lose];
/// The fourth node (index 3) misses an entry. The second and third nodes then take snapshots, so
/// whichever of them becomes the next leader must send the fourth node a snapshot.
const COMPACT: &[Move] = &[
    On(0, Propose),
    WITHOUT_FOURTH,
    On(0, Beat),
    WITHOUT_FOURTH,
    On(1, Snapshot),
    On(2, Snapshot),
];

const WITH_LEARNER: &[&[Move]] = &[ELECT, SETTLE, ADD, SETTLE];

const ONE_ELECTION: Bounds = terms(2).campaigns(1);
const TWO_ELECTIONS: Bounds = terms(3).campaigns(2);

const ROLLED_BACK: &str = "a change of the members is rolled back";

struct Case {
    name: &'static str,
    /// Completes the sentence "any surviving majority makes progress ...".
    when: &'static str,
    size: Size,
    nodes: usize,
    voters: usize,
    opening: &'static [&'static [Move]],
    /// The indexes of the nodes that stay idle during the search. They run only in the script
    /// before the search, and in the check that the cluster can recover from each state. List a
    /// newly added node here to keep the search small: exploring how that node catches up from an
    /// empty log would multiply the number of states.
    absent: &'static [u8],
    bounds: Bounds,
    changes: fn() -> Vec<Change>,
    goals: &'static [&'static str],
}

const THREE_VOTERS: Case = Case {
    name: "",
    when: "",
    size: Size::Larger,
    nodes: 3,
    voters: 3,
    opening: &[ELECT, SETTLE],
    absent: &[],
    bounds: ONE_ELECTION.changes(1).crashes(1),
    changes: Vec::new,
    goals: &["the members change", "a leader of a later term"],
};

const LOST_PROMOTION: Case = Case {
    name: "orders-change-lost",
    when: "if only a former leader has the promotion of a learner",
    size: Size::Default,
    nodes: 4,
    voters: 3,
    opening: &[ELECT, SETTLE, ADD, SETTLE, LOSE_PROMOTION],
    absent: &[],
    bounds: ONE_ELECTION,
    changes: || vec![add(3), Promote(node(3))],
    goals: &["a leader of a later term", ROLLED_BACK],
};

const CASES: &[Case] = &[
    LOST_PROMOTION,
    Case {
        name: "orders-change-snapshot",
        when: "after a lost promotion of a learner that needs a snapshot",
        opening: &[ELECT, SETTLE, ADD, SETTLE, COMPACT, LOSE_PROMOTION],
        goals: &["a snapshot is installed", ROLLED_BACK],
        ..LOST_PROMOTION
    },
    Case {
        name: "orders-change-lost-terms",
        when: "after a lost promotion and two more elections",
        size: Size::Larger,
        bounds: TWO_ELECTIONS,
        ..LOST_PROMOTION
    },
    Case {
        name: "orders-change-lost-fifth",
        when: "after a lost promotion of a fifth voter",
        size: Size::Larger,
        nodes: 5,
        voters: 4,
        changes: || vec![add(4), Promote(node(4))],
        ..LOST_PROMOTION
    },
    Case {
        name: "orders-change-after-lost",
        when: "if another change follows a lost promotion",
        size: Size::Larger,
        bounds: ONE_ELECTION.changes(1),
        changes: || {
            vec![
                add(3),
                Promote(node(3)),
                Remove(node(3)),
                Remove(node(0)),
                Demote(node(1)),
            ]
        },
        goals: &["the members change", ROLLED_BACK],
        ..LOST_PROMOTION
    },
    Case {
        name: "orders-change-add",
        when: "while three voters add a learner that starts later",
        size: Size::Default,
        nodes: 4,
        absent: &[3],
        bounds: ONE_ELECTION.changes(1),
        changes: || vec![add(3)],
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-promote-2",
        when: "while two voters promote a learner",
        size: Size::Default,
        voters: 2,
        opening: WITH_LEARNER,
        changes: || vec![add(2), Promote(node(2))],
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-promote-3",
        when: "while three voters promote or remove a learner",
        nodes: 4,
        opening: WITH_LEARNER,
        bounds: ONE_ELECTION.changes(1),
        changes: || vec![add(3), Promote(node(3)), Remove(node(3))],
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-shrink-2",
        when: "while one of two voters is demoted or removed",
        nodes: 2,
        voters: 2,
        bounds: TWO_ELECTIONS.changes(1).crashes(1),
        changes: demote_or_remove,
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-shrink-3",
        when: "while one of three voters is demoted or removed",
        size: Size::Default,
        changes: demote_or_remove,
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-shrink-4",
        when: "while one of four voters is demoted or removed",
        nodes: 4,
        voters: 4,
        bounds: ONE_ELECTION.changes(1),
        changes: demote_or_remove,
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-shrink-twice",
        when: "while three voters shrink to one",
        bounds: ONE_ELECTION.changes(2),
        changes: || vec![Remove(node(0)), Demote(node(1)), Remove(node(2))],
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-replace-1",
        when: "while a learner replaces a single voter",
        nodes: 2,
        voters: 1,
        opening: WITH_LEARNER,
        bounds: TWO_ELECTIONS.changes(2).crashes(1),
        changes: || vec![add(1), Promote(node(1)), Remove(node(0)), Demote(node(0))],
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-replace-2",
        when: "while a learner replaces one of two voters",
        voters: 2,
        opening: WITH_LEARNER,
        bounds: ONE_ELECTION.changes(2),
        changes: || vec![add(2), Promote(node(2)), Remove(node(0)), Demote(node(1))],
        ..THREE_VOTERS
    },
    Case {
        name: "orders-change-back",
        when: "while a voter is demoted and promoted again",
        bounds: ONE_ELECTION.changes(2),
        changes: || {
            vec![
                Demote(node(0)),
                Promote(node(0)),
                Demote(node(1)),
                Promote(node(1)),
            ]
        },
        ..THREE_VOTERS
    },
];

/// The membership changes that demote or remove either the initial leader or one follower.
fn demote_or_remove() -> Vec<Change> {
    let (leader, follower) = (node(0), node(1));
    vec![
        Demote(leader),
        Demote(follower),
        Remove(leader),
        Remove(follower),
    ]
}

pub(super) static SETUPS: LazyLock<Vec<Setup>> = LazyLock::new(|| {
    let setups = CASES.iter().map(Case::setup);
    setups.flat_map(|setup| [setup, plain(setup)]).collect()
});

impl Case {
    fn setup(&self) -> Setup {
        Setup {
            order: Order {
                name: self.name,
                property: format!("any surviving majority makes progress {}", self.when).leak(),
                rules: &["section-6"],
                size: self.size,
                nodes: self.nodes,
                voters: self.voters,
                bounds: self.bounds,
                changes: self.changes,
                goals: self.goals,
                ..THREE
            },
            opening: self.opening,
            absent: self.absent,
            ..BASE
        }
    }
}

fn plain(setup: Setup) -> Setup {
    let Order { name, property, .. } = setup.order;
    let order = Order {
        name: format!("{name}-plain").leak(),
        property: format!("{property}, without pre-vote and check-quorum").leak(),
        size: Size::Larger,
        pre_vote: false,
        check_quorum: false,
        ..setup.order
    };
    Setup { order, ..setup }
}
