//! Runs callers as tokio tasks. Biglock and etcd share this loop, so only their clients differ.

use std::sync::Arc;

use tokio::task::JoinSet;

use super::Result;
use super::calls::{Call, Request, Requests};

/// A task's handle to an async client.
pub(super) trait Caller: Send + 'static {
    /// Makes one call. For a read that finds its key, returns the length of the value.
    fn call(&mut self, request: Request) -> impl Future<Output = Result<Option<usize>>> + Send;
}

/// Runs a task for each caller, making one call at a time, until `requests` is exhausted.
pub(super) async fn run(
    callers: impl Iterator<Item: Caller>,
    requests: Arc<Requests>,
) -> Vec<Call> {
    let mut tasks = JoinSet::new();
    for mut caller in callers {
        let requests = requests.clone();
        tasks.spawn(async move {
            let mut calls = Vec::new();
            while let Some((request, begin)) = requests.next() {
                calls.push(requests.finish(begin, caller.call(request).await));
            }
            calls
        });
    }
    tasks.join_all().await.into_iter().flatten().collect()
}
