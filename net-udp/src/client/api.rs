//! The public types. Commands and queries go through the client's queue (`handle`, `future`,
//! `detached`, `watch`), and `kv` and `typed` encode them. Administrative requests borrow a lane
//! instead (`admin`, `changes`, `locate`, `backup`), so that they hold up no call. `addition`,
//! `progress` and `node_status` add a member step by step, and `background` has the async forms.

pub(crate) mod addition;
mod admin;
pub(crate) mod background;
pub(super) mod backup;
mod changes;
mod detached;
pub(super) mod future;
pub(super) mod handle;
pub(super) mod kv;
mod locate;
pub(crate) mod node_status;
mod progress;
pub(super) mod typed;
pub(super) mod watch;
