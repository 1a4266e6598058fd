//! Generates scenarios for three peers by combining starting states with pairs of actions. These
//! scenarios assert nothing themselves: `record.rs` and the final requests of `Cluster` judge them.

use std::fmt;

use self::Action::{Campaign, Request};
use super::cluster::Cluster;
use super::record::Vote;
use super::scenarios::{MUST_END, Scenario};

const BOTH_MUST_END: &str = "Two campaigns of one peer overlap here, and both must end.\n\
    Use `notify_all`, because `notify_one` can wake the wrong campaign. If the newer campaign\n\
    makes the older one's replies stale, it must wake the older one, which must then give up.";

#[derive(Clone, Copy)]
enum Action {
    /// A candidate, and the voters that its requests reach.
    Campaign(usize, &'static [usize]),
    /// A request that the test injects.
    Request(Vote),
}

/// All generated scenarios. The cheap ones come first, except that overlapping campaigns come last:
/// many mistakes make these deadlock, which says less than a miscounted vote in another scenario.
pub fn generated() -> Vec<Scenario> {
    let mut scenarios = [new_terms(), pairs(), late_replies(), two_campaigns()].concat();
    scenarios.sort_by_key(|scenario| scenario.if_stuck == BOTH_MUST_END);
    scenarios
}

/// Starts new terms after peer 0 has voted, lost or won. Doing this after every race instead would
/// push some correct rewrites over the budget.
fn new_terms() -> Vec<Scenario> {
    let starts = [request(0, 1, 2), Campaign(0, &[]), Campaign(0, &[1])];
    Vec::from(starts.map(|start| {
        let description = format!("{start}; then new terms begin");
        Scenario::new(&description, 3, MUST_END, move |cluster| {
            start.run(cluster);
            cluster.ask_in_new_terms();
        })
    }))
}

/// Races each pair of actions that have a peer in common, from each starting state.
fn pairs() -> Vec<Scenario> {
    let mut actions = Vec::new();
    for term in 1..=3 {
        actions.extend([
            request(0, term, 1),
            request(0, term, 2),
            request(1, term, 2),
        ]);
    }
    actions.extend([Campaign(0, &[]), Campaign(1, &[]), Campaign(0, &[1])]);

    let starts = [
        // Peer 0 has voted, lost or won in term 1.
        request(0, 1, 2),
        Campaign(0, &[]),
        Campaign(0, &[2]),
        // Peer 1 is one, two or three terms ahead of peer 0.
        request(1, 1, 2),
        request(1, 2, 2),
        request(1, 3, 0),
    ];

    let mut scenarios = Vec::new();
    for (at, &first) in actions.iter().enumerate() {
        for &second in actions[..at].iter().filter(|it| it.shares_a_peer(first)) {
            let matters =
                |start: &Action| start.shares_a_peer(first) || start.shares_a_peer(second);
            scenarios.push(race(None, first, second));
            for start in starts.into_iter().filter(matters) {
                scenarios.push(race(Some(start), first, second));
            }
        }
    }
    scenarios
}

/// Races two campaigns that both wait for a reply. Each of these searches takes hundreds or
/// thousands of executions, so they have fewer starting states.
fn two_campaigns() -> Vec<Scenario> {
    let first = Campaign(0, &[1]);
    let voter_is_ahead = Some(request(1, 1, 2));
    vec![
        race(None, first, Campaign(1, &[2])),
        race(voter_is_ahead, first, Campaign(1, &[2])),
        race(voter_is_ahead, first, Campaign(1, &[0])),
        // The election timer fires again while the first campaign still waits.
        race(None, first, Campaign(0, &[2])),
    ]
}

/// One vote decides a campaign, so the other reply can arrive during the next campaign. Depending
/// on the starting state, that reply is a vote, a refusal, or a refusal in a newer term.
fn late_replies() -> Vec<Scenario> {
    let starts = [None, Some(request(2, 1, 1)), Some(request(2, 2, 1))];
    Vec::from(starts.map(|start| {
        let mut actions = Vec::from_iter(start);
        actions.extend([Campaign(0, &[1, 2]), Campaign(0, &[1])]);
        let description = Vec::from_iter(actions.iter().map(Action::to_string)).join("; then ");
        Scenario::new(&description, 3, MUST_END, move |cluster| {
            actions.iter().for_each(|action| action.run(cluster));
        })
    }))
}

/// Runs `start`, then `first` and `second` concurrently, and then asks for every vote again.
fn race(start: Option<Action>, first: Action, second: Action) -> Scenario {
    let before = String::from_iter(start.map(|action| format!("{action}; then ")));
    let description = format!("{before}{first}; meanwhile {second}");
    let if_stuck = match (first, second) {
        (Campaign(one, _), Campaign(other, _)) if one == other => BOTH_MUST_END,
        _ => MUST_END,
    };
    Scenario::new(&description, 3, if_stuck, move |cluster| {
        if let Some(action) = start {
            action.run(cluster);
        }
        cluster.race(|it| first.run(it), move |it| second.run(it));
        cluster.ask_for_every_vote_again();
    })
}

fn request(voter: usize, term: u64, candidate: usize) -> Action {
    Request(Vote {
        voter,
        term,
        candidate,
    })
}

impl Action {
    fn run(self, cluster: &Cluster) {
        match self {
            Campaign(candidate, voters) => _ = cluster.campaign(candidate, voters),
            Request(vote) => _ = cluster.inject(vote),
        }
    }

    fn shares_a_peer(self, other: Action) -> bool {
        (0..3).any(|peer| self.involves(peer) && other.involves(peer))
    }

    /// True if the action takes this peer's lock.
    fn involves(self, peer: usize) -> bool {
        match self {
            Campaign(candidate, voters) => peer == candidate || voters.contains(&peer),
            Request(vote) => peer == vote.voter,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Campaign(candidate, []) => write!(f, "peer {candidate} campaigns and reaches nobody"),
            Campaign(candidate, voters) => {
                let voters = Vec::from_iter(voters.iter().map(|voter| format!("peer {voter}")));
                write!(
                    f,
                    "peer {candidate} campaigns and asks {}",
                    voters.join(" and ")
                )
            }
            Request(Vote {
                voter,
                term,
                candidate,
            }) => {
                write!(
                    f,
                    "the test asks peer {voter} to vote for peer {candidate} in term {term}"
                )
            }
        }
    }
}
