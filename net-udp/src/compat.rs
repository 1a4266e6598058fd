//! What exists only for the programs and the nodes of earlier releases.

pub(crate) mod blocking_probes;
pub(crate) mod log_targets;
pub(crate) mod names;
pub(crate) mod old_nodes;
pub(crate) mod only_in_text;
pub(crate) mod request_body;
mod whole_messages;
