//! Reads a backup from a node of a running cluster.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::time::Duration;

use biglock::{DiskCondition, NodeId, Time};
use bytes::{Buf, Bytes};

use super::calls::Client;
use super::error::{ClientError, LastResponse};
use super::retry::{Requester, Target};
use super::status_query::query_details_with_keys;
use crate::codec::{AnyAsk, BackupReply, MAX_CHUNK, MAX_CONTENT, Outcome};
use crate::random;

/// The length of the first chunk, and the shortest length that the client requests, in bytes. It
/// fits into a datagram, so that a slow link does not make a node seem silent.
const MIN_CHUNK: u32 = 1 << 10;

/// A node is given up after this part of the timeout, and the next one is asked.
const ATTEMPTS_PER_TIMEOUT: u32 = 10;

/// A node that answers other requests is taken for an earlier release if it ignores this many
/// attempts, each of which has several datagrams.
const IGNORED_ATTEMPTS: u32 = 2;

impl Client {
    /// Takes a [backup](biglock::backup) that contains every command which was answered before this
    /// call. It works for any state machine. Returns when a node has written a snapshot for it. The
    /// client prefers a follower, which leaves the leader's disk and network to the commands.
    ///
    /// A large snapshot takes longer than the [timeout](crate::ClientConfig::timeout), and a node
    /// sends one backup at a time. So the client waits up to `max_wait` for a node that is busy.
    /// It asks the next node if the disk of that one has hung for the length of the timeout.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # fn example(client: &mut biglock_udp::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let backup = client.backup(Duration::from_secs(3600))?;
    /// biglock::backup::save(backup, "monday.backup")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If there is no answer in time, or the nodes fail or run a release without backups.
    pub fn backup(&mut self, max_wait: Duration) -> Result<RemoteBackup<'_>, ClientError> {
        let (members, leader) = self.members()?;
        let mut nodes = Vec::from_iter(members.into_keys().filter(|id| self.requester.knows(*id)));
        nodes.sort_by_key(|id| Some(*id) == leader);
        let mut backup = RemoteBackup {
            requester: &mut self.requester,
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
/// It holds one chunk of at most 4 MiB. The [timeout](crate::ClientConfig::timeout) applies to each
/// chunk, and an error of [`Read`] contains a [`ClientError`]. The node ends the backup when this
/// is dropped, or is not read for 30 seconds.
pub struct RemoteBackup<'a> {
    requester: &'a mut Requester,
    node: NodeId,
    number: u64,
    total: u64,
    received: u64,
    /// The length of the next chunk. It follows the speed of the link.
    chunk_length: u32,
    /// The shortest time that a chunk has taken, which is about a round trip.
    fastest: Duration,
    unread: Bytes,
}

impl RemoteBackup<'_> {
    /// The node that sends it.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Its whole length, in bytes.
    pub fn length(&self) -> u64 {
        self.total
    }

    /// Asks these nodes in turn, until one sends the first chunk.
    fn begin(&mut self, mut nodes: Vec<NodeId>, max_wait: Duration) -> Result<(), ClientError> {
        let (now, timeout) = (self.requester.now(), self.requester.config.timeout);
        let (attempt, limit) = (timeout / ATTEMPTS_PER_TIMEOUT, now + max_wait.max(timeout));
        let (mut until, mut response) = (now + timeout, LastResponse::Nothing);
        let (mut ignored, mut failure) = (BTreeMap::new(), None);
        // The nodes that were at work at the end of their latest attempt.
        let mut working = BTreeMap::new();
        while let Some(&node) = nodes.first().filter(|_| self.requester.now() < until) {
            self.node = node;
            let was_working = working.remove(&node).is_some();
            match self.fetch(self.requester.now() + attempt) {
                Ok(()) => return Ok(()),
                Err(ClientError::TimedOut {
                    heard: busy @ LastResponse::Busy(_),
                    ..
                }) => {
                    (until, response) = (limit.min(self.requester.now() + timeout), busy);
                    ignored.remove(&node);
                    if nodes.len() > 1 && self.has_hung_disk(attempt) {
                        nodes.rotate_left(1);
                    }
                }
                Err(ClientError::TimedOut {
                    heard: heard @ (LastResponse::Working(_) | LastResponse::AnswerInTransit(_)),
                    ..
                }) => {
                    working.insert(node, heard);
                    ignored.remove(&node);
                    // Its snapshot may have become ready only at the end of this attempt.
                    if was_working {
                        nodes.rotate_left(1);
                    }
                }
                Err(ClientError::TimedOut {
                    heard: LastResponse::OtherCluster(_),
                    ..
                }) => nodes.rotate_left(1),
                Err(ClientError::TimedOut { .. }) => {
                    let count: &mut u32 = ignored.entry(node).or_default();
                    *count += u32::from(self.is_running(attempt));
                    if *count < IGNORED_ATTEMPTS {
                        nodes.rotate_left(1);
                    } else {
                        failure.get_or_insert(ClientError::Unsupported("backups"));
                        nodes.remove(0);
                    }
                }
                Err(other) => {
                    failure = Some(other);
                    until = limit.min(self.requester.now() + timeout);
                    nodes.remove(0);
                }
            }
        }
        let is_busy = response != LastResponse::Nothing && until == limit;
        if response == LastResponse::Nothing {
            response = working.into_values().next().unwrap_or(response);
        }
        Err(failure
            .filter(|_| !is_busy)
            .unwrap_or(ClientError::TimedOut {
                timeout: if is_busy { limit.since(now) } else { timeout },
                heard: response,
                may_have_run: false,
            }))
    }

    /// Whether the node answers a request that every release knows.
    fn is_running(&mut self, wait: Duration) -> bool {
        let (target, until) = (Target::Only(self.node), self.requester.now() + wait);
        let members = self.requester.request(AnyAsk::Members, target, until);
        members.is_ok()
    }

    /// Whether the node has waited for its disk for a whole timeout. It stays busy meanwhile.
    fn has_hung_disk(&self, wait: Duration) -> bool {
        let config = &self.requester.config;
        let query = |at| query_details_with_keys(at, config.cluster, wait, config.keys.as_ref());
        let address = self.requester.address(self.node);
        let disk = address.and_then(|at| query(at).ok()??.disk);
        disk.is_some_and(|disk| {
            disk.condition == DiskCondition::Hung && disk.delay >= config.timeout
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
        let (ask, node, begun) = (self.ask(self.chunk_length), self.node, self.requester.now());
        let outcome = self.requester.request(ask, Target::Only(node), until);
        let reply = match outcome.map_err(|why| why.having_sent(false))? {
            Outcome::Value(reply) => biglock::codec::decode_within::<_, MAX_CONTENT>(&reply)?,
            other => return Err(ClientError::of(other)),
        };
        match reply {
            BackupReply::Ended(why) => return Err(ClientError::Backup { node, why }),
            BackupReply::Chunk { total, bytes } => (self.total, self.unread) = (total, bytes),
        }
        self.received += self.unread.len() as u64;
        let took = self.requester.now().since(begun);
        let timeout = self.requester.config.timeout;
        self.fastest = self.fastest.min(took);
        self.chunk_length = next_length(self.chunk_length, took, self.fastest, timeout);
        Ok(())
    }
}

/// The length of the chunk after one that took this time. A chunk should take a small part of the
/// timeout and far less than the node's idle timeout, but several round trips if both permit that.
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
            let until = self.requester.now() + self.requester.config.timeout;
            self.fetch(until).map_err(io::Error::other)?;
        }
        (&mut self.unread).reader().read(output)
    }
}

impl Drop for RemoteBackup<'_> {
    /// Releases the backup with a single datagram, without waiting for an answer.
    fn drop(&mut self) {
        self.requester.send_once(self.ask(0));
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
