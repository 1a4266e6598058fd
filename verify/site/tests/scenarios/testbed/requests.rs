//! Records the requests that reach the nodes, and detains or answers some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use biglock::{NodeId, Outside, SessionRequest};
use biglock_site::{Datagram, Scenario};
use biglock_udp::codec::{
    self, AnyAsk, ClientReply, ClientRequest, Content, MemberInfo, Outcome, Part, SAFE_DATAGRAM,
};

use super::service::{CHUNKS, Call};
use super::{CLUSTER, Testbed, address, host_of};

/// The bits of a request ID that have the cluster's tag, and the bit of a leader query.
const TAG: u64 = 0x7fff_ffff << 32;
const QUERY: u64 = 1 << 63;

/// The tag of a node or client that knows no identity.
const NO_IDENTITY: u64 = 1 << 32;

/// Returns the reply to a small request and its delay, or `None` to let the node handle it.
pub type Script = Box<dyn Fn(&AnyAsk) -> Option<(Duration, Outcome)>>;

/// Refuses every request.
pub fn busy() -> Option<Script> {
    Some(Box::new(|_| Some((Duration::ZERO, Outcome::Busy))))
}

/// Lists these members, each with its host if it has an address, after this time.
pub fn lists(members: Vec<(u64, Option<u64>)>, leader: u64, time: Duration) -> Option<Script> {
    let member = |(id, host): (u64, Option<u64>)| {
        let (voter, address) = (true, host.map(address));
        (NodeId(id), MemberInfo { voter, address })
    };
    let (members, leader) = (
        members.into_iter().map(member).collect(),
        Some(NodeId(leader)),
    );
    let list = Outcome::Members { members, leader };
    Some(Box::new(move |ask| {
        (*ask == AnyAsk::Members).then(|| (time, list.clone()))
    }))
}

/// A request that has reached a node. Leader queries do not count.
#[derive(Clone)]
pub struct Request {
    pub host: u64,
    pub socket: SocketAddr,
    pub content: ClientRequest<AnyAsk>,
    /// Whether its tag lets the node serve it. A client's requests in the background do not count.
    pub is_admitted: bool,
    /// The tag of the node, as part of a request ID.
    pub tag: u64,
}

#[derive(Default)]
pub struct Requests {
    pub seen: Vec<Request>,
    /// A datagram with one of these calls stays in the network until [`Testbed::release`].
    pub detains: BTreeSet<usize>,
    detained: Vec<Datagram>,
    /// The fragments of each upload.
    uploads: BTreeMap<(SocketAddr, u64, u64), BTreeMap<u32, Vec<u8>>>,
}

impl Request {
    /// Its numbered calls. A command has its session and its sequence number.
    pub fn calls(&self) -> Vec<(usize, Option<(u64, u64)>)> {
        let calls = match &self.content.ask {
            AnyAsk::Session(SessionRequest::Call {
                session,
                sequence,
                command,
                ..
            }) => {
                vec![(command, Some((*session, *sequence)))]
            }
            AnyAsk::Commands {
                session, commands, ..
            } => Vec::from_iter(
                commands
                    .iter()
                    .map(|it| (&it.command, Some((*session, it.sequence)))),
            ),
            AnyAsk::Read(query) => vec![(query, None)],
            AnyAsk::Reads(queries) => Vec::from_iter(queries.iter().map(|query| (query, None))),
            _ => Vec::new(),
        };
        let number = |(bytes, id): (&bytes::Bytes, _)| Some((Call::of(bytes)?.number, id));
        calls.into_iter().filter_map(number).collect()
    }

    /// A datagram with this request.
    pub fn datagram(&self) -> Datagram {
        let buffer = &mut [0; SAFE_DATAGRAM];
        let mut bytes =
            Vec::from(codec::encode_client_request(buffer, CLUSTER, &self.content).unwrap());
        codec::accept_long_reply(&mut bytes);
        let (from, to) = (self.socket, address(self.host));
        Datagram { from, to, bytes }
    }
}

impl Requests {
    /// Returns the request in this datagram, or the one that it completes.
    fn decode(&mut self, Datagram { from, to, bytes }: &Datagram) -> Option<ClientRequest<AnyAsk>> {
        let Some((sender, node, Part::Piece(fragment))) =
            codec::decode_part(bytes, CLUSTER).unwrap()
        else {
            return codec::decode_client_request(bytes, CLUSTER).ok()?;
        };
        let fragments = self
            .uploads
            .entry((*from, host_of(*to), fragment.transfer))
            .or_default();
        let is_new = fragments
            .insert(fragment.index, fragment.bytes.into())
            .is_none();
        if !is_new || (fragments.len() as u32) < fragment.total.div_ceil(fragment.size.into()) {
            return None;
        }
        let content = Vec::from_iter(fragments.values_mut().map(std::mem::take)).concat();
        match codec::decode_content(content, sender, node).unwrap() {
            Content::Request(request) => Some(request),
            other => panic!("a client sends {other:?}"),
        }
    }
}

impl Testbed {
    /// Delivers the detained datagrams, and detains no more.
    pub fn release(&mut self) {
        self.requests.detains.clear();
        let detained = std::mem::take(&mut self.requests.detained);
        self.site.carry_batch(Duration::ZERO, detained);
    }

    /// Passes a client's datagram to a node that runs.
    pub(super) fn serve(&mut self, mut datagram: Datagram) {
        let content = self.requests.decode(&datagram);
        let Some(content) = content.filter(|it| it.xid & QUERY == 0) else {
            return self.site.deliver(datagram);
        };
        let (host, socket, xid) = (host_of(datagram.to), datagram.from, content.xid);
        let (cluster, _) = self.machine(host).node().cluster_id(&mut Outside::caller());
        let tag = cluster.map_or(NO_IDENTITY, |id| (2 + id.0 % ((1 << 31) - 2)) << 32);
        let is_admitted = [tag, NO_IDENTITY].contains(&(xid & TAG)) && xid as u32 != 0;
        let mut request = Request {
            host,
            socket,
            content,
            is_admitted,
            tag,
        };
        let is_whole = codec::decode_part(&datagram.bytes, CLUSTER) == Ok(None);
        let is_detained = |(call, _): &(usize, _)| self.requests.detains.contains(call);
        if is_whole && request.calls().iter().any(is_detained) {
            return self.requests.detained.push(datagram);
        }
        self.requests.seen.push(request.clone());
        let script = self.nodes[&host].script.as_ref().filter(|_| is_whole);
        if let Some((time, outcome)) = script.and_then(|script| script(&request.content.ask)) {
            let (client, xid) = (request.content.client, xid & !TAG | tag);
            let (id, buffer) = (
                self.machine(host).raft(|it| it.id()),
                &mut [0; SAFE_DATAGRAM],
            );
            let reply = ClientReply {
                client,
                xid,
                outcome,
            };
            let bytes = codec::encode_client_reply(buffer, CLUSTER, id, &reply)
                .unwrap()
                .into();
            let (from, to) = (datagram.to, socket);
            return self.after(time, move |bed| bed.on_send(Datagram { from, to, bytes }));
        }
        // A node would start a real thread for a backup, so let a read stand in for each chunk.
        if let AnyAsk::Backup { offset, length, .. } = request.content.ask {
            let query = if offset > 0 && length > 0 {
                CHUNKS[1]
            } else {
                CHUNKS[0]
            };
            request.content.ask = AnyAsk::Read(query.into());
            datagram = request.datagram();
        }
        self.site.deliver(datagram);
    }
}
