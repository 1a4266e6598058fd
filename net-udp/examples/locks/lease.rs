//! The client's side of the lock service.

use std::time::Duration;

use biglock::{BoxError, Clock, Time};
use biglock_udp::TypedClient;

use crate::service::{Locks, Owner, Request, Status, Token};

/// We assume that no clock runs fast or slow by more than one part in `SLEW`, which is chrony's
/// default limit. If the holder's clock is slow and the leader's is fast, the holder measures only
/// `(SLEW - 1) / (SLEW + 1)` of the TTL before the lease ends.
const SLEW: u32 = 12;

/// The longest timeout of a renewal. Above the client's default, it would queue behind later calls.
const MAX_RENEWAL: Duration = Duration::from_secs(10);

const EXPIRED: &str = "the lease has expired: acquire the lock again";

/// A lock that has been granted. Dropping it releases the lock.
pub struct Lease {
    place: Place,
    /// Pass this with each write to the protected resource, which must refuse lower tokens.
    pub token: Token,
}

/// A place in the queue of a lock. Dropping it leaves the queue.
struct Place {
    client: TypedClient<Locks>,
    owner: Owner,
    ttl: Duration,
    /// Unlike `Instant`, this clock keeps counting while the machine is suspended.
    clock: Clock,
    /// A time before the latest successful `Acquire` or `Renew` was sent. The cluster counts the
    /// lease from a later moment, so the lease ends here first.
    sent: Time,
}

impl Lease {
    /// Waits until the lock is granted. Waiters get it in the order of their requests.
    pub async fn acquire(
        client: &TypedClient<Locks>,
        lock: &str,
        ttl: Duration,
    ) -> Result<Lease, BoxError> {
        let (owner, lock) = (Owner(getrandom::u64()?), lock.into());
        // From here on, an error or a dropped future releases the place: `Acquire` may have run.
        let mut place = Place {
            client: client.clone(),
            owner,
            ttl,
            clock: Clock::monotonic(),
            sent: Time::ZERO,
        };
        let mut status = place
            .extend(client, &Request::Acquire { owner, lock, ttl })
            .await?;
        let (mut watch, hasty) = (client.watch(owner), client.with_timeout(ttl));
        let mut has_renewed = false;
        loop {
            let until_renewal = (place.sent + ttl / 3).since(place.clock.now());
            // After a slow `Acquire`, the lease could end before the caller's first renewal.
            let is_fresh = has_renewed || !until_renewal.is_zero();
            status = match status {
                Status::Gone => return Err(EXPIRED.into()),
                // A grant adds no time to the lease, and the news of it may be old.
                Status::Held(token) if is_fresh && !place.remaining().is_zero() => {
                    return Ok(Lease { place, token });
                }
                _ if until_renewal.is_zero() => {
                    has_renewed = status != Status::Waiting;
                    place.extend(&hasty, &Request::Renew(owner)).await?
                }
                _ => watch.next_async(until_renewal).await?.unwrap_or(status),
            };
        }
    }

    /// For how long nobody else can get the lock.
    pub fn remaining(&self) -> Duration {
        self.place.remaining()
    }

    /// Restarts the lease. Call it every third of the TTL. It returns by the end of the lease.
    /// After an error, the lock is still held for the time that [remains](Lease::remaining).
    pub async fn renew(&mut self) -> Result<(), BoxError> {
        let (remaining, place) = (self.remaining(), &mut self.place);
        if remaining.is_zero() {
            return Err(EXPIRED.into());
        }
        // The short timeout also lets the request overtake bulk work on the same client.
        let hasty = place.client.with_timeout(remaining.min(MAX_RENEWAL));
        match place.extend(&hasty, &Request::Renew(place.owner)).await? {
            Status::Held(_) if !place.remaining().is_zero() => Ok(()),
            _ => Err(EXPIRED.into()),
        }
    }
}

impl Place {
    async fn extend(
        &mut self,
        client: &TypedClient<Locks>,
        request: &Request,
    ) -> Result<Status, BoxError> {
        let sent = self.clock.now();
        let status = client.call_async(request).await?;
        if status != Status::Gone {
            self.sent = sent;
        }
        Ok(status)
    }

    fn remaining(&self) -> Duration {
        let end = self.sent + self.ttl / (SLEW + 1) * (SLEW - 1);
        end.since(self.clock.now())
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // If this fails, the lease expires instead.
        let release = Request::Release(self.owner);
        self.client.call_async(&release).detach();
    }
}
