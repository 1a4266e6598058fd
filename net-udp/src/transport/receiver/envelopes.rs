//! Opens the envelopes of incoming datagrams, and keeps the peers supplied with replay protection
//! tickets.

use std::net::SocketAddr;
use std::ops::Range;

use biglock::{Outside, Time};

use super::wrong_keys::Mismatch;
use super::{Receiver, Stopping};
use crate::authentication::tickets::{Admission, Header};
use crate::authentication::{self, KeyRing, RENEW, Refused};
use crate::locked_state::TransportState;
use crate::locked_state::reply_addresses::Origin;
use crate::socket::batch::Batch;

/// The valid envelopes of one batch. The receiver keeps this to reuse its allocations.
#[derive(Default)]
pub(super) struct Opened {
    envelopes: Vec<Envelope>,
    payloads: Vec<u8>,
}

struct Envelope {
    header: Header,
    /// The position in [`Opened::payloads`].
    payload: Range<usize>,
    admission: Admission,
}

impl Receiver {
    /// Decrypts and processes a batch on a node with keys. The whole batch shares one critical
    /// section. Returns the number of datagrams.
    #[inline(never)]
    pub(super) fn admit_sealed(
        &mut self,
        outside: &mut Outside,
        keys: &KeyRing,
        batch: Batch<'_>,
        origin: Origin,
    ) -> Result<usize, Stopping> {
        let mut opened = std::mem::take(&mut self.opened);
        let (count, mismatch) = self.open_all(keys, batch, origin.sender, &mut opened);
        let Opened {
            envelopes,
            payloads,
        } = &mut opened;
        self.record_arrival(outside, origin, mismatch, |state, now| {
            for it in envelopes.iter_mut() {
                let payload = &payloads[it.payload.clone()];
                it.admission = (state.tickets).incoming(now, origin.sender, it.header, payload);
            }
        })?;
        for it in envelopes.drain(..) {
            let (link, payload) = (&*self.link, &payloads[it.payload]);
            let answer = |sealed: &[u8]| link.socket()?.send(sealed, origin.sender, origin.own);
            let payload = it.admission.finish(keys, &it.header, payload, answer);
            for (datagram, to) in &it.admission.waiting {
                let _ = link.send(outside, datagram, *to);
            }
            self.ticket = Some(it.header.to.period);
            match payload {
                Ok(Some(payload)) => self.take(outside, payload, origin),
                Ok(None) => {}
                Err(why) => self.count_refusal(why, origin.sender),
            }
            self.limit_buffered_entries(outside);
        }
        self.opened = opened;
        Ok(count)
    }

    /// Fills `opened` from the batch, and counts the invalid envelopes as refused. Returns the
    /// number of datagrams, and any sign that their sender has other keys or does not encrypt.
    fn open_all(
        &self,
        keys: &KeyRing,
        batch: Batch<'_>,
        from: SocketAddr,
        opened: &mut Opened,
    ) -> (usize, Option<Mismatch>) {
        let (mut count, mut mismatch) = (0, None);
        opened.payloads.clear();
        for datagram in batch.datagrams() {
            let start = opened.payloads.len();
            match authentication::open(keys, datagram, &mut opened.payloads) {
                Ok(header) => opened.envelopes.push(Envelope {
                    header,
                    payload: start..opened.payloads.len(),
                    admission: Admission::default(),
                }),
                Err(why) => {
                    mismatch = mismatch.or(Mismatch::of(datagram, true));
                    self.count_refusal(why, from);
                }
            }
            count += 1;
        }
        (count, mismatch)
    }

    /// Checks for a stop, records the address for replies, and runs `also` in the same critical
    /// section. Then warns about a `mismatch`, unless it is already known.
    pub(super) fn record_arrival(
        &mut self,
        outside: &mut Outside,
        Origin { sender: from, own }: Origin,
        mismatch: Option<Mismatch>,
        also: impl FnOnce(&mut TransportState, Time),
    ) -> Result<(), Stopping> {
        let link = &*self.link;
        let is_node = link.enter(outside, "admit a datagram", |state| {
            if state.stopping {
                return Err(Stopping);
            }
            if let Some(own) = own {
                state.reply_addresses.record(from, own);
            }
            state.quiet_leader.take_if(|leader| *leader == from);
            let now = state.now();
            also(state, now);
            let is_sender = |(id, _)| state.addresses.current(id) == Some(from);
            Ok(mismatch.is_some() && state.addresses.members().iter().any(is_sender))
        })?;
        if let Some(mismatch) = mismatch
            && self.wrong_keys.is_new(link.now(), from, is_node)
        {
            mismatch.warn(link.id, from);
        }
        Ok(())
    }

    #[cold]
    fn count_refusal(&self, why: Refused, from: SocketAddr) {
        self.link.counts.refused(why).add(1);
        tracing::debug!(node = self.link.id.0, %from, ?why, "refused a datagram");
    }

    /// Sends each peer an empty datagram with a fresh replay protection ticket. A peer without a
    /// valid ticket would need an extra round trip before it could send to us, for example in an
    /// election.
    #[cold]
    pub(super) fn renew_tickets(&mut self, outside: &mut Outside, now: Time) {
        let link = &*self.link;
        self.renewal = now + RENEW;
        for address in link.enter(outside, "list the nodes", |state| state.addresses.others()) {
            let _ = link.send(outside, &[], address);
        }
    }
}
