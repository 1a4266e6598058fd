//! `check_transport`: correct transports pass, and each wrong one fails for its reason.

mod queues;

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use biglock::contract::{Violation, check_transport};
use biglock::raft::{Body, LongMessages};
use biglock::{
    Inbox, LocalNetwork, LocalTransport, Message, NodeId, Outside, Term, Transport, TransportError,
    codec,
};
use biglock_doubles::HookedTransport;

use crate::harness::TIMEOUT;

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
    PanicsAtUnknownPeers,
    KeepsTheInbox,
}

const PAYLOAD: usize = 2000;

type Inboxes = Arc<Mutex<Vec<Inbox>>>;

/// The transport of one node. `inboxes` has those of all nodes, if the fault needs them.
fn faulty(fault: Fault, inner: LocalTransport, seed: u64, inboxes: Inboxes) -> HookedTransport {
    use Fault::*;
    let (started, random) = (inboxes.clone(), Mutex::new(fastrand::Rng::with_seed(seed)));
    let start = move |inner: &dyn Transport, inbox: Inbox| {
        // A transport may ask its node, as one does that serves clients.
        assert_eq!(inbox.status(&mut Outside::claim("start")).term, Term(0));
        match fault {
            NoStart => return Err(TransportError::new("the port is in use", None)),
            Broadcasts | SendsUnderALock | KeepsTheInbox => {
                started.lock().unwrap().push(inbox.clone())
            }
            _ => {}
        }
        inner.start(inbox)
    };
    let send = move |inner: &dyn Transport, outside: &Outside, messages: &[Message]| {
        let mut messages = messages.to_vec();
        match fault {
            Unreliable => {
                let mut random = random.lock().unwrap();
                messages.extend(messages.clone());
                random.shuffle(&mut messages);
                messages.retain(|_| random.bool());
            }
            AltersTerms => messages[0].term.0 += 1,
            Unwraps => messages[0].body = messages[0].body.inner().clone(),
            Broadcasts => {
                let third = inboxes.lock().unwrap()[2].clone();
                third.deliver_all(&mut Outside::claim("receiver"), messages.clone());
            }
            KnowsFewKinds => {
                messages.retain(|message| !matches!(message.body, Body::PreVote { .. }))
            }
            SendsOnlyTheFirst => messages.truncate(1),
            SendsUnderALock => {
                let inboxes = inboxes.lock().unwrap();
                for message in messages.drain(..) {
                    let inbox = &inboxes[message.to.0 as usize - 1];
                    inbox.deliver(&mut Outside::claim("receiver"), message);
                }
            }
            NoRoomForHeaders => messages.retain(|message| codec::encode(message).len() <= PAYLOAD),
            NoLongMessages => {
                messages.retain(|message| codec::encode(message).len() <= 2 * PAYLOAD)
            }
            PanicsAtUnknownPeers => assert!(messages[0].to <= NodeId(3), "no such node"),
            TinyPayload | NoStart | KeepsTheInbox => {}
        }
        inner.send(outside, &messages);
    };
    HookedTransport::new(inner)
        .on_start(start)
        .on_send(send)
        .with_max_payload(if fault == TinyPayload { 500 } else { PAYLOAD })
        .with_long_messages(Some(LongMessages::new(4 * PAYLOAD, 8 * PAYLOAD)))
}

fn check(fault: Fault, timeout: Duration) -> Result<(), Violation> {
    // Without threads, a message that is not dropped has arrived when `send` returns.
    let (network, inboxes) = (LocalNetwork::direct(), Inboxes::default());
    let transports = [1, 2, 3].map(|id| faulty(fault, network.transport(id), id, inboxes.clone()));
    check_transport(transports, timeout)
}

#[test]
fn correct_transports_pass() {
    for network in [LocalNetwork::new(), LocalNetwork::direct()] {
        check_transport([1, 2, 3].map(|id| network.transport(id)), TIMEOUT).unwrap();
    }
    check(Fault::Unreliable, TIMEOUT).unwrap();
}

#[test]
fn each_wrong_transport_fails_for_its_reason() {
    use Fault::*;
    // Five of them use up their timeout, at the same time.
    let short = Duration::from_secs(2);
    let cases = [
        (TinyPayload, TIMEOUT, "at least `MIN_PAYLOAD`", "500"),
        (NoStart, TIMEOUT, "`start` succeeds", "the port is in use"),
        (AltersTerms, TIMEOUT, "neither alters", "TimeoutNow"),
        (Unwraps, TIMEOUT, "neither alters", "Stale"),
        (
            Broadcasts,
            TIMEOUT,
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
        (PanicsAtUnknownPeers, TIMEOUT, "`send` drops", "panicked"),
        (KeepsTheInbox, TIMEOUT, "dropped its inbox", "still exists"),
    ];
    thread::scope(|scope| {
        for (fault, timeout, rule, observed) in cases {
            scope.spawn(move || assert_fails(fault, check, timeout, rule, observed));
        }
    });
}

fn assert_fails<F: Copy + Debug>(
    fault: F,
    check: fn(F, Duration) -> Result<(), Violation>,
    mut timeout: Duration,
    rule: &str,
    observed: &str,
) {
    let fits = |found: &Violation| found.rule.contains(rule) && found.observed.contains(observed);
    loop {
        let checked = check(fault, timeout);
        if checked.as_ref().is_err_and(fits) {
            break;
        }
        // On a busy machine, a short timeout may have ended a step early.
        assert!(timeout < TIMEOUT, "{fault:?}: {checked:?}");
        timeout = TIMEOUT.min(timeout * 4);
    }
}
