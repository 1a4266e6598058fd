//! Awaits futures without an async runtime.

use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::task::{Context, Poll, Wake};

use crate::common::TIMEOUT;

struct Bell(SyncSender<()>);

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        let _ = self.0.try_send(());
    }
}

/// A thread as the simplest executor.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let (bell, rings) = sync_channel(1);
    let waker = Arc::new(Bell(bell)).into();
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        rings.recv_timeout(TIMEOUT).expect("the task is woken");
    }
}
