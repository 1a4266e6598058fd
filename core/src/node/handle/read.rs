//! Read barriers, which wait until the local state machine is up to date enough to be read.

use std::time::Duration;

use super::Node;
use super::operation::{Operation, or_stopped};
use crate::Outside;
use crate::node::{NodeThreads, ReadError, Responder, Served, WaitCondition, WaitError};

impl Node {
    /// Makes a read linearizable (section 8; dissertation, 6.4): when this returns, the state
    /// machine of this node has applied every command that was committed before the call. Works on
    /// any node.
    ///
    /// The call costs a message to the leader, and writes nothing to the log. It cannot hang unless
    /// the state machine or a callback blocks.
    ///
    /// **Success does not prove that this node is the leader**: a deposed leader gets its answer
    /// from its successor. Use [`confirm_leadership`](Node::confirm_leadership) for that.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use biglock::{kv::{Command, KvStore}, *};
    /// # let (network, store) = (LocalNetwork::new(), KvStore::new());
    /// # let (config, storage) = (Config::new(1, [1]), MemoryStorage::new());
    /// # let node = Node::start(config, storage, network.transport(1), store.clone())?;
    /// # node.wait_for_leader(Duration::from_secs(10))?;
    /// # node.propose(Command::put("fruit", "apple"))?.wait()?;
    /// node.read_barrier()?;
    /// assert_eq!(store.get("fruit").unwrap(), "apple");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// Without a barrier, a follower's state can be stale. It learns of a commit only with the
    /// leader's next message, and under load it batches entries for up to 2 ms before applying
    /// them.
    ///
    /// # Errors
    /// If no leader responds for several election timeouts, too many reads are pending, or the node
    /// stops. Also if the read index is not committed on this node within ten election timeouts.
    /// With an on-disk state machine, the log must be durable up to that index by then too.
    #[doc(alias = "ReadIndex")]
    #[doc(alias = "ensure_linearizable")]
    pub fn read_barrier(&self) -> Result<(), ReadError> {
        let mut outside = Outside::caller();
        self.shared.begin_read(&mut outside).wait(&outside)
    }

    /// Waits until the state machine of this node has applied the entry with this index, for at
    /// most `timeout` of real time.
    ///
    /// This provides read-your-writes consistency: a client can write on one node and read on
    /// another without contacting the leader. [`Proposal::index`](crate::Proposal::index) and
    /// [`SessionCall::index`](crate::SessionCall::index) return the index of a write.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use biglock::{kv::{Command, KvStore}, *};
    /// # let (network, store) = (LocalNetwork::new(), KvStore::new());
    /// # let (config, storage) = (Config::new(1, [1]), MemoryStorage::new());
    /// # let node = Node::start(config, storage, network.transport(1), store.clone())?;
    /// # node.wait_for_leader(Duration::from_secs(10))?;
    /// # let leader = &node;
    /// let proposal = leader.propose(Command::put("fruit", "apple"))?;
    /// let index = proposal.index();
    /// proposal.wait()?;
    ///
    /// node.wait_for_applied(index, Duration::from_secs(10))?; // on any node
    /// assert_eq!(store.get("fruit").unwrap(), "apple");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// [`WaitError::TimedOut`] after `timeout`, [`WaitError::Stopped`] if the node stops first.
    #[doc(alias = "Barrier")]
    #[doc(alias = "applied_index_at_least")]
    pub fn wait_for_applied(&self, index: u64, timeout: Duration) -> Result<(), WaitError> {
        let applied = self
            .shared
            .watch(&mut Outside::caller(), WaitCondition::Applied(index));
        let seen = applied.wait_for(&Outside::caller(), timeout);
        or_stopped(seen.map_err(|_| WaitError::TimedOut)?)?;
        Ok(())
    }
}

impl NodeThreads {
    /// Starts a linearizable read.
    ///
    /// # Errors
    /// If it cannot start. In that case, `caller` receives nothing.
    pub fn read(&self, outside: &mut Outside, caller: Responder<Served>) -> Result<(), ReadError> {
        self.run_section(outside, "read", |state, now| state.read(now, caller))
    }

    pub(crate) fn begin_read(&self, outside: &mut Outside) -> Operation<Served, Served> {
        let (caller, receiver) = Responder::promise();
        let begun = self.read(outside, caller).map(|()| receiver);
        Operation::new(begun, |served| served.unwrap_or(Err(ReadError::NoLeader)))
    }
}
