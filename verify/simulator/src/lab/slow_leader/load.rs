//! The commands that the tests propose.

use std::time::Duration;

pub(super) const MIB: usize = 1 << 20;

/// Two independent sources of commands. The default proposes nothing.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    pub(super) callers: Option<Callers>,
    pub(super) stream: Option<Stream>,
}

/// Callers that propose as fast as the leader lets them, and so pause whenever its commits do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callers {
    /// 32 callers, each of which waits for the reply to its command of 32 KiB.
    Small,
    /// 32 callers with commands of 256 KiB, which outrun a slow disk even at a high latency.
    Bulk,
    /// Commands of 1 MiB, until the leader is busy.
    Overload,
    /// Two callers with commands of 16 MiB.
    Large,
    /// Commands of 16 MiB, 1 MiB and a few bytes in turn, until the leader is busy.
    Mixed,
}

impl Callers {
    pub(super) fn sizes(self) -> &'static [usize] {
        match self {
            Callers::Small => &[32 << 10],
            Callers::Bulk => &[256 << 10],
            Callers::Overload => &[MIB],
            Callers::Large => &[16 * MIB],
            Callers::Mixed => &[16 * MIB, 10, MIB, 10],
        }
    }

    /// The number of callers, or `None` if they propose until the leader is busy.
    pub(super) fn count(self) -> Option<usize> {
        match self {
            Callers::Small | Callers::Bulk => Some(32),
            Callers::Large => Some(2),
            Callers::Overload | Callers::Mixed => None,
        }
    }
}

/// Commands that arrive at a fixed rate, without waiting for replies. They keep arriving while the
/// commits pause. A command that finds the leader busy is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    /// 200 commands of 100 bytes per second.
    Light,
    /// 25 MiB per second, in commands of 128 KiB.
    Heavy,
    /// 25 MiB per second, in commands of 1 MiB that are each followed by seven small ones.
    Mixed,
}

impl Stream {
    /// The time between two commands.
    pub(super) const INTERVAL: Duration = Duration::from_millis(5);

    pub(super) fn sizes(self) -> &'static [usize] {
        match self {
            Stream::Light => &[100],
            Stream::Heavy => &[128 << 10],
            Stream::Mixed => &[MIB, 10, 10, 10, 10, 10, 10, 10],
        }
    }
}
