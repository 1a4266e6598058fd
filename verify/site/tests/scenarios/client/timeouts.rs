//! What the error of a call says after its timeout. Node 2 leads.

use std::time::Duration;

use biglock::NodeId;
use biglock_udp::{ClientError, LastResponse};

use super::{ALL, Call, TIMEOUT};
use crate::testbed::requests::busy;
use crate::testbed::{State, Testbed, listing};
use crate::{check_cells, ms, sample};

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
    /// The state of all nodes after a quarter of the timeout.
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
    let cells = sample(cells, 60, |it| {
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
    let mut bed = Testbed::of(ALL, 2, listing(&[1], TIMEOUT));
    for (after, is_busy) in [(ms(2), true), (ms(500), false)] {
        bed.after(after, move |bed| {
            bed.node(1).script = busy().filter(|_| is_busy);
            bed.set_work(&[1], ms(700));
        });
    }
    let node = bed.block(|client| client.backup(Duration::ZERO).unwrap().node());
    assert_eq!(node, NodeId(1));
}

impl Cell {
    fn is_possible(&self) -> bool {
        match self.cause {
            Cause::SlowRequest => self.call.is_long(),
            Cause::SlowAnswer => matches!(self.call, Call::Command | Call::Read | Call::Backup),
            Cause::NeverAnswers => self.later == State::Silent,
            // A node takes a snapshot without a leader.
            Cause::NoLeader => self.call != Call::Snapshot && self.later == State::Runs,
            Cause::Busy => self.later == State::Runs && !self.call.is_long(),
            // A leader answers each attempt at a transfer at once.
            Cause::Works | Cause::WorksAfterElection => self.call != Call::Transfer,
        }
    }

    fn judge(&self) -> Result<(), String> {
        let config = listing(self.nodes, self.timeout);
        let mut bed = Testbed::of(self.nodes, 2, config);
        for _ in 0..if self.is_new { 0 } else { 20 } {
            bed.call().and_then(|_| bed.read()).unwrap();
        }
        self.set_up(&mut bed);
        let long = if self.cause == Cause::SlowRequest {
            LONG
        } else {
            1300
        };
        let error = match self.call.make(&mut bed, long) {
            Err(error) => error,
            Ok(()) => return Err("it succeeds".into()),
        };
        let (text, may_have_run) = (error.to_string(), self.may_have_run());
        let is_right = matches!(error, ClientError::TimedOut { heard, .. } if self.is_true(heard))
            && error.may_have_run() == may_have_run
            && text.contains("may have run") == may_have_run;
        is_right.then_some(()).ok_or(text)
    }

    fn set_up(&self, bed: &mut Testbed) {
        let Cell {
            later,
            timeout,
            nodes,
            ..
        } = *self;
        match self.cause {
            Cause::Works | Cause::WorksAfterElection => bed.set_work(nodes, timeout * 3),
            Cause::SlowRequest => {}
            Cause::SlowAnswer => bed.set_answer_length(nodes, LONG),
            Cause::NeverAnswers => bed.set_state(nodes, State::Silent),
            Cause::NoLeader => bed.end_term(nodes),
            Cause::Busy => bed.nodes.values_mut().for_each(|node| node.script = busy()),
        }
        match self.cause {
            _ if self.is_sparse => bed.network.set_byte_time(timeout / 3000 * 21 / 20),
            Cause::SlowRequest | Cause::SlowAnswer => {
                bed.network.set_byte_time(timeout * 3 / LONG as u32)
            }
            Cause::WorksAfterElection => {
                bed.end_term(nodes);
                bed.after(timeout / 5, |bed| bed.elect(2));
            }
            _ => {}
        }
        bed.after(timeout / 4, move |bed| bed.set_state(nodes, later));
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
