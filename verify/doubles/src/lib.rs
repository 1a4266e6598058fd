#![doc = include_str!("../README.md")]

mod altered;
pub mod disk;
mod first_start;
mod storage;
pub mod sweep;
mod transport;

#[cfg(feature = "harnesses")]
pub mod cluster;
#[cfg(feature = "harnesses")]
pub mod data_folder;
#[cfg(feature = "harnesses")]
pub mod fixed_bytes;
#[cfg(feature = "harnesses")]
pub mod gate;
#[cfg(feature = "harnesses")]
pub mod manual_time;
#[cfg(feature = "harnesses")]
pub mod network;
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
pub use storage::{HookedStorage, SharedStorage};
pub use transport::HookedTransport;
