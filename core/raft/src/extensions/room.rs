//! Tells a leader whether a majority has disk space for another command.
//!
//! The caller estimates each node's [`Room`]. A node whose room is low reports it to its leader
//! once per heartbeat, and to a candidate along with its vote, so that a new leader knows it from
//! the start. Between reports, the leader deducts its own new entries, because it can append much
//! more in one heartbeat interval than a nearly full disk can take.
//!
//! A node outside that majority can get entries beyond its room. Once they would also exceed its
//! *reserve*, it waits for a snapshot of all committed entries. Until then, a follower drops new
//! entries, and a leader delays commands that add data.
//!
//! A voter that reports nothing counts as having room. Safety does not depend on any of this.

use std::collections::BTreeMap;

use biglock_base::Time;

use crate::{Body, Entry, Message, NodeId, Raft};

/// The reserved read ID of a report, which is a ReadIndex reply on the wire, like the notices in
/// [`marks`](super::marks).
const REPORT: u64 = u64::MAX - 4;

/// How many more bytes of entries a node can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Room {
    /// What it can take now.
    pub left: u64,
    /// What it may be able to take soon, after its next measurement or snapshot.
    pub ceiling: u64,
}

impl Room {
    /// The room of a node that knows of no limit.
    pub const UNLIMITED: Room = Room {
        left: u64::MAX,
        ceiling: u64::MAX,
    };

    /// Packs both sizes into one number, in KiB.
    fn to_index(self) -> u64 {
        let [left, ceiling] = [self.left, self.ceiling].map(|it| (it >> 10).min(u32::MAX.into()));
        ceiling << 32 | left
    }

    fn from_index(index: u64) -> Room {
        let [left, ceiling] = [u64::from(index as u32), index >> 32].map(|it| it << 10);
        Room { left, ceiling }
    }

    /// The report with this room.
    pub fn into_body(self) -> Body {
        let (read, index) = (REPORT, Some(self.to_index()));
        Body::ReadIndexReply { read, index }
    }
}

/// Why a leader should not append a command that adds data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoomRefused {
    /// A majority may have room shortly.
    NotYet,
    /// No working majority has room without these voters, which lack it.
    Lacking(Vec<NodeId>),
}

/// What a node knows about its own room and that of others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Rooms {
    own: Room,
    /// Each member's latest report, and when it arrived.
    reports: BTreeMap<NodeId, (Room, Time)>,
    /// The earliest time for this node's next report to its leader.
    next_report: Time,
    /// How many bytes this node may append beyond its room. `None` if it cannot take a snapshot.
    reserve: Option<u64>,
    /// How many it has appended since it last had room, or since its snapshot of `covered`.
    overdraft: u64,
    covered: u64,
    /// The index that a snapshot must reach before this node takes more entries.
    awaited: Option<u64>,
}

#[doc(hidden)]
impl Raft {
    /// Sets this node's room, from which later entries are deducted. Until the first call, the node
    /// neither sends nor records reports.
    pub fn set_room(&mut self, own: Room) {
        let new = || Rooms {
            own,
            reports: BTreeMap::new(),
            next_report: Time::ZERO,
            reserve: None,
            overdraft: 0,
            covered: 0,
            awaited: None,
        };
        let rooms = self.ext.rooms.get_or_insert_with(|| Box::new(new()));
        (rooms.own, rooms.next_report) = (own, Time::ZERO);
    }

    /// Sets by how many bytes this node may exceed its room, or `None` for no limit. Call it after
    /// [`set_room`](Raft::set_room). A wait for a snapshot ends only here, so that the next entries
    /// meet the room which that snapshot has freed.
    pub fn set_reserve(&mut self, reserve: Option<u64>) {
        let covered = self.snapshots.last().index;
        if let Some(rooms) = &mut self.ext.rooms {
            if rooms.own.left > 0 || rooms.covered < covered {
                rooms.overdraft = 0;
            }
            (rooms.awaited).take_if(|index| *index <= covered || reserve.is_none());
            (rooms.reserve, rooms.covered) = (reserve, covered);
        }
    }

    /// The index that a snapshot must reach, if this node has used up its reserve.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn awaited_snapshot(&self) -> Option<u64> {
        self.ext.rooms.as_ref()?.awaited
    }

    /// This node's room.
    pub fn room(&self) -> Room {
        self.ext.rooms.as_ref().map_or(Room::UNLIMITED, |it| it.own)
    }

    /// The size of the entries in memory after the index `after`, in bytes.
    pub fn bytes_after(&self, after: u64) -> u64 {
        self.log.bytes_between(after, self.log.last().index) as u64
    }

    /// Whether this node or another member has so little room that [`check_room`](Raft::check_room)
    /// may refuse a command.
    #[cfg_attr(not(debug_assertions), inline)]
    pub fn is_room_low(&self) -> bool {
        let rooms = self.ext.rooms.as_ref();
        rooms.is_some_and(|it| self.is_low(it.own) || !it.reports.is_empty())
    }

    /// On a leader, checks that a majority has room for an entry of `size` bytes, after `ahead`
    /// bytes that are about to be appended.
    ///
    /// # Errors
    /// If a voter that works lacks room, and the others are no majority. Voters that are down do
    /// not count as having room, because the entry would have to be stored by the full one.
    pub fn check_room(&mut self, now: Time, ahead: u64, size: u64) -> Result<(), RoomRefused> {
        let (me, majority) = (self.id(), self.members().majority());
        let timeout = self.settings.operation_timeout();
        let works =
            |&id: &NodeId| id == me || self.is_live(id, now) && self.stalled_for(id, now) < timeout;
        let working = || self.members().voters().filter(works);
        let fits = |&id: &NodeId| self.room_of(id).left >= ahead + size;
        // A new leader assumes that all followers are live, so wait for an acknowledgement.
        let stores = |&id: &NodeId| id == me || self.confirmed_by(id) > 0;
        if working().all(|id| fits(&id))
            || working().filter(fits).filter(stores).count() >= majority
        {
            self.check_reserve(ahead + size);
            return (self.awaited_snapshot()).map_or(Ok(()), |_| Err(RoomRefused::NotYet));
        }
        let (lacking, others): (Vec<_>, Vec<_>) =
            working().partition(|&id| self.room_of(id).ceiling < size);
        if lacking.is_empty() || others.len() >= majority || !self.has_recent_majority(now) {
            return Err(RoomRefused::NotYet);
        }
        Err(RoomRefused::Lacking(lacking))
    }
}

impl Raft {
    /// Whether a leader could use up `room` before it hears of it. It can be ahead of a majority by
    /// `max_unapplied`, and the factor allows for lost reports.
    fn is_low(&self, room: Room) -> bool {
        room.left / 2 < self.settings.max_unapplied as u64 && room != Room::UNLIMITED
    }

    /// Begins to wait for a snapshot if `bytes` more would exceed this node's reserve. If the
    /// latest snapshot has all committed entries, another one cannot help.
    fn check_reserve(&mut self, bytes: u64) {
        if let Some(rooms) = &mut self.ext.rooms
            && let Some(reserve) = rooms.reserve
            && rooms.overdraft + bytes.saturating_sub(rooms.own.left) > reserve
            && self.commit > self.snapshots.last().index
        {
            rooms.awaited.get_or_insert(self.commit);
        }
    }

    /// Whether a majority has replied within the minimum election timeout. Otherwise another node
    /// may lead by now, and have run the command that this one would refuse.
    fn has_recent_majority(&self, now: Time) -> bool {
        let (members, timeout) = (self.members(), self.settings.election_timeout_min);
        let is_recent = |&id: &NodeId| self.follower(id).is_none_or(|it| now < it.heard + timeout);
        members.voters().filter(is_recent).count() >= members.majority()
    }

    /// The room of the member `id`, as far as this leader knows.
    fn room_of(&self, id: NodeId) -> Room {
        let report = self.ext.rooms.as_ref().and_then(|it| it.reports.get(&id));
        match report {
            _ if id == self.id() => self.room(),
            Some(&(room, arrived)) if self.is_current(id, arrived) => room,
            _ => Room::UNLIMITED,
        }
    }

    /// Whether a report still holds. It ends once its sender has kept replying without another one.
    fn is_current(&self, id: NodeId, arrived: Time) -> bool {
        let end = arrived + self.settings.operation_timeout();
        self.follower(id).is_some_and(|it| it.heard < end)
    }

    /// Drops the reports that have ended. A leader calls this at each heartbeat.
    pub(super) fn forget_old_reports(&mut self) {
        if let Some(mut rooms) = self.ext.rooms.take() {
            (rooms.reports).retain(|&id, &mut (_, arrived)| self.is_current(id, arrived));
            self.ext.rooms = Some(rooms);
        }
    }

    /// Deducts the new entries from the index `first` on.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(super) fn use_room(&mut self, first: u64) {
        let Some(rooms) = &mut self.ext.rooms else {
            return;
        };
        if rooms.own == Room::UNLIMITED && rooms.reports.is_empty() {
            return;
        }
        let bytes = self.log.bytes_between(first - 1, self.log.last().index) as u64;
        rooms.overdraft += bytes.saturating_sub(rooms.own.left);
        let others = rooms.reports.values_mut().map(|(room, _)| room);
        let all = others.chain([&mut rooms.own]);
        for room in all.filter(|room| **room != Room::UNLIMITED) {
            room.left = room.left.saturating_sub(bytes);
        }
        self.check_reserve(0);
    }

    /// Records `message` if it is a report. If it comes from the leader, checks that its new
    /// entries fit, and sends this node's own report if that is due.
    #[cfg_attr(not(debug_assertions), inline)]
    pub(super) fn exchange_room(&mut self, now: Time, message: &Message) {
        match message.body {
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. }
                if self.is_low(self.room()) =>
            {
                if let Body::AppendEntries { prev, entries, .. } = &message.body
                    && let Some(known) = self.log.last().index.checked_sub(prev.index)
                {
                    let new = entries.iter().skip(known as usize);
                    let sizes = new.map(|it| (Entry::OVERHEAD + it.payload.size()) as u64);
                    self.check_reserve(sizes.sum());
                }
                if let Some(rooms) = &mut self.ext.rooms
                    && rooms.next_report <= now
                {
                    // Half an interval, so that a heartbeat which is early gets a report too.
                    rooms.next_report = now + self.settings.heartbeat / 2;
                    self.report_room(message.from);
                }
            }
            Body::ReadIndexReply {
                read: REPORT,
                index: Some(index),
            } => self.record_report(now, message.from, Room::from_index(index)),
            _ => {}
        }
    }

    /// Tells a leader or candidate of this node's room, if that is low.
    pub(super) fn report_room(&mut self, to: NodeId) {
        if to != self.id() && self.is_low(self.room()) {
            self.send(to, self.room().into_body());
        }
    }

    fn record_report(&mut self, now: Time, from: NodeId, mut room: Room) {
        if !self.members().contains(from) {
            return;
        }
        // The sender may not have received the entries that it has yet to acknowledge.
        let matched = Some(self.confirmed_by(from)).filter(|matched| *matched > 0);
        let in_flight = matched.map_or(0, |matched| self.bytes_after(matched));
        room.left = room.left.saturating_sub(in_flight);
        if let Some(rooms) = &mut self.ext.rooms {
            rooms.reports.insert(from, (room, now));
        }
    }
}

impl Body {
    /// Whether this message only reports a node's room.
    pub(super) fn is_room_report(&self) -> bool {
        matches!(self, Body::ReadIndexReply { read: REPORT, .. })
    }
}
