//! The shipped transport on a network in virtual time. One thread takes all its turns.

pub mod cluster;
pub mod network;
pub mod service;

use std::time::Duration;

pub const MILLISECOND: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);
