//! Tests that the state matches its persisted applied index (bookmark) after every crash.

use std::path::Path;

use biglock::StateMachine;
use biglock::contract::check_state_on_disk;
use notes::Notes;

#[test]
fn the_notes_follow_the_rules_for_a_state_on_disk() {
    let dir = tempfile::tempdir().unwrap();
    let open = |dir: &Path| Ok(Notes::open(&dir.join("notes.sqlite"))?);
    let note = |number| format!("note {number}");
    check_state_on_disk(dir.path(), open, note, Notes::snapshot).unwrap();
}
