//! Checks that an on-disk state machine, resumed from its persisted applied index (bookmark),
//! matches the result of replaying the committed entries.

use biglock::Stored;
use biglock::node::{ApplyResult, NodeState, Responder, Resumption};
use biglock::raft::{Raft, StepContext};

use super::Machine;
use crate::goals::Reached;
use crate::store::SimulatedStore;
use crate::{Context, Disk};

impl Machine {
    /// Starts a temporary node from this machine's disk, makes it take a snapshot, and compares the
    /// snapshot with a replay of the committed entries. Using a snapshot checks the sessions and
    /// the registry as well as the application state.
    pub(super) fn check_bookmarks(&self, context: &mut Context) {
        let Some(state) = self.disk.state.as_ref().filter(|_| self.service.is_none()) else {
            return;
        };
        let (id, now) = (self.id, self.clock(context.now));
        let stored = self.disk.inspect(Stored::clone);
        let mut storage = Disk::default();
        let mut raft = Raft::new(
            StepContext { now, random: 0 },
            self.settings.clone(),
            stored,
        );
        let mut machine = state.open(SimulatedStore::default(), |_| Ok(()));
        let found = Resumption::find(&context.outside, &mut machine, &mut raft, &mut storage);
        let found = found.unwrap_or_else(|why| panic!("{id} could not restart: {why}"));
        if state.index() <= raft.log().before().index || !raft.knows_members() {
            return;
        }
        assert!(
            raft.applied() == state.index(),
            "the state of {id} ends at entry {}, and its bookmarks at entry {}",
            state.index(),
            raft.applied()
        );
        let mut copy = NodeState::new(raft, Box::new(storage), machine, 0);
        copy.resume(found.expect("the state is on disk"));
        let asked = copy.want_snapshot(Responder::call(|_, _| {}));
        let (mut applier, job) = asked.ok().and(copy.take_job()).expect("a snapshot is due");
        let ApplyResult::Taken(snapshot) = applier.run(&context.outside, job) else {
            panic!("{id} could not take a snapshot after a restart");
        };
        if let Err(refused) = context.checks.check_snapshot(id, &snapshot) {
            panic!("the bookmarks of {id} differ from its log: after a restart, {refused}");
        }
        context.reaches(Reached::Bookmarks, true);
    }
}
