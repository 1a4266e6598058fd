//! Reads the planted bugs in `verify/bugs/`, and applies them to a copy of the source.

pub mod plant;
#[cfg(biglock_loom)]
pub(crate) mod queue;
#[cfg(test)]
mod tests;

pub use biglock_verify_report::catalogue;
