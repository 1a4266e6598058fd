//! The names of earlier releases.

#[doc(hidden)]
pub use crate::disk::DiskFaults as DiskHabits;
#[doc(hidden)]
pub use crate::network::LinkFaults as Weather;
