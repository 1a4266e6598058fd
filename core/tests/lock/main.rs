//! The monitor, and the threads that its sections wake.

mod audiences;
mod monitor;
mod wake_ups;
