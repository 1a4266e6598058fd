//! The program is `small_raft.rs`. Cargo builds that file as a library, so that loom can run it.

use biglock_small::main;
