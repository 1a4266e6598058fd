//! `DiskStorage`: what it keeps, and what it refuses to open.

#[path = "disk_storage/cluster.rs"]
mod cluster;
#[path = "disk_storage/contents.rs"]
mod contents;
#[path = "disk_storage/damage.rs"]
mod damage;
#[path = "disk_storage/harness.rs"]
mod harness;
#[path = "disk_storage/identity.rs"]
mod identity;
#[path = "disk_storage/log_reader.rs"]
mod log_reader;
#[path = "common/watchdog.rs"]
mod watchdog;
