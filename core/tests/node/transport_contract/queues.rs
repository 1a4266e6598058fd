//! `check_transport` on transports whose connections are bounded queues.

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
    // The wrong ones.
    WaitsWhenFull,
    OneWriterForAllPeers,
    OnlyMembers,
    OneDatagramPerSend,
}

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
    members: Mutex<Members>,
}

impl Transport for Queues {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        *self.inbox.lock().unwrap() = Some(inbox);
        Ok(())
    }

    fn send(&self, _: &Outside, messages: &[Message]) {
        for message in messages.iter().filter(|message| slot(message) < 3).cloned() {
            match self.design {
                OnlyMembers if !self.members.lock().unwrap().contains(message.to) => {}
                OneDatagramPerSend if codec::encode(&messages).len() > 2 * PAYLOAD => return,
                SharedReceiver => drop(self.peers[0].send(message)),
                WaitsWhenFull => drop(self.peers[slot(&message)].send(message)),
                OneWriterForAllPeers => drop(self.writer.try_send(message)),
                _ => drop(self.peers[slot(&message)].try_send(message)),
            }
        }
    }

    fn max_payload(&self) -> usize {
        PAYLOAD
    }

    fn members_changed(&self, _: &Outside, members: &Members) {
        *self.members.lock().unwrap() = members.clone();
    }

    fn stop(&self, _: &Outside) {
        *self.inbox.lock().unwrap() = None;
    }
}

fn check(design: Design, timeout: Duration) -> Result<(), Violation> {
    let inboxes: [Arc<Mutex<Option<Inbox>>>; 3] = Default::default();
    let peers = std::array::from_fn(|_| {
        let inboxes = inboxes.clone();
        queue(move |message| {
            if let Some(inbox) = &*inboxes[slot(&message)].lock().unwrap() {
                inbox.deliver(&mut Outside::claim("receiver"), message);
            }
        })
    });
    let transports = inboxes.map(|inbox| {
        let peers: [_; 3] = peers.clone();
        Queues {
            design,
            inbox,
            peers: peers.clone(),
            writer: queue(move |message| drop(peers[slot(&message)].send(message))),
            members: Mutex::default(),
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
fn each_wrong_transport_fails_for_its_reason() {
    let short = Duration::from_secs(2);
    thread::scope(|scope| {
        for (design, rule, observed) in [
            (WaitsWhenFull, "a dead peer", "a call blocks"),
            (OneWriterForAllPeers, "a dead peer", "receives nothing"),
            (OnlyMembers, "a former member", "did not arrive"),
            (OneDatagramPerSend, "limits each message", "did not arrive"),
        ] {
            scope.spawn(move || assert_fails(design, check, short, rule, observed));
        }
    });
}
