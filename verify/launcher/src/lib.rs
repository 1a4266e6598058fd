#![doc = include_str!("../README.md")]

mod arguments;
mod children;
mod init;
mod lines;
mod namespace;
mod ports;
mod process;
mod signal;
#[cfg(test)]
mod tests;

pub use arguments::{address_list, isolated_command, node_arguments};
pub use children::{end_children, output};
pub use init::init_new_directory;
pub use lines::Lines;
pub use namespace::Namespace;
pub use ports::Ports;
pub use process::Process;
pub use signal::{Signal, send_signal};
