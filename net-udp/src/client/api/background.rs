//! The async forms of the membership calls. Such calls are rare, and poll or block between their
//! requests, so each runs its blocking form on a thread of its own.

use biglock::lock::{promise, sync};
use biglock::raft::Change;
use biglock::{NodeId, Outside};

use super::addition::AddMemberError;
use super::admin::MemberList;
use super::future::ClientFuture;
use super::handle::Client;
use crate::client::error::ClientError;
use crate::peers::NodeAddress;

/// Runs `call` on a new thread from the first poll on. Dropping the future does not end that
/// thread.
pub(crate) async fn on_thread<T: Send + 'static, E: From<ClientError> + Send + 'static>(
    call: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    let (result, ended) = promise();
    let run = move || result.fulfill(&Outside::caller(), call());
    sync::spawn("async call", run).map_err(ClientError::Thread)?;
    ended.await.ok_or(ClientError::Panicked)?
}

/// The async membership calls. Each has a thread while it runs. Once it has been polled, it
/// continues until it ends or times out, even if you drop its future.
impl Client {
    /// The async version of [`members`](Client::members).
    pub fn members_async(&self) -> ClientFuture<(MemberList, Option<NodeId>)> {
        self.future(|client, _| on_thread(move || client.members()))
    }

    /// The async version of [`add_member`](Client::add_member).
    #[track_caller]
    pub fn add_member_async(
        &self,
        id: u64,
        address: &NodeAddress,
    ) -> ClientFuture<(), AddMemberError> {
        let address = address.clone();
        self.change_future(move |client| client.add_member(id, &address))
    }

    /// The async version of [`change_members`](Client::change_members).
    #[track_caller]
    pub fn change_members_async(&self, change: Change) -> ClientFuture<()> {
        self.change_future(|client| client.change_members(change))
    }

    /// The async version of [`force_change_members`](Client::force_change_members).
    #[track_caller]
    pub fn force_change_members_async(&self, change: Change) -> ClientFuture<()> {
        self.change_future(|client| client.force_change_members(change))
    }

    /// The async version of [`move_member`](Client::move_member).
    #[track_caller]
    pub fn move_member_async(&self, id: u64, address: impl Into<String>) -> ClientFuture<()> {
        let address = address.into();
        self.change_future(move |client| client.move_member(id, address))
    }

    #[track_caller]
    fn change_future<E: From<ClientError> + Send + Sync + 'static>(
        &self,
        change: impl FnOnce(Client) -> Result<(), E> + Send + Sync + 'static,
    ) -> ClientFuture<(), E> {
        self.command_future(|client, _| on_thread(|| change(client)))
    }
}
