//! Implements two subcommands. One tests loom by comparing it with a brute-force search. The other
//! lists the checks that cover each Raft rule and locking rule.

use biglock_models::audit::{self, CHECKS, Compared};
use biglock_verify_report::options::Options;
use biglock_verify_report::report::{layout, rules};
use biglock_verify_report::workers::spread;

use super::jobs::declared;

/// Prints each rule with its checks.
pub(super) fn print_rules() -> Result<(), String> {
    layout::print("The locking rules and the rules of the Raft paper, with their checks:\n");
    layout::print(&rules::listing(&declared())?);
    Ok(())
}

/// The number of random programs per batch. Each batch runs in its own process, and by default one
/// batch runs on each core.
const ROW: u64 = 500;

/// Compares loom with the brute-force search on `programs` random programs.
pub(super) fn compare(options: &Options, programs: u64, seed: Option<u64>) -> Result<bool, String> {
    let seed = seed.unwrap_or(audit::SEED);
    let program = std::env::current_exe().map_err(|e| e.to_string())?;
    let part = |row: u64| row * ROW..programs.min((row + 1) * ROW);
    let names: Vec<String> = (0..programs.div_ceil(ROW))
        .map(|row| format!("programs {:?}", part(row)))
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let job = |_, row: usize, progress: &dyn Fn(u64)| {
        audit::compare(&CHECKS[0], seed, part(row as u64), &program, progress)
    };
    let finished = |compared: &Result<Compared, String>| match compared {
        Ok(compared) if compared.difference.is_none() => {
            format!("{} programs: no difference", compared.programs)
        }
        _ => "FAILED".into(),
    };
    let at_once = options.at_once();
    let mut all = Compared::default();
    for compared in spread(&names, at_once, "executions", job, finished) {
        all.add(compared?);
    }
    match &all.difference {
        Some(difference) => layout::print(difference),
        None => layout::print(all.summary().trim_end()),
    }
    Ok(all.difference.is_none())
}
