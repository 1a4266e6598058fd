//! Makes the API calls that propose a command, and checks their results.

use std::time::Duration;

use biglock::lock::promise;
use biglock::node::Reply;
use biglock::typed::{self, TypedError};
use biglock::{
    Bytes, Payload, Proposal, ProposeError, RoleKind, SessionReply, SessionRequest, Undecided,
};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Outcome};
use super::scene::EARLIER;
use crate::places;

/// Waits for the proposal's reply and checks it. The fake state machine echoes each command.
async fn reply_to(caller: &Caller, command: &'static str, proposal: Proposal) -> Outcome {
    let (index, bytes) = (proposal.index(), Bytes::from(command));
    let reply = if caller.blocks {
        proposal.wait()
    } else {
        proposal.await
    };
    let reply = reply.map_err(|why| caller.undecided(Some(&bytes), &why))?;
    assert_eq!(reply, bytes, "the reply is not that of the command");
    caller.assert_applied(index, &Payload::Command(bytes));
    assert_ran_once(caller, command);
    Ok(())
}

fn assert_ran_once(caller: &Caller, command: &'static str) {
    let ran = caller.scene.world.ran(caller.id().0, command);
    assert!(ran == 1, "a command with a reply has run {ran} times");
}

pub(super) async fn propose(caller: &Caller) -> Outcome {
    let command = caller.own(["first", "second"]);
    let proposal = caller.node().propose(command);
    let proposal = proposal.map_err(|why| caller.not_proposed(Some(&command.into()), &why))?;
    reply_to(caller, command, proposal).await
}

pub(super) async fn propose_then(caller: &Caller) -> Outcome {
    let command = caller.own(["first callback", "second callback"]);
    let ((promise, awaited), host) = (promise(), caller.scene.member.host.clone());
    let begun = caller
        .node()
        .propose_then(command, move |outside, decided| {
            places::assert_unlocked("runs a callback");
            let thread = outside.thread();
            assert!(
                thread == "apply" || host.view().stopped,
                "thread {thread} runs a callback"
            );
            promise.fulfill(outside, decided);
        });
    let bytes = Bytes::from(command);
    begun.map_err(|why| caller.not_proposed(Some(&bytes), &why))?;
    let decided = awaited.await.expect("a callback runs, and is not dropped");
    let reply = decided.map_err(|why| caller.undecided(Some(&bytes), &why))?;
    assert_eq!(reply, Reply::Command(bytes), "the reply of the command");
    assert_ran_once(caller, command);
    Ok(())
}

/// Proposes a batch of four commands. The third is too large, so only the first two may be
/// accepted.
pub(super) async fn propose_all(caller: &Caller) -> Outcome {
    let accepted = [
        caller.own(["first batch", "second batch"]),
        caller.own(["first+", "second+"]),
    ];
    let [first, second] = accepted.map(Bytes::from);
    let commands = [first, second, Bytes::from_static(&[0; 5000]), "late".into()];
    let (proposals, refusal) = caller.node().propose_all(commands.clone());
    let never = commands[proposals.len()..].iter().cloned();
    caller.scene.record().never_committed.extend(never);
    match (proposals.len(), refusal) {
        (2, Err(ProposeError::TooLarge { size: 5000, .. })) => {}
        (0, Err(why)) => return Err(caller.not_proposed(None, &why)),
        other => panic!("a batch with a long third command gives {other:?}"),
    }
    let mut outcome = Ok(());
    for (command, proposal) in accepted.into_iter().zip(proposals) {
        outcome = outcome.and(reply_to(caller, command, proposal).await);
    }
    outcome
}

/// A typed command for the fake state machine, which echoes each command. Its bytes must
/// therefore also decode as a reply: the first as the status, and the rest, with the seal, as the
/// value.
#[derive(Serialize, Deserialize)]
struct Echo(u8, u8);

impl typed::Command for Echo {
    type Reply = (u8, [u8; 16]);
}

pub(super) async fn propose_typed(caller: &Caller) -> Outcome {
    let command = Echo(0, 1 + u8::from(caller.is_second));
    let bytes = typed::encode(&command).expect("two numbers can be encoded");
    let failed = |why| match why {
        TypedError::Propose(why) => caller.not_proposed(Some(&bytes), &why),
        TypedError::Undecided(why) => caller.undecided(Some(&bytes), &why),
        other => panic!("a typed command gives {other}"),
    };
    let proposal = caller.node().propose_typed(&command).map_err(failed)?;
    let index = proposal.index();
    let reply = if caller.blocks {
        proposal.wait()
    } else {
        proposal.await
    };
    assert_eq!(
        reply.map_err(failed)?.0,
        command.1,
        "the reply of the command"
    );
    caller.assert_applied(index, &Payload::Command(bytes));
    Ok(())
}

/// Proposes a session request and waits for it. Returns its log index and its reply.
async fn call(caller: &Caller, request: SessionRequest) -> Result<(u64, SessionReply), String> {
    let call = caller.node().call(request.clone());
    let call = call.map_err(|why| caller.not_proposed(None, &why))?;
    let index = call.index();
    // The node may have been elected, or deposed, between two critical sections of the call.
    let led = caller.views().rfind(|view| view.role == RoleKind::Leader);
    let led = led.expect("only a leader accepts a request");
    let reply = if caller.blocks {
        call.wait()
    } else {
        call.await
    };
    if let Err(Undecided::Lost) = reply {
        let term = led.hard_state.term;
        caller.scene.record().lost_requests.push((index, term));
    }
    let reply = reply.map_err(|why| caller.undecided(None, &why))?;
    caller.assert_applied(index, &Payload::Session(request.into()));
    Ok((index, reply))
}

/// Whether an entry before `index` has closed the session.
fn is_closed(caller: &Caller, index: u64) -> bool {
    let session = caller.scene.session;
    let close = Payload::Session(SessionRequest::Close { session }.into());
    let entries = caller.scene.world.committed_from(session);
    let mut earlier = entries.iter().take_while(|(at, _)| *at < index);
    earlier.any(|(_, entry)| entry.payload == close)
}

pub(super) async fn open_session(caller: &Caller) -> Outcome {
    let patience = Duration::from_secs(3600);
    let (session, reply) = call(caller, SessionRequest::Open { patience }).await?;
    assert_eq!(reply, SessionReply::Opened { session }, "the new session");
    Ok(())
}

/// Runs a new command in the session. If both racing operations make this call, they use the same
/// sequence number, so the command must still run only once.
pub(super) async fn call_in_session(caller: &Caller) -> Outcome {
    run_once(caller, 2, "once").await
}

pub(super) async fn repeat_in_session(caller: &Caller) -> Outcome {
    run_once(caller, 1, EARLIER).await
}

async fn run_once(caller: &Caller, sequence: u64, command: &'static str) -> Outcome {
    let request = SessionRequest::Call {
        session: caller.scene.session,
        sequence,
        seen: 1,
        command: command.into(),
    };
    let (index, reply) = call(caller, request).await?;
    if is_closed(caller, index) {
        assert_eq!(reply, SessionReply::Expired, "a closed session replies");
    } else {
        let done = SessionReply::Done(command.into());
        assert!(reply == done, "an open session replies {reply:?}");
        assert_ran_once(caller, command);
    }
    Ok(())
}

pub(super) async fn close_session(caller: &Caller) -> Outcome {
    let session = caller.scene.session;
    let (index, reply) = call(caller, SessionRequest::Close { session }).await?;
    let expected = if is_closed(caller, index) {
        SessionReply::Expired
    } else {
        SessionReply::Closed
    };
    assert_eq!(reply, expected, "the reply to the end of a session");
    Ok(())
}
