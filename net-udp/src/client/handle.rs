//! The methods of a client, and the session in which each command runs exactly once.

use std::collections::BTreeMap;
use std::fmt;

use biglock::{NodeId, Position, SessionReply, SessionRequest, Time};
use bytes::Bytes;

use super::config::ClientConfig;
use super::error::ClientError;
use super::pool;
use super::requester::Requester;
use super::search::Target;
use super::system::ClientSystem;
use crate::codec::{AnyAsk, MemberInfo, Outcome, Refused};

/// The members of a cluster.
pub(super) type MemberList = BTreeMap<NodeId, MemberInfo>;

/// A client of a cluster. It finds the leader, repeats lost requests, and has **each command run
/// exactly once** even if it was sent several times (section 8 of the paper; dissertation, chapter
/// 6; lecture 2).
///
/// Every request has a number (the XID of lecture 2), which distinguishes its reply from late and
/// duplicated replies to other requests. Every command also has a sequence number in the client's
/// *session*, which is part of the replicated state. If a command arrives again, at this leader or
/// the next, before or after a restart, it does not run again: the node returns the stored reply.
/// With each command, the client sends the number up to which it has received the replies, so that
/// the servers can discard those.
///
/// During its calls, the client learns the current members: every second, and whenever another node
/// serves it. So it continues when all configured nodes have been replaced. An idle client sends
/// nothing, and relies on a host name or on a node that it knew before.
///
/// The client belongs to the first cluster that shows a leader, and others refuse its requests. It
/// moves only to one at a configured address, after its own has shown no leader for half a second.
/// Its session then [expires](ClientError::SessionExpired). Nodes before release 0.3.3 refuse no
/// client, and a cluster in a `MemoryStorage` has no identity that binds one.
///
/// The first [`call`](Client::call) opens the session. The client is not shared: it has one call at
/// a time, so create one client per thread. Dropping the client sends one datagram that closes the
/// session. If that is lost, the session expires.
///
/// ```no_run
/// use biglock::NodeId;
/// use biglock_udp::{ClientConfig, KvClient};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let servers = [(NodeId(1), "10.0.0.1:4000".parse()?), (NodeId(2), "10.0.0.2:4000".parse()?)];
/// let mut client = KvClient::connect(ClientConfig::new(7, servers))?;
/// client.append("log", "one line\n")?; // exactly once
/// println!("{:?}", client.get("log")?); // linearizable
/// # Ok(())
/// # }
/// ```
pub struct Client {
    pub(super) requester: Requester,
    session: Option<Session>,
}

struct Session {
    id: u64,
    /// The sequence number of the next command.
    next: u64,
    /// The session does not expire before this time, which is the start of the latest answered
    /// request plus `patience`: the log's time does not run faster than the clocks of the leaders.
    /// It is measured by this machine's clock. If that stops while the machine is suspended, the
    /// session may have expired.
    lives_until: Time,
}

impl Client {
    /// Creates a client with its own socket. Sends nothing.
    ///
    /// # Errors
    /// If the configuration is invalid, or the system provides no socket.
    pub fn connect(config: ClientConfig) -> Result<Client, ClientError> {
        config.validate().map_err(ClientError::Config)?;
        let system = ClientSystem::open(&config).map_err(ClientError::Socket)?;
        Ok(Client::over(config, system))
    }

    /// A client with a valid configuration in these surroundings. Models pass fakes.
    #[doc(hidden)]
    pub fn over(config: ClientConfig, system: ClientSystem) -> Client {
        Client {
            requester: Requester::new(config, system),
            session: None,
        }
    }

    /// Runs a command exactly once, and returns the reply of the state machine. Repeats the request
    /// until there is a reply.
    ///
    /// If the session might expire within the [timeout](ClientConfig::timeout), because the client
    /// was idle, it is closed first and replaced by a new one. A session can still expire during a
    /// call: if the cluster ended it early (there were too many sessions, or their replies took too
    /// much memory) or lost its data, or if this machine was suspended. Then it is unknown whether
    /// the command ran before that, even if it was sent only once.
    ///
    /// # Errors
    /// If there is no reply in time, the session expired, or the command is too long.
    /// [`ClientError::may_have_run`] shows whether the command may have run. If so, it may also
    /// still run, until the next call of this client returns an answer.
    pub fn call(&mut self, command: impl Into<Bytes>) -> Result<Bytes, ClientError> {
        let until = self.until();
        let number = self.next_number(until);
        let (session, sequence) = number.map_err(|why| why.having_sent(false))?;
        let lives_until = self.lives_until();
        let ask = AnyAsk::Session(SessionRequest::Call {
            session,
            sequence,
            // There is one call at a time, so all earlier commands have been answered or abandoned.
            seen: sequence,
            command: command.into(),
        });
        match self.request(ask, Target::Leader, until)? {
            Outcome::Session(SessionReply::Done(reply)) => {
                if let Some(session) = &mut self.session {
                    session.lives_until = lives_until;
                }
                Ok(reply)
            }
            // Another copy of the request may have run while the session was still open.
            Outcome::Session(SessionReply::Expired) => {
                self.session = None;
                Err(ClientError::SessionExpired)
            }
            other => Err(ClientError::of(other)),
        }
    }

    /// Returns a session that lives until `until`, and the next sequence number in it. Opens a new
    /// session if necessary.
    fn next_number(&mut self, until: Time) -> Result<(u64, u64), ClientError> {
        if let Some(session) = &self.session
            && session.lives_until < until
        {
            self.close(session.id, until)?;
            self.session = None;
        }
        let session = match &mut self.session {
            Some(session) => session,
            None => {
                let lives_until = self.lives_until();
                let id = self.open(until)?;
                self.session.insert(Session {
                    id,
                    next: 1,
                    lives_until,
                })
            }
        };
        let sequence = session.next;
        session.next += 1;
        Ok((session.id, sequence))
    }

    /// The time until which a session lives if it is used now.
    fn lives_until(&self) -> Time {
        self.requester.now() + self.requester.config().patience
    }

    /// Opens a session. If the reply is lost, the next attempt opens another session, and the first
    /// one expires.
    fn open(&mut self, until: Time) -> Result<u64, ClientError> {
        let patience = self.requester.config().patience;
        let open = AnyAsk::Session(SessionRequest::Open { patience });
        match self.request(open, Target::Leader, until)? {
            Outcome::Session(SessionReply::Opened { session }) => Ok(session),
            other => Err(ClientError::of(other)),
        }
    }

    /// Closes a session, and waits for the answer. An abandoned command of this session cannot run
    /// after that.
    fn close(&mut self, session: u64, until: Time) -> Result<(), ClientError> {
        let close = AnyAsk::Session(SessionRequest::Close { session });
        match self.request(close, Target::Leader, until)? {
            Outcome::Session(SessionReply::Closed | SessionReply::Expired) => Ok(()),
            other => Err(ClientError::of(other)),
        }
    }

    /// Reads from the state of any node. The read is linearizable: it reflects every command that
    /// was answered before this call. It adds nothing to the log. The
    /// [reader](crate::UdpTransport::with_reader) of the node interprets the question.
    ///
    /// # Errors
    /// If there is no answer in time, or the node has no reader, or that panics.
    pub fn read(&mut self, question: impl Into<Bytes>) -> Result<Bytes, ClientError> {
        let until = self.until();
        let ask = AnyAsk::Read(question.into());
        match self.request(ask, Target::Any, until)? {
            Outcome::Value(answer) => Ok(answer),
            Outcome::Refused(Refused::Address { why }) => Err(ClientError::ReaderPanicked(why)),
            other => Err(ClientError::of(other)),
        }
    }

    /// Returns the members of the cluster, and its leader.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub fn members(
        &mut self,
    ) -> Result<(BTreeMap<NodeId, MemberInfo>, Option<NodeId>), ClientError> {
        self.list(self.until())
    }

    pub(super) fn list(
        &mut self,
        until: Time,
    ) -> Result<(MemberList, Option<NodeId>), ClientError> {
        let ask = AnyAsk::Members;
        match self.request(ask, Target::Any, until)? {
            Outcome::Members { members, leader } => Ok((members, leader)),
            other => Err(ClientError::of(other)),
        }
    }

    /// Transfers the leadership, and returns when that node is the leader. If another node becomes
    /// the leader first, the request is sent to that leader.
    ///
    /// # Errors
    /// If the node is not a voter, does not reply, lacks many entries, or does not become the
    /// leader in time.
    pub fn transfer_leadership(&mut self, to: u64) -> Result<(), ClientError> {
        self.transfer(AnyAsk::Transfer(NodeId(to)))
    }

    /// As [`transfer_leadership`](Client::transfer_leadership), also to a node that does not reply
    /// or lacks many entries. It is tried once, because the cluster accepts no commands meanwhile.
    ///
    /// # Errors
    /// If the node is not a voter, or does not become the leader in time.
    pub fn force_transfer_leadership(&mut self, to: u64) -> Result<(), ClientError> {
        self.transfer(AnyAsk::ForceTransfer(NodeId(to)))
    }

    fn transfer(&mut self, ask: AnyAsk) -> Result<(), ClientError> {
        let until = self.until();
        match self.request(ask, Target::Leader, until)? {
            Outcome::Leads(_) => Ok(()),
            other => Err(ClientError::of(other)),
        }
    }

    /// Makes a node take a snapshot of its state and discard the log entries that it covers.
    /// Returns the last of these entries. If the node is not one of the
    /// [servers](ClientConfig::servers), its address is taken from the list of members.
    ///
    /// # Errors
    /// If there is no answer in time, or the node is not a member, or its address is unknown.
    pub fn snapshot(&mut self, node: u64) -> Result<Position, ClientError> {
        let until = self.until();
        let id = NodeId(node);
        let target = Target::Only(id);
        let mut taken = self.request(AnyAsk::Snapshot, target, until);
        if matches!(taken, Err(ClientError::UnknownServer(_))) {
            // The client learns the addresses in the list.
            let (members, _) = self.list(until)?;
            if !members.contains_key(&id) {
                let members = members.into_keys().collect();
                return Err(ClientError::NotAMember { node: id, members });
            }
            taken = self.request(AnyAsk::Snapshot, target, until);
        }
        match taken? {
            Outcome::Snapshot(last) => Ok(last),
            other => Err(ClientError::of(other)),
        }
    }

    /// The deadline of a call that begins now. It is now if a pool must not send the call.
    pub(super) fn until(&self) -> Time {
        self.requester.now() + pool::time_for_call(self.requester.config().timeout)
    }

    /// Makes one request of a call. A pool learns from the result how much time its calls need.
    pub(super) fn request(
        &mut self,
        ask: AnyAsk,
        target: Target,
        until: Time,
    ) -> Result<Outcome, ClientError> {
        let (begun, timeout) = (self.requester.now(), self.requester.config().timeout);
        let result = self.requester.request(ask, target, until);
        let took = self.requester.now().since(begun);
        pool::record_request(&result, timeout, until.since(begun), took);
        result
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("config", self.requester.config())
            .field("session", &self.session.as_ref().map(|session| session.id))
            .finish_non_exhaustive()
    }
}

impl Drop for Client {
    /// Closes the session with a single datagram, without waiting for an answer.
    fn drop(&mut self) {
        if let Some(Session { id: session, .. }) = self.session {
            let close = AnyAsk::Session(SessionRequest::Close { session });
            self.requester.send_once(close);
        }
    }
}
