//! What the error of a call says after its timeout. Node 2 leads.

use std::time::Duration;

use biglock::NodeId;
use biglock_doubles::sweep;
use biglock_udp::{ClientError, LastResponse};

use super::network::{Network, Nodes, Site, listing};
use super::node::{Node, State};
use super::{Call, check_cells, ms};

/// The length of a long message. A slow link takes three timeouts for it.
const LONG: usize = 120_000;

const HAS_REQUEST: &str = "has the request";
const SENDS_REQUEST: &str = "the request was still on its way";
const SENDS_ANSWER: &str = "a long answer was still on its way";

/// Why the call gets no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// Each node that can serve the request takes too long for it.
    Works,
    /// The same, after an election in the first fifth of the timeout.
    WorksAfterElection,
    SlowRequest,
    SlowAnswer,
    NeverAnswers,
    NoLeader,
    Busy,
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    call: Call,
    cause: Cause,
    /// The state of all nodes after half of the timeout.
    later: State,
    nodes: &'static [u64],
    /// Otherwise the client has a session, and has measured the cluster.
    is_new: bool,
    /// Whether a single fragment takes about a third of the timeout.
    is_sparse: bool,
    timeout: Duration,
}

#[test]
fn a_timeout_says_what_the_client_waited_for() {
    use Cause::*;
    let mut cells = Vec::new();
    for call in Call::ALL {
        for cause in [
            Works,
            WorksAfterElection,
            SlowRequest,
            SlowAnswer,
            NeverAnswers,
            NoLeader,
            Busy,
        ] {
            for later in [State::Runs, State::Silent, State::Killed] {
                for (nodes, is_new) in [
                    (&[2][..], true),
                    (&[2], false),
                    (&[1, 2, 3], true),
                    (&[1, 2, 3], false),
                ] {
                    let cell = |timeout| Cell {
                        call,
                        cause,
                        later,
                        nodes,
                        is_new,
                        is_sparse: false,
                        timeout,
                    };
                    cells.extend([ms(600), ms(10_000)].map(cell));
                }
            }
        }
    }
    cells.retain(Cell::is_possible);
    // Between two such fragments, no client can see that a node has fallen silent. An attempt at a
    // backup is shorter than one of them.
    let is_slow = |cell: &&Cell| cell.cause == SlowAnswer && cell.call != Call::Backup;
    let slow = cells
        .iter()
        .filter(is_slow)
        .filter(|cell| cell.later == State::Runs);
    let sparse = Vec::from_iter(slow.map(|&cell| Cell {
        is_sparse: true,
        ..cell
    }));
    cells.extend(sparse);
    let cells = sweep::select(cells, 60, |it| {
        [
            &it.call,
            &it.cause,
            &it.later,
            &it.nodes,
            &it.is_new,
            &it.is_sparse,
            &it.timeout,
        ]
    });
    check_cells(&cells, Cell::judge);
}

/// The first attempt ends while the node reads the first chunk. Any other node would have to write
/// a snapshot of its own.
#[test]
fn a_backup_stays_with_the_node_that_has_prepared_it() {
    let config = listing(&[1], ms(10_000));
    let (network, client) = Network::with_client(Node::cluster(&[1, 2, 3], 5, 2), config);
    for (after, is_busy) in [(ms(2), true), (ms(500), false)] {
        network.site().change_after(after, move |nodes| {
            let node = nodes.get_mut(&1).unwrap();
            (node.is_busy, node.work) = (is_busy, ms(700));
        });
    }
    assert_eq!(client.backup(Duration::ZERO).unwrap().node(), NodeId(1));
}

impl Cell {
    fn is_possible(&self) -> bool {
        match self.cause {
            Cause::SlowRequest => self.call.is_long(),
            Cause::SlowAnswer => matches!(self.call, Call::Command | Call::Read | Call::Backup),
            Cause::NeverAnswers => self.later == State::Silent,
            // A node takes a snapshot without a leader.
            Cause::NoLeader => self.call != Call::Snapshot && self.later == State::Runs,
            Cause::Busy => self.later == State::Runs,
            Cause::Works | Cause::WorksAfterElection => true,
        }
    }

    fn judge(&self) -> Result<(), String> {
        let config = listing(self.nodes, self.timeout);
        let (network, client) = Network::with_client(Node::cluster(self.nodes, 5, 2), config);
        for _ in 0..if self.is_new { 0 } else { 20 } {
            client.call("a").and_then(|_| client.read("a")).unwrap();
        }
        self.set_up(&mut network.site());
        let long = if self.cause == Cause::SlowRequest {
            LONG
        } else {
            1300
        };
        let error = match self.call.make(&client, long) {
            Err(error) => error,
            Ok(()) => return Err("it succeeds".into()),
        };
        let (text, may_have_run) = (error.to_string(), self.may_have_run());
        let is_right = matches!(error, ClientError::TimedOut { heard, .. } if self.is_true(heard))
            && error.may_have_run() == may_have_run
            && text.contains("may have run") == may_have_run;
        is_right.then_some(()).ok_or(text)
    }

    fn set_up(&self, site: &mut Site) {
        let Cell { later, timeout, .. } = *self;
        for node in site.nodes.values_mut() {
            match self.cause {
                Cause::Works | Cause::WorksAfterElection => {
                    node.work = timeout * 3;
                    node.listing = node.work * u32::from(self.call == Call::Members);
                }
                Cause::SlowRequest => {}
                Cause::SlowAnswer => node.answer_length = LONG,
                Cause::NeverAnswers => node.state = State::Silent,
                Cause::NoLeader => node.follow(None),
                Cause::Busy => node.is_busy = true,
            }
        }
        let elect =
            |leader| move |nodes: &mut Nodes| nodes.values_mut().for_each(|it| it.follow(leader));
        match self.cause {
            _ if self.is_sparse => site.set_byte_time(timeout / 3000 * 21 / 20),
            Cause::SlowRequest | Cause::SlowAnswer => site.set_byte_time(timeout * 3 / LONG as u32),
            Cause::WorksAfterElection => {
                elect(None)(&mut site.nodes);
                site.change_after(timeout / 5, elect(Some(2)));
            }
            _ => {}
        }
        site.change_after(timeout / 2, move |nodes| {
            nodes.values_mut().for_each(|node| node.state = later);
        });
    }

    fn is_true(&self, heard: LastResponse) -> bool {
        let text = heard.to_string();
        let claims = [HAS_REQUEST, SENDS_REQUEST, SENDS_ANSWER];
        let claim = claims.into_iter().find(|claim| text.contains(claim));
        let names_node = !self.call.needs_leader() || text.contains("node 2");
        match self.cause {
            Cause::NeverAnswers => heard == LastResponse::Nothing,
            _ if self.later != State::Runs => claim.is_none(),
            Cause::Works | Cause::WorksAfterElection => claim == Some(HAS_REQUEST) && names_node,
            Cause::SlowRequest => claim == Some(SENDS_REQUEST) && names_node,
            Cause::SlowAnswer => claim == Some(SENDS_ANSWER) && names_node,
            Cause::Busy => matches!(heard, LastResponse::Busy(_)),
            Cause::NoLeader if self.call.needs_leader() => {
                matches!(heard, LastResponse::NoLeader(_))
            }
            // A node holds a read back. Scripts know the exit status of a new client for that.
            Cause::NoLeader if self.is_new && !self.call.is_long() => {
                heard == LastResponse::Nothing
            }
            Cause::NoLeader => text.contains("majority") && claim.is_none(),
        }
    }

    /// A new client sends no command before it has a session.
    fn may_have_run(&self) -> bool {
        let gets_session = matches!(self.cause, Cause::SlowRequest | Cause::SlowAnswer);
        match self.call {
            Call::Command | Call::LongCommand => !self.is_new || gets_session,
            Call::Change | Call::Transfer | Call::Snapshot => {
                // A new client sends these only after it has chosen among its servers.
                !(self.is_new && self.nodes.len() > 1 && self.cause == Cause::NeverAnswers)
            }
            Call::Read | Call::LongRead | Call::Members | Call::Backup => false,
        }
    }
}
