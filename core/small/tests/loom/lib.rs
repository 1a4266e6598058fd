//! The small Raft under [loom](https://docs.rs/loom). `cargo verify-small` runs these tests.
//!
//! A *model* is a short program with a few threads. Loom runs it once for each order in which they
//! can take the locks, and each such run is an *execution*. A *whole* node is a `SmallNode` with
//! its threads. The others are *plain*: `Raft` values that answer at once.
//!
//! | file | content |
//! |---|---|
//! | `lecture.rs` | the lecture's election under plain loom, as a separate program |
//! | `two_nodes.rs` | two whole nodes elect a leader, and commit a line |
//! | `one_node.rs` | one whole node in chosen situations |
//! | `generated/` | one whole node in generated combinations of roles, calls and events |
//! | `support/network.rs` | the fake network, with the plain nodes |
//! | `support/properties/` | what must hold in every model, besides its own assertions |
//! | `source.rs` | finds the sections of `small_raft.rs`, and what loom cannot judge there |
//! | `wording.rs` | the sentences that say how much was searched |
//! | `lecture_result.rs` | passes the result of `lecture.rs` on to the summary |
//! | `verdict/` | the program that lists and runs the tests, with those of figure 2 |

#[cfg(biglock_loom)]
pub mod generated;
pub mod lecture_result;
#[cfg(biglock_loom)]
pub mod one_node;
pub mod source;
#[cfg(biglock_loom)]
pub mod support;
#[cfg(biglock_loom)]
pub mod two_nodes;
pub mod wording;
