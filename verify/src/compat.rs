//! Keeps the module names of earlier releases working, as deprecated re-exports of the new modules.

#![allow(
    missing_docs,
    reason = "each module only has the items of its replacement"
)]

/// Declares deprecated modules. Each entry gives the old name, the new path, the deprecation note
/// and, optionally, aliases for items that were also renamed.
macro_rules! former {
    ($($(#[$cfg:meta])* $old:ident => $($new:ident)::+, $note:literal $({ $($more:item)* })?;)*) => {
        $(
            $(#[$cfg])*
            #[deprecated(note = $note)]
            pub mod $old {
                pub use crate::$($new)::+::*;
                $($($more)*)?
            }
        )*
    };
}

former! {
    catalogue => bugs::catalogue, "renamed to `bugs::catalogue`";
    diagram => report::diagram, "renamed to `report::diagram`" {
        pub use crate::history::of_threads;
    };
    differential => audit, "renamed to `audit`" {
        pub use crate::audit::brute_force as brute;
        #[cfg(biglock_loom)]
        pub use crate::audit::loom_run as facade;
    };
    jobs => workers, "renamed to `workers`" {
        pub use crate::workers::WorkerMessage as Said;
        pub use crate::workers::send as say;
    };
    lab => simulator::lab, "renamed to `simulator::lab`";
    linearizable => simulator::linearizable, "renamed to `simulator::linearizable`";
    near => cli::suggestions, "renamed to `cli::suggestions`";
    options => cli::options, "renamed to `cli::options`";
    output => report::check_writable, "renamed to `report::check_writable`";
    page => html_report, "renamed to `html_report`";
    plant => bugs::plant, "renamed to `bugs::plant`" {
        pub type Nursery = SourceCopy;
    };
    proof => report::rules, "renamed to `report::rules`" {
        pub use crate::report::rules::by_rule as ledger;
        pub use crate::report::rules::outcome as said;
    };
    record => history, "renamed to `history`";
    sim => simulator, "renamed to `simulator`";
    #[cfg(biglock_loom)]
    check => user_checks, "renamed to `user_checks`" {
        pub type Stage = Scenario;
    };
    #[cfg(biglock_loom)]
    harness => loom::harness, "renamed to `loom::harness`";
    #[cfg(biglock_loom)]
    here => loom::in_process, "renamed to `loom::in_process`";
    #[cfg(biglock_loom)]
    models => loom::models, "renamed to `loom::models`";
    #[cfg(biglock_loom)]
    rows => workers::search_runner, "renamed to `workers::search_runner`";
    #[cfg(biglock_loom)]
    world => loom::world, "renamed to `loom::world`";
}
