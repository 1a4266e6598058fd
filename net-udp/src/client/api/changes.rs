//! The client's methods for membership changes.

use std::net::SocketAddr;
use std::time::Duration;

use biglock::raft::{BadChange, Change};
use biglock::{NodeId, Time};

use super::admin::{Admin, MemberList};
use super::handle::Client;
use crate::client::error::ClientError;
use crate::client::exchange::search::Target;
use crate::client::status_query::find_node;
use crate::codec::{AnyAsk, Outcome, Refused};
use crate::peers::NodeAddress;
use crate::round_trip::{LONGEST, SHORTEST};

/// The longest pause between two attempts to promote a learner.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

impl Client {
    /// Makes a single-node membership change, and returns when it is committed.
    ///
    /// A change that is already in effect counts as success, because the first attempt may have
    /// made the change and a retry then been refused. To detect this, the client checks the list of
    /// [members](Client::members) after a refusal.
    ///
    /// The network can deliver a request late or twice. With [keys](crate::Keys), it has no effect
    /// once this call has returned `Ok` or [`ClientError::Refused`]. Without keys, a new or
    /// restarted leader may run the change again.
    ///
    /// [`Change::Promote`] waits for the learner to catch up, for up to half of the
    /// [timeout](crate::ClientConfig::timeout). A change that would make the cluster unavailable is
    /// refused; see [`Refused::can_be_forced`].
    ///
    /// # Errors
    /// If the change is invalid or refused, or there is no answer in time.
    pub fn change_members(&self, change: Change) -> Result<(), ClientError> {
        let mut admin = self.admin()?;
        let (begun, until) = (admin.now(), admin.until());
        let max_wait = until.since(begun) / 2;
        loop {
            let result = admin.change(change.clone(), AnyAsk::Change, until);
            let waited = admin.now().since(begun);
            match result {
                Err(ClientError::Refused(Refused::CatchingUp { .. } | Refused::Silent))
                    if waited < max_wait => {}
                result => return result.map_err(|why| admin.add_doubt(why)),
            }
            let pause = (waited / 4).clamp(SHORTEST, LONGEST_PAUSE);
            admin.pause(pause.min(max_wait - waited));
        }
    }

    /// Changes a member's address. The member keeps its node ID, role and data. A node that
    /// misses the change must be restarted with the new address among its peers.
    ///
    /// If the cluster needs this member for a majority, as it does with two voters, call this while
    /// the member is still running at its old address.
    ///
    /// # Errors
    /// See [`change_members`](Client::change_members).
    pub fn move_member(&self, id: u64, address: impl Into<String>) -> Result<(), ClientError> {
        let (id, mut address) = (NodeId(id), address.into());
        let name = check_address(&mut address)?;
        let ask = AnyAsk::Move {
            id,
            address: address.clone(),
        };
        let is_moved = |members: &MemberList| listens_on(id, &address, members);
        let mut admin = self.admin()?;
        match admin.request_change(ask, admin.until(), is_moved) {
            // The member already has this host name, which counts as success. `is_moved` cannot
            // detect that, because the member list contains only IP addresses.
            Err(ClientError::Refused(Refused::Change(BadChange::SameAddress(_))))
                if name.is_some() =>
            {
                Ok(())
            }
            result => result.map_err(|why| admin.add_doubt(why)),
        }
    }

    /// Like [`change_members`](Client::change_members), even if the change may make the cluster
    /// unavailable. If that happens, the call returns an error, but the change may still take
    /// effect later.
    ///
    /// # Errors
    /// If the change is invalid, or there is no answer in time.
    pub fn force_change_members(&self, change: Change) -> Result<(), ClientError> {
        let mut admin = self.admin()?;
        let result = admin.change(change, AnyAsk::ForceChange, admin.until());
        result.map_err(|why| admin.add_doubt(why))
    }
}

impl Admin<'_> {
    fn change(
        &mut self,
        mut change: Change,
        ask: fn(Change) -> AnyAsk,
        until: Time,
    ) -> Result<(), ClientError> {
        let name = match &mut change {
            Change::AddLearner { address, .. } => check_address(address)?,
            _ => None,
        };
        let ask = ask(change.clone());
        let result = self.request_change(ask, until, |members| is_in_effect(&change, members));
        if let Err(ClientError::Refused(Refused::Change(BadChange::AlreadyAMember(id)))) = result
            && let Some(name) = name
            && self.has_name(id, &name, until)
        {
            return Ok(());
        }
        result
    }

    /// Sends a membership change to the leader. A refusal counts as success if the member list
    /// satisfies `is_in_effect`, because an earlier attempt may already have made the change.
    fn request_change(
        &mut self,
        ask: AnyAsk,
        until: Time,
        is_in_effect: impl Fn(&MemberList) -> bool,
    ) -> Result<(), ClientError> {
        let mut outcome = self.request(ask.clone(), Target::Leader, until)?;
        if let Outcome::Refused(why) = &outcome {
            let listed = self.list(until);
            let (members, _) = listed.map_err(|why| why.having_sent(true))?;
            if is_in_effect(&members) {
                // The list may show a change that is not committed. A leader calls a change invalid
                // only if its members are committed, so ask again after any other refusal.
                if !matches!(why, Refused::Change(_)) {
                    outcome = self.request(ask, Target::Leader, until)?;
                }
                if matches!(outcome, Outcome::Refused(Refused::Change(_))) {
                    return Ok(());
                }
            }
        }
        match outcome {
            Outcome::Changed => Ok(()),
            other => Err(ClientError::of(other)),
        }
    }

    /// Whether the host name `name` refers to member `id`. First compares the resolved addresses
    /// with the member list. If none matches, asks the node at `name` for its ID, because this
    /// machine may resolve the name differently from the cluster.
    fn has_name(&mut self, id: NodeId, name: &NodeAddress, until: Time) -> bool {
        let members = self.list(until).unwrap_or_default().0;
        let left = || until.since(self.now());
        let found = name.resolve_within(left()).unwrap_or_default();
        if found.iter().any(|ip| is_listed_at(id, *ip, &members)) {
            return true;
        }
        let (config, wait) = (self.config(), left().min(LONGEST));
        find_node(name, config.cluster, wait, config.keys.as_ref()).is_ok_and(|(_, report)| {
            let status = report.status;
            status.id == id && (status.members.contains(&id) || status.learners.contains(&id))
        })
    }
}

/// Rewrites `address` in its canonical form. Returns the parsed address only if it is a host name.
///
/// Rejects an address that no node could send to. An empty address is allowed, since the nodes may
/// have the address configured.
fn check_address(address: &mut String) -> Result<Option<NodeAddress>, Refused> {
    if address.is_empty() {
        return Ok(None);
    }
    let parsed = NodeAddress::parse_reachable(address).map_err(|why| why.to_string());
    let parsed = parsed.map_err(|why| Refused::Address { why })?;
    *address = parsed.to_string();
    Ok(parsed.ip().is_none().then_some(parsed))
}

/// Whether the change is already in effect.
fn is_in_effect(change: &Change, members: &MemberList) -> bool {
    let votes = |id| members.get(id).map(|member| member.voter);
    match change {
        // An existing member satisfies the request only if it has the requested address. A
        // different or unknown address does not count.
        Change::AddLearner { id, address } => listens_on(*id, address, members),
        Change::Promote(id) => votes(id) == Some(true),
        Change::Demote(id) => votes(id) == Some(false),
        Change::Remove(id) => votes(id).is_none(),
    }
}

/// Whether the member list has node `id` at `address`. Always false for a host name.
fn listens_on(id: NodeId, address: &str, members: &MemberList) -> bool {
    let asked = address.parse();
    asked.is_ok_and(|asked| is_listed_at(id, asked, members))
}

/// Whether the member list has node `id` at `at`. Ignores the IPv6 scope ID, which the list lacks.
fn is_listed_at(id: NodeId, at: SocketAddr, members: &MemberList) -> bool {
    let there = members.get(&id).and_then(|member| member.address);
    there.is_some_and(|there| (there.ip().to_canonical(), there.port()) == (at.ip(), at.port()))
}
