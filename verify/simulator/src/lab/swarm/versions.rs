//! A typed service goes from version 1 to version 2 under faults. Programs of both versions mix,
//! and so do clients with and without seals. Every replica must equal a single instance.

use std::time::Duration;

use biglock::typed::{self, Command, State, Typed, TypedError};
use biglock::{Applied, Bytes, codec};
use serde::{Deserialize, Serialize};

use crate::{ServiceClient, ServiceTest};

/// Declares a version of the service. Its state counts the commands that have run, which is also
/// their reply. It adds up their numbers with a factor that depends on the version.
macro_rules! version {
    ($name:ident, $version:literal, $($variant:ident)*) => {
        mod $name {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) enum Order {
                $($variant(u8)),*
            }

            impl Command for Order {
                type Reply = u64;
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Tally {
                pub(super) commands: u64,
                pub(super) sum: u64,
            }

            impl State for Tally {
                const VERSION: u16 = $version;
                type Command = Order;

                fn apply(&mut self, _: Applied, order: Order) -> u64 {
                    let number = match order {
                        $(Order::$variant(number) => number),*
                    };
                    self.sum += $version * u64::from(number);
                    self.commands += 1;
                    self.commands
                }
            }
        }
    };
}

version!(first, 1, Add Retired);
// `Fresh` takes the position of `Retired`, so only a seal tells their bytes apart.
version!(second, 2, Add Fresh Later);
// A variant was removed without a new version.
version!(mistaken, 1, Add);

impl From<first::Tally> for second::Tally {
    fn from(first::Tally { commands, sum }: first::Tally) -> second::Tally {
        let sum = sum ^ commands;
        second::Tally { commands, sum }
    }
}

fn sealed(command: &impl Command) -> Bytes {
    typed::encode(command).expect("it can be encoded")
}

fn next_command(client: &mut ServiceClient) -> Bytes {
    let number = client.random.u8(..);
    match client.random.u8(..8) {
        0 => sealed(&first::Order::Retired(number)),
        1 => sealed(&second::Order::Fresh(number)),
        2 => sealed(&second::Order::Later(number)),
        3 => codec::encode(&first::Order::Add(number)).into(),
        4 => vec![number; client.random.usize(..4)].into(),
        _ => sealed(&second::Order::Add(number)),
    }
}

/// Whether `reply` is right after this many `commands`. A refused command must not have run, and
/// one that all versions have must not be refused.
fn is_right(commands: &mut u64, command: &[u8], reply: &[u8]) -> bool {
    match typed::decode_reply::<second::Order>(reply) {
        Ok(count) => {
            *commands += 1;
            count == *commands
        }
        Err(TypedError::Undecodable) => typed::decode_command::<mistaken::Order>(command).is_err(),
        Err(_) => false,
    }
}

pub(super) fn run(seed: u64) {
    let new = || Typed::<first::Tally>::default().followed_by::<second::Tally>();
    let test = ServiceTest::new(new, next_command)
        .upgrade_from(Typed::<first::Tally>::default)
        .model(0, is_right)
        .same_state(|a, b| {
            let content = |tally: &second::Tally| (tally.commands, tally.sum);
            a.read(content) == b.read(content)
        })
        .nodes([3, 3, 1, 2, 5][(seed / 2 % 5) as usize])
        .duration(Duration::from_secs(8));
    // Before the switch to seals, a mistaken program skips commands, as it did in earlier releases.
    let test = match seed % 2 {
        0 => test.beginning_without_seals(),
        _ => test.with_mistaken(Typed::<mistaken::Tally>::default),
    };
    test.run_one(seed);
}
