//! Tells the observer of a node which message a critical section handles. Only checked builds do
//! this; the models draw it.

use super::NodeState;
use crate::lock::Section;
use crate::{Message, Time};

impl Section<'_, NodeState> {
    /// Handles a message, as [`NodeState::receive`] does.
    pub(super) fn receive(&mut self, now: Time, message: Message) {
        self.handles(&message);
        NodeState::receive(self, now, message);
    }
}

#[cfg(test)]
mod tests {
    use std::any::Any;
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::lock::sync::CHECKED;
    use crate::lock::{Monitor, Observer, Step};
    use crate::raft::{Body, Raft, StepContext, VoteResult};
    use crate::{Config, MemoryStorage, NodeId, Outside, Stored, Term};

    #[derive(Default)]
    struct Handled(Mutex<Vec<Message>>);

    impl Observer<NodeState> for Handled {
        fn observe(&self, _: &'static str, _: &'static str, _: Step, _: Option<&NodeState>) {}

        fn handles(&self, thread: &'static str, input: &dyn Any) {
            assert_eq!(thread, "receiver");
            let message = input.downcast_ref::<Message>().cloned();
            self.0.lock().unwrap().extend(message);
        }
    }

    #[test]
    fn the_observer_of_a_checked_build_gets_each_handled_message() {
        let settings = Config::new(1, [1, 2]).validate().unwrap();
        let at = StepContext {
            now: Time::ZERO,
            random: 0,
        };
        let raft = Raft::new(at, settings, Stored::default());
        let state = NodeState::new(raft, Box::new(MemoryStorage::new()), Box::new(()), 0);
        let handled = Arc::new(Handled::default());
        let monitor = Monitor::new(state).observed_by(handled.clone());
        let message = Message {
            from: NodeId(2),
            to: NodeId(1),
            term: Term(0),
            body: Body::VoteReply {
                answer: VoteResult::Granted,
            },
        };
        monitor.enter(&mut Outside::claim("receiver"), "receive", |section| {
            section.receive(Time::ZERO, message.clone());
        });
        let expected: Vec<Message> = CHECKED.then_some(message).into_iter().collect();
        assert_eq!(*handled.0.lock().unwrap(), expected);
    }
}
