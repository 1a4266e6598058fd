//! Opens the envelopes of incoming datagrams, and keeps the peers supplied with replay protection
//! tickets.

use std::net::SocketAddr;

use biglock::{Outside, Time};
use smallvec::SmallVec;

use super::wrong_keys::Mismatch;
use super::{Receiver, Stopping};
use crate::authentication::{self, KeyRing, RENEW, Refused};
use crate::locked_state::TransportState;
use crate::locked_state::reply_addresses::Origin;
use crate::socket::batch::{Batch, datagrams_mut};

impl Receiver {
    /// Decrypts and processes a batch on a node with keys. The whole batch shares one critical
    /// section. Returns the number of datagrams.
    #[inline(never)]
    pub(super) fn admit_sealed(
        &mut self,
        outside: &mut Outside,
        keys: &KeyRing,
        (bytes, stride): (&mut [u8], usize),
        origin @ Origin { sender: from, own }: Origin,
    ) -> Result<usize, Stopping> {
        let count = Batch { bytes, stride }.datagrams().count();
        let (mut opened, mut mismatch) = (SmallVec::<_, 1>::with_capacity(count), None);
        for datagram in datagrams_mut(bytes, stride) {
            let possible_mismatch = Mismatch::of(datagram, true);
            match authentication::open(keys, datagram) {
                Ok(it) => opened.push(it),
                Err(why) => {
                    mismatch = mismatch.or(possible_mismatch);
                    self.count_refusal(why, from);
                }
            }
        }
        self.record_arrival(outside, origin, mismatch, |state, now| {
            state.tickets.admit(now, from, &mut opened);
        })?;
        let link = &*self.link;
        opened.retain(|it| {
            let payload = it.finish(keys, |sealed| link.socket()?.send(sealed, from, own));
            for (datagram, to) in &it.admission.waiting {
                let _ = link.send(outside, datagram, *to);
            }
            let payload = payload.inspect_err(|why| self.count_refusal(*why, from));
            matches!(payload, Ok(Some(_)))
        });
        let payloads = SmallVec::<_, 1>::from_iter(opened.iter().map(|it| it.payload));
        let mut rest = &payloads[..];
        while let Some(next) = opened.get(opened.len() - rest.len()) {
            self.ticket = Some(next.header.to.period);
            self.take(outside, &mut rest, origin);
            self.limit_buffered_entries(outside);
        }
        Ok(count)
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
