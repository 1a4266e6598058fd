//! The paper assumes that a server keeps its persistent state, and that all agree on the first
//! configuration. Here a server is started with an empty storage, an old copy, or other members.

use biglock::raft::{
    BadChange, Change, ChangeRefused, Members, Raft, Refusal, Registry, Settings, StorageId,
};
use biglock::{NodeId, Payload, Stored, Time};
use biglock_doubles::cluster::{
    Cluster, HEARTBEAT, MAX, Server, append, protected, settings, stored,
};

use crate::identity::folder;

const NOBODY: [u64; 0] = [];

/// Starts guarded servers, each from its ID, initial members and storage.
fn start(pre_vote: bool, servers: Vec<(u64, &[u64], Stored)>) -> Cluster {
    let server = |(id, members, disk): (u64, &[u64], Stored)| {
        let mut settings = Settings {
            members: Members::voting(members.iter().copied().map(NodeId)),
            ..settings(id, 9)
        };
        protected(&mut settings);
        settings.pre_vote = pre_vote;
        let mut server = Server::new(settings, Time::ZERO, disk);
        server.raft.guard_empty_storage();
        (id, server)
    };
    let servers = servers.into_iter().map(server).collect();
    Cluster::from_parts(Time::ZERO, Vec::new(), servers)
}

/// Runs for many election timeouts without the servers `down`, and returns the leaders.
fn leaders_without(cluster: &mut Cluster, down: &[u64]) -> Vec<u64> {
    cluster.run(HEARTBEAT / 20, cluster.now + MAX * 30, down);
    cluster.leaders()
}

fn empty() -> Stored {
    Stored::default()
}

fn copy(terms: &[u64]) -> Stored {
    let mut copy = stored(terms);
    copy.is_copy = true;
    copy
}

const ALL: &[u64] = &[1, 2, 3];

#[test]
fn the_first_election_needs_every_initial_member_and_later_ones_a_majority() {
    for pre_vote in [true, false] {
        let mut cluster = start(pre_vote, Vec::from([1, 2, 3].map(|id| (id, ALL, empty()))));
        assert_eq!(leaders_without(&mut cluster, &[3]), NOBODY);
        assert_eq!((cluster.term(1), cluster.term(2)), (0, 0));
        let [first] = leaders_without(&mut cluster, &[])[..] else {
            panic!("all initial members elect no leader");
        };
        let leaders = leaders_without(&mut cluster, &[first]);
        assert!(leaders.iter().any(|&id| id != first));
    }
}

#[test]
fn an_initial_member_with_another_list_refuses_and_says_why() {
    let cases: [(&[u64], _); 3] = [
        (&[1, 2, 3, 4], Refusal::OtherMembers),
        (&[2, 3], Refusal::OtherMembers),
        (&[], Refusal::Joining),
    ];
    for (list, why) in cases {
        let servers = vec![(1, ALL, empty()), (2, ALL, empty()), (3, list, empty())];
        let mut cluster = start(true, servers);
        cluster.time_out(1);
        cluster.deliver_all();
        let tally = cluster.raft(1).role().tally().expect("a pre-vote");
        assert_eq!(tally.refused, [(NodeId(3), why)].into());
        cluster.cut.push(4);
        assert_eq!(leaders_without(&mut cluster, &[]), NOBODY);
    }
}

#[test]
fn only_an_initial_member_that_has_voted_reports_its_directory() {
    for (disk, answers) in [(empty(), 0), (Stored::new(stored(&[1]).hard_state), 1)] {
        let mut cluster = start(true, vec![(1, ALL, stored(&[1])), (2, ALL, disk)]);
        let query = biglock::raft::Body::ReadIndex { read: u64::MAX - 1 };
        assert_eq!(cluster.inject(2, 1, 1, query).len(), answers);
    }
}

/// Server 1 has entry 2, which it committed with server 2. Server 3 lags, or has never stored an
/// entry. Then server 2 loses its storage.
#[test]
fn a_server_without_its_data_elects_nobody() {
    let voted = Stored::new(stored(&[1]).hard_state);
    for (members, lagging, pre_vote) in [ALL, &[]]
        .into_iter()
        .flat_map(|members| [stored(&[1]), voted.clone(), empty()].map(|disk| (members, disk)))
        .flat_map(|(members, disk)| [true, false].map(|pre| (members, disk.clone(), pre)))
    {
        let has_voted = lagging != empty();
        let servers = vec![
            (1, ALL, stored(&[1, 1])),
            (2, members, empty()),
            (3, ALL, lagging),
        ];
        let mut cluster = start(pre_vote, servers);
        assert_eq!(leaders_without(&mut cluster, &[1]), NOBODY);
        let leaders = leaders_without(&mut cluster, &[]);
        assert_eq!(leaders.len(), usize::from(has_voted));
        assert!(
            leaders
                .iter()
                .all(|&id| cluster.log(id).starts_with(&[1, 1]))
        );
        if !members.is_empty() {
            assert_eq!((cluster.term(2), cluster.end(2)), (0, 0));
            assert!(cluster.raft(2).witness_of_loss().is_some());
        }
    }
}

#[test]
fn a_sole_initial_member_waits_only_while_it_hears_of_entries() {
    let mut cluster = start(true, vec![(1, &[1], empty())]);
    cluster.cut.push(2);
    for _ in 0..10 {
        cluster.inject(1, 2, 5, append(&[5], &[], 1));
        cluster.run(HEARTBEAT, cluster.now + MAX, &[]);
        assert_eq!(cluster.term(1), 0);
    }
    assert_eq!(leaders_without(&mut cluster, &[]), [1]);
}

#[test]
fn a_copy_counts_only_if_all_agree_until_it_has_caught_up() {
    for (second, third) in [(copy(&[1]), stored(&[1])), (copy(&[1]), copy(&[1]))] {
        let servers = vec![(1, ALL, stored(&[1, 1])), (2, ALL, second), (3, ALL, third)];
        let mut cluster = start(true, servers);
        assert_eq!(leaders_without(&mut cluster, &[1]), NOBODY);
        assert!(cluster.raft(3).copied_voters().contains(&NodeId(2)));
        assert!(cluster.stored(2).is_copy);

        assert_eq!(leaders_without(&mut cluster, &[]), [1]);
        assert!(!cluster.stored(2).is_copy && !cluster.stored(3).is_copy);
        assert!(
            leaders_without(&mut cluster, &[1])
                .iter()
                .any(|&id| id != 1)
        );
    }
}

#[test]
fn a_majority_without_the_copy_needs_no_further_voter() {
    let five: &[u64] = &[1, 2, 3, 4, 5];
    let disk = |id| if id == 4 { copy(&[1]) } else { stored(&[1]) };
    let mut cluster = start(true, Vec::from_iter((1..=5).map(|id| (id, five, disk(id)))));
    assert_eq!(leaders_without(&mut cluster, &[5]).len(), 1);
}

fn force(cluster: &mut Cluster, leader: u64, change: Change) -> Result<(), ChangeRefused> {
    let begun = cluster.with_raft(leader, |raft, at| raft.force_change(at, &change));
    begun.map(drop)
}

fn add(id: u64) -> Change {
    let (id, address) = (NodeId(id), String::new());
    Change::AddLearner { id, address }
}

/// Server 1 leads alone, and server 2 waits to be added.
fn leader_and_joiner() -> Cluster {
    let mut cluster = start(true, vec![(1, &[1], folder(10)), (2, &[], folder(20))]);
    assert_eq!(leaders_without(&mut cluster, &[]), [1]);
    force(&mut cluster, 1, add(2)).unwrap();
    cluster
}

#[test]
fn even_a_forced_promotion_needs_a_registered_learner_with_an_entry() {
    let (mut cluster, promotion) = (leader_and_joiner(), || Change::Promote(NodeId(2)));
    let early = force(&mut cluster, 1, promotion());
    assert_eq!(early, Err(ChangeRefused::NotReached(NodeId(2))));
    leaders_without(&mut cluster, &[2]);
    let why = force(&mut cluster, 1, promotion()).unwrap_err().to_string();
    assert!(why.contains("start it") && !why.contains("force"), "{why}");
    leaders_without(&mut cluster, &[]);
    force(&mut cluster, 1, promotion()).unwrap();
}

#[test]
fn the_id_of_a_removed_member_is_refused_unless_it_never_ran() {
    for has_run in [true, false] {
        let mut cluster = leader_and_joiner();
        leaders_without(&mut cluster, if has_run { &[] } else { &[2] });
        force(&mut cluster, 1, Change::Remove(NodeId(2))).unwrap();
        leaders_without(&mut cluster, &[2]);
        cluster.restart(1);
        cluster.with_raft(1, |raft, _| Raft::guard_empty_storage(raft));
        leaders_without(&mut cluster, &[2]);
        let refusal = force(&mut cluster, 1, add(2)).err();
        assert_eq!(
            refusal,
            has_run.then(|| BadChange::UsedId(NodeId(2)).into())
        );
    }
}

#[test]
fn an_id_that_the_registry_may_have_forgotten_is_refused() {
    let mut cluster = start(true, vec![(1, &[1], folder(10))]);
    leaders_without(&mut cluster, &[]);
    let mut registry = cluster.raft(1).registry().unwrap().clone();
    let removed = (2..=60).map(|id| (NodeId(id), Some(StorageId::REMOVED)));
    registry.folders.extend(removed);
    registry.limit_size();
    let payload = Payload::Registry(registry.into());
    (cluster.with_raft(1, |raft, at| raft.propose(at, payload))).unwrap();
    leaders_without(&mut cluster, &[]);
    for id in 2..=60 {
        let why = force(&mut cluster, 1, add(id)).unwrap_err().to_string();
        let advice = if id < 14 { "above 60" } else { "never used" };
        assert!(why.contains(advice), "{id}: {why}");
    }
    force(&mut cluster, 1, add(61)).unwrap();
}

/// Server 3 fails right after its vote, so the first registry cannot be made while it is a member.
#[test]
fn no_member_comes_or_goes_unrecorded_before_the_first_registry() {
    let initial_members = [1, 2, 3].map(|id| (id, ALL, folder(10 * id)));
    let mut cluster = start(true, initial_members.into());
    while cluster.leaders().is_empty() {
        cluster.run(HEARTBEAT / 20, cluster.now + HEARTBEAT / 20, &[]);
    }
    assert_eq!(cluster.raft(1).registry(), None);
    assert_eq!(leaders_without(&mut cluster, &[3]), [1]);
    let why = force(&mut cluster, 1, add(4)).unwrap_err().to_string();
    assert!(why.contains("node 3 does not reply"), "{why}");
    force(&mut cluster, 1, Change::Remove(NodeId(3))).unwrap();
    leaders_without(&mut cluster, &[3]);
    let used = BadChange::UsedId(NodeId(3)).into();
    assert_eq!(force(&mut cluster, 1, add(3)), Err(used));
    force(&mut cluster, 1, add(4)).unwrap();
}

#[test]
fn a_full_registry_forgets_the_lowest_removed_ids_and_no_member() {
    let folder = |id| {
        Some(if id <= 3 {
            StorageId(id)
        } else {
            StorageId::REMOVED
        })
    };
    let mut registry = Registry {
        cluster: biglock::raft::ClusterId(1),
        folders: (1..=60).map(|id| (NodeId(id), folder(id))).collect(),
    };
    registry.limit_size();
    let ids = registry.folders.keys().map(|id| id.0);
    assert!(ids.eq((1..=3).chain(16..=60)));
}
