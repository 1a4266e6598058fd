//! The rows of the table in `peers/moved.rs`. Node 1 is a real transport with a manual clock, and
//! the tests provide the messages of both nodes.

use std::collections::BTreeMap;

use biglock::raft::{
    AppendResult, Chunk, ClusterId, ExpectedIdentity, Introduction, Members, VoteResult,
};

use super::*;
use crate::NodeAddress;
use crate::peers::Addresses;

const TWO: NodeId = NodeId(2);
const OLD: &str = "127.0.0.2:2";
const NEW: &str = "127.0.0.3:2";
const NAME: &str = "node-2:2";

/// The time between two exchanges of messages, in milliseconds.
const STEP: u64 = 100;
/// The delay before a warning, with a maximum election timeout of one second.
const DELAY: u64 = 13_000;
/// A time in which any lasting symptom causes a warning.
const LONG: u64 = 3 * DELAY;

fn at(address: &str) -> SocketAddr {
    address.parse().unwrap()
}

/// Wraps a message as the current release does.
fn addressed(body: Body) -> Body {
    let (cluster, folder) = (Some(ClusterId(7)), None);
    let (to, request) = (ExpectedIdentity { cluster, folder }, Box::new(body));
    Body::Addressed { to, request }
}

fn requests() -> [Body; 4] {
    let (last, beat) = (Position::default(), HeartbeatRound::default());
    let (head, offset, bytes) = (None, 0, bytes::Bytes::new());
    let chunk = Chunk {
        last,
        head,
        offset,
        bytes,
    };
    let (prev, entries, commit) = (last, Vec::new().into(), 0);
    let (attempt, handed_over) = (1, false);
    [
        Body::AppendEntries {
            prev,
            entries,
            commit,
            beat,
        },
        Body::PreVote { attempt, last },
        Body::RequestVote { last, handed_over },
        Body::InstallSnapshot { chunk, beat },
    ]
}

fn replies() -> [Body; 5] {
    let (last, beat) = (Position::default(), HeartbeatRound::default());
    let (answer, attempt, received) = (VoteResult::Granted, 1, 0);
    let (read, index) = (1, None);
    [
        Body::AppendReply {
            beat,
            answer: AppendResult::Matched(0),
        },
        Body::PreVoteReply { attempt, answer },
        Body::VoteReply { answer },
        Body::SnapshotReply {
            last,
            received,
            beat,
        },
        Body::ReadIndexReply { read, index },
    ]
}

fn heartbeat() -> Body {
    addressed(requests()[0].clone())
}

fn pre_vote() -> Body {
    addressed(requests()[1].clone())
}

fn reply() -> Body {
    addressed(replies()[0].clone())
}

fn introduction(asks: bool) -> Body {
    let (cluster, folder, member, yours) = (None, None, false, None);
    Body::Introduction(Introduction {
        cluster,
        folder,
        member,
        yours,
        asks,
    })
}

#[derive(Default)]
struct Log(Mutex<Vec<String>>);

impl io::Write for &Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        if text.contains("biglock::wiring") {
            self.0.lock().unwrap().push(text.into());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Node 1, and the ticket state of node 2.
struct Scene {
    fake: Arc<Fake>,
    transport: UdpTransport,
    receiver: Receiver,
    keys: Option<Keys>,
    tickets: Tickets,
    now: Time,
    log: Arc<Log>,
    _subscriber: tracing::subscriber::DefaultGuard,
}

impl Scene {
    /// Node 2 is a member with this configured address.
    fn new(address: &str) -> Scene {
        Scene::with_keys(address, false)
    }

    fn with_keys(address: &str, has_keys: bool) -> Scene {
        let log = Arc::new(Log::default());
        let subscriber = tracing_subscriber::fmt().with_writer(log.clone()).finish();
        let keys = has_keys.then(|| Keys::new(["0123456789abcdef0123456789abcdef"]).unwrap());
        let (fake, transport, receiver) = start_with_keys(Vec::new(), keys.clone());
        let scene = Scene {
            fake,
            transport,
            receiver,
            keys,
            tickets: Tickets::new(2, 0),
            now: Time::ZERO,
            log,
            _subscriber: tracing::subscriber::set_default(subscriber),
        };
        let (peers, hosts) = match address.parse() {
            Ok(ip) => ([(TWO, ip)].into(), BTreeMap::new()),
            Err(_) => (BTreeMap::new(), [(TWO, address.parse().unwrap())].into()),
        };
        scene.change(|state| state.addresses = Addresses::new(NodeId(1), peers, hosts));
        scene.set_election_timeout(1000);
        scene.set_members(&Members::voting([NodeId(1), TWO]));
        scene
    }

    fn change(&self, change: impl FnOnce(&mut TransportState)) {
        (self.transport.link).enter(&mut Outside::caller(), "test", |state| change(state));
    }

    fn set_election_timeout(&self, millis: u64) {
        self.change(|state| state.election_timeout = Some(Duration::from_millis(millis)));
    }

    fn set_members(&self, members: &Members) {
        self.transport.members_changed(&Outside::caller(), members);
    }

    fn announce(&self, address: &str) {
        let members = Members::voting([NodeId(1), TWO]);
        self.set_members(&members.with_address(TWO, address).unwrap());
    }

    fn resolve(&self, address: &str) {
        let name: NodeAddress = NAME.parse().unwrap();
        self.change(|state| assert!(state.addresses.set_host(&name, &[at(address)])));
    }

    /// Returns the datagram in which node 2 sends this message.
    fn sealed(&mut self, body: &Body) -> Vec<u8> {
        let plain = datagram(body.clone());
        let Some(keys) = &self.keys else { return plain };
        let header = self.tickets.outgoing(self.now, (OWN, 1).into(), &plain);
        authentication::seal(&keys.ring(), header, &plain, <[u8]>::to_vec)
    }

    /// Node 1 receives a datagram. Node 2 gets the tickets that node 1 sends back.
    fn arrive(&mut self, datagram: Vec<u8>, source: &str) {
        self.take_sent();
        self.fake.arrive(datagram, (at(source), OWN));
        assert!(self.receiver.run_once(&mut Outside::caller()));
        for (to, mut datagram) in self.take_sent() {
            if let Some(keys) = self.keys.as_ref().filter(|_| to == at(source)) {
                let opened = authentication::open(&keys.ring(), &mut datagram).unwrap();
                (self.tickets).admit(self.now, (OWN, 1).into(), &mut [opened]);
            }
        }
    }

    fn take_sent(&self) -> Vec<(SocketAddr, Vec<u8>)> {
        let records = &mut *self.fake.0.lock().unwrap();
        let addresses = records.sent.drain(..).map(|(to, _)| to);
        addresses.zip(records.contents.drain(..)).collect()
    }

    fn send(&self, body: &Body) {
        (self.transport).send(&Outside::caller(), &[message(1, 2, body.clone())]);
    }

    fn wait(&mut self, millis: u64) {
        self.now = self.now + Duration::from_millis(millis);
        (self.transport.monitor()).tick(&mut Outside::caller(), self.now);
    }

    /// In each step, node 1 sends `ours`, and then receives `theirs` from their source addresses.
    fn exchange(&mut self, millis: u64, ours: &Body, theirs: &[(Body, &str)]) {
        for _ in 0..millis / STEP {
            self.wait(STEP);
            self.send(ours);
            for (body, source) in theirs {
                let datagram = self.sealed(body);
                self.arrive(datagram, source);
            }
        }
    }

    /// Node 1 leads. Node 2 receives nothing, so it campaigns from `source`.
    fn unanswered(&mut self, millis: u64, source: &str) {
        self.exchange(millis, &heartbeat(), &[(pre_vote(), source)]);
    }

    /// Node 1 leads, and node 2 answers one heartbeat from `source`.
    fn answered(&mut self, source: &str) {
        self.exchange(STEP, &heartbeat(), &[(reply(), source)]);
    }

    #[track_caller]
    fn assert_silent(&self) {
        assert_eq!(*self.log.0.lock().unwrap(), [""; 0]);
    }

    /// Takes the only warning, which must name both addresses and be conditional.
    #[track_caller]
    fn warning(&self, address: &str, source: &str) -> String {
        let lines = std::mem::take(&mut *self.log.0.lock().unwrap());
        let [line] = <[String; 1]>::try_from(lines).expect("one warning");
        let start = format!(
            "node 2 does not answer at {address}, but messages with its ID keep arriving from \
             {source}: if it has moved, "
        );
        // This node cannot tell whether the move is unannounced, or whether it missed the entry.
        let restart = "restart this node with the new address in its peers";
        for part in [&start, "`biglock members move`", restart] {
            assert!(line.contains(part), "{line}");
        }
        line
    }
}

#[test]
fn a_member_at_another_address_is_reported_once_and_not_followed() {
    for (source, has_keys) in [(NEW, false), (NEW, true), ("127.0.0.2:3", false)] {
        for request in requests().map(addressed) {
            let mut scene = Scene::with_keys(OLD, has_keys);
            // An Introduction may answer the one that node 1 also sends to the unknown source.
            let theirs = [(request.clone(), source), (introduction(false), source)];
            scene.exchange(DELAY, &request, &theirs);
            scene.assert_silent();
            // With keys, the first step only exchanged tickets.
            scene.exchange(3 * STEP, &request, &theirs);
            scene.warning(OLD, source);
            scene.exchange(LONG, &request, &theirs);
            scene.assert_silent();
            scene.send(&request);
            assert_eq!(scene.take_sent()[0].0, at(OLD));
        }
    }
}

#[test]
fn a_member_that_has_answered_is_reported_again() {
    for answers_from in [OLD, NEW] {
        let mut scene = Scene::new(OLD);
        for _ in 0..2 {
            scene.unanswered(LONG, NEW);
            scene.warning(OLD, NEW);
            scene.answered(answers_from);
        }
    }
}

#[test]
fn a_member_that_sends_nothing_is_not_reported() {
    let mut scene = Scene::new(OLD);
    scene.unanswered(DELAY, NEW);
    scene.exchange(LONG, &heartbeat(), &[]);
    scene.assert_silent();
}

#[test]
fn a_member_that_answers_from_other_addresses_is_not_reported() {
    for (reply, has_keys) in replies().into_iter().zip([true, false].repeat(3)) {
        let (mut scene, reply) = (Scene::with_keys(OLD, has_keys), addressed(reply));
        for port in 0..LONG / 1000 {
            let source = format!("127.0.0.3:{}", 40_000 + port);
            let theirs = [(pre_vote(), &*source), (reply.clone(), &*source)];
            scene.exchange(1000, &pre_vote(), &theirs);
        }
        scene.assert_silent();
    }
}

#[test]
fn a_member_that_refuses_our_requests_is_not_reported() {
    let mut scene = Scene::new(OLD);
    scene.exchange(
        LONG,
        &heartbeat(),
        &[(pre_vote(), NEW), (introduction(true), NEW)],
    );
    scene.assert_silent();
}

#[test]
fn a_member_without_a_cluster_id_is_reported_only_if_it_does_not_answer() {
    let mut scene = Scene::new(OLD);
    let [request, reply] = [pre_vote(), reply()].map(|body| (body.inner().clone(), NEW));
    scene.exchange(LONG, &heartbeat(), &[request.clone(), reply]);
    scene.assert_silent();
    scene.exchange(LONG, &heartbeat(), &[request]);
    scene.warning(OLD, NEW);
}

#[test]
fn a_follower_expects_no_answers() {
    let read = addressed(Body::ReadIndex { read: 1 });
    for (ours, theirs) in [
        (reply(), heartbeat()),
        (read, heartbeat()),
        (reply(), pre_vote()),
    ] {
        let mut scene = Scene::new(OLD);
        // Its last requests as a candidate were lost.
        scene.exchange(3 * STEP, &pre_vote(), &[(pre_vote(), NEW)]);
        scene.exchange(LONG, &ours, &[(theirs, NEW)]);
        scene.assert_silent();
    }
}

#[test]
fn a_slow_member_is_not_reported() {
    let mut scene = Scene::new(OLD);
    for _ in 0..3 {
        scene.unanswered(DELAY, NEW);
        scene.answered(NEW);
    }
    scene.assert_silent();
}

#[test]
fn short_election_timeouts_leave_ten_seconds_for_an_answer() {
    let mut scene = Scene::new(OLD);
    scene.set_election_timeout(10);
    scene.unanswered(10_000, NEW);
    scene.assert_silent();
    scene.unanswered(3 * STEP, NEW);
    scene.warning(OLD, NEW);
}

#[test]
fn a_member_that_only_forwards_reads_is_not_reported() {
    let mut scene = Scene::new(OLD);
    let read = addressed(Body::ReadIndex { read: 1 });
    scene.exchange(LONG, &heartbeat(), &[(read, NEW)]);
    scene.assert_silent();
}

#[test]
fn the_time_of_a_restart_or_a_pause_does_not_count() {
    let mut scene = Scene::new(OLD);
    // Node 1 has just started.
    scene.wait(LONG);
    scene.unanswered(DELAY, NEW);
    // Node 2 is down.
    scene.exchange(DELAY, &heartbeat(), &[]);
    scene.unanswered(DELAY, NEW);
    // Node 1 is paused.
    scene.wait(DELAY);
    scene.unanswered(DELAY, NEW);
    scene.assert_silent();
}

#[test]
fn a_one_way_link_is_not_reported() {
    let mut scene = Scene::new(OLD);
    scene.unanswered(LONG, OLD);
    scene.assert_silent();
}

#[test]
fn a_one_way_link_behind_a_nat_is_reported_as_a_possible_cause() {
    let mut scene = Scene::new(OLD);
    scene.unanswered(DELAY, "127.0.0.3:40000");
    scene.unanswered(LONG, "127.0.0.3:40001");
    let warning = scene.warning(OLD, "127.0.0.3:40001");
    assert!(
        warning.contains("NAT") && warning.contains("firewall"),
        "{warning}"
    );
    scene.unanswered(LONG, "127.0.0.3:40002");
    scene.assert_silent();
}

/// The socket converts a mapped source address, as its own tests check.
#[test]
fn a_mapped_address_equals_its_ipv4_address() {
    let mut scene = Scene::new("[::ffff:127.0.0.2]:2");
    scene.unanswered(LONG, OLD);
    scene.announce("[::ffff:127.0.0.3]:2");
    scene.unanswered(LONG, NEW);
    scene.assert_silent();
}

#[test]
fn an_announced_move_is_not_reported() {
    let mut scene = Scene::new(OLD);
    scene.announce(NEW);
    scene.unanswered(LONG, OLD);
    scene.unanswered(LONG, NEW);
    // The next move is announced only after the restart.
    scene.unanswered(DELAY, "127.0.0.4:2");
    scene.announce("127.0.0.4:2");
    scene.unanswered(LONG, "127.0.0.4:2");
    scene.assert_silent();
}

/// A known limit of `Route::answered`: each message from an unknown source confirms the address in
/// use, so the announced one is never tried. The warning must name the address that is really used.
#[test]
fn an_announced_move_behind_a_nat_is_reported_with_the_address_in_use() {
    let mut scene = Scene::new(OLD);
    scene.answered("127.0.0.4:40000");
    scene.announce(NEW);
    scene.unanswered(LONG, "127.0.0.4:40001");
    scene.warning(OLD, "127.0.0.4:40001");
}

#[test]
fn a_host_name_has_time_to_resolve_to_the_new_address() {
    let mut scene = Scene::new(NAME);
    scene.resolve(OLD);
    scene.unanswered(DELAY, NEW);
    scene.resolve(NEW);
    scene.unanswered(LONG, NEW);
    scene.assert_silent();
}

/// Announcing an IP address would replace the name, which would then no longer follow the node.
#[test]
fn a_stale_host_name_is_named_in_the_advice() {
    let mut scene = Scene::new(NAME);
    scene.resolve(OLD);
    scene.unanswered(LONG, NEW);
    let warning = scene.warning(OLD, NEW);
    assert!(
        warning.contains("make node-2:2 resolve to its new address"),
        "{warning}"
    );
}

#[test]
fn an_unresolved_host_name_is_not_reported() {
    let mut scene = Scene::new(NAME);
    scene.unanswered(LONG, NEW);
    scene.assert_silent();
}

#[test]
fn a_second_process_is_not_reported_while_the_member_runs() {
    for own in [reply(), pre_vote()] {
        let mut scene = Scene::new(OLD);
        scene.exchange(LONG, &heartbeat(), &[(pre_vote(), NEW), (own, OLD)]);
        scene.assert_silent();
    }
}

#[test]
fn a_second_process_is_reported_as_a_possible_cause_while_the_member_is_down() {
    let mut scene = Scene::new(OLD);
    scene.answered(OLD);
    scene.unanswered(LONG, NEW);
    let warning = scene.warning(OLD, NEW);
    assert!(
        warning.contains("another process with that ID"),
        "{warning}"
    );
}

#[test]
fn forged_and_replayed_messages_are_not_reported_with_keys() {
    let mut scene = Scene::with_keys(OLD, true);
    scene.unanswered(2 * STEP, OLD);
    let genuine = scene.sealed(&pre_vote());
    scene.arrive(genuine.clone(), OLD);
    let delivered = scene.transport.counters().delivered;
    assert!(delivered > 0);
    for _ in 0..LONG / STEP {
        scene.exchange(STEP, &heartbeat(), &[]);
        scene.arrive(datagram(pre_vote()), NEW);
        scene.arrive(genuine.clone(), NEW);
    }
    scene.assert_silent();
    assert_eq!(scene.transport.counters().delivered, delivered);
}

#[test]
fn a_removed_node_is_forgotten_and_not_reported() {
    let mut scene = Scene::new(OLD);
    scene.unanswered(LONG, NEW);
    scene.warning(OLD, NEW);
    scene.set_members(&Members::voting([NodeId(1)]));
    scene.unanswered(LONG, NEW);
    scene.assert_silent();
    scene.set_members(&Members::voting([NodeId(1), TWO]));
    scene.unanswered(LONG, NEW);
    scene.warning(OLD, NEW);
}

/// The symptoms in `peers/unheard.rs`. Node 2 leads, and node 1 follows.
#[test]
fn a_follower_warns_once_if_the_leader_ignores_its_replies() {
    let beat = HeartbeatRound::default();
    let refusal = AppendResult::Conflict(biglock::raft::Conflict {
        prev: 9,
        term: None,
        first: 1,
    });
    let matched = AppendResult::Matched(5);
    for (answer, (prev, commit), source, warns) in [
        (refusal, (9, 9), OLD, true),
        (matched, (4, 5), OLD, true),
        (matched, (5, 9), NEW, true),
        // A healthy follower behind a NAT, one that lags far behind, and one with a hung disk.
        (matched, (5, 5), NEW, false),
        (matched, (0, 5), OLD, false),
        (matched, (5, 9), OLD, false),
    ] {
        let (mut scene, (term, index)) = (Scene::new(OLD), (biglock::Term(1), prev));
        let (prev, entries) = (Position { term, index }, Vec::new().into());
        let heartbeat = Body::AppendEntries {
            prev,
            entries,
            commit,
            beat,
        };
        let reply = Body::AppendReply { beat, answer };
        scene.exchange(DELAY, &reply, &[(heartbeat.clone(), source)]);
        scene.assert_silent();
        scene.exchange(LONG, &reply, &[(heartbeat, source)]);
        let lines = scene.log.0.lock().unwrap();
        assert_eq!(
            lines.len(),
            usize::from(warns),
            "{answer:?}, {prev:?}, {commit}"
        );
        assert!(
            lines
                .iter()
                .all(|line| line.contains(&format!("sends to {OLD}")))
        );
    }
}

#[test]
fn a_campaign_also_goes_to_the_announced_address_until_one_answers_there() {
    let mut scene = Scene::new(OLD);
    scene.answered(OLD);
    scene.announce(NEW);
    let receivers = |scene: &Scene, body: Body| {
        scene.take_sent();
        scene.send(&body);
        Vec::from_iter(scene.take_sent().into_iter().map(|(to, _)| to))
    };
    assert_eq!(receivers(&scene, heartbeat()), [at(OLD)]);
    assert_eq!(receivers(&scene, pre_vote()), [at(NEW), at(OLD)]);
    scene.answered(NEW);
    let delivered = scene.transport.counters().delivered;
    scene.answered(OLD);
    assert_eq!(scene.transport.counters().delivered, delivered);
    assert_eq!(receivers(&scene, pre_vote()), [at(NEW)]);
}
