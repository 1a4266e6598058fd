//! The replicated state of the lock service.
//!
//! Each lock is a queue, and its head holds the lock. Every place in a queue has a lease, so a
//! waiter that has died leaves the queue just like a holder that has died.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use biglock::typed::{Command, Queryable, State};
use biglock::{Applied, Time};
use serde::{Deserialize, Serialize};

/// A random number that identifies one attempt to get a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Owner(pub u64);

/// A fencing token: the position of the log entry that granted the lock. Each holder of a lock has
/// a higher token than the holders before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Token {
    pub term: u64,
    pub index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Joins the queue of a lock, with a lease that lasts for `ttl`.
    Acquire {
        owner: Owner,
        lock: String,
        ttl: Duration,
    },
    /// Restarts the lease. An owner whose lease has expired stays out of the queue.
    Renew(Owner),
    /// Leaves the queue, whether the owner waits or holds the lock.
    Release(Owner),
    /// The timer's command. It only makes `apply` look at the time.
    Expire,
}

/// The answer to a query, and the reply to a command. It omits the position in the queue and the
/// end of the lease, so that a handover wakes only the next holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Status {
    Waiting,
    Held(Token),
    Gone,
}

impl Command for Request {
    type Reply = Status;
}

#[derive(Default, Serialize, Deserialize)]
pub struct Locks {
    queues: BTreeMap<String, VecDeque<Owner>>,
    places: BTreeMap<Owner, Place>,
    /// The ends of all leases, earliest first.
    expiries: BTreeSet<(Time, Owner)>,
}

#[derive(Serialize, Deserialize)]
struct Place {
    lock: String,
    ttl: Duration,
    expiry: Time,
    token: Option<Token>,
}

impl State for Locks {
    type Command = Request;

    fn apply(&mut self, at: Applied, request: Request) -> Status {
        // The timer's command may come late, twice or after a renewal. So the time decides what has
        // expired, whatever the command is.
        let mut changed = Vec::new();
        while let Some(&(expiry, owner)) = self.expiries.first()
            && expiry <= at.time
        {
            changed.extend(self.leave(owner));
        }
        let owner = match request {
            Request::Acquire { owner, lock, ttl } => {
                changed.push(lock.clone());
                self.join(owner, lock, ttl, at.time);
                Some(owner)
            }
            Request::Renew(owner) => {
                self.renew(owner, at.time);
                Some(owner)
            }
            Request::Release(owner) => {
                changed.extend(self.leave(owner));
                None
            }
            Request::Expire => None,
        };
        // Grant last, so that one entry never gives its token to two holders of a lock.
        let (term, index) = (at.term.0, at.index);
        for lock in changed {
            self.grant(&lock, Token { term, index });
        }
        owner.map_or(Status::Gone, |owner| self.query(owner))
    }

    fn next_deadline(&self) -> Option<(Time, Request)> {
        let &(expiry, _) = self.expiries.first()?;
        Some((expiry, Request::Expire))
    }
}

impl Queryable for Locks {
    type Query = Owner;
    type Answer = Status;

    fn query(&self, owner: Owner) -> Status {
        match self.places.get(&owner) {
            Some(place) => place.token.map_or(Status::Waiting, Status::Held),
            None => Status::Gone,
        }
    }
}

impl Locks {
    fn join(&mut self, owner: Owner, lock: String, ttl: Duration, now: Time) {
        if self.places.contains_key(&owner) {
            return;
        }
        let (expiry, token) = (now + ttl, None);
        let queue = self.queues.entry(lock.clone()).or_default();
        queue.push_back(owner);
        self.expiries.insert((expiry, owner));
        let place = Place {
            lock,
            ttl,
            expiry,
            token,
        };
        self.places.insert(owner, place);
    }

    fn renew(&mut self, owner: Owner, now: Time) {
        if let Some(place) = self.places.get_mut(&owner) {
            self.expiries.remove(&(place.expiry, owner));
            place.expiry = now + place.ttl;
            self.expiries.insert((place.expiry, owner));
        }
    }

    /// Returns the lock whose queue the owner has left.
    fn leave(&mut self, owner: Owner) -> Option<String> {
        let Place { lock, expiry, .. } = self.places.remove(&owner)?;
        self.expiries.remove(&(expiry, owner));
        let queue = self.queues.get_mut(&lock)?;
        queue.remove(queue.iter().position(|other| *other == owner)?);
        if queue.is_empty() {
            self.queues.remove(&lock);
        }
        Some(lock)
    }

    /// Gives `token` to the head of a lock's queue, unless it already has one.
    fn grant(&mut self, lock: &str, token: Token) {
        let head = self.queues.get(lock).and_then(VecDeque::front);
        if let Some(place) = head.and_then(|owner| self.places.get_mut(owner)) {
            place.token.get_or_insert(token);
        }
    }
}

#[cfg(test)]
mod tests {
    use biglock::Term;
    use biglock::typed::{Typed, encode};
    use biglock_verify::simulator::ServiceTest;

    use super::*;

    const TTL: Duration = Duration::from_secs(3);

    fn acquire(owner: u64) -> Request {
        let (owner, lock, ttl) = (Owner(owner), "a".into(), TTL);
        Request::Acquire { owner, lock, ttl }
    }

    fn check(locks: &Locks) {
        for (lock, queue) in &locks.queues {
            for (position, owner) in queue.iter().enumerate() {
                let place = &locks.places[owner];
                assert_eq!((&place.lock, place.token.is_some()), (lock, position == 0));
                assert!(locks.expiries.contains(&(place.expiry, *owner)));
            }
        }
        let queued: usize = locks.queues.values().map(VecDeque::len).sum();
        assert_eq!([queued; 2], [locks.places.len(), locks.expiries.len()]);
    }

    #[test]
    fn each_lock_has_one_holder_under_faults() {
        ServiceTest::new(Typed::<Locks>::default, |client| {
            let owner = Owner(client.random.u64(..20));
            let lock = client.random.u8(..2).to_string();
            let ttl = Duration::from_millis(client.random.u64(..500));
            let request = match client.random.u8(..4) {
                0 => Request::Release(owner),
                1 => Request::Renew(owner),
                _ => Request::Acquire { owner, lock, ttl },
            };
            encode(&request).unwrap()
        })
        .invariant(|locks| locks.read(check))
        .run();
    }

    #[test]
    fn the_time_decides_what_has_expired() {
        let (mut locks, mut index) = (Locks::default(), 0);
        let mut apply = |second: u64, request| {
            index += 1;
            let at = Applied::at(index, Time::from_millis(1000 * second)).with_term(Term(7));
            let reply = locks.apply(at, request);
            check(&locks);
            (reply, locks.next_deadline().map(|(time, _)| time))
        };
        let held = |index| Status::Held(Token { term: 7, index });
        let at = |second: u64| Some(Time::from_millis(1000 * second));
        assert_eq!(apply(0, acquire(1)), (held(1), at(3)));
        assert_eq!(apply(1, acquire(2)), (Status::Waiting, at(3)));
        assert_eq!(apply(2, Request::Renew(Owner(1))), (held(1), at(4)));
        // The timer's command for the first lease comes after its renewal, and changes nothing.
        assert_eq!(apply(3, Request::Expire).1, at(4));
        assert_eq!(apply(3, acquire(3)), (Status::Waiting, at(4)));
        // The leases of owners 1 and 2 have ended before any timer has said so.
        assert_eq!(apply(5, Request::Renew(Owner(1))), (Status::Gone, at(6)));
        assert_eq!(apply(5, Request::Renew(Owner(3))), (held(6), at(8)));
        assert_eq!(apply(8, Request::Expire).1, None);
    }
}
