//! Runs the state machine's jobs in a loop, as a real thread does.
//!
//! The critical section that ends one job can hand the next job to the same thread. After a long
//! pause of the commits there are thousands of jobs in a row, and recursion would overflow the
//! stack.

use biglock::node::{Applier, Job};

use super::{Machine, Thread};
use crate::Context;

#[derive(Default)]
pub(super) struct JobLoop {
    is_running: bool,
    /// There is at most one next job, because a node has only one `Applier`.
    next: Option<(Thread, Applier, Job)>,
}

impl Machine {
    /// Runs `job`, and all jobs that follow from it. If the loop is already running further up the
    /// stack, leaves the job to that loop. The caller must therefore do nothing after this call.
    pub(super) fn run_jobs(
        &mut self,
        context: &mut Context,
        thread: Thread,
        applier: Applier,
        job: Job,
    ) {
        self.job_loop().next = Some((thread, applier, job));
        if std::mem::replace(&mut self.job_loop().is_running, true) {
            return;
        }
        while let Some((thread, applier, job)) = self.job_loop().next.take() {
            self.finish_job(context, thread, applier, job);
        }
        self.job_loop().is_running = false;
    }

    fn job_loop(&mut self) -> &mut JobLoop {
        &mut self.node.as_mut().expect("a node that runs").job_loop
    }
}
