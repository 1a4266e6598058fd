//! The largest value of each numeric setting and timeout, which users pass to mean "no limit".

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use biglock::raft::{Body, LongMessages, VoteResult};
use biglock::{
    Change, Config, LocalNetwork, MemoryStorage, Message, NoLeader, Node, NodeId, Outside,
    SessionRequest, Stopped,
};
use biglock_doubles::watchdog::start_node;
use biglock_doubles::{HookedTransport, data_dir};

use crate::harness::{Keeper, Wire, add_learner, append, begin, config, deliver, tick};

const FOREVER: Duration = Duration::MAX;
const HOUR_MS: u64 = 3_600_000;

struct Settings {
    config: Config,
    max_payload: usize,
    long_messages: Option<LongMessages>,
}

/// Raises one setting as far as `Config::validate` allows, along with those that limit it.
type Raise = fn(&mut Settings);

fn raise_timeouts(Settings { config, .. }: &mut Settings) {
    (config.election_timeout_min, config.election_timeout_max) = (FOREVER, FOREVER);
}

const SETTINGS: [(&str, Raise); 12] = [
    ("election_timeout_max", |it| {
        it.config.election_timeout_max = FOREVER
    }),
    ("election_timeout_min", raise_timeouts),
    ("heartbeat_interval", |it| {
        raise_timeouts(it);
        it.config.heartbeat_interval = FOREVER / 2;
    }),
    ("lease", |it| {
        raise_timeouts(it);
        it.config.lease = Some(FOREVER / 10 * 9);
    }),
    ("max_inflight_messages", |it| {
        it.config.max_inflight_messages = usize::MAX
    }),
    ("max_unapplied_bytes", |it| {
        it.config.max_unapplied_bytes = usize::MAX
    }),
    ("max_pending_reads", |it| {
        it.config.max_pending_reads = usize::MAX
    }),
    ("seed", |it| it.config.seed = Some(u64::MAX)),
    ("max_payload", |it| it.max_payload = usize::MAX),
    ("long_messages", |it| {
        it.long_messages = Some(LongMessages::new(usize::MAX, usize::MAX))
    }),
    ("snapshot_after_bytes", |it| {
        it.config.snapshot_after_bytes = usize::MAX
    }),
    ("trailing_entries", |it| {
        it.config.trailing_entries = u64::MAX
    }),
];

/// Nodes 1 and 3 keep ordinary settings, because an endless timeout starts no election. Node 1
/// transfers the leadership to node 2, which commits commands and brings a new member up to date.
fn run(raised: &[(&str, Raise)], is_on_disk: bool) {
    let names = Vec::from_iter(raised.iter().map(|(name, _)| *name));
    println!("{names:?}, on disk: {is_on_disk}");
    let (network, dir) = (LocalNetwork::new(), tempfile::tempdir().unwrap());
    let has_sent_snapshot = Arc::new(AtomicBool::new(false));
    let start = |mut config: Config| {
        let id = config.id.0;
        config.clock = biglock::Clock::manual();
        config.election_timeout_min = Duration::from_millis(HOUR_MS / 2);
        config.election_timeout_max = Duration::from_millis(HOUR_MS);
        (config.trailing_entries, config.snapshot_after_bytes) = (0, 1000);
        let mut settings = Settings {
            config,
            max_payload: 1024,
            long_messages: None,
        };
        if id != 1 && id != 3 {
            raised.iter().for_each(|(_, raise)| raise(&mut settings));
        }
        let has_sent_snapshot = has_sent_snapshot.clone();
        let transport = HookedTransport::new(network.transport(id))
            .on_send(move |inner, outside, messages| {
                let is_chunk =
                    |it: &Message| matches!(it.body.inner(), Body::InstallSnapshot { .. });
                has_sent_snapshot.fetch_or(id == 2 && messages.iter().any(is_chunk), SeqCst);
                inner.send(outside, messages);
            })
            .with_max_payload(settings.max_payload)
            .with_long_messages(settings.long_messages);
        let (keeper, kept) = Keeper::new();
        let node = if is_on_disk {
            let storage = data_dir::open(&dir.path().join(id.to_string()), id);
            // A first election needs every vote, and a node with an endless lease never gives one.
            let storage = biglock_doubles::HookedStorage::new(storage).volatile(true);
            start_node(settings.config, storage, transport, keeper)
        } else {
            start_node(settings.config, MemoryStorage::new(), transport, keeper)
        };
        (Arc::new(node.unwrap()), kept)
    };
    let [first, second, third] = [1, 2, 3].map(|id| start(config(id, 3)).0);
    let (new, kept) = start(Config::joining(u64::MAX));
    let nodes = [first, second, third, new];
    let (shared, mut now) = (nodes.clone(), 0);
    let has_heartbeats = !names.contains(&"heartbeat_interval");
    begin("the calls", move || make_calls(&shared, has_heartbeats)).result_while(|| {
        now += 30;
        for (node, ahead) in nodes.iter().zip([HOUR_MS, 0, 0, 0]) {
            tick(node, ahead + now);
        }
    });
    assert_eq!(kept.all().len(), 10);
    let keeps_log = names.contains(if is_on_disk {
        &"snapshot_after_bytes"
    } else {
        &"trailing_entries"
    });
    assert!(has_sent_snapshot.load(SeqCst) || keeps_log);
    // A leader would wait for a successor, on a clock that no longer advances.
    for node in nodes {
        node.internals()
            .stop(&mut Outside::caller(), Stopped::Shutdown);
        node.shutdown().unwrap();
    }
}

fn make_calls([first, second, _, new]: &[Arc<Node>; 4], has_heartbeats: bool) {
    let seen = second.wait_for_leader(FOREVER).unwrap();
    first.read_barrier().unwrap();
    first.transfer_leadership(2).unwrap();
    second.wait_for_change(seen, Some(FOREVER)).unwrap();
    let open = second.call(SessionRequest::Open { patience: FOREVER });
    open.unwrap().wait_for(FOREVER).unwrap().unwrap();
    for _ in 0..10 {
        let proposal = second.propose(vec![7; 500]).unwrap();
        proposal.wait_for(FOREVER).unwrap().unwrap();
        // After only one snapshot, the log on disk could still serve the new member.
        second.snapshot().unwrap();
    }
    second.read_barrier().unwrap();
    let last = second.snapshot().unwrap();
    second.change_members(&add_learner(u64::MAX)).unwrap();
    new.wait_for_applied(last.index, FOREVER).unwrap();
    // These changes wait for replies to the next heartbeat.
    if has_heartbeats {
        second
            .change_members(&Change::Promote(NodeId(u64::MAX)))
            .unwrap();
        second.change_members(&Change::Remove(NodeId(1))).unwrap();
    }
}

#[test]
fn each_setting_works_at_its_largest_value() {
    for setting in SETTINGS {
        run(&[setting], false);
        run(&[setting], true);
    }
}

#[test]
fn all_settings_work_at_their_largest_values_together() {
    // The last two settings keep the whole log, so that no snapshot is sent.
    for settings in [&SETTINGS[..], &SETTINGS[..SETTINGS.len() - 2]] {
        run(settings, false);
        run(settings, true);
    }
}

#[test]
fn a_node_with_the_largest_timeout_learns_of_its_removal() {
    let (mut config, (wire, _sent)) = (config(1, 3), Wire::new());
    config.election_timeout_max = FOREVER;
    let node = start_node(config, MemoryStorage::new(), wire.clone(), ()).unwrap();
    deliver(&wire.inbox(), 2, 1, append(0, 0, &[1], 0));
    deliver(&wire.inbox(), 2, 1, Body::TimeoutNow);
    tick(&node, 1);
    for from in [2, 3] {
        let answer = VoteResult::Removed { since: 9 };
        deliver(&wire.inbox(), from, 2, Body::VoteReply { answer });
    }
    tick(&node, 2);
    assert_eq!(node.status().no_leader, Some(NoLeader::Removed));
    node.shutdown().unwrap();
}
