//! What the clones, futures and threads of a client share: its monitor, and the operating system.

use std::sync::Arc;

use biglock::Outside;
use biglock::lock::sync::spawn;
use biglock::lock::{Monitor, Section};

use super::config::ClientConfig;
use super::error::ClientError;
use super::lane::Lane;
use super::lane::system::ClientSystem;
use super::queue::workers::Summons;
use super::queue::{ClientLockState, Effects};
use super::threads;

#[derive(Clone)]
pub(crate) struct Shared(Arc<Parts>);

pub(crate) struct Parts {
    pub(super) config: ClientConfig,
    pub(super) system: ClientSystem,
    pub(super) monitor: Arc<Monitor<ClientLockState>>,
    /// The process that has created the client.
    process_id: u32,
}

impl std::ops::Deref for Shared {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Shared {
    /// Opens the first lane. `config` must be valid.
    pub(super) fn new(config: ClientConfig, system: ClientSystem) -> Result<Shared, ClientError> {
        let lane = Lane::open(&config, &system).map_err(ClientError::Socket)?;
        let state = ClientLockState::new(&config, lane);
        let monitor = Arc::new(Monitor::with_clock(state, system.clock.clone()));
        Ok(Shared(Arc::new(Parts {
            process_id: (system.process_id)(),
            config,
            system,
            monitor,
        })))
    }

    /// Fails in the child of a fork. The child has a copy of the parent's session and sockets, but
    /// none of its threads, one of which may hold the lock. So call this before taking the lock.
    pub(super) fn check_process(&self) -> Result<(), ClientError> {
        let is_creator = (self.system.process_id)() == self.process_id;
        is_creator.then_some(()).ok_or(ClientError::Forked)
    }

    /// Runs `body` under the client's lock, and then performs its [`Effects`].
    #[track_caller]
    pub(super) fn enter<R>(
        &self,
        outside: &mut Outside,
        name: &'static str,
        body: impl FnOnce(&mut Section<'_, ClientLockState>) -> R,
    ) -> R {
        let (result, effects) = self.monitor.enter(outside, name, |state| {
            state.now = state.now();
            (body(state), state.take_effects(true))
        });
        self.perform(outside, effects);
        result
    }

    fn perform(&self, outside: &mut Outside, effects: Effects) {
        match effects.summons {
            Some(Summons::Wake(thread)) => thread.fulfill(outside, ()),
            Some(Summons::Spawn) => self.spawn_thread(outside),
            None => {}
        }
        for (mut call, result) in effects.ended {
            call.finish(outside, result);
        }
        drop(effects.discarded);
    }

    fn spawn_thread(&self, outside: &mut Outside) {
        let shared = self.clone();
        let Err(why) = spawn("client", move || threads::run(&shared)) else {
            return;
        };
        let why = ClientError::Thread(why);
        let (closers, effects) = self.monitor.enter(outside, "do without a thread", |state| {
            // A thread may have parked meanwhile, because it expected the new one to be the
            // dispatcher. Wake it, but do not try to start another thread.
            let may_summon = !state.workers.parked.is_empty();
            (state.on_spawn_failure(&why), state.take_effects(may_summon))
        });
        self.perform(outside, effects);
        for closer in closers {
            closer.result.fulfill(outside, Err(why.duplicate()));
        }
    }
}
