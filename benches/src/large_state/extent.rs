//! The state size and sample counts of the `large_state` benchmark, for a short run and for
//! `--full`.

pub(super) const MIB: u64 = 1 << 20;

/// The parameters that determine the size and length of a run.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// The size of each node's state machine, in bytes.
    pub state: u64,
    /// The phase with a steady write rate lasts until every node has taken this many snapshots.
    pub snapshots: usize,
    /// How much data to write before measuring disk usage, as a multiple of the *log limit*. The
    /// log limit is the size that a node's log can reach before the node takes a snapshot.
    pub log_limits: u64,
    /// The number of commits or elections to time for each latency row.
    pub samples: usize,
}

impl Extent {
    /// A short run, to compare two versions of the source.
    pub const SHORT: Extent = Extent {
        state: 100 * MIB,
        snapshots: 7,
        log_limits: 3,
        samples: 300,
    };

    /// The long run that `--full` selects.
    pub const FULL: Extent = Extent {
        state: 1024 * MIB,
        snapshots: 5,
        log_limits: 10,
        samples: 1000,
    };
}
