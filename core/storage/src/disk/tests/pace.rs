//! The pauses between the parts of a large file.

use std::thread::Builder;

use super::*;
use crate::disk::space::pace::{GROWTH, Pacer};

#[test]
fn only_a_busy_log_slows_down_a_large_file() {
    let [mut one, mut other] = [0; 2].map(Pacer::new);
    assert!(!one.pauses_after(100 * GROWTH.divisor, 0));
    let grown = GROWTH.min + 100;
    assert!(one.pauses_after(0, grown));
    // The log has grown too much for a file that is not as far.
    assert!(!other.pauses_after(99 * GROWTH.divisor, grown));
    assert!(!one.pauses_after(0, grown));
}

#[test]
fn a_closed_storage_ends_all_waits() {
    let pause = |shared: &Shared| {
        let slow = || {
            log_written(shared, 1);
            pass_time(shared);
            Ok(())
        };
        shared.run_paced(&mut shared.pacer(), 1, slow).unwrap();
    };
    let shared = shared(FakeDisk::default());
    let waiting = shared.clone();
    let thread = Builder::new().spawn(move || pause(&waiting)).unwrap();
    shared.close();
    thread.join().unwrap();
    pause(&shared);
}
