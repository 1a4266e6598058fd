//! The heap memory of one node: idle, and with a long log.

use biglock::{Config, LocalNetwork, MemoryStorage, Node, RoleKind};
use biglock_benches::support::table::{Table, number};
use biglock_doubles::HookedStorage;
use peak_alloc::PeakAlloc;

#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

const ENTRIES: usize = 100_000;
const COMMAND: usize = 16;

fn main() {
    if !biglock_benches::measures() {
        return;
    }
    let before = HEAP.current_usage();
    let mut config = Config::new(1, [1]);
    // Disable snapshots, so that the log is never compacted.
    config.snapshot_after_bytes = usize::MAX;
    let transport = LocalNetwork::direct().transport(1);
    // Discard all writes. Otherwise `MemoryStorage` would hold a second copy of the log, which
    // would count towards the measured heap.
    let storage = HookedStorage::new(MemoryStorage::new()).on_write(|_, _, _| Ok(()));
    let node = Node::start(config, storage, transport, ()).expect("the node starts");
    while node.status().role != RoleKind::Leader {
        node.wait_for_leader(std::time::Duration::from_secs(10))
            .expect("a leader");
    }
    let idle = HEAP.current_usage();
    let mut left = ENTRIES;
    while left > 0 {
        let (proposals, all) = node.propose_all((0..1000).map(|_| vec![7; COMMAND]));
        all.expect("a leader");
        for proposal in proposals {
            proposal.wait().expect("a committed command");
        }
        left -= 1000;
    }
    let full = HEAP.current_usage();
    let (node, log) = ((idle - before) as f64, (full - idle) as f64);
    let table = Table::new("", 32).numbers([""], 8).text("", 0);
    let per_entry = format!("MB, {:.0} bytes per entry", log / ENTRIES as f64);
    let entries = format!("and {ENTRIES} entries of {COMMAND} bytes");
    println!("\nMEMORY on the heap, excluding thread stacks");
    println!(
        "{}",
        table.row("an idle node", [number(node / 1e3, 1), "kB".into()])
    );
    println!("{}", table.row(&entries, [number(log / 1e6, 1), per_entry]));
}
