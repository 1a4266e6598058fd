//! Captures a simulated test's failure: the panic message and the last events of each server.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use biglock_spec::panics;

use super::Test;
use crate::diagram::draw;
use crate::recording::{Recording, take_left};

/// The failure of a test with a seed.
pub(super) struct Failure {
    pub(super) name: &'static str,
    pub(super) seed: u64,
    /// The panic message.
    pub(super) message: String,
    /// The source location of the panic. Empty if the panic hook has already printed it.
    place: String,
    /// The panic payload.
    pub(super) panic: Box<dyn Any + Send>,
    recording: Option<Recording>,
}

/// Suppresses this thread's panic output, because [`Failure::print`] prints the message later. With
/// `RUST_BACKTRACE=full`, panics are printed as usual.
pub(super) fn silence_panics() {
    panics::set_quiet(std::env::var_os("RUST_BACKTRACE").is_none_or(|value| value != "full"));
}

/// Runs a test once.
pub(super) fn attempt(test: &Test, seed: u64) -> Result<(), Box<Failure>> {
    catch(test.name, seed, test.run)
}

/// Runs the test `name` from inside another test. A failure is reported under `name` and `seed`,
/// not under those of the outer test.
pub(super) fn run_as<T>(name: &'static str, seed: u64, run: impl FnOnce(u64) -> T) -> T {
    catch(name, seed, run).unwrap_or_else(|failure| resume_unwind(failure))
}

fn catch<T>(name: &'static str, seed: u64, run: impl FnOnce(u64) -> T) -> Result<T, Box<Failure>> {
    // Discard any recording left behind by an earlier test that caught its own panic.
    drop(take_left());
    let of_this_test = |panic: Box<dyn Any + Send>| {
        Box::new(Failure {
            name,
            seed,
            message: panics::message(&*panic).into(),
            place: panics::take_place(),
            panic,
            recording: take_left(),
        })
    };
    let result = catch_unwind(AssertUnwindSafe(|| run(seed)));
    result.map_err(|panic| panic.downcast().unwrap_or_else(of_this_test))
}

impl Failure {
    /// Prints each server's last events and the panic message, followed by the text `more`.
    pub(super) fn print(&self, more: &str) {
        let diagram = self.diagram().unwrap_or_else(|| self.line());
        // Print with a single write, so that the output does not interleave with other threads'
        // failures.
        let text = format!("\n{diagram}\n{more}");
        eprint!("{text}");
    }

    /// The test, the seed and the message.
    pub(super) fn line(&self) -> String {
        let (name, seed, message, place) = (self.name, self.seed, &self.message, &self.place);
        format!("{name} failed with seed {seed}: {message}{place}\n")
    }

    /// Draws each server's last events, followed by the panic message. Returns `None` if the test
    /// left no recording.
    fn diagram(&self) -> Option<String> {
        let Failure { name, seed, .. } = self;
        let message = format!("{}{}", self.message, self.place);
        let diagram = draw(self.recording.as_ref()?, &message);
        Some(format!(
            "The end of {name} with seed {seed}.\n\"<\" marks a received message.\n\n{diagram}"
        ))
    }
}
