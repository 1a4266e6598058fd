//! A client's leadership transfer from node 1 to node 5: when it succeeds, how many terms it may
//! cost, and what its error says.

mod scene;

use std::time::Duration;

use biglock::{NodeId, Outside, Term};
use biglock_doubles::sweep;
use biglock_site::{Datagram, Scenario};
use biglock_udp::ClientError;
use biglock_udp::codec::{self, AnyAsk, ClientRequest, Outcome, Refused, SAFE_DATAGRAM};

use crate::{MILLISECOND, SECOND};
use scene::{RAW, Scene, address};

const TARGET: NodeId = NodeId(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Situation {
    Healthy,
    TimeoutNowLost,
    /// An unrelated election replaces node 1.
    LeaderCutOff,
    /// Node 1 wins an unrelated election.
    LeaderReelected,
    FirstCampaignFails,
    /// All nodes reach only node 1, which therefore wins every election.
    Star,
    /// The next leader cannot reach the target.
    ReachesOnlyNode1,
    /// The target can depose every leader, but never wins.
    GetsNoVotes,
    Down,
    /// The leader has not yet noticed that the target is down.
    JustCrashed,
    Lagging,
}

impl Situation {
    fn is_target_down(self) -> bool {
        matches!(self, Situation::Down | Situation::JustCrashed)
    }
}

const POSSIBLE: [Situation; 5] = [
    Situation::Healthy,
    Situation::TimeoutNowLost,
    Situation::LeaderCutOff,
    Situation::LeaderReelected,
    Situation::FirstCampaignFails,
];
const HOPELESS: [Situation; 3] = [
    Situation::Star,
    Situation::ReachesOnlyNode1,
    Situation::GetsNoVotes,
];
const REFUSED: [Situation; 3] = [Situation::Down, Situation::JustCrashed, Situation::Lagging];

/// What happens to the client's requests and replies, which are numbered together from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Lost(u64),
    Late(u64),
    /// Every datagram arrives a second time, this many steps after it was sent.
    Duplicates {
        steps: u32,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    Blocking,
    Forcing,
    /// Its nodes do not count attempts.
    OfOldNodes,
    /// Its timeout is this many milliseconds.
    Impatient(u32),
}

#[derive(Clone, Copy, Debug)]
struct Cell {
    situation: Situation,
    fault: Fault,
    caller: Caller,
}

fn transfer(scene: &mut Scene, caller: Caller) -> Result<(), ClientError> {
    let client = scene.client(match caller {
        Caller::Impatient(millis) => MILLISECOND * millis,
        _ => 5 * SECOND,
    });
    let call = move || match caller {
        Caller::Forcing => client.force_transfer_leadership(TARGET.0),
        _ => client.transfer_leadership(TARGET.0),
    };
    scene.finish(6 * SECOND, call).expect("the call ends")
}

/// Describes the result of a cell if it is wrong.
fn judge(cell: Cell) -> Option<String> {
    let Cell {
        situation, caller, ..
    } = cell;
    let mut scene = Scene::new(cell);
    let result = transfer(&mut scene, caller);
    // Datagrams that are still on their way could start another attempt.
    scene.pass(250 * MILLISECOND);
    let is_right = match &result {
        Ok(()) => scene.machine(TARGET).leads(),
        Err(why @ ClientError::TimedOut { .. }) => {
            matches!(caller, Caller::Impatient(_)) && why.may_have_run()
        }
        Err(why @ ClientError::Refused(Refused::Risky { .. })) => {
            let term = scene
                .machine(NodeId(1))
                .node()
                .status(&mut Outside::caller())
                .term;
            REFUSED.contains(&situation) && term == Term(1) && !why.may_have_run()
        }
        Err(why @ ClientError::Refused(Refused::NotTransferred(TARGET))) => {
            // Each node makes only one attempt at a forced transfer.
            let needs_retry = REFUSED.contains(&situation)
                || matches!(
                    situation,
                    Situation::LeaderReelected | Situation::FirstCampaignFails
                );
            // The leader has told a target that has just crashed to campaign.
            let may_fail = HOPELESS.contains(&situation)
                || situation == Situation::JustCrashed
                || caller == Caller::Forcing && needs_retry;
            may_fail && why.may_have_run() && why.to_string().contains("reach a majority")
        }
        Err(_) => false,
    };
    let campaigns = scene.campaigns();
    // The client cannot count an attempt whose only reply is lost, or which a late duplicate
    // starts. Then only the nodes' own limit applies, which is per node.
    let may_miss_one = matches!(cell.fault, Fault::Lost(2) | Fault::Duplicates { steps: 40 })
        && (caller == Caller::OfOldNodes || situation == Situation::GetsNoVotes);
    (!is_right || campaigns > 2 + usize::from(may_miss_one))
        .then(|| format!("{cell:?}: {campaigns} campaigns, {result:?}"))
}

#[test]
fn a_transfer_survives_one_election_and_gives_up_after_two() {
    let mut faults = vec![Fault::None];
    faults.extend((1..=4).flat_map(|number| [Fault::Lost(number), Fault::Late(number)]));
    faults.extend([1, 8, 40].map(|steps| Fault::Duplicates { steps }));
    let mut cells = Vec::new();
    for situation in POSSIBLE.into_iter().chain(HOPELESS).chain(REFUSED) {
        let cell = |fault, caller| Cell {
            situation,
            fault,
            caller,
        };
        for caller in [Caller::Blocking, Caller::OfOldNodes] {
            cells.extend(faults.iter().map(|&fault| cell(fault, caller)));
        }
        let others = [
            Caller::Forcing,
            Caller::Impatient(20),
            Caller::Impatient(400),
        ];
        cells.extend(others.map(|caller| cell(Fault::None, caller)));
    }
    let cells = sweep::select(cells, 30, |it| [&it.situation, &it.fault, &it.caller]);
    let wrong = Vec::from_iter(cells.iter().copied().filter_map(judge));
    let (count, all, list) = (wrong.len(), cells.len(), wrong.join("\n"));
    assert!(wrong.is_empty(), "{list}\n{count} of {all} cells are wrong");
}

/// Retries at one node after another until a final reply arrives, like a client that does not
/// count attempts. Also returns the number of the target's campaigns.
fn retry_without_limit(situation: Situation) -> (Option<Outcome>, usize) {
    let (fault, caller) = (Fault::None, Caller::Blocking);
    let mut scene = Scene::new(Cell {
        situation,
        fault,
        caller,
    });
    let (client, xid, ask) = (7, 1, AnyAsk::Transfer(TARGET));
    let buffer = &mut [0; SAFE_DATAGRAM];
    let request = codec::encode_client_request(buffer, 1, &ClientRequest { client, xid, ask });
    let mut request = request.unwrap().to_vec();
    codec::accept_long_reply(&mut request);
    let outcome = (1..=5).cycle().take(300).find_map(|node| {
        let (from, to, bytes) = (RAW, address(NodeId(node)), request.clone());
        scene.on_send(Datagram { from, to, bytes });
        scene.pass(Duration::from_millis(20));
        for bytes in scene.replies.drain(..) {
            let (_, reply) = codec::decode_client_reply(&bytes, 1).unwrap();
            if !matches!(reply.outcome, Outcome::Busy | Outcome::NotLeader { .. }) {
                return Some(reply.outcome);
            }
        }
        None
    });
    (outcome, scene.campaigns())
}

#[test]
fn each_node_limits_the_attempts_of_a_client_without_a_limit() {
    for situation in POSSIBLE {
        let (outcome, _) = retry_without_limit(situation);
        assert_eq!(outcome, Some(Outcome::Leads(TARGET)), "{situation:?}");
    }
    let failed = Some(Outcome::Refused(Refused::NotTransferred(TARGET)));
    assert_eq!(retry_without_limit(Situation::Star), (failed.clone(), 2));
    let (outcome, campaigns) = retry_without_limit(Situation::GetsNoVotes);
    assert!(
        outcome == failed && campaigns <= 2 * 4,
        "{outcome:?} after {campaigns}"
    );
}
