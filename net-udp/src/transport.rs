//! The transport and its threads. This code runs outside the transport's lock, except for closures
//! passed to `Link::enter`. The state behind that lock is defined in `locked_state`.

mod config;
mod handle;
mod lookups;
mod process_checks;
pub(crate) mod receiver;
mod sender;
#[cfg(test)]
mod tests;

pub use config::UdpConfig;
pub use handle::UdpTransport;
pub(crate) use handle::no_random;
pub use lookups::Lookup;
pub use process_checks::ProcessChecks;
pub use receiver::Receiver;
pub use sender::Sender;
