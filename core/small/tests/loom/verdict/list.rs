//! All tests. Only the first failure is reported, so those with the shortest reports come first.

use biglock_small_loom::support::Model;
use biglock_small_loom::{generated, one_node, two_nodes};

use crate::figure_2;

pub(crate) struct Test {
    pub(crate) name: &'static str,
    pub(crate) body: Body,
}

pub(crate) enum Body {
    /// Runs plain `Raft` values.
    Plain(fn()),
    /// Runs under loom.
    Model(&'static Model),
}

pub(crate) const TESTS: &[Test] = &[
    plain("figure_2::later_term", figure_2::later_term),
    plain("figure_2::earlier_term", figure_2::earlier_term),
    plain("figure_2::one_vote", figure_2::one_vote),
    plain("figure_2::up_to_date_log", figure_2::up_to_date_log),
    plain("figure_2::majority_of_votes", figure_2::majority_of_votes),
    plain("figure_2::timer", figure_2::timer),
    plain("figure_2::consistency_check", figure_2::consistency_check),
    plain("figure_2::truncation", figure_2::truncation),
    plain("figure_2::follower_commit", figure_2::follower_commit),
    plain("figure_2::leader_commit", figure_2::leader_commit),
    plain("figure_2::majorities", figure_2::majorities),
    plain("figure_2::repair", figure_2::repair),
    plain("figure_2::persistence", figure_2::persistence),
    model("two_nodes::election", &two_nodes::ELECTION),
    model("two_nodes::commit", &two_nodes::COMMIT),
    model("two_nodes::rivals", &two_nodes::RIVALS),
    model("one_node::election", &one_node::ELECTION),
    model("one_node::newer_term", &one_node::NEWER_TERM),
    model("one_node::timeouts", &one_node::TIMEOUTS),
    model("one_node::heartbeat", &one_node::HEARTBEAT),
    model("one_node::commit", &one_node::COMMIT),
    model("one_node::lost_line", &one_node::LOST_LINE),
    model("one_node::stop", &one_node::STOP),
    model("one_node::alone", &one_node::ALONE),
    model("one_node::long_line", &one_node::LONG_LINE),
    model("one_node::backlog", &one_node::BACKLOG),
    model("one_node::follower", &one_node::FOLLOWER),
    model("one_node::late_reply", &one_node::LATE_REPLY),
    model("one_node::sleep", &one_node::SLEEP),
    model("generated::campaigns", &generated::CAMPAIGNS),
    model("generated::races", &generated::RACES),
    model("generated::proposals", &generated::PROPOSALS),
    model("generated::histories", &generated::HISTORIES),
    model("generated::walks", &generated::WALKS),
];

const fn plain(name: &'static str, test: fn()) -> Test {
    let body = Body::Plain(test);
    Test { name, body }
}

const fn model(name: &'static str, model: &'static Model) -> Test {
    let body = Body::Model(model);
    Test { name, body }
}
