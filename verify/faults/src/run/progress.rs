//! Checks that a healthy majority serves the clients while the other nodes are faulty.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;

use super::rounds::Run;

/// The time limit for every client to complete a read and a write, and for the healthy nodes to
/// catch up. The limit is long enough for a client to time out on a faulty node and then try a
/// healthy one.
const LIMIT: Duration = Duration::from_secs(15);

/// How many times in a row every client must complete a read and a write.
const TIMES: usize = 3;

const POLL: Duration = Duration::from_millis(50);

impl Run {
    /// Waits until every client has completed reads and writes, and then until the `healthy` nodes
    /// have applied everything committed so far. The current faults stay active.
    ///
    /// # Errors
    /// If this takes too long.
    pub(super) fn demand_progress(&mut self, healthy: &BTreeSet<u8>) -> anyhow::Result<()> {
        let mut longest = Duration::ZERO;
        for _ in 0..TIMES {
            self.load.forget_served();
            longest = longest.max(self.wait_for(|run| {
                let waiting = run.load.unserved();
                (!waiting.is_empty()).then(|| format!("the clients {waiting:?} are not served"))
            })?);
        }
        let statuses = self.cluster.statuses().into_values().flatten();
        let goal = statuses
            .map(|status| status.commit_index)
            .max()
            .unwrap_or_default();
        self.wait_for(|run| {
            let statuses = run.cluster.statuses();
            healthy.iter().find_map(|id| match statuses.get(id)? {
                Some(status) if status.applied_index >= goal => None,
                Some(status) => Some(format!("node {id} lacks entry {goal}: {status}")),
                None => Some(format!("node {id} does not answer")),
            })
        })?;
        let longest = longest.as_secs_f64();
        self.report(format_args!(
            "meanwhile, each client read and wrote within {longest:.1} s"
        ));
        Ok(())
    }

    /// Polls `missing` until it returns `None`, and returns the elapsed time. Until then, `missing`
    /// returns a description of the unmet condition. Fails after `LIMIT`.
    fn wait_for(&mut self, missing: impl Fn(&Run) -> Option<String>) -> anyhow::Result<Duration> {
        let begin = self.clock.now();
        loop {
            self.cluster.check_processes()?;
            let (why, time) = (missing(self), self.clock.now().since(begin));
            match why {
                None => return Ok(time),
                Some(why) if time > LIMIT => {
                    bail!("no progress for {LIMIT:?}, although a majority is healthy: {why}")
                }
                Some(_) => self.wait(POLL)?,
            }
        }
    }
}
