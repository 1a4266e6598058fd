//! Smaller variants of the configurations that take long to search, named with the suffix `-small`.
//! Each is still searched exhaustively, within its own bounds.

use std::sync::LazyLock;

use biglock_verify_report::report::Size;

use super::{CONFLICT, ONE, ORDERS};
use crate::First::Noop;
use crate::Order;

pub(super) static SMALL: LazyLock<Vec<Order>> = LazyLock::new(|| {
    vec![
        smaller("orders-elections-of-2-small", |order| {
            order.bounds.crashes = 1;
        }),
        smaller("orders-elections-of-3-small", |order| {
            order.bounds.terms = 2;
        }),
        smaller("orders-pre-vote-small", |order| {
            order.bounds.campaigns = 2;
        }),
        smaller("orders-replication-small", |order| {
            order.bounds.beats = 0;
        }),
        smaller("orders-replication-crashes-small", |order| {
            order.bounds.crashes = 1;
        }),
        // The search starts after two leader changes. The first node led term 2 and replicated its
        // no-op to the second node. The third node then led term 3, but replicated nothing.
        smaller("orders-figure-8-small", |order| {
            order.bounds.campaigns = 3;
            order.start = &[
                &[Noop(1), Noop(2)],
                &[Noop(1), Noop(2)],
                &[Noop(1), Noop(3)],
            ];
            order.committed = 1;
        }),
        // The search starts with logs that conflict at index 2. The first node has an unreplicated
        // no-op from term 2 there, and the second node has one from term 3.
        smaller("orders-snapshots-small", |order| {
            order.small_messages = true;
            order.property = "a snapshot in several messages replaces any log";
            order.goals = &[CONFLICT, "a snapshot arrives in chunks"];
            order.bounds.campaigns = 1;
            order.bounds.terms = 5;
            order.bounds.beats = 0;
            order.bounds.crashes = 0;
            order.start = &[&[Noop(1), Noop(2)], &[Noop(1), Noop(3)], ONE];
            order.committed = 1;
        }),
        // This variant allows a crash, which can leave a partly received snapshot on disk.
        smaller("orders-snapshots-files-small", |order| {
            order.small_messages = true;
            order.property = "a snapshot in a file, which arrives in chunks, replaces any log, and a crash loses nothing";
            order.goals = &[CONFLICT, "a node restarts with a part of a snapshot"];
            order.bounds.campaigns = 1;
            order.bounds.terms = 5;
            order.bounds.beats = 0;
            order.start = &[&[Noop(1), Noop(2)], &[Noop(1), Noop(3)], ONE];
            order.committed = 1;
        }),
        // With a low message size limit, the log reaches the joining node in several messages. The
        // node can then have the first entries, but not yet the entry that lists the members.
        smaller("orders-joining-by-snapshot-small", |order| {
            order.rules = &["figure-3-machine", "section-6"];
            order.small_messages = true;
            order.bounds.campaigns = 1;
            order.bounds.terms = 1;
        }),
        smaller("orders-joining-small", |order| {
            order.bounds.beats = 0;
        }),
        smaller("orders-transfer-small", |order| {
            order.property = "a transfer of the leadership loses nothing";
            order.goals = &[
                "a command is proposed",
                "a node receives a request to campaign",
            ];
            order.bounds.give_ups = 0;
        }),
        smaller("orders-reads-small", |order| {
            order.bounds.retries = 0;
        }),
        smaller("orders-sessions-small", |order| {
            order.bounds.crashes = 0;
        }),
        smaller("orders-late-answers-small", |order| {
            order.bounds.proposals = 0;
        }),
    ]
});

/// Creates the variant `name`, such as `orders-reads-small`, by applying `change` to a copy of the
/// configuration without the suffix, such as `orders-reads`.
fn smaller(name: &'static str, change: fn(&mut Order)) -> Order {
    let whole = ORDERS
        .iter()
        .find(|order| name.strip_suffix("-small") == Some(order.name));
    let mut order = *whole.expect("it is named after another");
    (order.name, order.size) = (name, Size::Default);
    change(&mut order);
    order
}
