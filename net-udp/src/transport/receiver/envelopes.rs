//! Authenticates incoming datagrams, and keeps the peers supplied with replay protection tickets.

use std::net::{IpAddr, SocketAddr};

use biglock::{Outside, Time};

use super::wrong_keys::Mismatch;
use super::{Receiver, Stopping};
use crate::authentication::{self, RENEW, Refused};
use crate::locked_state::reply_addresses::Origin;

impl Receiver {
    /// Authenticates a datagram if there are keys, and processes it.
    #[inline(never)]
    pub(super) fn authenticate(
        &mut self,
        outside: &mut Outside,
        datagram: &[u8],
        from: SocketAddr,
        own: Option<IpAddr>,
    ) -> Result<(), Stopping> {
        let (link, keys) = (&*self.link, self.link.keys.as_ref());
        let sealed = keys.map(|keys| authentication::check(keys, datagram));
        let authentic = sealed.and_then(Result::ok);
        let mismatch = Mismatch::of(datagram, keys.is_some());
        let mismatch = mismatch.filter(|_| authentic.is_none());
        let (admission, is_node) = link.enter(outside, "admit a datagram", |state| {
            if state.stopping {
                return Err(Stopping);
            }
            if let Some(own) = own {
                state.reply_addresses.record(from, own);
            }
            let is_sender = |(id, _)| state.addresses.current(id) == Some(from);
            let is_node = mismatch.is_some() && state.addresses.members().iter().any(is_sender);
            let (now, tickets) = (state.now(), &mut state.tickets);
            let take = |(header, content)| (header, tickets.incoming(now, from, header, content));
            Ok((authentic.map(take), is_node))
        })?;
        if let Some(mismatch) = mismatch
            && self.wrong_keys.is_new(link.now(), from, is_node)
        {
            mismatch.warn(link.id, from);
        }
        let content = match (keys, admission) {
            (None, _) => Ok(Some(datagram.into())),
            (Some(_), None) => Err(Refused::Unauthenticated),
            (Some(keys), Some((header, admission))) => {
                let answer = |sealed: &[u8]| link.socket()?.send(sealed, from, own);
                let content = admission.open(keys, header, datagram, answer);
                for (datagram, to) in &admission.waiting {
                    let _ = link.send(outside, datagram, *to);
                }
                content
            }
        };
        match content {
            Ok(Some(content)) => self.take(outside, &content, Origin { sender: from, own }),
            Ok(None) => {}
            Err(why) => {
                link.counts.refused(why).add(1);
                tracing::debug!(node = link.id.0, %from, ?why, "refused a datagram");
            }
        }
        Ok(())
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
