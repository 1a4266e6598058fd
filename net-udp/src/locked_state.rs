//! All that the threads of a transport share and change. One monitor guards it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use biglock::Time;
use biglock::lock::Guarded;
use biglock::lock::sync::{CHECKED, JoinHandle};
use biglock::raft::ProcessCheck;

use super::addresses::Addresses;
use super::long_messages::LongMessages;
use crate::address::NodeAddress;
use crate::authentication::Peers;
use crate::trouble::LastError;

/// The maximum number of senders whose reply address is stored.
const MAX_SENDERS: usize = 4096;

/// The state of a transport.
pub struct TransportState {
    /// The handle that was started, and the threads that it has not joined.
    pub(super) started_by: Option<Arc<()>>,
    pub(super) threads: Vec<JoinHandle>,
    pub(super) stopping: bool,
    /// The section that panicked.
    pub(super) broken: Option<&'static str>,
    pub(super) addresses: Addresses,
    /// The own address that each sender has used, if the socket listens on several.
    pub(super) reply_addresses: BTreeMap<SocketAddr, IpAddr>,
    /// Tickets and numbers of authenticated datagrams.
    pub(super) peers: Peers,
    pub(super) long: LongMessages,
    /// Whether the warning about a datagram above the limit has been logged.
    pub(super) sent_too_long: bool,
    pub(super) lookups: BTreeMap<Subject, Schedule>,
    /// The latest question about a process, which replaces earlier ones, and its address.
    pub(super) process_check: Option<(SocketAddr, ProcessCheck)>,
    /// The requests without a reply: client and number.
    pub(super) pending: BTreeSet<(u64, u64)>,
    /// The latest changes of the members and transfers: client, number, and when the first copy of
    /// the request was processed.
    pub(super) latest_changes: VecDeque<((u64, u64), Time)>,
}

/// What is looked up again and again, because it may change.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    KeyFile,
    Host(NodeAddress),
}

/// The lookups of one subject.
#[derive(Default)]
pub(super) struct Schedule {
    /// When the next one begins: never while one runs.
    pub(super) due: Time,
    pub(super) trouble: LastError,
}

/// The threads that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaiterKind {
    /// It pauses after an error of the socket.
    Receiver,
    /// It waits for long messages, their timeouts, and the time of a lookup.
    Sender,
    /// It waits for a question.
    ProcessChecks,
}

impl TransportState {
    pub(super) fn new(addresses: Addresses, peers: Peers, long: LongMessages) -> TransportState {
        let mut state = TransportState {
            started_by: None,
            threads: Vec::new(),
            stopping: false,
            broken: None,
            addresses,
            reply_addresses: BTreeMap::new(),
            peers,
            long,
            sent_too_long: false,
            lookups: BTreeMap::new(),
            process_check: None,
            pending: BTreeSet::new(),
            latest_changes: VecDeque::new(),
        };
        state.schedule_host_names();
        state
    }

    /// From now on, the host names among the addresses are resolved, and no others.
    pub(super) fn schedule_host_names(&mut self) {
        let names = self.addresses.host_names();
        let resolved = &mut self.addresses.resolved;
        resolved.retain(|name, _| names.contains(name));
        self.lookups.retain(|subject, _| match subject {
            Subject::Host(name) => names.contains(name),
            Subject::KeyFile => true,
        });
        for name in names {
            self.lookups.entry(Subject::Host(name)).or_default();
        }
    }

    pub(super) fn next_lookup(&self) -> Time {
        let times = self.lookups.values().map(|schedule| schedule.due);
        times.min().unwrap_or(Time::NEVER)
    }

    /// Begins a lookup that is due.
    pub(super) fn take_lookup(&mut self, now: Time) -> Option<Subject> {
        let mut all = self.lookups.iter_mut();
        let (subject, schedule) = all.find(|(_, schedule)| schedule.due <= now)?;
        schedule.due = Time::NEVER;
        Some(subject.clone())
    }

    pub(super) fn set_reply_address(&mut self, sender: SocketAddr, own: IpAddr) {
        let known = &mut self.reply_addresses;
        if known.insert(sender, own).is_none() && known.len() > MAX_SENDERS {
            *known = BTreeMap::from([(sender, own)]);
        }
    }

    /// Whether no long message is being sent, and no request waits for its reply.
    pub fn is_idle(&self) -> bool {
        self.long.is_idle() && self.pending.is_empty()
    }
}

/// A stop concerns every thread. All else that a thread waits for has a time, which may have
/// passed, and the monitor wakes a thread that would sleep past it.
impl Guarded for TransportState {
    type Digest = bool;
    type Audience = WaiterKind;

    const AUDIENCES: &[WaiterKind] = &[
        WaiterKind::Receiver,
        WaiterKind::Sender,
        WaiterKind::ProcessChecks,
    ];

    fn digest(&self) -> bool {
        self.stopping
    }

    fn alarm(&self, audience: WaiterKind) -> Option<Time> {
        match audience {
            WaiterKind::Receiver => None,
            WaiterKind::Sender => Some(self.long.alarm().min(self.next_lookup())),
            WaiterKind::ProcessChecks => self.process_check.map(|_| Time::ZERO),
        }
    }

    fn check(&self, was_stopping: &bool) -> Result<(), String> {
        if *was_stopping && !self.stopping {
            return Err("a stopped transport stays stopped".into());
        }
        if !CHECKED || self.broken.is_some() {
            return Ok(());
        }
        Ok(self.long.check().and(self.addresses.check_limits())?)
    }

    fn give_up(&mut self, section: &'static str) {
        self.stopping = true;
        self.broken.get_or_insert(section);
    }
}
