//! A failed test: its message, and the last events of its servers.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Test, how_to_repeat};
use crate::simulator::picture::draw;
use crate::simulator::recording::{Recording, take_left};

/// The failure of a test with a seed.
pub(super) struct Failure {
    name: &'static str,
    seed: u64,
    /// Its message.
    pub(super) message: String,
    /// What the test threw.
    pub(super) panic: Box<dyn Any + Send>,
    recording: Option<Recording>,
}

/// Runs a test once.
pub(super) fn attempt(test: &Test, seed: u64) -> Result<(), Box<Failure>> {
    // What an earlier test left, if it caught a panic itself.
    drop(take_left());
    catch_unwind(AssertUnwindSafe(|| (test.run)(seed))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Box::new(Failure {
            name: test.name,
            seed,
            message: text.unwrap_or("it panicked").into(),
            panic,
            recording: take_left(),
        })
    })
}

impl Failure {
    /// Prints the last events of each server, and how to run the test again.
    pub(super) fn tell(&self) {
        let picture = self.picture().unwrap_or_default();
        let repeat = how_to_repeat(self.name, self.seed);
        // In one write, because the other threads print their failures at the same time.
        let text = format!("\n{picture}\n{repeat}");
        eprint!("{text}");
    }

    /// The last events of each server, if the test had some.
    fn picture(&self) -> Option<String> {
        let Failure { name, seed, .. } = self;
        let picture = draw(self.recording.as_ref()?, &self.message);
        Some(format!(
            "The end of {name} with seed {seed}.\n\"<\" marks a received message.\n\n{picture}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulator::lab::cluster::{BUDGET, Cluster};

    const FAILS: Test = Test {
        name: "fails",
        run: |seed| {
            let mut cluster = Cluster::new(seed, 3);
            let first = cluster.check_one_leader();
            cluster.disconnect(first);
            cluster.check_one_leader();
            cluster.connect(first);
            cluster.sleep(BUDGET);
            assert_eq!(cluster.leader(), Some(first), "on purpose");
        },
        seeds: 1,
    };

    #[test]
    fn the_picture_has_the_actions_of_the_test_and_what_followed() {
        let failure = attempt(&FAILS, 1).unwrap_err();
        let picture = failure.picture().expect("the test had servers");
        let mut rest = picture.as_str();
        for part in [
            "disconnected ===",
            "CANDIDATE",
            "LEADER",
            "rejoins ===",
            "FOLLOWER, was leader",
            "at the end ===",
            "FAILED: assertion `left == right` failed: on purpose",
        ] {
            let at = rest.find(part);
            rest =
                &rest[at.unwrap_or_else(|| panic!("no {part:?} here:\n{rest}\nof\n{picture}"))..];
        }
    }
}
