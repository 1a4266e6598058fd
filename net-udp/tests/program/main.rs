//! Tests of the program `biglock` as a user runs it: real processes, signals and files, on loopback
//! and in temporary directories.

// On Windows, an ignored test of the program reports that these are left out.
#![cfg(unix)]

mod additions;
mod backup;
mod client;
mod cluster;
mod dashes;
mod demo;
mod descriptor_limit;
mod environment;
mod files;
mod first_start;
mod foreign_files;
mod full_backlog;
mod host_names;
mod identity;
mod keys;
mod largest_values;
mod log_lines;
mod lost_leader;
mod measure_elections;
mod members;
mod metrics;
mod missed_move;
mod moves;
mod new_keys;
mod node;
mod old_images;
mod pages;
mod permissions;
mod process;
mod ready;
mod recover;
mod reports;
mod scripts;
mod service;
mod settings;
mod stop;
mod timeout_advice;
mod trace;
mod two_node_move;
mod warnings;
mod watch;
