//! What exists only for the programs and the data of earlier releases.

pub(crate) mod names;
mod node;
pub(crate) mod node_fields;
pub(crate) mod node_status;
pub mod rules;
