//! The addresses of the client's host names, and when to resolve them again. All lanes share them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use biglock::Time;

use crate::locked_state::lookups::{Lookups, SHORTEST_PAUSE, Subject};
use crate::peers::NodeAddress;

/// A late reply makes the client resolve its names early. During an outage, each pause between such
/// lookups is `BACKOFF` times the previous one, up to `LONGEST_PAUSE`. That gives at most eight
/// lookups in the time of one regular lookup.
const BACKOFF: u32 = 4;
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// The result of one lookup.
pub(crate) type Found = (NodeAddress, io::Result<Vec<SocketAddr>>);

/// What the lookups have found so far. Each change replaces the `Arc` that holds it.
#[derive(Clone, Default)]
pub(crate) struct Resolved {
    /// Counts the changes.
    pub(crate) version: u64,
    /// The last addresses of each name. A failed lookup leaves them as they are.
    pub(crate) addresses: BTreeMap<NodeAddress, Vec<SocketAddr>>,
    /// The kind and the message of each name's last error.
    pub(crate) failures: BTreeMap<NodeAddress, (io::ErrorKind, String)>,
    pub(crate) running: BTreeSet<NodeAddress>,
}

#[derive(Default)]
pub(crate) struct HostTable {
    lookups: Lookups,
    /// The pause after each name's next lookup, if that is longer than `SHORTEST_PAUSE`.
    pauses: BTreeMap<NodeAddress, Duration>,
    pub(crate) resolved: Arc<Resolved>,
    /// Whether a lane is taking results from the resolver. Only one may, or it could wait for a
    /// result that another lane has taken.
    pub(crate) is_collecting: bool,
}

impl HostTable {
    pub(super) fn new(names: BTreeSet<NodeAddress>) -> HostTable {
        let mut table = HostTable::default();
        table.lookups.set_hosts(names);
        table
    }

    /// Returns the names to resolve now. If the caller is `in_a_hurry`, that includes each name
    /// whose pause has ended.
    pub(crate) fn begin(&mut self, now: Time, in_a_hurry: bool) -> Vec<NodeAddress> {
        let mut names = Vec::new();
        while let Some(Subject::Host(name)) = self.lookups.begin(now) {
            names.push(name);
        }
        // A regular lookup shows that there has been no need to hurry for a while.
        self.pauses.retain(|name, _| !names.contains(name));
        for (subject, schedule) in self.lookups.0.iter_mut().filter(|_| in_a_hurry) {
            if let Subject::Host(name) = subject
                && schedule.due != Time::NEVER
                && schedule.not_before <= now
            {
                schedule.due = Time::NEVER;
                names.push(name.clone());
            }
        }
        if !names.is_empty() {
            self.change().running.extend(names.iter().cloned());
        }
        names
    }

    pub(crate) fn finish(&mut self, now: Time, (name, found): Found) {
        let subject = Subject::Host(name.clone());
        self.lookups.finish(now, &subject, &found);
        let pause = self.pauses.entry(name.clone()).or_insert(SHORTEST_PAUSE);
        if let Some(schedule) = self.lookups.0.get_mut(&subject) {
            schedule.not_before = now + *pause;
        }
        *pause = LONGEST_PAUSE.min(*pause * BACKOFF);
        let resolved = self.change();
        resolved.running.remove(&name);
        match found {
            Ok(addresses) => drop(resolved.addresses.insert(name, addresses)),
            Err(why) => drop((resolved.failures).insert(name, (why.kind(), why.to_string()))),
        }
    }

    fn change(&mut self) -> &mut Resolved {
        let resolved = Arc::make_mut(&mut self.resolved);
        resolved.version += 1;
        resolved
    }
}
