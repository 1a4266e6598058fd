//! The timers of a typed service with two versions.

use std::time::Duration;

use biglock::typed::{self, Command, State, Typed};
use biglock::{Applied, MemoryStorage, Node, Time, codec};
use biglock_doubles::SharedStorage;
use biglock_doubles::wrapper::wrap;
use serde::{Deserialize, Serialize};

use super::alone;
use crate::harness::{assembled_leader, matched, tick};
use crate::typed::programs::write_earlier_log;

/// Declares a version whose timer sends the command `$timer`, `$seconds` after `Start`. Neither
/// version can decode the other's timer command.
macro_rules! version {
    ($name:ident, $version:literal, $timer:ident, $seconds:literal) => {
        mod $name {
            use super::*;

            #[derive(Debug, Serialize, Deserialize)]
            pub enum Order {
                Start,
                $timer,
            }

            impl Command for Order {
                type Reply = ();
            }

            #[derive(Default, Serialize, Deserialize)]
            pub struct Alarm {
                pub started: Option<Time>,
                /// The timer commands that have run.
                pub rung: Vec<String>,
            }

            impl State for Alarm {
                const VERSION: u16 = $version;
                type Command = Order;

                fn apply(&mut self, at: Applied, order: Order) {
                    self.started = matches!(order, Order::Start).then_some(at.time);
                    if self.started.is_none() {
                        self.rung.push(format!("{order:?} at {:?}", at.time));
                    }
                }

                fn next_deadline(&self) -> Option<(Time, Order)> {
                    Some((self.started? + Duration::from_secs($seconds), Order::$timer))
                }
            }
        }
    };
}

version!(first, 1, Ring, 2);
version!(second, 2, Chime, 1);

impl From<first::Alarm> for second::Alarm {
    fn from(first::Alarm { started, rung }: first::Alarm) -> Self {
        Self { started, rung }
    }
}

fn start(node: &Node) {
    let proposal = node.propose_typed(&first::Order::Start).unwrap();
    proposal.wait().unwrap();
}

#[test]
fn the_version_in_force_names_the_deadline_and_the_command() {
    let storage = SharedStorage::default();
    start(&alone(storage.clone(), Typed::<first::Alarm>::default()));

    let state = Typed::<first::Alarm>::default().followed_by::<second::Alarm>();
    let node = alone(storage, state.clone());
    let rung = || state.read(|alarm| alarm.rung.join(", "));
    tick(&node, 2000);
    tick(&node, 3000);
    assert_eq!(rung(), "Ring at 2s");

    // The upgrade replaces a pending deadline.
    start(&node);
    let upgrade = node.propose(typed::encode_upgrade(2)).unwrap();
    typed::decode_upgrade(&upgrade.wait().unwrap()).unwrap();
    tick(&node, 4000);
    tick(&node, 5000);
    assert_eq!(rung(), "Ring at 2s, Chime at 3s");
    assert_eq!(node.metrics().commands_skipped, 0);
}

#[test]
fn a_wrapper_that_forwards_only_the_command_check_keeps_the_timer() {
    let state = Typed::<first::Alarm>::default();
    let node = alone(SharedStorage::default(), wrap(state.clone(), true));
    start(&node);
    tick(&node, 2000);
    tick(&node, 3000);
    assert_eq!(state.read(|alarm| alarm.rung.join(", ")), "Ring at 2s");
}

/// The followers confirm no later state version, so the log has no seals.
#[test]
fn a_timer_runs_before_the_switch_to_seals() {
    let mut storage = MemoryStorage::new();
    write_earlier_log(&mut storage, 3, &[codec::encode(&first::Order::Start)]);
    let state = Typed::<first::Alarm>::default();
    let bench = assembled_leader(storage, state.clone());
    bench.deliver(2, 2, matched(3));
    bench.tick(2300);
    bench.deliver(2, 2, matched(4));
    assert_eq!(state.read(|alarm| alarm.rung.join(", ")), "Ring at 2s");
}
