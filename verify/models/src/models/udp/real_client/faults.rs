//! The faults that can be injected whenever a datagram is sent by or to the client.

use std::time::Duration;

use biglock::{NodeId, Outside, SessionRequest};
use biglock_site::{Datagram, State};
use biglock_udp::codec::{self, AnyAsk, ClientRequest};

use super::caller::CALL_TIMEOUT;
use super::machine::Owner;
use super::scene::{LATENCY, Scene};
use crate::models::udp::network::CLIENT;
use crate::models::udp::process::{CLUSTER, address};

/// The delays of `Fault::Late` and `Fault::Replayed`. A late datagram arrives after the client has
/// retried, and a replayed duplicate arrives during the client's next request.
const LATE: Duration = Duration::from_millis(160);
const REPLAY: Duration = Duration::from_micros(2500);

/// The time within which the nodes elect a leader.
const ELECTION: Duration = Duration::from_millis(220);

/// The host numbers of the proxy (`Scene::service`) before and after `Fault::NameChanges`.
pub(super) const SERVICES: [u64; 2] = [50, 51];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Lost,
    Late,
    Replayed,
    /// The datagram is held back until the call after the current one has ended.
    Held,
    /// Like `Held`, and the leader begins to transfer its leadership to node 2.
    HeldAtTransfer,
    /// This fault and the next three are outages that last longer than a call's timeout.
    SendsFail,
    RequestsLost,
    RepliesLost,
    PortsClosed,
    /// The nodes cannot reach each other for longer than a call's timeout. They still answer the
    /// client, but know no leader.
    NodesIsolated,
    /// The datagram is lost, and the cluster ends the client's session.
    SessionEnds,
    /// The leader stops, and the datagram is lost.
    LeaderStops(State),
    /// The leader stops slightly later, after it has sent the client's command to its followers.
    LeaderStopsSoon(State),
    /// Another cluster takes the address of node 1.
    AddressReused(Owner),
    /// `AddressReused` and [`Fault::PortsClosed`] at the same time.
    AddressReusedInOutage(Owner),
    /// The proxy's host name resolves to a new address. The given cluster, if any, takes over the
    /// old address.
    NameChanges(Option<Owner>),
}

impl Fault {
    /// Injects this fault as `datagram` is sent. Returns how long the fault may prevent a correct
    /// client from getting a reply.
    pub(super) fn strike(self, scene: &mut Scene, datagram: Datagram) -> Duration {
        let delays: &[Duration] = match self {
            Fault::Lost | Fault::Held | Fault::SessionEnds | Fault::LeaderStops(_) => &[],
            Fault::HeldAtTransfer => &[],
            Fault::Late => &[LATE],
            Fault::Replayed => &[LATENCY, REPLAY],
            _ => &[LATENCY],
        };
        for delay in delays {
            scene.site.carry(*delay, datagram.clone());
        }
        if matches!(self, Fault::Held | Fault::HeldAtTransfer) {
            scene.held.push((scene.ended_calls + 2, datagram));
        }
        self.change(scene)
    }

    pub(super) fn change(self, scene: &mut Scene) -> Duration {
        let (now, outage) = (scene.now(), CALL_TIMEOUT + LATE);
        let begin = |end: &mut _| {
            *end = now + outage;
            outage
        };
        match self {
            Fault::Lost | Fault::Replayed | Fault::Held => REPLAY,
            Fault::HeldAtTransfer => {
                let first = scene.site.machines.get_mut(&address(1)).expect("node 1");
                let _may_not_lead =
                    (first.node()).begin_transfer(&mut Outside::caller(), NodeId(2));
                ELECTION
            }
            Fault::Late => LATE,
            Fault::SendsFail => begin(&mut scene.outages.sends),
            Fault::RequestsLost => begin(&mut scene.outages.requests),
            Fault::RepliesLost => begin(&mut scene.outages.replies),
            Fault::PortsClosed => begin(&mut scene.outages.ports),
            Fault::NodesIsolated => begin(&mut scene.isolated_until) + ELECTION,
            Fault::SessionEnds => end_session(scene),
            Fault::LeaderStops(state) => stop_leader(scene, Duration::ZERO, state),
            Fault::LeaderStopsSoon(state) => stop_leader(scene, 2 * LATENCY, state),
            Fault::AddressReused(owner) => {
                scene.start_at(owner, address(1));
                ELECTION
            }
            Fault::AddressReusedInOutage(owner) => {
                Fault::AddressReused(owner).change(scene);
                Fault::PortsClosed.change(scene)
            }
            Fault::NameChanges(owner) => {
                scene.service = Some(address(SERVICES[1]));
                if let Some(owner) = owner {
                    scene.start_at(owner, address(SERVICES[0]));
                }
                // The client resolves the name again only once a reply is overdue.
                LATE + scene.lookup_time
            }
        }
    }
}

fn stop_leader(scene: &mut Scene, after: Duration, state: State) -> Duration {
    let leader = scene.leader().expect("only one leader stops");
    scene.site.set_state_after(after, leader, state);
    ELECTION
}

fn end_session(scene: &mut Scene) -> Duration {
    if let Some(session) = scene.session {
        let (client, xid, ask) = (1, 1, AnyAsk::Session(SessionRequest::Close { session }));
        let (request, buffer) = (ClientRequest { client, xid, ask }, &mut [0; 64]);
        let bytes = codec::encode_client_request(buffer, CLUSTER, &request);
        let (from, to, bytes) = (
            address(CLIENT + 1),
            address(1),
            bytes.expect("it fits").into(),
        );
        scene.site.carry(LATENCY, Datagram { from, to, bytes });
        scene.has_ended_session = true;
    }
    LATENCY
}
