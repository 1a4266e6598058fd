//! Data races: Go finds them at run time, and Rust at compile time.
//!
//! A data race: two threads access the same data at the same time, and at least one of them writes.
//! `go run -race` reports a race that happens in this run. If it reports none, the program may
//! still have one. Rust refuses to compile a program with a data race, so no run is needed. `cargo
//! test` compiles the programs below, and fails if Rust accepts a wrong one.
//!
//! # Two threads count
//!
//! In Go, some increments are lost, and the race detector reports two writes.
//!
//! ```compile_fail,E0499
//! use std::thread;
//!
//! let mut counter = 0;
//! thread::scope(|threads| {
//!     threads.spawn(|| counter += 1);
//!     threads.spawn(|| counter += 1); // error[E0499]: a second thread borrows it to write
//! });
//! ```
//!
//! With a lock, the program compiles, and no increment is lost:
//!
//! ```
//! use std::sync::Mutex;
//! use std::thread;
//!
//! let counter = Mutex::new(0);
//! thread::scope(|threads| {
//!     threads.spawn(|| *counter.lock().unwrap() += 1);
//!     threads.spawn(|| *counter.lock().unwrap() += 1);
//! });
//! assert_eq!(counter.into_inner().unwrap(), 2);
//! ```
//!
//! # A loop until a flag is set
//!
//! In Go, the loop may never end, because the compiler may read the flag only once. The race
//! detector reports a read and a write.
//!
//! ```compile_fail,E0506
//! use std::thread;
//!
//! let mut is_killed = false;
//! thread::scope(|threads| {
//!     threads.spawn(|| while !is_killed { /* send a heartbeat */ });
//!     is_killed = true; // error[E0506]: the thread still borrows it to read
//! });
//! ```
//!
//! # One thread for each server
//!
//! Before version 1.22 of Go, all threads share one variable `server`, which the loop changes. They
//! may all send to the last one. The race detector reports a read by a thread and a write by the
//! loop.
//!
//! ```compile_fail,E0373
//! use std::thread;
//! # fn request_vote(server: u32) {}
//!
//! for server in 1..=3 {
//!     thread::spawn(|| request_vote(server)); // error[E0373]: the thread may outlive the variable
//! }
//! ```
//!
//! The error message names the remedy: `move` gives each thread a copy of its own.
//!
//! ```
//! use std::thread;
//! # fn request_vote(server: u32) {}
//!
//! for server in 1..=3 {
//!     thread::spawn(move || request_vote(server));
//! }
//! ```
//!
//! # A shared map
//!
//! The threads of a crawler add the pages that they have fetched. In Go, two writes at the same
//! time can destroy the map. The race detector reports them even if the result of this run is
//! right.
//!
//! ```compile_fail,E0596
//! use std::collections::BTreeSet;
//! use std::sync::Arc;
//! use std::thread;
//!
//! let fetched = Arc::new(BTreeSet::new());
//! let shared = Arc::clone(&fetched);
//! thread::spawn(move || shared.insert("/index.html")); // error[E0596]: shared data is read-only
//! ```
//!
//! # What neither of them finds
//!
//! This program has no data race, because every access is under the lock. It still loses increments
//! if another thread runs the same lines: the lock is free between reading and writing.
//!
//! ```
//! use std::sync::Mutex;
//!
//! let counter = Mutex::new(0);
//! let seen = *counter.lock().unwrap();
//! *counter.lock().unwrap() = seen + 1;
//! ```
//!
//! `cargo verify course no-lock --show` finds such an execution, and draws it.
