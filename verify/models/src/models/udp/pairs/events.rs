//! Races every two of the transport's [`EVENTS`] that run on different threads. The arrival of each
//! kind of request is also an event.
//!
//! Every race is judged by the same properties. Unless the transport has stopped:
//! - The racing requests get valid replies, and the racing messages arrive once.
//! - A leader's reads and member lists are [not stale](super::reads).
//! - A node with keys refuses a replay of any datagram that it has received.
//! - The node sends to each member whose address is known, and uses its current key.
//! - It answers retried requests, and sends a new backup.
//! - It notices the next change of the DNS records and of the key file.
//!
//! A lookup is due in every iteration of the sender, in some events together with a long message or
//! reply. If the sender loses any of that work, one of these properties fails.

use std::time::Duration;

use biglock::{Message, NodeId, Outside, Transport};
use biglock_udp::internals::{Lookup, Receiver, Sender};

use super::cluster::{self, Addresses, Cluster, PERIOD, Setting, name, probe};
use super::{REQUESTS, Request, STOP_OF_TRANSPORT, arrive, check_end, end, reads, service, work};
use crate::harness::BarrierLock;
use crate::models::udp::network::{LONG, entry};
use crate::models::udp::process::{Process, address};
use crate::models::udp::{LOOKUP, Shared};
use crate::pairs::race::{self, Racer};
use crate::world::World;

pub(super) const LOOKUP_ENDS: &str = "a lookup finds a new address";
pub(super) const RELOAD: &str = "the keys are reloaded";
pub(super) const BACKUP_STARTS: &str = "a backup's thread starts";
pub(super) const PERIOD_ENDS: &str = "a ticket period ends";
pub(super) const MESSAGE_IS_DUE: &str = "a long message and a lookup are due";
pub(super) const SILENT_PEER: &str = "a long message to a silent member and a lookup are due";
pub(super) const REPLY_IS_DUE: &str = "a long reply and a lookup are due";
const MOVE: &str = "a member moves to an IP address";
const REMOVAL: &str = "a member is removed";
const ADDITION: &str = "a host name is added";
const SEND: &str = "a short message is sent";
const ANSWER: &str = "a command is answered";
const MESSAGE: &str = "a message arrives";
const REPLY: &str = "a reply to a long message arrives";

/// The code of a racing thread.
type Body = Box<dyn FnOnce(&Process, &mut Outside) + Send>;

#[derive(Clone, Copy)]
enum Action {
    /// Prepares an event, and returns its code. `None` if the event cannot occur in this setting.
    Run(fn(&mut Scene) -> Option<Body>),
    /// The node reports these memberships in turn. Each is a change of the one before.
    Report(&'static [fn(&mut Addresses)]),
    Request(&'static Request),
}

/// The thread of an event, its name, and what it does.
type Event = (&'static str, &'static str, Action);

use Action::{Report, Run};

/// The receiver's events come last, because the preparation of other events may run the receiver.
#[rustfmt::skip]
const EVENTS: &[Event] = &[
    ("lookup", LOOKUP_ENDS, Run(|scene| look_up(scene.cluster.lookups.remove(&3)?))),
    ("other lookup", "a lookup finds node 2", Run(|scene| scene.look_up_peer(true))),
    ("other lookup", "a lookup fails", Run(|scene| scene.look_up_peer(false))),
    ("reload", RELOAD, Run(Scene::reload)),
    ("sender", "a lookup begins and ends", Run(Scene::sender_iteration)),
    ("sender", MESSAGE_IS_DUE, Run(|scene| scene.message_is_due(2))),
    ("sender", SILENT_PEER, Run(|scene| scene.message_is_due(3))),
    ("sender", REPLY_IS_DUE, Run(Scene::reply_is_due)),
    ("disk", "a member is added", Report(&[|all| _ = all.insert(5, address(5).to_string())])),
    ("disk", ADDITION, Report(&[|all| _ = all.insert(5, name(5))])),
    ("disk", "a member moves", Report(&[|all| _ = all.insert(3, name(5))])),
    ("disk", MOVE, Report(&[|all| _ = all.insert(3, address(33).to_string())])),
    ("disk", REMOVAL, Report(&[|all| _ = all.remove(&3)])),
    ("disk", "a member is removed and added again",
        Report(&[|all| _ = all.remove(&3), |all| _ = all.insert(3, name(3))])),
    ("time", PERIOD_ENDS, Run(|_| body(|process, _| process.tick(PERIOD)))),
    ("election", SEND, Run(|scene| scene.send(probe(1, 2, 1)))),
    ("leader", "a long message is sent", Run(|scene| scene.send(entry(1, 2, LONG)))),
    ("leader", "a long message of a new term is sent", Run(|scene| scene.send(entry(2, 2, LONG)))),
    ("apply", ANSWER, Run(Scene::apply_iteration)),
    ("backup", BACKUP_STARTS, Run(Scene::start_backup)),
    ("operator", STOP_OF_TRANSPORT, Run(|_| body(|process, outside| process.udp.stop(outside)))),
    ("receiver", MESSAGE, Run(Scene::message_arrives)),
    ("receiver", REPLY, Run(Scene::reply_arrives)),
    ("receiver", "a replay arrives", Run(Scene::replay_arrives)),
];

/// The state of one race. Each of its two events prepares itself here before the threads start.
struct Scene {
    cluster: Cluster,
    /// The client requests that the events have sent to node 1, each with its request ID.
    asked: Vec<(u64, &'static Request)>,
    /// The receiver and the sender of node 1, if a racing thread has borrowed them. They are put
    /// back into `cluster` after the race.
    receiver: Option<Shared<Receiver>>,
    sender: Option<Shared<Sender>>,
}

fn body(code: impl FnOnce(&Process, &mut Outside) + Send + 'static) -> Option<Body> {
    Some(Box::new(code))
}

fn look_up(lookup: Lookup) -> Option<Body> {
    body(|_, outside| lookup.run(outside))
}

impl Scene {
    fn prepare(&mut self, (thread, _, action): Event) -> Option<Racer> {
        let code = match action {
            Run(prepare) => prepare(self),
            Report(changes) => self.report(changes),
            Action::Request(request) => self.request_arrives(request),
        }?;
        let process = self.cluster.process();
        Some((
            thread,
            Box::new(move || code(&process, &mut Outside::claim(thread))),
        ))
    }

    fn look_up_peer(&mut self, succeeds: bool) -> Option<Body> {
        let process = self.cluster.process();
        process.record().names.remove(&name(2));
        (process.record().names).extend(succeeds.then(|| (name(2), address(2))));
        look_up(self.cluster.lookups.remove(&2)?)
    }

    fn reload(&mut self) -> Option<Body> {
        let reload = self.cluster.reload.take()?;
        body(|process, outside| {
            // A reload replaces the keys before its first critical section. Loom switches threads
            // only at a lock, so an empty section lets that happen at any point of the other event.
            process.udp.monitor().enter(outside, "pause", |_| ());
            reload.run(outside);
        })
    }

    fn sender_iteration(&mut self) -> Option<Body> {
        let sender = Shared::new(self.cluster.client.net.peers[0].sender.take());
        self.sender = Some(sender.clone());
        body(move |_, outside| sender.with(|sender| _ = sender.run_once(outside, Lookup::run)))
    }

    /// An iteration of the sender that begins a long message to node `to`. Only node 2 answers.
    fn message_is_due(&mut self, to: u64) -> Option<Body> {
        // A transport that has just started knows no address to send to.
        (!self.cluster.setting.age.is_zero()).then_some(())?;
        // `send` leaves a long message to the sender thread if another message follows it.
        let mut messages = [entry(1, 1, LONG), probe(1, to, 2)];
        messages[0].to = NodeId(to);
        if to == 2 {
            self.cluster.client.net.expect(&messages);
        }
        (self.cluster.process().udp).send(&Outside::claim("leader"), &messages);
        self.sender_iteration()
    }

    /// An iteration of the sender that begins a fragmented reply to a client.
    fn reply_is_due(&mut self) -> Option<Body> {
        self.cluster.setting.leads.then_some(())?;
        self.ask_earlier("long reply")?;
        work(&self.cluster.process());
        self.sender_iteration()
    }

    fn report(&mut self, changes: &[fn(&mut Addresses)]) -> Option<Body> {
        let members = &mut self.cluster.members;
        let memberships = Vec::from_iter(changes.iter().map(|change| {
            change(members);
            members.clone()
        }));
        body(move |process, outside| {
            (memberships.iter()).for_each(|members| cluster::report(process, outside, members))
        })
    }

    fn send(&mut self, message: Message) -> Option<Body> {
        let messages = [message];
        self.cluster.client.net.expect(&messages);
        body(move |process, outside| process.udp.send(outside, &messages))
    }

    /// Puts a request into the socket of node 1.
    fn ask(&mut self, request: &'static Request) {
        let xid = 10 + self.asked.len() as u64;
        self.asked.push((xid, request));
        let ask = (request.ask)(self.cluster.session);
        arrive(&mut self.cluster.client, xid, &ask);
    }

    /// Lets the receiver handle the request with this name before the race.
    fn ask_earlier(&mut self, name: &str) -> Option<()> {
        self.ask(REQUESTS.iter().find(|request| request.name == name)?);
        self.cluster.client.net.peers[0].receive();
        Some(())
    }

    fn apply_iteration(&mut self) -> Option<Body> {
        self.cluster.setting.leads.then_some(())?;
        self.ask_earlier("command")?;
        body(|process, _| _ = process.apply())
    }

    /// The receiver has spawned a backup thread, which first runs during the race. The racing
    /// thread is only a placeholder for it.
    fn start_backup(&mut self) -> Option<Body> {
        self.ask_earlier("backup")?;
        body(|_, _| ())
    }

    fn receiver_iteration(&mut self) -> Option<Body> {
        let receiver = Shared::new(self.cluster.client.net.peers[0].receiver.take());
        self.receiver = Some(receiver.clone());
        body(move |_, outside| receiver.with(|receiver| _ = receiver.run_once(outside)))
    }

    fn request_arrives(&mut self, request: &'static Request) -> Option<Body> {
        // A follower's read would stay pending, so the network would never become idle.
        (self.cluster.setting.leads || !request.is_read()).then_some(())?;
        self.ask(request);
        self.receiver_iteration()
    }

    /// Puts the first datagram in flight from node 2 into the socket of node 1.
    fn datagram_arrives(&mut self) -> Option<Body> {
        let net = &mut self.cluster.client.net;
        let datagram = net.in_flight.pop_front()?;
        net.deliver(datagram, false);
        self.receiver_iteration()
    }

    fn message_arrives(&mut self) -> Option<Body> {
        self.cluster.client.net.send(&[probe(2, 1, 1)]);
        self.datagram_arrives()
    }

    /// The reply is a ticket if node 1 has no valid one, and otherwise answers the handshake.
    fn reply_arrives(&mut self) -> Option<Body> {
        let (process, net) = (self.cluster.process(), &mut self.cluster.client.net);
        let messages = [entry(1, 1, LONG)];
        net.expect(&messages);
        // This entry is sent before any that races with the reply.
        net.owed.rotate_right(1);
        process.udp.send(&Outside::claim("leader"), &messages);
        let datagram = process.record().sent.pop_if(|sent| sent.to == address(2))?;
        net.deliver(datagram, false);
        net.receive();
        self.datagram_arrives()
    }

    fn replay_arrives(&mut self) -> Option<Body> {
        self.cluster.setting.has_keys.then_some(())?;
        let history = &self.cluster.client.net.history;
        let copy = history.iter().rfind(|it| it.from == address(2))?.clone();
        self.cluster.process().record().arrived.push_back(copy);
        self.receiver_iteration()
    }
}

pub(super) const LEADERS: [Setting; 2] = [
    Setting::leader(false, LOOKUP),
    Setting::leader(true, LOOKUP),
];

pub(super) const FOLLOWERS: [Setting; 5] = [
    Setting::follower(false, Duration::ZERO),
    Setting::follower(true, Duration::ZERO),
    Setting::follower(false, LOOKUP),
    Setting::follower(true, LOOKUP),
    Setting::follower(true, PERIOD),
];

/// Selects events by their name.
type Selection = fn(&str) -> bool;

/// The pairs of the default run. Each row selects events that use the same part of the transport's
/// state: addresses, tickets, requests, a backup or the result of a read. To keep the search short,
/// they race only in a setting that is just rich enough to have that state. For example, tickets
/// need a node with keys, and a backup needs a leader.
#[rustfmt::skip]
const MAIN: [(Setting, Selection); 6] = [
    (Setting::follower(false, Duration::ZERO), is_of_members),
    (Setting::follower(false, LOOKUP), is_of_members),
    (Setting::follower(true, PERIOD),
        |name| [LOOKUP_ENDS, RELOAD, ADDITION, PERIOD_ENDS, SEND, MESSAGE, REPLY].contains(&name)),
    (Setting::leader(true, LOOKUP),
        |name| [LOOKUP_ENDS, RELOAD, ADDITION, PERIOD_ENDS, SEND, MESSAGE, ANSWER, BACKUP_STARTS,
            "end of a backup", "transfer"].contains(&name)),
    (Setting::leader(false, LOOKUP),
        |name| [PERIOD_ENDS, BACKUP_STARTS, STOP_OF_TRANSPORT, "backup", "other backup"]
            .contains(&name)),
    (Setting::leader(false, LOOKUP),
        |name| [REPLY_IS_DUE, ADDITION, MOVE, REMOVAL, ANSWER, "read", "members"].contains(&name)),
];

fn is_of_members(name: &str) -> bool {
    name != BACKUP_STARTS && EVENTS.iter().any(|event| event.1 == name)
}

/// Whether to skip this pair. A request that spawns a backup thread races with that thread too,
/// which multiplies the executions by about 60. So it races only with events of one critical
/// section, and [`BACKUP_STARTS`] stands in for it in the other pairs.
fn is_omitted(first: &str, second: &str) -> bool {
    let short = [LOOKUP_ENDS, ADDITION, PERIOD_ENDS, STOP_OF_TRANSPORT];
    match second {
        "backup" => first != BACKUP_STARTS && !short.contains(&first),
        "other backup" => first != BACKUP_STARTS,
        // Both events would prepare the same message, or the same command.
        REPLY => first == MESSAGE_IS_DUE,
        "long reply" => first == REPLY_IS_DUE,
        _ => false,
    }
}

pub(super) fn main_pairs(world: &World) {
    let (setting, selection) = world.choose(MAIN);
    run(world, setting, selection);
}

pub(super) fn all_pairs(world: &World, settings: &[Setting]) {
    run(world, *world.choose(settings), |_| true);
}

/// Races any two of the selected events.
fn run(world: &World, setting: Setting, selection: Selection) {
    let requests = REQUESTS
        .iter()
        .map(|it| ("receiver", it.name, Action::Request(it)));
    let mut events = Vec::from_iter(EVENTS.iter().copied().chain(requests));
    events.retain(|event| selection(event.1));
    let is_apart = |(_, event): &(usize, &Event)| event.0 != events[events.len() - 1].0;
    let (at, first) = world.choose(events.iter().enumerate().filter(is_apart));
    let is_partner = |event: &&Event| event.0 != first.0 && !is_omitted(first.1, event.1);
    let second = world.choose(events[at..].iter().filter(is_partner));
    let pair = [*first, *second];
    let mut scene = Scene {
        cluster: Cluster::new(world, setting),
        asked: Vec::new(),
        receiver: None,
        sender: None,
    };
    let [Some(first), Some(second)] = pair.map(|event| scene.prepare(event)) else {
        return end(&mut scene.cluster.client);
    };
    scene.cluster.finish_lookups();

    world.run.forget();
    for (thread, name, _) in pair {
        world.note(thread, name);
        world.reached(name);
    }
    let process = scene.cluster.process();
    let locks: [&dyn BarrierLock; 2] = [&*process.udp, &*process.node];
    let mut racers = [first, second];
    // The placeholder ends at once, which would end the race if it were started first.
    racers.sort_by_key(|(thread, _)| *thread == "backup");
    race::run(world, &locks, racers);
    let mut waiting = Vec::from_iter(scene.asked.iter().map(|(xid, _)| *xid));
    waiting.retain(|xid| reads::is_pending(&scene.cluster, *xid));
    work(&process);
    let peer = &mut scene.cluster.client.net.peers[0];
    peer.receiver = peer
        .receiver
        .take()
        .or_else(|| scene.receiver.as_ref()?.take());
    peer.sender = peer.sender.take().or_else(|| scene.sender.as_ref()?.take());
    let has = |name| pair.iter().any(|event| event.1 == name);
    if !has(STOP_OF_TRANSPORT) {
        check(world, &mut scene, has(PERIOD_ENDS), &waiting);
    }
    check_end(&mut scene.cluster.client);
}

/// Checks the properties of a running transport. `has_aged` is true if a ticket period has passed
/// during the race. `waiting` has the IDs of the requests that were pending at its end.
fn check(world: &World, scene: &mut Scene, has_aged: bool, waiting: &[u64]) {
    let Scene { cluster, asked, .. } = scene;
    let Setting { leads, age, .. } = cluster.setting;
    let net = &mut cluster.client.net;
    if has_aged {
        // The pause may have expired a ticket or timed out a transfer, so anything may be lost.
        net.owed.clear();
        net.process(2).tick(PERIOD);
    } else if age.is_zero() {
        // Node 1 may have sent before it knew the address of node 2.
        net.owed.retain(|message| message.to.0 == 1);
    } else if net.owed.iter().any(|message| message.term.0 > 1) {
        // A message of a new term makes node 1 discard those that it has queued.
        (net.owed).retain(|message| message.term.0 > 1 || message.to.0 == 1);
    }
    net.pass(Duration::ZERO);
    cluster.check_replays(world);
    service::drain(&mut cluster.client);
    for (xid, request) in asked.iter() {
        let ask = (request.ask)(cluster.session);
        let mut outcomes = service::take_outcomes(&mut cluster.client, *xid, &ask);
        assert!(
            !leads || outcomes.len() < 2,
            "{} gets the replies {outcomes:?}",
            request.name
        );
        if let Some(outcome) = outcomes.last() {
            reads::check(world, cluster, (request, outcome), waiting.contains(xid));
        }
        if !has_aged || !outcomes.is_empty() {
            service::check_outcome(leads, request, outcomes.pop());
        }
    }
    service::check(world, &mut cluster.client, cluster.session, asked);
    cluster.check_members();
    cluster.check_lookups();
}
