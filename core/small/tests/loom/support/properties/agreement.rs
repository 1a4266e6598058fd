//! The nodes agree on the leader of each term, and on the committed log (figure 3 of the paper).

use std::collections::BTreeMap;

use biglock_raft::{Entry, NodeId, Raft, Term};

#[derive(Default)]
pub(crate) struct Agreement {
    leaders: BTreeMap<Term, NodeId>,
    log: Vec<Entry>,
    /// How much of each node's log was compared.
    compared: BTreeMap<NodeId, u64>,
}

impl Agreement {
    pub(crate) fn check(&mut self, raft: &Raft) {
        let (id, term) = (raft.id(), raft.term());
        if let Some(leader) = raft.leader() {
            let first = *self.leaders.entry(term).or_insert(leader);
            assert!(first == leader, "{first} and {leader} both lead {term}");
        }
        let compared = self.compared.insert(id, raft.commit()).unwrap_or(0);
        for index in compared + 1..=raft.commit() {
            let entry = raft.log().get(index).expect("it is committed");
            match self.log.get(index as usize - 1) {
                Some(first) => assert!(first == entry, "{id} commits another entry {index}"),
                None => self.log.push(entry.clone()),
            }
        }
    }
}
