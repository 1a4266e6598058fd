//! Random numbers for the IDs of processes, clients and fragmented messages.

use std::io;

/// A random number from the OS. The thread-local generator would not do: the application may give
/// it a fixed seed, and every run would then use the same IDs.
pub(crate) fn number() -> io::Result<u64> {
    getrandom::u64().map_err(io::Error::other)
}

/// A salt for the derivation of keys, made of two results of `number`.
pub(crate) fn salt(number: impl Fn() -> io::Result<u64>) -> io::Result<u128> {
    Ok(u128::from(number()?) << 64 | u128::from(number()?))
}

#[cfg(test)]
mod tests;
