//! Distributes the planted bugs among parallel workers, each with its own copy of the source.
//!
//! Compiling takes most of the time. The queue therefore groups bugs that need the same build and
//! change the same file, which keeps incremental builds small. Half of the workers take bugs from
//! the front of the queue, and the others from the back. Each worker thus sees only some of the
//! groups, and compiles from scratch less often.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use biglock_verify_report::catalogue::{Bug, Check};

/// Each worker starts with a full build, which uses all cores and gigabytes of disk space.
const MAX_DEFAULT_WORKERS: usize = 8;

/// Returns the number of workers. `jobs` is the value of `--jobs`, if it was given.
pub(crate) fn worker_count(jobs: Option<usize>, cores: usize) -> usize {
    jobs.unwrap_or(cores.min(MAX_DEFAULT_WORKERS))
}

/// The indexes of the bugs that no worker has taken yet.
pub(crate) struct Queue(Mutex<VecDeque<usize>>);

impl Queue {
    pub(crate) fn new(bugs: &[Bug]) -> Queue {
        let mut order: Vec<usize> = (0..bugs.len()).collect();
        order.sort_by_key(|&at| (test_target(&bugs[at]), bugs[at].diff.lines().next()));
        Queue(Mutex::new(order.into()))
    }

    /// Takes the next bug for worker number `slot`.
    pub(crate) fn next(&self, slot: usize) -> Option<usize> {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if slot.is_multiple_of(2) {
            waiting.pop_front()
        } else {
            waiting.pop_back()
        }
    }
}

/// The package and test target to build for this bug, or `None` if it needs the loom build.
fn test_target(bug: &Bug) -> Option<(&str, &str)> {
    match &bug.check {
        Check::Test {
            package, target, ..
        } => Some((package, target)),
        Check::Model(_) | Check::Compiler(_) => None,
    }
}
