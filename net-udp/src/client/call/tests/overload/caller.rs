//! A client that makes one call after another. It is a future, because a call borrows its client.

use std::cell::RefCell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::Poll;

use biglock::{SessionRequest, Time};
use bytes::Bytes;

use super::{Cell, address};
use crate::ClientConfig;
use crate::client::call::outbox::Transmit;
use crate::client::call::search::Target;
use crate::client::call::state::ClientState;
use crate::client::call::{Burst, Call, End};
use crate::client::cluster::servers::Servers;
use crate::codec::AnyAsk;

pub(super) enum Event {
    Datagram(Bytes, SocketAddr),
    ClosedPort(SocketAddr),
    Timeout,
}

/// The input and the output of one poll of a caller.
#[derive(Default)]
pub(super) struct Port {
    pub(super) now: Time,
    pub(super) event: Option<Event>,
    pub(super) sent: Vec<(SocketAddr, Transmit)>,
    pub(super) due: Time,
    /// Whether a call has succeeded, if one has ended.
    pub(super) result: Option<bool>,
}

pub(super) async fn run(port: &RefCell<Port>, seed: u64, cell: &Cell) {
    let mut config = ClientConfig::from_addresses(1, [1, 2, 3].map(|id| address(id).into()));
    config.timeout = cell.timeout;
    let servers = Servers::new(&config, address(0), |_| false);
    let client = &mut ClientState::new(config, servers, 1 << 20, fastrand::Rng::with_seed(seed));
    let (ask, target) = if cell.writes {
        (
            AnyAsk::Session(SessionRequest::Open {
                patience: cell.timeout,
            }),
            Target::Leader,
        )
    } else {
        (AnyAsk::Read(Bytes::new()), Target::Any)
    };
    let now = || port.borrow().now;
    loop {
        let known = client.servers.nodes().next().unwrap();
        client.choose_first_node(target, known);
        let request = client.next_request(ask.clone());
        let until = now() + client.config.timeout;
        let mut call = Call::new(now(), client, request, target, until);
        let end = loop {
            if let Some(end) = call.advance(now()) {
                break end;
            }
            if call.is_reply_late(now()) {
                call.on_late_reply(now());
                continue;
            }
            port.borrow_mut().due = call.prepare_wait(now());
            port.borrow_mut().sent.extend(call.outbox().drain());
            match poll_fn(|_| {
                port.borrow_mut()
                    .event
                    .take()
                    .map_or(Poll::Pending, Poll::Ready)
            })
            .await
            {
                Event::Datagram(datagram, from) => {
                    let burst = Burst::new(call.on_datagram(now(), &datagram, from), from);
                    if let Some(outcome) = call.on_burst(now(), burst) {
                        break End::Answered(outcome);
                    }
                }
                Event::ClosedPort(address) => call.on_closed_port(now(), address),
                Event::Timeout => {}
            }
        };
        port.borrow_mut().result = Some(call.finish(now(), end).is_ok());
    }
}
