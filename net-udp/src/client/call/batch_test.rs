//! Finds out whether a node takes batches. Needed by 0.4.0, whose nodes drop a batch silently.
//!
//! Silence could also mean packet loss, so a test consists of two datagrams: an empty batch, and
//! then a *control* request that every release knows. Both have a foreign cluster tag, so a node
//! that can decode them refuses them at once. A node that answers only the control request, twice
//! in a row, takes no batches.
//!
//! Each retry of a batch repeats the test, because the node may have been rolled back. A wrong
//! result is harmless: the client sends single calls until a later test succeeds.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use biglock::NodeId;

use super::Call;
use crate::codec::cluster_tag::ClusterTag;
use crate::codec::{AnyAsk, ClientRequest};
use crate::fragment::Source;

/// The request numbers of the test. They are not consecutive, because an overloaded node drops a
/// request when the one with the next number arrives.
const EMPTY_BATCH: u32 = u32::MAX;
const CONTROL: u32 = u32::MAX - 2;

/// The highest request number that the test leaves to other requests.
pub(super) const MAX_FREE_NUMBER: u32 = u32::MAX - 4;

/// A lane's tests. Their replies may arrive during a later call.
#[derive(Default)]
pub(crate) struct BatchTest {
    /// Whether a single call tests its node too, because other calls are waiting for batches.
    pub(crate) is_wanted: bool,
    by_node: BTreeMap<NodeId, Progress>,
    /// Whether a first failure may still be confirmed by a second test. This is set once per
    /// attempt, so that duplicated replies cannot cause tests without end.
    may_repeat: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The node has answered the empty batch, and the reply to the control request is due.
    Passed,
    /// The node has answered only the control request of the latest test.
    Failed,
}

impl Call<'_> {
    /// Tests the destination of the next attempt, if that is necessary.
    pub(super) fn test_batches(&mut self) {
        let is_known = self.client.servers.takes_batches(self.destination.node) == Some(true);
        let is_needed = if self.request.is_batch() {
            !is_known || self.sent > 0
        } else {
            !is_known && self.client.batch_test.is_wanted
        };
        if is_needed && let Some(to) = self.destination.address {
            self.client.batch_test.may_repeat = true;
            self.send_test(to);
        }
    }

    fn send_test(&mut self, to: SocketAddr) {
        let empty_batch = AnyAsk::Reads(Vec::new());
        for (number, ask) in [(EMPTY_BATCH, empty_batch), (CONTROL, AnyAsk::Members)] {
            let (client, xid) = (self.client.id, ClusterTag::FOREIGN.write(number.into()));
            let request = ClientRequest { client, xid, ask };
            self.client.outbox.push_request(to, &request);
        }
    }

    /// Handles the reply with the request ID `xid` if it belongs to a test, and returns whether it
    /// does.
    pub(super) fn on_test_reply(&mut self, sender: (Source, ClusterTag), xid: u64) -> bool {
        let (((node, address), tag), client) = (sender, &mut *self.client);
        let is_test = matches!(xid as u32, EMPTY_BATCH | CONTROL);
        if !is_test || client.binding.bound_tag().is_some_and(|own| own != tag) {
            return is_test;
        }
        let test = &mut client.batch_test;
        if xid as u32 == EMPTY_BATCH {
            test.by_node.insert(node, Progress::Passed);
            client.servers.set_takes_batches(node, true);
            return true;
        }
        match test.by_node.remove(&node) {
            Some(Progress::Passed) => {}
            Some(Progress::Failed) => client.servers.set_takes_batches(node, false),
            None => {
                test.by_node.insert(node, Progress::Failed);
                if std::mem::take(&mut test.may_repeat) {
                    self.send_test(address);
                }
            }
        }
        true
    }
}
