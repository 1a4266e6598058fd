//! How often a long answer crosses the client's link, and how long it takes. The nodes use the
//! shipped sender of fragments. The client asks node 1 first, which also leads.

use std::time::Duration;

use biglock_doubles::sweep;
use biglock_udp::{Client, ClientError};

use super::network::{Network, Site, listing};
use super::node::{Node, State};
use super::{check_cells, ms};

const LENGTH: usize = 600_000;
const TIMEOUT: Duration = ms(10_000);

/// The time of a byte on the client's link, which carries an answer in 0.6 s.
const BYTE_TIME: Duration = Duration::from_micros(1);

/// That of a slow node, which needs more than the timeout, and that of one that needs half of it.
const SLOW: Duration = Duration::from_micros(30);
const HALF_SLOW: Duration = Duration::from_micros(8);

/// The time in which a client must notice a dead or slow sender.
const DETECTION: Duration = ms(1200);

/// How often an answer may cross the link in one transfer, with headers.
const ONCE: f64 = 1.2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    /// Node 1 has a slow link.
    Slow,
    /// The same for all nodes, but each is quick enough for the timeout.
    AllSlow,
    /// The first node that has sent half of its answer gets this state.
    Dies(State),
    /// Node 1 is too busy to answer.
    Busy,
}

/// What is left of the previous call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leftover {
    /// The client is new.
    NoCall,
    /// The client has measured the cluster, so it leaves a late node sooner.
    Nothing,
    /// The last node begins to answer that call after this time.
    Begins(Duration),
    /// The same at once, but the fragment with the number of the call is lost at first.
    LacksBeginning,
    /// That call has timed out while an answer arrived.
    TimedOut,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    is_command: bool,
    nodes: u64,
    /// Otherwise only node 1 is listed.
    lists_all: bool,
    /// The time from the call until node 1 can answer, and the same for the others.
    late: (Duration, Duration),
    fault: Fault,
    loss_percent: u8,
    leftover: Leftover,
}

#[test]
fn a_long_answer_crosses_the_link_once() {
    // No input has a multiple of 11 values, so these cells vary in all of them.
    let cells = sweep::select(cells().into_iter().step_by(11), 20, |it| {
        [
            &it.is_command,
            &it.nodes,
            &it.lists_all,
            &it.late,
            &it.fault,
            &it.loss_percent,
            &it.leftover,
        ]
    });
    check_cells(&cells, Cell::judge);
}

#[test]
#[ignore = "takes over a minute; `.ci/run release seeds` runs it"]
fn a_long_answer_crosses_the_link_once_in_all_cells() {
    check_cells(&cells(), Cell::judge);
}

fn cells() -> Vec<Cell> {
    use Fault::*;
    use Leftover::*;
    let (silent, killed) = (Dies(State::Silent), Dies(State::Killed));
    let (first, second) = (Begins(ms(0)), Begins(ms(200)));
    let mut cells = Vec::new();
    for (is_command, nodes, lists_all) in [
        (false, 1, true),
        (false, 2, true),
        (false, 3, false),
        (false, 3, true),
        (false, 5, true),
        (true, 3, true),
    ] {
        // All nodes are late during an election, or in an overload.
        for late in [
            (0, 0),
            (300, 0),
            (600, 0),
            (400, 450),
            (400, 650),
            (1500, 1500),
        ] {
            for fault in [None, Slow, AllSlow, silent, killed, Busy] {
                for leftover in [NoCall, Nothing, first, second, LacksBeginning, TimedOut] {
                    cells.extend([0, 3].map(|loss_percent| Cell {
                        is_command,
                        nodes,
                        lists_all,
                        late: (ms(late.0), ms(late.1)),
                        fault,
                        loss_percent,
                        leftover,
                    }));
                }
            }
        }
    }
    cells.retain(Cell::can_succeed);
    cells
}

impl Cell {
    /// The table of timeouts has the other calls.
    fn can_succeed(&self) -> bool {
        let knows_others = self.nodes > 1 && (self.lists_all || self.leftover != Leftover::NoCall);
        match self.fault {
            Fault::None | Fault::AllSlow => true,
            Fault::Dies(_) => knows_others,
            Fault::Slow | Fault::Busy => knows_others && !self.is_command,
        }
    }

    fn judge(&self) -> Result<(), String> {
        let ids = Vec::from_iter(1..=self.nodes);
        let config = listing(if self.lists_all { &ids } else { &[1] }, TIMEOUT);
        let (network, client) = Network::with_client(Node::cluster_with_senders(&ids), config);
        self.make_earlier_calls(&network, &client);
        self.set_up(&mut network.site());

        let begun = network.now();
        let length = self.call(&client).map_err(|why| why.to_string())?;
        let mut site = network.site();
        let time = site.now().since(begun);
        // What the nodes send to the idle client counts, too.
        site.pause(TIMEOUT);
        let factor = site.carried as f64 / LENGTH as f64;
        let (max_factor, max_time) = self.limits();
        let is_right = length == LENGTH && factor <= max_factor && time <= max_time;
        let result = format!("{length} bytes, {factor:.2} times, in {time:?} of {max_time:?}");
        is_right.then_some(()).ok_or(result)
    }

    fn call(&self, client: &Client) -> Result<usize, ClientError> {
        let answer = if self.is_command {
            client.call("a")
        } else {
            client.read("a")
        };
        answer.map(|answer| answer.len())
    }

    fn limits(&self) -> (f64, Duration) {
        let transfer = |byte_time: Duration| byte_time.mul_f64(ONCE * LENGTH as f64);
        // A lost request or handshake is repeated at the client's next timeout.
        let losses = ms(200) * self.loss_percent.into();
        // Two fragments of the previous call still occupy the link of their node.
        let queue = 4 * SLOW * 2400 * (self.leftover == Leftover::TimedOut).into();
        let wait = self.late.0.max(self.late.1).max(queue) + ms(50) + losses;
        match self.fault {
            Fault::None => (ONCE, wait + transfer(BYTE_TIME)),
            Fault::AllSlow => (ONCE, wait + transfer(HALF_SLOW)),
            Fault::Busy | Fault::Slow => (ONCE, wait + DETECTION + transfer(BYTE_TIME)),
            Fault::Dies(_) => (ONCE + 0.5, wait + DETECTION + transfer(BYTE_TIME) * 3 / 2),
        }
    }

    fn make_earlier_calls(&self, network: &Network, client: &Client) {
        if self.leftover == Leftover::NoCall {
            return;
        }
        for _ in 0..20 {
            self.call(client).unwrap();
        }
        if self.leftover == Leftover::TimedOut {
            for node in network.site().nodes.values_mut() {
                (node.answer_length, node.uplink.byte_time) = (2 * LENGTH, 4 * SLOW);
            }
            self.call(client).unwrap_err();
        }
    }

    fn set_up(&self, site: &mut Site) {
        site.set_byte_time(BYTE_TIME);
        (site.loss_percent, site.carried) = (self.loss_percent, 0);
        let now = site.now();
        for (id, node) in &mut site.nodes {
            let late = if *id == 1 { self.late.0 } else { self.late.1 };
            (node.answer_length, node.stalls_until) = (LENGTH, now + late);
            node.is_busy = self.fault == Fault::Busy && *id == 1;
            node.uplink.byte_time = match self.fault {
                Fault::Slow if *id == 1 => SLOW,
                Fault::AllSlow => HALF_SLOW,
                _ => Duration::ZERO,
            };
        }
        if let Fault::Dies(state) = self.fault {
            site.failure = Some((LENGTH / 2, state));
        }
        site.sent_by.clear();
        let (after, loses_beginning) = match self.leftover {
            Leftover::Begins(after) => (after, false),
            Leftover::LacksBeginning => (Duration::ZERO, true),
            _ => return,
        };
        let (last, previous) = (self.nodes, site.nodes[&1].latest_call);
        site.change_after(after, move |nodes| {
            let sender = nodes.get_mut(&last).unwrap().sender(0).unwrap();
            // It is shorter, so it would end first.
            sender.begin_leftover(now + after, previous, LENGTH / 2, loses_beginning);
        });
    }
}
