//! Models of how a node serves client requests over UDP. The node is real, and the client is a
//! fake.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use biglock::raft::Change;
use biglock::{Members, NodeId, Outside, SessionReply, SessionRequest, Stopped, Transport};
use biglock_udp::UdpConfig;
use biglock_udp::codec::{
    self, Ack, AnyAsk, ClientReply, ClientRequest, Content, Fragment, Outcome, Part, Refused,
    SAFE_DATAGRAM,
};
use bytes::Bytes;

use super::envelope::{self, ANSWER, PAYLOAD, QUESTION};
use super::network::{
    CLIENT, CONGESTED, DUPLICATED, Fault, LONG, LOST, NOT_SENT, Network, REORDERED, bytes,
};
use super::process::{CLUSTER, Datagram, RECEIVE_BUFFER, address, answer, config};
use super::{EMPTY, SEQUENTIAL, UDP, receiver_thread};
use crate::harness::Model;
use crate::world::{DEADLINE, World, heartbeat, run_election};

pub(crate) const MODELS: &[Model] = &[
    Model {
        name: "udp-request-race",
        property: "a request that is repeated while its reply is sent runs once and gets its reply",
        threads: 2,
        goals: &["the copy is dropped", "the copy is answered"],
        body: race,
        ..UDP
    },
    Model {
        name: "udp-request-faults",
        property: "a short or long request runs once and gets its reply, with any two faults",
        goals: &[EMPTY, LOST, DUPLICATED, REORDERED, NOT_SENT, CONGESTED],
        body: faults,
        ..SEQUENTIAL
    },
    Model {
        name: "udp-request-kinds",
        property: "each request gets its own outcome, from the address to which it was sent",
        body: kinds,
        ..SEQUENTIAL
    },
];

/// A client of node 1.
pub(super) struct Client {
    pub(super) net: Network,
    pub(super) address: SocketAddr,
    pub(super) id: u64,
    /// The address of the client that this one has [replaced](Client::replace).
    earlier: Option<SocketAddr>,
    pub(super) accepts_long: bool,
    pub(super) handshakes: usize,
    xid: u64,
    transfer: u64,
    /// The reply fragments received so far, keyed by client address and transfer ID, then by index.
    fragments: BTreeMap<(SocketAddr, u64), BTreeMap<u32, Vec<u8>>>,
    replies: Vec<ClientReply>,
    /// If the node has keys: its latest ticket, and the sequence number of the latest datagram that
    /// this client has sent.
    ticket: [u8; 12],
    number: u64,
}

impl Client {
    pub(super) fn new(net: Network) -> Client {
        let mut client = Client {
            net,
            address: address(CLIENT),
            id: CLIENT,
            earlier: None,
            accepts_long: true,
            handshakes: 0,
            xid: 0,
            transfer: 0,
            fragments: BTreeMap::new(),
            replies: Vec::new(),
            ticket: [0; 12],
            number: envelope::MARK,
        };
        client.fetch_ticket();
        client
    }

    /// Asks a node with keys for a fresh ticket. Only the node's receiver runs.
    pub(super) fn fetch_ticket(&mut self) {
        let process = self.net.process(1);
        if process.config().keys.is_some() {
            self.ticket = [0; 12];
            let question = self.datagram(QUESTION, &[0; 8]);
            process.record().arrived.push_back(question);
            self.net.peers[0].receive();
            let answer = process.record().sent.pop();
            self.receive(answer.expect("a request for a ticket gets no answer"));
        }
    }

    /// Starts a single-node cluster, and returns a client and the ID of its newly opened session.
    pub(super) fn of_leader(world: &World, config: UdpConfig) -> (Client, u64) {
        Client::elect(Network::new(world, &[config]))
    }

    /// Like `of_leader`, for the single node of `net`.
    pub(super) fn elect(net: Network) -> (Client, u64) {
        let mut client = Client::new(net);
        let (node, outside) = (client.net.process(1).node, &mut Outside::claim("election"));
        node.monitor().tick(outside, DEADLINE);
        run_election(&node, outside);
        let session = client.open_session();
        (client, session)
    }

    fn open_session(&mut self) -> u64 {
        let patience = Duration::from_secs(60);
        match self.call(AnyAsk::Session(SessionRequest::Open { patience })) {
            Outcome::Session(SessionReply::Opened { session }) => session,
            other => panic!("a leader opens no session: {other:?}"),
        }
    }

    /// Replaces this client with a new one that has a different client ID and address, and numbers
    /// its requests from the start. Fragments sent to the old address are still acknowledged.
    ///
    /// Opens a session for the new client, and returns the session ID.
    pub(super) fn replace(&mut self) -> u64 {
        self.earlier = Some(self.address);
        (self.id, self.xid, self.transfer) = (self.id + 1, 0, 0);
        self.address = address(self.id);
        self.open_session()
    }

    /// Builds a datagram to the node. If the node has keys, it has an envelope of the given kind.
    fn datagram(&mut self, kind: u8, content: &[u8]) -> Datagram {
        self.number += 1;
        let bytes = match self.net.process(1).config().keys {
            Some(_) => envelope::seal(kind, &self.ticket, self.number, content),
            None => content.into(),
        };
        let (from, to) = (self.address, address(1));
        Datagram { from, to, bytes }
    }

    fn send(&mut self, bytes: &[u8]) {
        let datagram = self.datagram(PAYLOAD, bytes);
        self.net.in_flight.push_back(datagram);
    }

    fn send_part(&mut self, part: Part<'_>) {
        let buffer = &mut vec![0; self.net.process(1).config().max_datagram];
        self.send(
            part.encode(buffer, CLUSTER, NodeId(0), NodeId(0))
                .expect("it fits"),
        );
    }

    pub(super) fn request(&mut self, xid: u64, ask: &AnyAsk) {
        let (request, buffer) = (
            ClientRequest {
                client: self.id,
                xid,
                ask,
            },
            &mut [0; SAFE_DATAGRAM],
        );
        if let Ok(length) = codec::encode_client_request(buffer, CLUSTER, &request).map(<[u8]>::len)
        {
            if self.accepts_long {
                codec::accept_long_reply(buffer);
            }
            return self.send(&buffer[..length]);
        }
        self.transfer += 1;
        let content = codec::request_content(&request, LONG);
        let size = self.net.process(1).config().max_datagram as u16 - 200;
        let (transfer, total) = (self.transfer, content.len() as u32);
        for (bytes, index) in content.chunks(size.into()).zip(0..) {
            self.send_part(Part::Piece(Fragment {
                transfer,
                number: index + 1,
                total,
                size,
                index,
                bytes,
            }));
        }
    }

    fn receive(
        &mut self,
        Datagram {
            from,
            to,
            mut bytes,
        }: Datagram,
    ) {
        assert_eq!(
            (from, to),
            (address(1), self.address),
            "a reply takes the way of its request"
        );
        if let Some(opened) = envelope::open(&bytes) {
            self.ticket = opened.ticket;
            if opened.kind == QUESTION {
                let answer = self.datagram(ANSWER, &opened.number);
                self.net.in_flight.push_back(answer);
            }
            if opened.kind != PAYLOAD {
                return;
            }
            bytes = envelope::with_padding(&opened.content);
        }
        match codec::decode_part(&bytes, CLUSTER).expect("a node sends valid datagrams") {
            None => {
                let reply = codec::decode_client_reply(&bytes, CLUSTER);
                self.replies
                    .push(reply.expect("a client receives replies").1);
            }
            Some((.., Part::Greeting { number, length })) => {
                self.handshakes += 1;
                let buffer = self.net.process(1).config().receive_buffer;
                let buffer = buffer.unwrap_or(RECEIVE_BUFFER) as u32;
                self.send_part(Part::GreetingReply {
                    number,
                    length,
                    buffer,
                });
            }
            Some((from, to, Part::Piece(fragment))) => {
                let fragments = self
                    .fragments
                    .entry((self.address, fragment.transfer))
                    .or_default();
                fragments.insert(fragment.index, fragment.bytes.into());
                let next = fragments
                    .keys()
                    .zip(0..)
                    .filter(|(index, at)| *index == at)
                    .count() as u32;
                if fragments.values().map(Vec::len).sum::<usize>() == fragment.total as usize {
                    let content = Vec::from_iter(fragments.values().map(Vec::as_slice)).concat();
                    match codec::decode_content(content, from, to) {
                        Ok(Content::Reply(reply)) => self.replies.push(reply),
                        _ => panic!("a long reply is damaged"),
                    }
                }
                let (transfer, latest) = (fragment.transfer, fragment.number);
                self.send_part(Part::Receipt(Ack {
                    transfer,
                    copy: 1,
                    latest,
                    next,
                    bits: &[],
                }));
            }
            Some(_) => {}
        }
    }

    /// Runs the network until all queues are empty. Returns the outcome of request `xid`, if any.
    pub(super) fn outcome(&mut self, xid: u64) -> Option<Outcome> {
        while self.net.advance() {
            for datagram in std::mem::take(&mut self.net.elsewhere) {
                let own = self.address;
                self.address = self
                    .earlier
                    .filter(|earlier| *earlier == datagram.to)
                    .unwrap_or(own);
                self.receive(datagram);
                self.address = own;
            }
        }
        let mut replies = self
            .replies
            .iter()
            .filter(|reply| (reply.client, reply.xid) == (self.id, xid));
        let first = replies.next()?;
        assert!(
            replies.all(|other| other == first),
            "the replies to a request differ"
        );
        Some(first.outcome.clone())
    }

    /// Delivers datagrams until none is in flight, without advancing time. Datagrams for machines
    /// that the model does not have are lost.
    pub(super) fn exchange(&mut self) {
        while self.net.step() {
            for datagram in std::mem::take(&mut self.net.elsewhere) {
                if datagram.to == self.address {
                    self.receive(datagram);
                }
            }
        }
    }

    /// Removes the replies to request `xid` that have arrived, and returns their outcomes.
    pub(super) fn take_outcomes(&mut self, xid: u64) -> Vec<Outcome> {
        let replies = self.replies.extract_if(.., |reply| reply.xid == xid);
        replies.map(|reply| reply.outcome).collect()
    }

    /// Sends a request once, and returns the immediate reply. Returns `None` if the reply is not
    /// ready yet or is fragmented, because this method neither advances time nor sends acks.
    pub(super) fn ask(&mut self, xid: u64, ask: &AnyAsk) -> Option<Outcome> {
        self.request(xid, ask);
        while self.net.step() {}
        let sent = self.net.elsewhere.drain(..);
        let mut replies = sent.flat_map(|sent| codec::decode_client_reply(&sent.bytes, CLUSTER));
        let (_, reply) = replies.next()?;
        assert_eq!((reply.xid, replies.count()), (xid, 0), "one reply is sent");
        Some(reply.outcome)
    }

    /// Delivers all datagrams in flight, and returns the request ID and outcome of each reply.
    pub(super) fn take_replies(&mut self) -> Vec<(u64, Outcome)> {
        while self.net.step() {}
        let sent = self.net.elsewhere.drain(..);
        let replies = sent.flat_map(|sent| codec::decode_client_reply(&sent.bytes, CLUSTER));
        replies
            .map(|(_, reply)| (reply.xid, reply.outcome))
            .collect()
    }

    /// Sends a request and returns its outcome. Retries at most once for each injected fault.
    pub(super) fn call(&mut self, ask: AnyAsk) -> Outcome {
        (self.xid, self.net.steps) = (self.xid + 1, 0);
        let mut attempts = 0;
        while attempts <= self.net.faults.len() {
            attempts += 1;
            self.request(self.xid, &ask);
            if let Some(outcome) = self.outcome(self.xid) {
                return outcome;
            }
        }
        panic!("a request gets no reply (faults: {:?})", self.net.faults);
    }

    pub(super) fn finish(&mut self, commands: &[Bytes]) {
        self.net.finish();
        assert!(
            self.net.process(1).record().applied == commands,
            "each command runs once"
        );
    }
}

pub(super) fn command(session: u64, sequence: u64, command: &Bytes) -> AnyAsk {
    AnyAsk::Session(SessionRequest::Call {
        session,
        sequence,
        seen: 0,
        command: command.clone(),
    })
}

pub(super) fn done(command: &[u8]) -> Outcome {
    Outcome::Session(SessionReply::Done(answer(command)))
}

fn race(world: &World) {
    let (mut client, session) = Client::of_leader(world, config(1, false));
    let (process, text) = (client.net.process(1), bytes(1, world.choose([10, 500])));
    for is_copy in [false, true] {
        client.request(2, &command(session, 1, &text));
        process
            .record()
            .arrived
            .extend(client.net.in_flight.drain(..));
        if !is_copy {
            client.net.peers[0].receive();
            // Apply the command now. The apply thread's next iteration sends the reply, and races
            // with the duplicate request.
            process.apply();
        }
    }
    process.register_locks();
    let receiver = receiver_thread(world, &mut client.net.peers[0]);
    world.thread("apply", move |_| assert!(process.apply()));
    let there = world.clone();
    world.finally(move || {
        client.net.peers[0].receiver = receiver.take();
        client.net.pass(Duration::ZERO);
        assert!(
            client.outcome(2) == Some(done(&text)),
            "a request gets its reply"
        );
        let replies = client.replies.iter().filter(|reply| reply.xid == 2);
        there.reached(if replies.count() == 1 {
            "the copy is dropped"
        } else {
            "the copy is answered"
        });
        client.finish(&[text]);
    });
}

fn faults(world: &World) {
    let (mut client, session) = Client::of_leader(world, config(1, false));
    world.explore();
    let text = bytes(1, world.choose([10, 500, LONG]));
    client.net.bursts = true;
    client.net.budget = (2, &[Fault::Lost, Fault::Duplicated, Fault::Reordered]);
    client.net.congest();
    if world.choose([false, true]) {
        client.net.budget.0 -= 1;
        client.net.allow_failed_send();
    }
    if text.len() == LONG {
        let outcome = client.call(AnyAsk::Read(text.clone()));
        assert!(
            outcome == Outcome::Value(answer(&text)),
            "a read gets its answer"
        );
        return client.finish(&[]);
    }
    assert!(
        client.call(command(session, 1, &text)) == done(&text),
        "a command gets its result"
    );
    client.finish(&[text]);
}

fn kinds(world: &World) {
    let mut config = config(1, false);
    if world.choose([false, true]) {
        config.listen.set_ip([0; 4].into());
    }
    let (mut client, session) = Client::of_leader(world, config);
    let (process, outside) = (client.net.process(1), &mut Outside::caller());
    let (one, two) = (NodeId(1), NodeId(2));
    world.explore();
    // Send three commands in one burst. One is too large, which must not affect the other two.
    let mut texts = vec![bytes(1, 10), bytes(2, 10)];
    let commands = texts.clone();
    texts.insert(world.choose(0..3), bytes(3, LONG));
    client.net.bursts = true;
    for (text, number) in texts.iter().zip(1..) {
        client.request(100 + number, &command(session, number, text));
    }
    for (text, xid) in texts.iter().zip(101..) {
        match client.outcome(xid) {
            Some(Outcome::TooLarge { .. }) if text.len() == LONG => {}
            outcome => assert_eq!(outcome, Some(done(text)), "a command gets its result"),
        }
    }
    // Leave a fragmented reply unfinished. The reply to the client's next request must replace it.
    client.request(200, &AnyAsk::Read(bytes(0, 500)));
    for text in [370, 390, 395, 400, 500]
        .into_iter()
        .rev()
        .map(|length| bytes(4, length))
    {
        let outcome = client.call(AnyAsk::Read(text.clone()));
        assert!(
            outcome == Outcome::Value(answer(&text)),
            "a read gets its answer"
        );
    }
    client.accepts_long = false;
    assert_eq!(
        client.call(AnyAsk::Read(bytes(5, 500))),
        Outcome::AnswerTooLarge { size: 1500 }
    );
    process
        .udp
        .members_changed(outside, &Members::voting([one, two]));
    let Outcome::Members { members, leader } = client.call(AnyAsk::Members) else {
        panic!("a leader does not list the members");
    };
    let addresses = Vec::from_iter(members.values().filter_map(|member| member.address));
    assert_eq!(
        (addresses, leader),
        (vec![address(1), address(2)], Some(one))
    );
    let add = |host| {
        AnyAsk::Change(Change::AddLearner {
            id: NodeId(3),
            address: address(host).to_string(),
        })
    };
    assert!(
        matches!(
            client.call(add(2)),
            Outcome::Refused(Refused::Address { .. })
        ),
        "two members get one address"
    );
    assert_eq!(client.call(add(3)), Outcome::Changed);
    assert_eq!(client.call(AnyAsk::Transfer(one)), Outcome::Leads(one));
    assert_eq!(
        client.call(AnyAsk::ForceTransfer(two)),
        Outcome::Refused(Refused::NotAVoter(two))
    );
    client.replies.clear();
    client.xid -= 1;
    let outcome = client.call(AnyAsk::ForceTransfer(two));
    assert_eq!(
        outcome,
        Outcome::Refused(Refused::NotAVoter(two)),
        "a duplicate gets the first answer"
    );
    assert!(matches!(
        client.call(AnyAsk::Snapshot),
        Outcome::Snapshot(_)
    ));
    client.finish(&commands);

    let mut client = Client::new(Network::pair(world, false));
    client.net.send(&[heartbeat(2, 1, 1)]);
    for leader in [Some((two, Some(address(2)))), None] {
        let outcome = client.call(command(session, 1, &commands[0]));
        assert_eq!(
            outcome,
            Outcome::NotLeader { leader },
            "a follower names its leader"
        );
        client.net.process(1).node.stop(outside, Stopped::Shutdown);
    }
    client.finish(&[]);
}
