//! A `Transport` wrapper whose methods a test can replace with hooks.

use biglock::raft::{LongMessages, ProcessCheck};
use biglock::{Inbox, Members, Message, NodeId, Outside, Transport, TransportError};

type StartHook = dyn Fn(&dyn Transport, Inbox) -> Result<(), TransportError> + Send + Sync;
type SendHook = dyn Fn(&dyn Transport, &Outside, &[Message]) + Send + Sync;
type MembersHook = dyn Fn(&Members) + Send + Sync;
type AddressHook = dyn Fn(NodeId, &str) -> Result<(), String> + Send + Sync;

/// Wraps a transport so that a test can replace its methods with hooks. The hooks for `start` and
/// `send` are given the inner transport, and may forward the call to it.
pub struct HookedTransport {
    inner: Box<dyn Transport>,
    start: Box<StartHook>,
    send: Box<SendHook>,
    members_changed: Option<Box<MembersHook>>,
    check_address: Option<Box<AddressHook>>,
    check_process: Option<Box<dyn Fn(ProcessCheck) + Send + Sync>>,
    max_payload: usize,
    long_messages: Option<LongMessages>,
    checks_processes: bool,
}

impl HookedTransport {
    /// Forwards every method.
    pub fn new(inner: impl Transport + 'static) -> HookedTransport {
        HookedTransport {
            max_payload: inner.max_payload(),
            long_messages: inner.long_messages(),
            checks_processes: inner.checks_processes(),
            inner: Box::new(inner),
            start: Box::new(|inner, inbox| inner.start(inbox)),
            send: Box::new(|inner, outside, messages| inner.send(outside, messages)),
            members_changed: None,
            check_address: None,
            check_process: None,
        }
    }

    /// Creates a transport that receives nothing, and drops its inbox and all outgoing messages.
    pub fn unconnected() -> HookedTransport {
        HookedTransport::new(Unconnected)
    }

    /// Replaces [`Transport::start`].
    pub fn on_start<F>(mut self, hook: F) -> HookedTransport
    where
        F: Fn(&dyn Transport, Inbox) -> Result<(), TransportError> + Send + Sync + 'static,
    {
        self.start = Box::new(hook);
        self
    }

    /// Replaces [`Transport::send`].
    pub fn on_send<F>(mut self, hook: F) -> HookedTransport
    where
        F: Fn(&dyn Transport, &Outside, &[Message]) + Send + Sync + 'static,
    {
        self.send = Box::new(hook);
        self
    }

    /// Replaces [`Transport::members_changed`].
    pub fn on_members<F>(mut self, hook: F) -> HookedTransport
    where
        F: Fn(&Members) + Send + Sync + 'static,
    {
        self.members_changed = Some(Box::new(hook));
        self
    }

    /// Replaces [`Transport::check_address`].
    pub fn on_check_address<F>(mut self, hook: F) -> HookedTransport
    where
        F: Fn(NodeId, &str) -> Result<(), String> + Send + Sync + 'static,
    {
        self.check_address = Some(Box::new(hook));
        self
    }

    /// Replaces [`Transport::check_process`], and makes the node call it.
    pub fn on_check_process<F>(mut self, hook: F) -> HookedTransport
    where
        F: Fn(ProcessCheck) + Send + Sync + 'static,
    {
        self.check_process = Some(Box::new(hook));
        self.checks_processes = true;
        self
    }

    /// Sets the result of [`Transport::max_payload`].
    pub fn with_max_payload(mut self, max_payload: usize) -> HookedTransport {
        self.max_payload = max_payload;
        self
    }

    /// Sets the result of [`Transport::long_messages`].
    pub fn with_long_messages(mut self, limits: Option<LongMessages>) -> HookedTransport {
        self.long_messages = limits;
        self
    }
}

impl Transport for HookedTransport {
    fn start(&self, inbox: Inbox) -> Result<(), TransportError> {
        (self.start)(&*self.inner, inbox)
    }

    fn send(&self, outside: &Outside, messages: &[Message]) {
        (self.send)(&*self.inner, outside, messages);
    }

    fn max_payload(&self) -> usize {
        self.max_payload
    }

    fn long_messages(&self) -> Option<LongMessages> {
        self.long_messages
    }

    fn members_changed(&self, outside: &Outside, members: &Members) {
        match &self.members_changed {
            Some(hook) => hook(members),
            None => self.inner.members_changed(outside, members),
        }
    }

    fn check_address(&self, node: NodeId, address: &str) -> Result<(), String> {
        match &self.check_address {
            Some(hook) => hook(node, address),
            None => self.inner.check_address(node, address),
        }
    }

    fn checks_processes(&self) -> bool {
        self.checks_processes
    }

    fn check_process(&self, outside: &Outside, check: ProcessCheck) {
        match &self.check_process {
            Some(hook) => hook(check),
            None => self.inner.check_process(outside, check),
        }
    }

    fn stop(&self, outside: &Outside) {
        self.inner.stop(outside);
    }
}

struct Unconnected;

impl Transport for Unconnected {
    fn start(&self, _: Inbox) -> Result<(), TransportError> {
        Ok(())
    }

    fn send(&self, _: &Outside, _: &[Message]) {}

    fn max_payload(&self) -> usize {
        64 << 10
    }

    fn stop(&self, _: &Outside) {}
}
