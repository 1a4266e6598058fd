//! The program behind `cargo verify`.

// Only the `stacks` module needs unsafe code. Its documentation explains why.
#![deny(unsafe_code)]

#[cfg(biglock_loom)]
mod stacks;

#[cfg(biglock_loom)]
fn main() -> std::process::ExitCode {
    biglock_verify::cli::main(biglock_verify::loom::stack_reuse::StackReuse {
        is_possible: stacks::IS_SUPPORTED,
        switch: stacks::reuse,
        count: stacks::reused,
    })
}

#[cfg(not(biglock_loom))]
fn main() -> std::process::ExitCode {
    eprintln!(
        "This build has no model checker: run `cargo verify`.\n\
         If you did, RUSTFLAGS or CARGO_ENCODED_RUSTFLAGS has overridden `--cfg biglock_loom`. \
         Unset the variable, or add that flag to it."
    );
    std::process::ExitCode::from(2)
}
