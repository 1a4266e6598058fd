//! Nodes call each other's `Raft` handles, as in openraft's own benchmark. A handle passes each
//! request through a channel to its node's task, and awaits the reply on another channel.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt};
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use parking_lot::Mutex;

use super::{Handle, Types, no_snapshots};

/// All nodes by their id.
#[derive(Clone, Default)]
pub(super) struct Network {
    nodes: Arc<Mutex<BTreeMap<u64, Handle>>>,
}

impl Network {
    /// Makes these nodes reachable.
    pub(super) fn connect(&self, nodes: impl Iterator<Item = (u64, Handle)>) {
        *self.nodes.lock() = nodes.collect();
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &()) -> Link {
        Link {
            target: self.nodes.lock()[&target].clone(),
        }
    }
}

/// The connection to one node.
pub(super) struct Link {
    target: Handle,
}

fn unreachable(error: &(impl std::error::Error + 'static)) -> Unreachable<Types> {
    Unreachable::new(error)
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let response = self.target.append_entries(request).await;
        response.map_err(|error| unreachable(&error).into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        // Pipelined: several requests are in flight at a time.
        let responses = self.target.stream_append(requests);
        let responses = responses.map_err(|error| unreachable(&error).into());
        async move { Ok(responses.boxed()) }.boxed()
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let response = self.target.vote(request).await;
        response.map_err(|error| unreachable(&error).into())
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(unreachable(&no_snapshots()).into())
    }
}
