//! `check_transport`: correct transports pass, and each wrong one fails for its reason.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use biglock::contract::{Violation, check_transport};
use biglock::raft::{Body, LongMessages};
use biglock::{
    Inbox, LocalNetwork, LocalTransport, Message, NodeId, Outside, Term, Transport, TransportError,
    codec,
};

use crate::harness::PATIENCE;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// It loses, duplicates and reorders messages, which is allowed.
    Unreliable,
    TinyPayload,
    NoStart,
    AltersTerms,
    Unwraps,
    Broadcasts,
    KnowsFewKinds,
    SendsOnlyTheFirst,
    SendsUnderALock,
    NoRoomForHeaders,
    NoLongMessages,
    PanicsAtStrangers,
    KeepsTheInbox,
}

const PAYLOAD: usize = 2000;

struct Faulty {
    fault: Fault,
    inner: LocalTransport,
    /// The inboxes of all nodes.
    inboxes: Arc<Mutex<Vec<Inbox>>>,
    random: Mutex<fastrand::Rng>,
}

impl Faulty {
    fn inbox(&self, node: usize) -> Option<Inbox> {
        self.inboxes.lock().unwrap().get(node - 1).cloned()
    }
}

impl Transport for Faulty {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        use Fault::*;
        // A transport may ask its node, as one does that serves clients.
        assert_eq!(inbox.status(&mut Outside::claim("start")).term, Term(0));
        match self.fault {
            NoStart => return Err(TransportError::new("the port is in use", None)),
            Broadcasts | SendsUnderALock | KeepsTheInbox => {
                self.inboxes.lock().unwrap().push(inbox.clone());
            }
            _ => {}
        }
        self.inner.start(inbox)
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        use Fault::*;
        let mut messages = messages.to_vec();
        match self.fault {
            Unreliable => {
                let mut random = self.random.lock().unwrap();
                messages.extend(messages.clone());
                random.shuffle(&mut messages);
                messages.retain(|_| random.bool());
            }
            AltersTerms => messages[0].term.0 += 1,
            Unwraps => messages[0].body = messages[0].body.inner().clone(),
            Broadcasts => {
                let third = self.inbox(3).unwrap();
                third.deliver_all(&mut Outside::claim("receiver"), messages.clone());
            }
            KnowsFewKinds => messages.retain(|it| !matches!(it.body, Body::PreVote { .. })),
            SendsOnlyTheFirst => messages.truncate(1),
            SendsUnderALock => {
                let inboxes = self.inboxes.lock().unwrap();
                for message in messages.drain(..) {
                    let inbox = &inboxes[message.to.0 as usize - 1];
                    inbox.deliver(&mut Outside::claim("receiver"), message);
                }
            }
            NoRoomForHeaders => messages.retain(|it| codec::encode(it).len() <= PAYLOAD),
            NoLongMessages => messages.retain(|it| codec::encode(it).len() <= 2 * PAYLOAD),
            PanicsAtStrangers => assert!(messages[0].to <= NodeId(3), "no such node"),
            TinyPayload | NoStart | KeepsTheInbox => {}
        }
        self.inner.send(outside, &messages);
    }

    fn max_payload(&self) -> usize {
        if self.fault == Fault::TinyPayload {
            500
        } else {
            PAYLOAD
        }
    }

    fn long_messages(&self) -> Option<LongMessages> {
        Some(LongMessages::new(4 * PAYLOAD, 8 * PAYLOAD))
    }

    fn stop(&self, outside: &Outside) {
        self.inner.stop(outside);
    }
}

fn check(fault: Fault, patience: Duration) -> Result<(), Violation> {
    // Without threads, a message that is not dropped has arrived when `send` returns.
    let (network, inboxes) = (LocalNetwork::direct(), Arc::default());
    let transports = [1, 2, 3].map(|id| Faulty {
        fault,
        inner: network.transport(id),
        inboxes: Arc::clone(&inboxes),
        random: Mutex::new(fastrand::Rng::with_seed(id)),
    });
    check_transport(transports, patience)
}

#[test]
fn correct_transports_pass() {
    for network in [LocalNetwork::new(), LocalNetwork::direct()] {
        check_transport([1, 2, 3].map(|id| network.transport(id)), PATIENCE).unwrap();
    }
    check(Fault::Unreliable, PATIENCE).unwrap();
}

#[test]
fn each_wrong_transport_fails_for_its_reason() {
    use Fault::*;
    // Five of them use up their patience, at the same time.
    let short = Duration::from_secs(2);
    let cases = [
        (TinyPayload, PATIENCE, "at least `MIN_PAYLOAD`", "500"),
        (NoStart, PATIENCE, "`start` succeeds", "the port is in use"),
        (AltersTerms, PATIENCE, "neither alters", "TimeoutNow"),
        (Unwraps, PATIENCE, "neither alters", "Stale"),
        (
            Broadcasts,
            PATIENCE,
            "only the node that it names",
            "received",
        ),
        (KnowsFewKinds, short, "a message of each kind", "PreVote"),
        (
            SendsOnlyTheFirst,
            short,
            "sends all its messages",
            "did not arrive",
        ),
        (SendsUnderALock, short, "can send the reply", "blocks"),
        (
            NoRoomForHeaders,
            short,
            "`max_payload` bytes",
            "did not arrive",
        ),
        (NoLongMessages, short, "`long_messages`", "did not arrive"),
        (PanicsAtStrangers, PATIENCE, "`send` drops", "panicked"),
        (KeepsTheInbox, PATIENCE, "dropped its inbox", "still exists"),
    ];
    thread::scope(|scope| {
        for (fault, patience, rule, observed) in cases {
            scope.spawn(move || {
                let mut patience = patience;
                loop {
                    let Err(found) = check(fault, patience) else {
                        panic!("{fault:?} passes");
                    };
                    if found.rule.contains(rule) && found.observed.contains(observed) {
                        break;
                    }
                    // On a busy machine, an earlier step may have used up a short patience.
                    assert!(patience < PATIENCE, "{fault:?}: {found}");
                    patience = PATIENCE.min(patience * 4);
                }
            });
        }
    });
}
