//! A state machine that keeps its state across a restart. Then lastApplied is persistent, too
//! (dissertation, 3.8).

use super::{Raft, RegistryAt};

impl Raft {
    /// Continues after the entry at `index`, which the state machine applied before this start. So
    /// that entry is committed. `registry` is that of the applied state.
    #[doc(hidden)]
    pub fn resume(&mut self, index: u64, registry: Option<&RegistryAt>) {
        self.commit = self.commit.max(index);
        self.commit_registry();
        self.applied_registry(registry);
        self.set_applied(index);
    }
}
