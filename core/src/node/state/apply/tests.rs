//! When a pause begins, and which entries do not wait for its end.

mod replies;

use std::sync::{Arc, OnceLock};

use super::*;
use crate::lock::{Observer, Step};
use crate::node::handle::start::APPLY_PAUSE;
use crate::node::{Reply, Responder};
use crate::raft::{Body, HeartbeatRound, Payload, Raft, StepContext, Term, VoteResult};
use crate::{
    Clock, Config, Entry, LocalNetwork, MemoryStorage, Message, Node, NodeId, Outside, Stored,
};

/// Node 1 of three, which receives its messages from node 2.
struct Follower {
    state: NodeState,
    now: Time,
    /// The replies that the apply thread has kept until the end of their batch.
    replies: Vec<Reply>,
}

impl Follower {
    fn new(max_unapplied: usize) -> Follower {
        Follower::with_machine(max_unapplied, Box::new(()))
    }

    fn with_machine(max_unapplied: usize, machine: Box<dyn StateMachine>) -> Follower {
        let mut settings = Config::new(1, [1, 2, 3]).validate().unwrap();
        settings.pre_vote = false;
        settings.max_unapplied = max_unapplied;
        let mut stored = Stored::default();
        stored.hard_state.term.0 = 1;
        let now = Time::ZERO;
        let raft = Raft::new(StepContext { now, random: 0 }, settings, stored);
        let mut state = NodeState::new(raft, Box::new(MemoryStorage::new()), machine, 0);
        state.run_user_code_apart(true);
        state.allow_apply_pauses(APPLY_PAUSE);
        Follower {
            state,
            now,
            replies: Vec::new(),
        }
    }

    /// A follower whose third entry waits for the end of a pause.
    fn paused(max_unapplied: usize) -> Follower {
        let mut follower = Follower::new(max_unapplied);
        let applied = [(); 3].map(|()| follower.commit(1));
        assert_eq!(applied, [1, 2, 2]);
        follower
    }

    /// Handles a message, and runs the apply thread. Returns the applied index.
    fn receive(&mut self, body: Body) -> u64 {
        let (from, to, term) = (NodeId(2), NodeId(1), self.state.raft.term());
        self.state.receive(
            self.now,
            Message {
                from,
                to,
                term,
                body,
            },
        );
        self.pass(Duration::ZERO)
    }

    /// The same with a message that commits a new command of this length.
    fn commit(&mut self, length: usize) -> u64 {
        let prev = self.state.raft.log().last();
        let entry = Entry {
            term: self.state.raft.term(),
            time: Time::ZERO,
            payload: Payload::Command(vec![0; length].into()),
        };
        self.receive(Body::AppendEntries {
            prev,
            entries: vec![entry].into(),
            commit: prev.index + 1,
            beat: HeartbeatRound::default(),
        })
    }

    /// Wins an election. Returns the applied index before the votes are counted.
    fn win(&mut self) -> u64 {
        let ballot = self.state.campaign(self.now);
        let answer = VoteResult::Granted;
        let applied = self.receive(Body::VoteReply { answer });
        assert!(self.state.count_votes(self.now, ballot).is_none());
        applied
    }

    /// Lets time pass, writes, and runs the apply thread. Returns the applied index.
    fn pass(&mut self, time: Duration) -> u64 {
        self.now = self.now + time;
        let (state, now) = (&mut self.state, self.now);
        while let Some((storage, write)) = state.take_work().write {
            state.finish_write(now, storage, write.id, Ok(()));
        }
        state.end_apply_pause(now);
        while state.has_job() {
            let (mut applier, job) = state.take_job().unwrap();
            let done = applier.run_with(job, usize::MAX, &mut |_| false);
            if let ApplyResult::Applied { replies, .. } = &done {
                self.replies
                    .extend(replies.iter().map(|(_, reply)| reply.clone()));
            }
            state.finish_job(now, applier, done);
        }
        state.raft.applied()
    }
}

#[test]
fn rare_entries_cause_no_pause() {
    let mut follower = Follower::new(usize::MAX);
    for index in 1..=4 {
        assert_eq!(follower.commit(1), index);
        assert_eq!(follower.state.apply_pause_end(), None);
        follower.pass(APPLY_PAUSE);
    }
}

#[test]
fn further_entries_do_not_prolong_a_pause() {
    let mut follower = Follower::paused(usize::MAX);
    assert_eq!(follower.pass(APPLY_PAUSE / 2), 2);
    assert_eq!(follower.commit(1), 2);
    assert_eq!(follower.pass(APPLY_PAUSE / 2), 4);
    assert_eq!(follower.commit(1), 4, "the next pause follows at once");
}

#[test]
fn a_backlog_does_not_wait() {
    assert_eq!(Follower::paused(usize::MAX).commit(WORTH_WAKING), 4);
    assert_eq!(Follower::paused(usize::MAX).commit(1000), 2);
    assert_eq!(Follower::paused(4000).commit(1000), 4);
}

#[test]
fn a_read_does_not_wait() {
    let mut follower = Follower::paused(usize::MAX);
    let (caller, _awaited) = Responder::promise();
    follower.state.read(follower.now, caller).unwrap();
    let Body::ReadIndex { read } = follower.state.take_work().messages[0].body else {
        panic!("it asks the leader");
    };
    let index = Some(3);
    assert_eq!(follower.receive(Body::ReadIndexReply { read, index }), 3);
}

#[test]
fn a_new_leader_does_not_wait() {
    let mut follower = Follower::paused(usize::MAX);
    assert_eq!(follower.win(), 2);
    assert_eq!(follower.pass(Duration::ZERO), 3);
}

#[test]
fn no_pause_begins_before_the_apply_thread_has_caught_up() {
    let mut follower = Follower::paused(usize::MAX);
    let (mut applier, job) = follower.state.take_job().unwrap();
    assert_eq!(follower.commit(1), 2);
    let done = applier.run(&Outside::claim("apply"), job);
    follower.state.finish_job(follower.now, applier, done);
    assert_eq!(follower.pass(Duration::ZERO), 4);
}

#[test]
fn the_proposals_of_a_deposed_leader_do_not_wait() {
    let mut node = Follower::new(usize::MAX);
    node.win();
    let (caller, _awaited) = Responder::promise();
    let (second_caller, _second_awaited) = Responder::promise();
    let proposals = [caller, second_caller].map(|caller| (Payload::Command("x".into()), caller));
    assert_eq!(node.state.propose(node.now, proposals).0, 2);

    // The next leader commits the no-op and both commands, one with each heartbeat.
    let prev = node.state.raft.log().last();
    let (from, to, term) = (NodeId(2), NodeId(1), Term(prev.term.0 + 1));
    for commit in 1..=prev.index {
        let body = Body::AppendEntries {
            prev,
            entries: Vec::new().into(),
            commit,
            beat: HeartbeatRound::default(),
        };
        node.state.receive(
            node.now,
            Message {
                from,
                to,
                term,
                body,
            },
        );
        assert_eq!(node.pass(Duration::ZERO), commit);
    }
    assert_eq!(node.commit(1), prev.index, "without callers it pauses");
}

/// Notes the length of the pauses of a running node.
#[derive(Default)]
struct PauseLength(OnceLock<Duration>);

impl Observer<NodeState> for PauseLength {
    fn observe(&self, _: &'static str, _: &'static str, _: Step, state: Option<&NodeState>) {
        if let Some(state) = state {
            self.0.get_or_init(|| state.apply.pause.length);
        }
    }
}

#[test]
fn a_node_pauses_only_if_its_clock_runs() {
    for (clock, length) in [
        (Clock::monotonic(), APPLY_PAUSE),
        (Clock::manual(), Duration::ZERO),
    ] {
        let mut config = Config::new(1, [1, 2, 3]);
        config.clock = clock;
        let (storage, transport) = (MemoryStorage::new(), LocalNetwork::new().transport(1));
        let seen = Arc::new(PauseLength::default());
        let node = Node::start_observed(config, storage, transport, (), Some(seen.clone()));
        node.unwrap().shutdown().unwrap();
        assert_eq!(seen.0.get(), Some(&length));
    }
}
