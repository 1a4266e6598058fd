//! Models of the node's own threads, and the harness that runs them through every interleaving.

mod checker;
pub mod harness;
pub mod in_process;
pub(crate) mod lock_order;
pub mod models;
mod pairs;
pub(crate) mod probe;
pub mod stack_reuse;
pub mod world;
