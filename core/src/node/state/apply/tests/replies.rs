//! A node drops the replies that nobody reads. Each test covers one of the possible readers.

use super::*;
use crate::node::Completion;
use crate::raft::{SessionReply, SessionRequest};
use crate::{Applied, Bookmark, BoxError, Bytes, RestoreError};

/// Replies with the command in upper case, so that a reply cannot be mistaken for its command.
#[derive(Default)]
struct Shout {
    /// The first bookmark that has only the changes of the session table.
    delta: Arc<OnceLock<Bookmark>>,
}

impl StateMachine for Shout {
    fn apply(&mut self, _: Applied, command: &[u8]) -> Bytes {
        command.to_ascii_uppercase().into()
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), RestoreError> {
        Ok(())
    }

    /// Only the test of bookmarks calls this, so the others have an in-memory state machine.
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        Ok(Some(Vec::new()))
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        if !bookmark.replaces_earlier {
            self.delta.get_or_init(|| bookmark.clone());
        }
        Ok(())
    }
}

fn follower() -> Follower {
    Follower::with_machine(usize::MAX, Box::new(Shout::default()))
}

fn command(text: &'static str) -> Payload {
    Payload::Command(text.into())
}

fn open() -> Payload {
    let patience = Duration::MAX;
    Payload::Session(Box::new(SessionRequest::Open { patience }))
}

/// A request in the session that entry 1 has opened.
fn call(sequence: u64, command: impl Into<Bytes>) -> Payload {
    Payload::Session(Box::new(SessionRequest::Call {
        session: 1,
        sequence,
        seen: 0,
        command: command.into(),
    }))
}

impl Follower {
    /// Receives `payloads` from the leader of `term`, which has committed the whole log.
    fn learn(&mut self, term: Term, payloads: Vec<Payload>) {
        let (prev, time) = (self.state.raft.log().last(), Time::ZERO);
        let commit = prev.index + payloads.len() as u64;
        let entry = |payload| Entry {
            term,
            time,
            payload,
        };
        let body = Body::AppendEntries {
            prev,
            entries: payloads.into_iter().map(entry).collect(),
            commit,
            beat: HeartbeatRound::default(),
        };
        let (from, to) = (NodeId(2), NodeId(1));
        self.state.receive(
            self.now,
            Message {
                from,
                to,
                term,
                body,
            },
        );
    }

    /// Proposes `payload` as a new leader that is deposed before the entry is committed. Returns
    /// the reply that the caller gets.
    fn reply_as_deposed_leader(&mut self, payload: Payload, is_callback: bool) -> Reply {
        self.win();
        let (promise, _receiver) = Responder::promise();
        let caller = if is_callback {
            Responder::call(|_, _| ())
        } else {
            promise
        };
        assert_eq!(self.state.propose(self.now, [(payload, caller)]).0, 1);
        self.learn(Term(self.state.raft.term().0 + 1), vec![command("later")]);
        self.pass(APPLY_PAUSE);
        let (work, _) = self.state.take_apply_work();
        match &work.told[..] {
            [Completion::Proposal(_, Ok(reply))] => reply.clone(),
            _ => panic!("the caller has no reply"),
        }
    }
}

#[test]
fn a_follower_keeps_no_reply() {
    let mut follower = follower();
    follower.learn(Term(1), vec![open(), call(1, "a"), command("b")]);
    assert_eq!(follower.pass(Duration::ZERO), 3);
    assert_eq!(follower.replies, vec![Reply::Nothing; 3]);
}

#[test]
fn a_caller_gets_its_reply_even_if_its_node_has_become_a_follower() {
    for is_callback in [false, true] {
        let mut node = follower();
        node.commit(1);
        let reply = node.reply_as_deposed_leader(command("mine"), is_callback);
        assert_eq!(reply, Reply::Command("MINE".into()));
    }
}

#[test]
fn a_retry_gets_the_reply_that_its_session_has_cached_on_a_follower() {
    let mut node = follower();
    node.learn(Term(1), vec![open(), call(1, "first")]);
    node.pass(Duration::ZERO);
    let reply = node.reply_as_deposed_leader(call(1, "must not run"), false);
    assert_eq!(reply, Reply::Session(SessionReply::Done("FIRST".into())));
}

#[test]
fn the_bookmark_of_a_follower_has_the_replies_of_its_sessions() {
    let machine = Shout::default();
    let delta = machine.delta.clone();
    let mut follower = Follower::with_machine(usize::MAX, Box::new(machine));
    let (raft, storage) = (&mut follower.state.raft, &mut MemoryStorage::new());
    let found = Resumption::find(
        &Outside::claim("test"),
        &mut Shout::default(),
        raft,
        storage,
    );
    follower.state.resume(found.unwrap().unwrap());
    // The large reply makes the table so large that the next bookmark has only the changes.
    for payloads in [vec![open(), call(1, vec![0; 900])], vec![call(2, "second")]] {
        follower.learn(Term(1), payloads);
        follower.pass(APPLY_PAUSE);
    }
    let bytes = &delta.get().unwrap().bytes;
    assert!(bytes.windows(6).any(|part| part == b"SECOND"), "{bytes:?}");
}

/// The simulator runs jobs in this way, and compares the replies of all nodes.
#[test]
fn the_public_function_returns_every_reply_on_a_follower() {
    let mut follower = follower();
    follower.learn(Term(1), vec![command("a")]);
    let (mut applier, job) = follower.state.take_job().unwrap();
    let ApplyResult::Applied { replies, .. } = applier.run(&Outside::claim("apply"), job) else {
        panic!("the job applies entries");
    };
    assert_eq!(replies, [(Term(1), Reply::Command("A".into()))]);
}
