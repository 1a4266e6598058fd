//! Tracks one API call in progress, and checks that any error it returns is justified.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use biglock::{Bytes, Node, NodeId, Payload, ProposeError, ReadError, Stopped, Undecided};

use super::scene::Scene;
use crate::history::View;
use crate::world::{Moment, TIMEOUT};

/// The result of an API call, reduced to success or an error message. The function that made the
/// call has already checked the full result.
pub(super) type Outcome = Result<(), String>;

/// The context in which one of the two racing operations makes an API call.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) scene: Arc<Scene>,
    /// Whether this is the second operation of the pair.
    pub(super) is_second: bool,
    /// Whether it uses the blocking form of the call.
    pub(super) blocks: bool,
    begin: Arc<OnceLock<Moment>>,
}

impl Caller {
    /// Creates a caller. Its call counts as begun when the current thread next takes the node's
    /// lock.
    pub(super) fn new(scene: &Arc<Scene>, is_second: bool, blocks: bool) -> Caller {
        Caller {
            scene: scene.clone(),
            is_second,
            blocks,
            begin: scene.member.host.next_section(),
        }
    }

    pub(super) fn node(&self) -> &Node {
        &self.scene.member.node
    }

    pub(super) fn id(&self) -> NodeId {
        NodeId(self.scene.member.id)
    }

    /// The node's current state.
    pub(super) fn view(&self) -> View {
        self.scene.member.host.view()
    }

    /// The state and time when the call first took the node's lock. The call may take effect in a
    /// later critical section, so use this only as a lower bound, and `views` for anything else.
    pub(super) fn begin(&self) -> Moment {
        *self.begin.get().expect("every call takes the lock")
    }

    /// The node's states from the call's first critical section until now, oldest first. An answer
    /// is right if it is true in one of them.
    pub(super) fn views(&self) -> impl DoubleEndedIterator<Item = View> + use<> {
        self.scene.member.host.views_since(self.begin()).into_iter()
    }

    /// Makes a further call that does not wait. Returns its result, and the `views` of that call
    /// alone.
    pub(super) fn ask<T>(&self, call: fn(&Node) -> T) -> (T, impl Iterator<Item = View> + use<T>) {
        let caller = Caller::new(&self.scene, self.is_second, self.blocks);
        (call(self.node()), caller.views())
    }

    pub(super) fn waited(&self) -> Duration {
        self.scene.member.now().since(self.begin().now)
    }

    /// Picks this caller's element of `texts`, so that the two racing calls use different values.
    pub(super) fn own(&self, texts: [&'static str; 2]) -> &'static str {
        texts[usize::from(self.is_second)]
    }

    /// Asserts that the node has applied every entry that was committed before the call began.
    pub(super) fn assert_current(&self) {
        let (applied, committed) = (self.view().applied, self.begin().committed);
        assert!(
            applied >= committed,
            "a read is served after entry {applied}, and {committed} was committed before it"
        );
    }

    /// Asserts that `payload` is committed at `index`, and that the node has applied it.
    pub(super) fn assert_applied(&self, index: u64, payload: &Payload) {
        let committed = self.scene.world.committed_from(index);
        assert!(
            committed
                .first()
                .is_some_and(|(_, entry)| entry.payload == *payload),
            "a proposal has a reply, and another entry or none is committed at its index"
        );
        assert!(
            self.view().applied >= index,
            "a proposal has a reply before the node has applied it"
        );
    }

    /// Checks a `Stopped` error: the node must have stopped, and the model must have caused that
    /// kind of stop. Returns the error message.
    pub(super) fn stopped(&self, why: &Stopped) -> String {
        let mut record = self.scene.record();
        record.stop_reasons.push(why.to_string());
        let is_caused = match why {
            Stopped::Shutdown => record.is_stopped || record.is_over,
            Stopped::Broken { .. } | Stopped::Panicked { .. } if record.has_panicked => true,
            Stopped::Storage(_)
            | Stopped::StateMachine(_)
            | Stopped::StateMachineFailed(_)
            | Stopped::Panicked { .. } => self.scene.member.host.has_failed(),
            _ => false,
        };
        assert!(
            self.view().stopped && is_caused,
            "a call reports a stop that has not happened: {why}"
        );
        why.to_string()
    }

    /// Checks a `NotLeader` error: it must name a leader that the node knew during the call, or
    /// none if the node knew none at some moment.
    pub(super) fn not_leader(&self, leader: Option<NodeId>) {
        assert!(
            self.views().any(|view| view.leader == leader) && leader != Some(self.id()),
            "a refusal names {leader:?} as the leader, and the node knows another"
        );
    }

    pub(super) fn not_proposed(&self, command: Option<&Bytes>, why: &ProposeError) -> String {
        let never = command.cloned();
        self.scene.record().never_committed.extend(never);
        match why {
            ProposeError::NotLeader { leader } => self.not_leader(*leader),
            ProposeError::Stopped(why) => return self.stopped(why),
            ProposeError::Transferring => {}
            _ => panic!("a short command is refused: {why}"),
        }
        why.to_string()
    }

    pub(super) fn undecided(&self, command: Option<&Bytes>, why: &Undecided) -> String {
        match why {
            Undecided::Lost => {
                let never = command.cloned();
                self.scene.record().never_committed.extend(never);
            }
            Undecided::Stopped(why) => return self.stopped(why),
            _ => {
                // A proposal may report an unknown outcome before its timeout only if the term has
                // changed. The new leader's snapshot may then have replaced the entry.
                let is_replaced = self.view().hard_state.term > self.begin().view.hard_state.term;
                assert!(
                    is_replaced || self.waited() > TIMEOUT,
                    "a proposal is given up before an election timeout has passed"
                );
            }
        }
        why.to_string()
    }

    pub(super) fn unread(&self, why: &ReadError) -> String {
        match why {
            ReadError::Stopped(why) => return self.stopped(why),
            ReadError::NoLeader => assert!(
                self.waited() > TIMEOUT,
                "a read is given up before an election timeout has passed"
            ),
            ReadError::Removed => assert!(self.is_removed(), "a member reports its removal"),
            _ => panic!("one of a few reads is refused: {why}"),
        }
        why.to_string()
    }

    /// Whether the node is missing from the committed configuration.
    pub(super) fn is_removed(&self) -> bool {
        !self.scene.world.committed_members().contains(self.id())
    }
}
