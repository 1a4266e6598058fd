//! The public types. Commands and queries go through the client's queue (`handle`, `future`,
//! `detached`, `watch`), and `kv` and `typed` encode them. Administrative requests borrow a lane
//! instead (`admin`, `changes`, `locate`, `backup`), so that they hold up no call.

mod admin;
pub(super) mod backup;
mod changes;
mod detached;
pub(super) mod future;
pub(super) mod handle;
pub(super) mod kv;
mod locate;
pub(super) mod typed;
pub(super) mod watch;
