//! Log replication (5.3) and commitment (5.4.2).

mod commit;
mod follower;
mod heartbeat;
mod leader;
mod pacing;
pub(super) mod progress;
pub(super) mod proposal;
mod stalls;
