//! The source of the numbers that distinguish processes, clients and transfers.

use std::io;

/// A number from the system's random source. The thread's generator is no alternative: a program
/// may seed it, and then each of its runs has the same numbers.
pub(crate) fn number() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::other)
}

#[cfg(test)]
mod tests;
