#![doc = include_str!("../README.md")]

mod altered;
pub mod disk;
mod first_start;
pub mod iterations;
pub mod network;
mod storage;
pub mod sweep;
mod transport;

#[cfg(feature = "harnesses")]
pub mod cluster;
#[cfg(feature = "harnesses")]
pub mod data_dir;
#[cfg(feature = "harnesses")]
pub mod fixed_bytes;
#[cfg(feature = "harnesses")]
pub mod gate;
#[cfg(feature = "harnesses")]
pub mod manual_time;
#[cfg(feature = "harnesses")]
mod steps;
#[cfg(feature = "harnesses")]
pub mod udp;
#[cfg(feature = "harnesses")]
pub mod watchdog;
#[cfg(feature = "harnesses")]
pub mod wrapper;

pub use altered::altered;
pub use first_start::open_or_create;
pub use storage::{EagerStorage, HookedStorage, SharedStorage};
pub use transport::HookedTransport;

/// Polls `future` once, which starts its operation. The returned future has the same result.
pub fn started<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> + Unpin
where
    F::Output: Unpin,
{
    use std::task::{Context, Poll, Waker};
    let mut first = std::pin::Pin::new(&mut future).poll(&mut Context::from_waker(Waker::noop()));
    std::future::poll_fn(
        move |context| match std::mem::replace(&mut first, Poll::Pending) {
            Poll::Pending => std::pin::Pin::new(&mut future).poll(context),
            ready => ready,
        },
    )
}
