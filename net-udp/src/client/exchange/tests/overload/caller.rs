//! A client that makes one request after another. It is a future, because an exchange borrows its
//! client.

use std::cell::RefCell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::task::Poll;

use biglock::{SessionRequest, Time};
use bytes::Bytes;

use super::{Cell, address};
use crate::ClientConfig;
use crate::client::cluster::servers::Servers;
use crate::client::exchange::outbox::Transmit;
use crate::client::exchange::search::Target;
use crate::client::exchange::state::ClientState;
use crate::client::exchange::{Burst, End, Exchange, Limits};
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
        let limits = Limits {
            timeout: cell.timeout,
            until: now() + cell.timeout,
            ends_if_busy: false,
        };
        let mut exchange = Exchange::new(now(), client, request, target, limits);
        let end = loop {
            if let Some(end) = exchange.advance(now()) {
                break end;
            }
            if exchange.is_reply_late(now()) {
                exchange.on_late_reply(now());
                continue;
            }
            port.borrow_mut().due = exchange.prepare_wait(now());
            port.borrow_mut().sent.extend(exchange.outbox().drain());
            match poll_fn(|_| {
                port.borrow_mut()
                    .event
                    .take()
                    .map_or(Poll::Pending, Poll::Ready)
            })
            .await
            {
                Event::Datagram(datagram, from) => {
                    let burst = Burst::new(
                        exchange.on_datagram(now(), &mut &[&datagram[..]][..], from),
                        from,
                    );
                    if let Some(outcome) = exchange.on_burst(now(), burst) {
                        break End::Answered(outcome);
                    }
                }
                Event::ClosedPort(address) => exchange.on_closed_port(now(), address),
                Event::Timeout => {}
            }
        };
        port.borrow_mut().result = Some(exchange.finish(now(), end).is_ok());
    }
}
