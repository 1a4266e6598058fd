//! Models of calls that time out, or that the caller abandons before the result arrives.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use biglock::{
    Change, NodeId, Outside, ProposeError, SessionReply, SessionRequest, Stopped, WaitError,
};

use super::STARTED;
use crate::harness::Model;
use crate::world::{Cluster, HEARTBEAT, World};

pub const MODELS: &[Model] = &[
    Model {
        name: "started-timeouts",
        property: "a wait times out when its time has passed, and not before",
        threads: 2,
        goals: &["no leader", "no change", "not applied", "stopped"],
        body: timeouts,
        ..STARTED
    },
    Model {
        name: "started-handles",
        property: "a proposal outlasts a timeout, and a refused command ends a batch",
        threads: 1,
        goals: &["a reply after a timeout"],
        body: |world| Cluster::led(world, 2).run(handles, |_| ()),
        ..STARTED
    },
    Model {
        name: "started-abandoned",
        property: "dropped futures do not accumulate, and the others still get their results",
        threads: 1,
        goals: &["entry", "change", "learner"],
        body: abandoned,
        ..STARTED
    },
];

fn timeouts(world: &World) {
    let goal = world.choose(["no leader", "no change", "not applied"]);
    let cluster = Cluster::new(world, 2);
    let (there, node) = (world.clone(), cluster.member(2).node.clone());
    let (seen, start) = (node.leadership(), node.internals().monitor().clock().now());
    world.thread("caller", move |_| {
        let result = match goal {
            "no leader" => node.wait_for_leader(HEARTBEAT).map(drop),
            "no change" => node.wait_for_change(seen, Some(HEARTBEAT)).map(drop),
            // This call's timeout uses the real clock, which a model cannot advance, so pass zero.
            _ => node.wait_for_applied(1, Duration::ZERO),
        };
        let waited = node.internals().monitor().clock().now().since(start);
        match result {
            Err(WaitError::TimedOut) if waited >= HEARTBEAT || goal == "not applied" => {
                there.reached(goal)
            }
            Err(WaitError::Stopped(Stopped::Shutdown)) => there.reached("stopped"),
            other => panic!("with {goal}, a wait returns {other:?} after {waited:?}"),
        }
    });
    let script = |cluster: &mut Cluster| {
        let last = Duration::from_nanos(1);
        for by in [HEARTBEAT - last, last] {
            cluster.tick(by);
            // It is the leader thread that times out waiting callers, even on a follower.
            if cluster.has_work(2, "leader") {
                cluster.member(2).run_once("leader");
            }
        }
        cluster.member(2).node.shutdown().expect("it ran");
    };
    cluster.run(script, |_| ());
}

fn handles(cluster: &mut Cluster) {
    let (node, now) = (cluster.member(1).node.clone(), Duration::ZERO);
    let limit = node.max_command_bytes();
    let lengths = [limit - 1, limit, limit + 1, 1];
    let (proposals, refusal) = node.propose_all(lengths.map(|length| vec![b'x'; length]));
    let is_refused = matches!(refusal, Err(ProposeError::TooLarge { .. }));
    assert!(is_refused && proposals.len() == 2, "{refusal:?}");
    let early = proposals
        .into_iter()
        .map(|proposal| proposal.wait_for(now).err());
    let proposals: Option<Vec<_>> = early.collect();
    cluster.settle();
    for (proposal, length) in proposals.expect("no reply yet").into_iter().zip(lengths) {
        let reply = proposal.wait_for(now).expect("it is applied");
        assert_eq!(reply.expect("it succeeds").len(), length, "the reply");
        cluster.world.reached("a reply after a timeout");
    }
    assert_eq!(cluster.world.ran(1, "x"), 0, "a refused command runs");

    let mut call = |request| {
        let call = node.call(request).expect("it leads");
        let call = call.wait_for(now).expect_err("no reply yet");
        cluster.settle();
        call.wait_for(now).expect("it is applied").expect("a reply")
    };
    let patience = HEARTBEAT;
    let SessionReply::Opened { session } = call(SessionRequest::Open { patience }) else {
        panic!("no session is opened");
    };
    let request = SessionRequest::Call {
        session,
        sequence: 1,
        seen: 1,
        command: "once".into(),
    };
    let replies = [call(request.clone()), call(request)];
    assert_eq!(replies, [(); 2].map(|()| SessionReply::Done("once".into())));
    assert_eq!(cluster.world.ran(1, "once"), 1, "the command runs once");
}

fn abandoned(world: &World) {
    let kind = world.choose(["entry", "change", "learner"]);
    let script = move |cluster: &mut Cluster| {
        let node = cluster.member(1).node.clone();
        let (seen, next) = (node.leadership(), cluster.world.commit_index() + 1);
        let begin = || -> Pin<Box<dyn Future<Output = ()>>> {
            let node = node.clone();
            Box::pin(async move {
                match kind {
                    "entry" => drop(node.wait_for_applied_async(next).await),
                    "change" => drop(node.wait_for_change_async(seen).await),
                    _ => drop(node.change_members_async(&Change::Promote(NodeId(3))).await),
                }
            })
        };
        let poll = |future: Pin<&mut dyn Future<Output = ()>>| {
            future.poll(&mut Context::from_waker(Waker::noop()))
        };
        let mut kept = begin();
        for _ in 0..200 {
            assert!(poll(kept.as_mut()).is_pending(), "a wait ends too early");
            assert!(poll(pin!(begin())).is_pending(), "a wait ends too early");
            let monitor = node.internals().monitor();
            let outside = &mut Outside::claim("operator");
            let stored = monitor.enter(outside, "count the watches", |state| state.watch_count());
            assert!(stored <= 64, "the node stores {stored} waits for one task");
        }
        node.shutdown().expect("it ran");
        assert_eq!(poll(kept.as_mut()), Poll::Ready(()), "a task is lost");
        cluster.world.reached(kind);
    };
    let mut cluster = Cluster::led(world, 2);
    cluster.add_learner();
    cluster.run(script, |_| ());
}
