//! `check_transport` on transports whose connections are bounded queues.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use biglock::contract::{Violation, check_transport};
use biglock::{Inbox, Members, Message, Outside, Transport, TransportError, codec};

use self::Design::*;
use super::{PAYLOAD, assert_fails};
use crate::harness::TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Design {
    // The correct ones.
    DropsWhenFull,
    /// One thread delivers for all nodes, so a node that reads nothing blocks them all.
    SharedReceiver,
    /// `stop` tries to send each queued message, which takes too long after a flood.
    DrainsSlowly,
    // The wrong ones.
    DrainsForever,
    WaitsWhenFull,
    OneWriterForAllPeers,
    /// Like a Unix datagram socket, it has a short queue for each peer, and all queued messages
    /// count against one send buffer. Only large messages can fill that buffer.
    OneBufferForAllPeers,
    OnlyMembers,
    OneDatagramPerSend,
}

/// The limits of `OneBufferForAllPeers`: messages per peer, and bytes for all peers.
const SHORT_QUEUE: usize = 10;
const SEND_BUFFER: usize = 400_000;

/// The sizes of node 1's messages that wait in each peer's queue.
type Sizes = Arc<Mutex<[VecDeque<usize>; 3]>>;

/// Starts a thread that handles the messages of a queue, until the queue is dropped.
fn queue(handle: impl FnMut(Message) + Send + 'static) -> SyncSender<Message> {
    let (queue, messages) = sync_channel(256);
    let thread = thread::Builder::new().spawn(move || messages.iter().for_each(handle));
    thread.map(|_| queue).unwrap()
}

fn slot(message: &Message) -> usize {
    message.to.0 as usize - 1
}

struct Queues {
    design: Design,
    inbox: Arc<Mutex<Option<Inbox>>>,
    peers: [SyncSender<Message>; 3],
    writer: SyncSender<Message>,
    sizes: Sizes,
    members: Mutex<Members>,
    /// The number of stopped transports. Node 3 stops first.
    stopped: Arc<AtomicUsize>,
    /// The number of messages for node 3 since it stopped.
    backlog: AtomicUsize,
    /// Locked until the check returns.
    checking: Arc<Mutex<()>>,
}

impl Transport for Queues {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        *self.inbox.lock().unwrap() = Some(inbox);
        Ok(())
    }

    fn send(&self, _: &Outside, messages: &[Message]) {
        for message in messages.iter().filter(|message| slot(message) < 3).cloned() {
            if slot(&message) == 2 && self.stopped.load(SeqCst) > 0 {
                self.backlog.fetch_add(1, SeqCst);
            }
            match self.design {
                OnlyMembers if !self.members.lock().unwrap().contains(message.to) => {}
                OneDatagramPerSend if codec::encode(&messages).len() > 2 * PAYLOAD => return,
                SharedReceiver => drop(self.peers[0].send(message)),
                WaitsWhenFull => drop(self.peers[slot(&message)].send(message)),
                OneWriterForAllPeers => drop(self.writer.try_send(message)),
                OneBufferForAllPeers if message.from.0 == 1 => {
                    let (mut sizes, to) = (self.sizes.lock().unwrap(), slot(&message));
                    let buffered: usize = sizes.iter().flatten().sum();
                    if sizes[to].len() < SHORT_QUEUE && buffered < SEND_BUFFER {
                        sizes[to].push_back(codec::encode(&message).len());
                        drop(self.peers[to].try_send(message));
                    }
                }
                _ => drop(self.peers[slot(&message)].try_send(message)),
            }
        }
    }

    fn max_payload(&self) -> usize {
        match self.design {
            OneBufferForAllPeers => 60_000,
            _ => PAYLOAD,
        }
    }

    fn members_changed(&self, _: &Outside, members: &Members) {
        *self.members.lock().unwrap() = members.clone();
    }

    fn stop(&self, _: &Outside) {
        if let (DrainsSlowly, 100..) | (DrainsForever, 1..) =
            (self.design, self.backlog.load(SeqCst))
        {
            drop(self.checking.lock());
        }
        *self.inbox.lock().unwrap() = None;
        self.stopped.fetch_add(1, SeqCst);
    }
}

fn check(design: Design, timeout: Duration) -> Result<(), Violation> {
    let inboxes: [Arc<Mutex<Option<Inbox>>>; 3] = Default::default();
    let sizes = Sizes::default();
    let peers = std::array::from_fn(|_| {
        let (inboxes, sizes) = (inboxes.clone(), sizes.clone());
        queue(move |message| {
            if message.from.0 == 1 {
                sizes.lock().unwrap()[slot(&message)].pop_front();
            }
            if let Some(inbox) = &*inboxes[slot(&message)].lock().unwrap() {
                inbox.deliver(&mut Outside::claim("receiver"), message);
            }
        })
    });
    let (stopped, checking): (Arc<AtomicUsize>, Arc<Mutex<()>>) = Default::default();
    let _checking = checking.lock().unwrap();
    let transports = inboxes.map(|inbox| {
        let peers: [_; 3] = peers.clone();
        Queues {
            design,
            inbox,
            peers: peers.clone(),
            writer: queue(move |message| drop(peers[slot(&message)].send(message))),
            sizes: sizes.clone(),
            members: Mutex::default(),
            stopped: stopped.clone(),
            backlog: AtomicUsize::new(0),
            checking: checking.clone(),
        }
    });
    check_transport(transports, timeout)
}

#[test]
fn correct_transports_pass() {
    for design in [DropsWhenFull, SharedReceiver] {
        check(design, TIMEOUT).unwrap_or_else(|why| panic!("{design:?}: {why}"));
    }
}

#[test]
fn stop_may_be_slow_after_a_flood() {
    // This check uses up its timeout. On a busy machine, a short one may end another step early.
    let checked = check(DrainsSlowly, Duration::from_secs(2));
    checked.or_else(|_| check(DrainsSlowly, TIMEOUT)).unwrap();
}

#[test]
fn each_wrong_transport_fails_for_its_reason() {
    let short = Duration::from_secs(2);
    thread::scope(|scope| {
        for (design, rule, observed) in [
            (DrainsForever, "`stop` returns", "a call blocks"),
            (WaitsWhenFull, "a dead peer", "a call blocks"),
            (OneWriterForAllPeers, "a dead peer", "receives nothing"),
            (OneBufferForAllPeers, "a dead peer", "receives nothing"),
            (OnlyMembers, "a former member", "did not arrive"),
            (OneDatagramPerSend, "limits each message", "did not arrive"),
        ] {
            scope.spawn(move || assert_fails(design, check, short, rule, observed));
        }
    });
}
