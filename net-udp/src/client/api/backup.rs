//! Reads a backup from a node of a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read};
use std::time::Duration;

use biglock::{DiskCondition, NodeId, ReadError, Time};
use bytes::{Buf, Bytes};

use super::admin::Admin;
use super::handle::Client;
use crate::client::error::{ClientError, LastResponse};
use crate::client::exchange::search::Target;
use crate::client::status_query::query_details_with_keys;
use crate::codec::{AnyAsk, BackupReply, MAX_CHUNK, MAX_CONTENT, Outcome};
use crate::random;

/// The initial and minimum chunk size, in bytes. Such a chunk fits in one datagram, so it arrives
/// quickly even on a slow link, and the node is not mistaken for unresponsive.
const MIN_CHUNK: u32 = 1 << 10;

/// Each attempt to get the first chunk from a node may take `timeout / ATTEMPTS_PER_TIMEOUT`.
const ATTEMPTS_PER_TIMEOUT: u32 = 10;

impl Client {
    /// Takes a [backup](biglock::backup) that contains every command acknowledged before this call.
    /// It works for any state machine, and returns once a node has written the snapshot. The client
    /// prefers a follower, to keep the load off the leader's disk and network.
    ///
    /// Writing a large snapshot can take longer than the [timeout](crate::ClientConfig::timeout),
    /// and a node sends only one backup at a time. The client therefore waits up to `max_wait` for
    /// a busy node. It tries the next node if the busy node's disk hangs for a whole timeout.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # fn example(client: &biglock_udp::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let backup = client.backup(Duration::from_secs(3600))?;
    /// biglock::backup::save(backup, "monday.backup")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If there is no answer in time, or the nodes fail.
    pub fn backup(&self, max_wait: Duration) -> Result<RemoteBackup<'_>, ClientError> {
        let mut admin = self.admin()?;
        let (members, leader) = admin.list(admin.until())?;
        let mut nodes = Vec::from_iter(members.into_keys());
        nodes.retain(|id| admin.address(*id).is_some());
        nodes.sort_by_key(|id| Some(*id) == leader);
        let mut backup = RemoteBackup {
            admin,
            node: nodes.first().copied().or(leader).unwrap_or(NodeId(0)),
            number: random::number().map_err(ClientError::Socket)?,
            total: 0,
            received: 0,
            chunk_length: MIN_CHUNK,
            fastest: Duration::MAX,
            unread: Bytes::new(),
        };
        backup.begin(nodes, max_wait)?;
        Ok(backup)
    }
}

/// A backup that a node sends, as a stream of bytes. Pass it to [`biglock::backup::save`] or
/// [`biglock::backup::restore`], which check it.
///
/// It buffers one chunk of at most 4 MiB, and the [timeout](crate::ClientConfig::timeout) applies
/// to each chunk. Errors from [`Read`] wrap a [`ClientError`]. The node aborts the backup if this
/// value is dropped, or is not read for 30 seconds.
pub struct RemoteBackup<'a> {
    admin: Admin<'a>,
    node: NodeId,
    number: u64,
    total: u64,
    received: u64,
    /// The size of the next chunk to request, in bytes. It adapts to the speed of the link.
    chunk_length: u32,
    /// The shortest time taken to fetch a chunk so far, used as an estimate of the round-trip time.
    fastest: Duration,
    unread: Bytes,
}

/// What the client has learned about the nodes from failed attempts to fetch the first chunk.
#[derive(Default)]
struct Attempts {
    /// The latest response of a busy node, unless that node has since failed or fallen silent.
    busy: Option<LastResponse>,
    /// The nodes that were still processing the request, or sending the reply, when their latest
    /// attempt timed out.
    working: BTreeMap<NodeId, LastResponse>,
    /// The error that made the client give up on a node, to report if no other node succeeds.
    failure: Option<ClientError>,
    /// The nodes that have replied "busy", as a node does while it takes the snapshot.
    begun: BTreeSet<NodeId>,
    /// Those of the `begun` nodes that did not respond to their latest attempt.
    vanished: BTreeSet<NodeId>,
}

impl Attempts {
    /// Records whether `node` is busy, according to the `response` to its latest attempt.
    fn track_busy(&mut self, node: NodeId, response: Option<LastResponse>) {
        self.vanished.remove(&node);
        match response {
            Some(LastResponse::Busy(_)) => {
                self.busy = response;
                self.begun.insert(node);
            }
            None | Some(LastResponse::Nothing) => {
                self.busy.take_if(|busy| *busy == LastResponse::Busy(node));
                if response.is_some() && self.begun.contains(&node) {
                    self.vanished.insert(node);
                }
            }
            Some(_) => {}
        }
    }

    /// Records the error with which a node has ended the backup. If failed snapshots stop a
    /// majority, the reads of the other nodes time out, which must not hide the cause.
    fn on_failure(&mut self, error: ClientError) {
        let has_cause = matches!(self.failure, Some(ClientError::Backup { .. }));
        if !has_cause || !is_read_timeout(&error) {
            self.failure = Some(error);
        }
    }

    /// The error to report instead of a timeout of the client, if there is one.
    ///
    /// A node sends its error only in reply to a request. If its process exits before the client's
    /// next retry, the client can only point to that node's log.
    fn into_failure(self) -> Option<ClientError> {
        let failure = self.failure?;
        Some(match self.vanished.first() {
            Some(&node) if is_read_timeout(&failure) => {
                let why = "it stopped answering after the request, and a read on another node \
                           timed out: if it has exited, its log names the cause";
                let why = why.into();
                ClientError::Backup { node, why }
            }
            _ => failure,
        })
    }
}

fn is_read_timeout(error: &ClientError) -> bool {
    matches!(error, ClientError::Backup { why, .. } if *why == ReadError::NoLeader.to_string())
}

/// If `error` is a timeout, returns the last response that the client received before it.
fn heard(error: &ClientError) -> Option<LastResponse> {
    match error {
        ClientError::TimedOut { heard, .. } => Some(*heard),
        _ => None,
    }
}

impl RemoteBackup<'_> {
    /// The node that is sending the backup.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The total size of the backup, in bytes.
    pub fn length(&self) -> u64 {
        self.total
    }

    /// Asks these nodes in turn, until one sends the first chunk.
    fn begin(&mut self, mut nodes: Vec<NodeId>, max_wait: Duration) -> Result<(), ClientError> {
        let (now, timeout) = (self.admin.now(), self.admin.timeout());
        let (attempt, limit) = (timeout / ATTEMPTS_PER_TIMEOUT, now + max_wait.max(timeout));
        let (mut until, mut attempts) = (now + timeout, Attempts::default());
        while let Some(&node) = nodes.first().filter(|_| self.admin.now() < until) {
            self.node = node;
            let Err(error) = self.fetch(self.admin.now() + attempt) else {
                return Ok(());
            };
            // Restart the overall timeout if the node replied, either with "busy" or with an error.
            if heard(&error).is_none_or(|heard| matches!(heard, LastResponse::Busy(_))) {
                until = limit.min(self.admin.now() + timeout);
            }
            self.choose_next(&mut nodes, &mut attempts, error, attempt);
        }
        let is_busy = attempts.busy.is_some() && until == limit;
        let heard = attempts.busy.or(attempts.working.values().next().copied());
        let timed_out = ClientError::TimedOut {
            timeout: if is_busy { limit.since(now) } else { timeout },
            heard: heard.unwrap_or(LastResponse::Nothing),
            may_have_run: false,
        };
        let failure = attempts.into_failure().filter(|_| !is_busy);
        Err(failure.unwrap_or(timed_out))
    }

    /// Records a failed attempt at `nodes[0]`, and updates `nodes` for the next attempt: that node
    /// stays in front, moves to the back, or is removed. `wait` is the timeout for any health check
    /// of the node.
    fn choose_next(
        &mut self,
        nodes: &mut Vec<NodeId>,
        attempts: &mut Attempts,
        error: ClientError,
        wait: Duration,
    ) {
        attempts.track_busy(self.node, heard(&error));
        let was_working = attempts.working.remove(&self.node).is_some();
        match heard(&error) {
            Some(LastResponse::Busy(_)) => {
                if nodes.len() > 1 && self.has_hung_disk(wait) {
                    nodes.rotate_left(1);
                }
            }
            Some(heard @ (LastResponse::Working(_) | LastResponse::AnswerInTransit(_))) => {
                attempts.working.insert(self.node, heard);
                // The attempt timed out while the node was preparing or sending the chunk. Give the
                // node a second attempt before moving on, because its snapshot may have become
                // ready just before the timeout.
                if was_working {
                    nodes.rotate_left(1);
                }
            }
            Some(_) => nodes.rotate_left(1),
            None => {
                attempts.on_failure(error);
                nodes.remove(0);
            }
        }
    }

    /// Whether the node reports that its disk has been hung for at least the client's timeout. Such
    /// a node keeps replying "busy" without making progress on the backup.
    fn has_hung_disk(&self, wait: Duration) -> bool {
        let config = self.admin.config();
        let query = |at| query_details_with_keys(at, config.cluster, wait, config.keys.as_ref());
        let address = self.admin.address(self.node);
        let disk = address.and_then(|at| query(at).ok()??.disk);
        disk.is_some_and(|disk| {
            disk.condition == DiskCondition::Hung && disk.delay >= self.admin.timeout()
        })
    }

    fn ask(&self, length: u32) -> AnyAsk {
        AnyAsk::Backup {
            number: self.number,
            offset: self.received,
            length,
        }
    }

    /// Requests the next chunk.
    fn fetch(&mut self, until: Time) -> Result<(), ClientError> {
        let (ask, node, begun) = (self.ask(self.chunk_length), self.node, self.admin.now());
        let outcome = self.admin.request(ask, Target::Only(node), until);
        let reply = match outcome.map_err(|why| why.having_sent(false))? {
            Outcome::Value(reply) => biglock::codec::bounded::decode_within(&reply, MAX_CONTENT)?,
            other => return Err(ClientError::of(other)),
        };
        match reply {
            BackupReply::Ended(why) => return Err(ClientError::Backup { node, why }),
            BackupReply::Chunk { total, bytes } => (self.total, self.unread) = (total, bytes),
        }
        self.received += self.unread.len() as u64;
        let took = self.admin.now().since(begun);
        let timeout = self.admin.timeout();
        self.fastest = self.fastest.min(took);
        self.chunk_length = next_length(self.chunk_length, took, self.fastest, timeout);
        Ok(())
    }
}

/// Chooses the next chunk size, given that the previous chunk of `length` bytes took `took`.
///
/// A chunk should take several round trips (`fastest`), to use the link well. But it must take only
/// a small fraction of the client's timeout and of the time after which the node aborts an idle
/// backup.
fn next_length(length: u32, took: Duration, fastest: Duration, timeout: Duration) -> u32 {
    let part = timeout.min(Duration::from_secs(20));
    let goal = (fastest * 4).clamp(part / 20, part / 5);
    match took {
        took if took < goal => MAX_CHUNK.min(length * 2),
        took if took > goal * 3 => MIN_CHUNK.max(length / 2),
        _ => length,
    }
}

impl Read for RemoteBackup<'_> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && self.received < self.total {
            let until = self.admin.now() + self.admin.timeout();
            self.fetch(until).map_err(io::Error::other)?;
        }
        (&mut self.unread).reader().read(output)
    }
}

impl Drop for RemoteBackup<'_> {
    /// Tells the node that it can discard the backup. Sends one datagram, and awaits no reply.
    fn drop(&mut self) {
        self.admin.send_once(self.ask(0));
    }
}

impl fmt::Debug for RemoteBackup<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteBackup")
            .field("node", &self.node)
            .field("length", &self.total)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_grow_on_a_distant_link_and_shrink_on_a_slow_one() {
        let ms = Duration::from_millis;
        let next = |took, fastest| next_length(4096, ms(took), ms(fastest), ms(10_000));
        assert_eq!([next(400, 1), next(700, 600)], [8192; 2]);
        assert_eq!([next(700, 1), next(2500, 600)], [4096; 2]);
        assert_eq!([next(1600, 1), next(6500, 600)], [2048; 2]);
    }
}
