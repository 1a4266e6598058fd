//! The test matrix for leader step-downs: the fault combinations and each one's expected outcome.

use biglock::NodeId;

use super::{FIRST, SOON};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Works,
    IsSlow,
    Hangs,
}

/// The nodes that have the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Leader,
    Follower,
    All,
}

impl Place {
    /// A node that has the fault.
    pub(super) fn node(self) -> NodeId {
        match self {
            Place::Leader | Place::All => FIRST,
            Place::Follower => NodeId(2),
        }
    }

    pub(super) fn contains(self, id: NodeId) -> bool {
        self == Place::All || self.node() == id
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    IdleAtFirst,
    Writes,
    Overload,
}

/// How a node with the fault is elected again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Return {
    Never,
    ByTransfers,
    /// The faulty node campaigns first, because the others' election timeouts are ten times as
    /// long.
    ByItsTimeouts,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Cell {
    pub(super) log: Part,
    pub(super) files: Part,
    pub(super) state: Part,
    pub(super) place: Place,
    pub(super) load: Load,
    /// The follower that needs a snapshot.
    pub(super) lagging: Option<NodeId>,
    pub(super) returns: Return,
}

impl Cell {
    pub(super) const HUNG_FILES_EVERYWHERE: Cell = Cell {
        log: Part::Works,
        files: Part::Hangs,
        state: Part::Works,
        place: Place::All,
        load: Load::Writes,
        lagging: None,
        returns: Return::Never,
    };

    pub(super) fn all() -> Vec<Cell> {
        use Part::{Hangs, IsSlow, Works};
        fn vary<T: Copy>(cells: &mut Vec<Cell>, values: &[T], input: fn(&mut Cell) -> &mut T) {
            let with = |mut cell: Cell, value: T| {
                *input(&mut cell) = value;
                cell
            };
            let each = |&cell| values.iter().map(move |&value| with(cell, value));
            *cells = cells.iter().flat_map(each).collect();
        }
        let mut cells = vec![Cell::HUNG_FILES_EVERYWHERE];
        let places = [Place::Leader, Place::Follower, Place::All];
        let loads = [Load::IdleAtFirst, Load::Writes, Load::Overload];
        let returns = [Return::Never, Return::ByTransfers, Return::ByItsTimeouts];
        vary(&mut cells, &[Works, Hangs], |cell| &mut cell.log);
        vary(&mut cells, &[Works, IsSlow, Hangs], |cell| &mut cell.files);
        vary(&mut cells, &[Works, IsSlow, Hangs], |cell| &mut cell.state);
        vary(&mut cells, &places, |cell| &mut cell.place);
        vary(&mut cells, &loads, |cell| &mut cell.load);
        vary(&mut cells, &[None, Some(NodeId(3))], |cell| {
            &mut cell.lagging
        });
        vary(&mut cells, &returns, |cell| &mut cell.returns);
        cells
    }

    pub(super) fn has_sound_disks(self) -> bool {
        self.log == Part::Works && self.files == Part::Works
    }

    /// Whether a node with the fault can answer a write itself.
    fn can_answer(self) -> bool {
        self.log == Part::Works && self.state != Part::Hangs
    }

    /// Whether writes must be answered, even if a node with the fault is elected.
    pub(super) fn must_answer_under_any_leader(self) -> bool {
        let disk_hangs = self.log == Part::Hangs || self.files == Part::Hangs;
        self.can_answer() || (disk_hangs && self.place != Place::All)
    }

    pub(super) fn must_answer(self) -> bool {
        self.must_answer_under_any_leader() || self.place == Place::Follower
    }

    pub(super) fn must_keep_leader(self) -> bool {
        let needs_files = self.lagging.is_some() || self.state != Part::Works;
        let is_harmless = self.log == Part::Works && !needs_files;
        self.has_sound_disks() || is_harmless || self.place == Place::Follower
    }

    /// Whether the symptoms look like a hung local volume: the log works, but the snapshot files
    /// and the state machine stall. A leader then steps down, since it cannot tell if the other
    /// nodes have the same fault.
    pub(super) fn looks_like_one_hung_volume(self) -> bool {
        self.log == Part::Works && self.files != Part::Works && self.state == Part::Hangs
    }

    /// Whether each node may step down once, at any time during the fault.
    ///
    /// A slow file access and a slow state machine call look like a hung volume only if they
    /// overlap for long enough, which depends on when each one starts. After one step-down, the
    /// node's backoff is longer than a slow operation, so it must not step down again.
    pub(super) fn allows_one_step_down_per_node(self) -> bool {
        self.log == Part::Works && self.files == Part::IsSlow && self.state == Part::IsSlow
    }

    /// The deadline for answering a write, in election timeouts.
    pub(super) fn patience(self) -> u32 {
        match self.returns {
            Return::Never | Return::ByTransfers => SOON,
            // The other nodes' election timeouts are ten times as long, so failover is slower.
            Return::ByItsTimeouts => 4 * SOON,
        }
    }
}
