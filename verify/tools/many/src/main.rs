//! `cargo many 1000 FILTER` runs each test whose name contains FILTER a thousand times, on all
//! cores, and stops at the first failure.

use std::process::ExitCode;

cfg_select! {
    unix => {
        mod arguments;
        mod command;
        mod programs;
        mod runs;

        fn main() -> ExitCode {
            command::main()
        }
    }
    _ => {
        fn main() -> ExitCode {
            eprintln!("error: `cargo many` needs the signals and process groups of Unix");
            ExitCode::from(2)
        }
    }
}
