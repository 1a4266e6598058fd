//! A follower can serve a read only once it knows that the read index is committed. If no message
//! is lost, the follower learns that without the leader's periodic heartbeat.
//!
//! Server 1 leads, and server 2 reads. No time passes, so no timer repairs a missing message.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use biglock::raft::{Body, LongMessages};
use biglock::{Message, NodeId};
use biglock_doubles::cluster::{Cluster, as_append};
use biglock_doubles::sweep::thin;

const SMALL: usize = 10;
/// The transport would send a command of this length in fragments.
const LARGE: usize = 2000;

/// How the leader sends to the reader when the commands are proposed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Replication {
    Streaming,
    /// The window has room for only one message.
    OneAtATime,
    /// The reader has not yet answered the new leader's first message.
    Probing,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    replication: Replication,
    /// The lengths of the commands.
    commands: &'static [usize],
    /// Whether the reader's writes finish only at `Step::FinishWrites`.
    has_slow_disk: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
enum Step {
    Propose,
    Read,
    FinishWrites,
    ToReader,
    FromReader,
    /// A heartbeat overtakes the large messages that were sent to the reader before it.
    Overtake,
    /// Server 3 receives and answers everything that was sent to it.
    ThirdServer,
}

fn start(case: Case) -> Cluster {
    let mut cluster = Cluster::with(3, |settings| {
        settings.max_payload = LARGE / 2;
        if case.replication == Replication::OneAtATime {
            settings.max_in_flight = 1;
        }
    });
    for id in 1..=3 {
        let limits = LongMessages::new(10 * LARGE, 10 * LARGE);
        cluster.with_raft(id, |raft, _| raft.allow_long_messages(limits));
    }
    cluster.time_out(1);
    cluster.deliver_votes(1);
    if case.replication != Replication::Probing {
        cluster.deliver_all();
    }
    cluster.stuck = case.has_slow_disk.then_some(2);
    cluster
}

/// The position on the wire of the heartbeat that can overtake a large message, if there is one.
fn overtaking_heartbeat(cluster: &Cluster) -> Option<usize> {
    let entries = |message: &Message| as_append(message).map(|(_, terms, _)| terms.len());
    let is_heartbeat = |message: &Message| message.to == NodeId(2) && entries(message) == Some(0);
    let first = cluster.between(1, 2).into_iter().next()?;
    let is_large = match &first.body {
        Body::AppendEntries { entries, .. } => entries.iter().any(|entry| entry.size() >= LARGE),
        _ => false,
    };
    let position = cluster.wire.iter().position(is_heartbeat);
    position.filter(|_| is_large)
}

fn count(steps: &[Step], step: Step) -> usize {
    steps.iter().filter(|&&other| other == step).count()
}

fn run(case: Case, steps: &[Step]) -> Cluster {
    let (mut cluster, mut commands) = (start(case), case.commands.iter());
    for step in steps {
        match step {
            Step::Propose => _ = cluster.propose(1, &vec![7; *commands.next().unwrap()]),
            Step::Read => _ = cluster.read(2),
            Step::FinishWrites => cluster.release(2),
            Step::ToReader => cluster.deliver(1, 2),
            Step::FromReader => cluster.deliver(2, 1),
            Step::Overtake => {
                let position = overtaking_heartbeat(&cluster).unwrap();
                let heartbeat = cluster.wire.remove(position);
                cluster.arrive(heartbeat);
            }
            Step::ThirdServer => {
                for (from, to) in [(1, 3), (3, 1)] {
                    for _ in cluster.between(from, to) {
                        cluster.deliver(from, to);
                    }
                }
            }
        }
    }
    cluster
}

fn next_steps(case: Case, steps: &[Step], cluster: &Cluster) -> Vec<Step> {
    let proposals = count(steps, Step::Propose);
    let all = [
        (Step::Propose, proposals < case.commands.len()),
        (Step::Read, !steps.contains(&Step::Read)),
        (Step::FinishWrites, cluster.stuck.is_some()),
        (Step::ToReader, !cluster.between(1, 2).is_empty()),
        (Step::FromReader, !cluster.between(2, 1).is_empty()),
        (Step::Overtake, overtaking_heartbeat(cluster).is_some()),
        (Step::ThirdServer, !cluster.between(1, 3).is_empty()),
    ];
    let possible = all.into_iter().filter(|(_, is_possible)| *is_possible);
    possible.map(|(step, _)| step).collect()
}

fn fingerprint(steps: &[Step], cluster: &Cluster) -> u64 {
    let mut hasher = DefaultHasher::new();
    let rafts = [1, 2, 3].map(|id| cluster.raft(id));
    let links = [(1, 2), (2, 1), (1, 3)].map(|(from, to)| cluster.between(from, to));
    (rafts, links, cluster.stuck, count(steps, Step::Read)).hash(&mut hasher);
    hasher.finish()
}

/// Checks that the reader can serve its read after every order of the steps.
fn search(case: Case) -> Result<(), String> {
    let (mut open, mut seen) = (vec![Vec::new()], BTreeSet::new());
    while let Some(steps) = open.pop() {
        let mut cluster = run(case, &steps);
        if !seen.insert(fingerprint(&steps, &cluster)) {
            continue;
        }
        assert!(steps.len() < 100, "the messages never end: {case:?}");
        let next = next_steps(case, &steps, &cluster);
        if next.is_empty() {
            let index = cluster.served(2).first().and_then(|answer| answer.index);
            if index.is_none_or(|index| cluster.commit(2) < index) {
                return Err(format!("{case:?}: {steps:?}"));
            }
        }
        open.extend(next.iter().map(|&step| [&steps[..], &[step]].concat()));
    }
    Ok(())
}

#[test]
fn no_order_of_messages_makes_a_read_wait_for_the_next_heartbeat() {
    use Replication::{OneAtATime, Probing, Streaming};
    let mut cases = Vec::new();
    for replication in [Streaming, OneAtATime, Probing] {
        for commands in [
            &[][..],
            &[SMALL],
            &[LARGE],
            &[SMALL, LARGE],
            &[LARGE, SMALL],
        ] {
            for has_slow_disk in [false, true] {
                cases.push(Case {
                    replication,
                    commands,
                    has_slow_disk,
                });
            }
        }
    }
    let failures = thin(cases, 7).filter_map(|case| search(case).err());
    let failures = Vec::from_iter(failures).join("\n");
    assert!(failures.is_empty(), "the read still waits in\n{failures}");
}

#[test]
fn the_commit_index_follows_a_large_message_that_was_in_flight_during_the_read() {
    use Step::{FromReader, Propose, Read, ThirdServer};
    let case = Case {
        replication: Replication::Streaming,
        commands: &[LARGE],
        has_slow_disk: false,
    };
    // The leader commits the command and answers the read without any reply from the reader.
    let mut cluster = run(case, &[Propose, ThirdServer, Read, FromReader, ThirdServer]);
    let index = cluster.end(1);
    for _ in cluster.between(1, 2) {
        cluster.deliver(1, 2);
    }
    assert_eq!(cluster.served(2)[0].index, Some(index));
    assert_eq!((cluster.end(2), cluster.commit(2)), (index, index - 1));

    let before = cluster.sent.len();
    cluster.deliver_all();
    assert_eq!(cluster.commit(2), index);
    // One heartbeat, and its reply.
    assert_eq!(cluster.sent.len() - before, 2);
}
