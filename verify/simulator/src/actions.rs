//! Records what a test does to the cluster, such as crashing a node, for the
//! [diagram](super::diagram) that is printed if the test fails.

use std::collections::BTreeSet;

use biglock::NodeId;

use super::{LinkFaults, Network, Sim};

/// The network's faults as last recorded. Comparing them with the network shows what the test has
/// changed since then.
#[derive(Debug)]
pub(super) struct Known {
    cut: BTreeSet<(NodeId, NodeId)>,
    weather: LinkFaults,
}

impl Known {
    pub(super) fn of(network: &Network) -> Known {
        Known {
            cut: network.cut.clone(),
            weather: network.weather.clone(),
        }
    }
}

impl Sim {
    /// Records an action of the test. If the test fails, its diagram shows the most recent actions
    /// along with the servers' events.
    pub fn act(&mut self, what: String) {
        // Any network changes that are not recorded yet happened before this action.
        self.record_network();
        self.context.recording.act(self.context.now, what);
    }

    /// Records that the test has cut or repaired links. The diagram shows `what` instead of a
    /// generated description of the links.
    pub fn act_on_network(&mut self, what: String) {
        self.known.cut.clone_from(&self.context.network.cut);
        self.act(what);
    }

    /// Records that a server goes down, if it is up.
    pub(super) fn act_down(&mut self, id: NodeId, how: &str) {
        if self.is_up(id) {
            self.act(format!("{} {how}", self.title(id)));
            self.context.recording.is_down(id);
        }
    }

    /// Names a server for the diagram: "leader 2" if it is a leader, otherwise "server 2".
    pub fn title(&self, id: NodeId) -> String {
        let role = if self.leads(id) { "leader" } else { "server" };
        format!("{role} {}", id.0)
    }

    /// Records any changes that the test has made to the network since the last call.
    pub(super) fn record_network(&mut self) {
        let (network, now) = (&self.context.network, self.context.now);
        let mut changes = Vec::new();
        if network.cut != self.known.cut {
            let ids: Vec<NodeId> = self.machines.keys().copied().collect();
            changes.push(links(&ids, &network.cut));
        }
        if network.weather != self.known.weather {
            changes.push(weather(&network.weather).into());
        }
        if !changes.is_empty() {
            self.known = Known::of(network);
            for what in changes {
                self.context.recording.act(now, what);
            }
        }
    }
}

fn weather(weather: &LinkFaults) -> &'static str {
    let loses = weather.lost_requests > 0.0 || weather.lost_replies > 0.0;
    match (loses, weather.late_replies > 0.0 || weather.reorders) {
        _ if *weather == LinkFaults::fair() => "the network is reliable",
        (true, true) => "the network loses, delays and reorders messages",
        (true, false) => "the network loses messages",
        (false, true) => "the network delays and reorders messages",
        (false, false) if weather.repeated > 0.0 => "the network repeats messages",
        (false, false) => "the network has other delays",
    }
}

/// The maximum number of cut links that a description lists individually.
const LISTED: usize = 6;

/// Describes which servers can reach each other.
fn links(ids: &[NodeId], cut: &BTreeSet<(NodeId, NodeId)>) -> String {
    if cut.is_empty() {
        return "all servers are connected".into();
    }
    if let Some(groups) = groups(ids, cut) {
        let names = groups.iter().map(|group| list(group));
        return format!("partition: {}", names.collect::<Vec<_>>().join(" | "));
    }
    let links = cut.iter().take(LISTED);
    let links: Vec<String> = links.map(|(a, b)| format!("{} to {}", a.0, b.0)).collect();
    let more = match cut.len().saturating_sub(LISTED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("links cut: {}{more}", links.join(", "))
}

fn list(ids: &[NodeId]) -> String {
    let ids: Vec<String> = ids.iter().map(|id| id.0.to_string()).collect();
    ids.join(", ")
}

/// If the cut links form a clean partition, returns its groups: each group is fully connected, and
/// all links between groups are cut. Otherwise returns `None`.
fn groups(ids: &[NodeId], cut: &BTreeSet<(NodeId, NodeId)>) -> Option<Vec<Vec<NodeId>>> {
    let mut groups: Vec<Vec<NodeId>> = Vec::new();
    for &id in ids {
        let found = groups
            .iter_mut()
            .find(|group| !cut.contains(&(group[0], id)));
        match found {
            Some(group) => group.push(id),
            None => groups.push(vec![id]),
        }
    }
    let group = |id| groups.iter().position(|group| group.contains(&id));
    let fits = |&a: &NodeId| {
        let mut others = ids.iter().filter(|&&b| b != a);
        others.all(|&b| cut.contains(&(a, b)) == (group(a) != group(b)))
    };
    ids.iter().all(fits).then_some(groups)
}
