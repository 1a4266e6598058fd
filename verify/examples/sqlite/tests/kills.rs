//! Kills nodes while clients add notes. In the end, each database must contain exactly the notes
//! that the clients added, each with the number that was returned to its client.

mod processes;

use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use notes::Reader;
use processes::{Process, client, free_addresses};

const CLIENTS: usize = 8;

#[test]
fn killing_nodes_neither_loses_nor_duplicates_notes() {
    let kills = std::env::var("KILLS").map_or(6, |kills| kills.parse().unwrap());
    let (temporary, nodes) = (tempfile::tempdir().unwrap(), free_addresses(3));
    let dir = |id: usize| temporary.path().join(id.to_string());
    // Take a snapshot after only 4 KiB of log, so that nodes often take, send and restore
    // snapshots.
    let start = |id| Some(Process::start("node", &nodes, id, &dir(id), 4096));
    let mut processes = [1, 2, 3].map(start);

    // Each client signals on this channel after every reply. Dropping the receiver stops the
    // clients.
    let (sender, replies) = mpsc::sync_channel(CLIENTS);
    let clients = (0..CLIENTS).map(|name| {
        let (client, sender) = (client(&nodes, 1..=3), sender.clone());
        let add = move || {
            let mut added = Vec::new();
            while added.is_empty() || sender.send(()).is_ok() {
                let text = format!("note {} of client {name}", added.len());
                let number = client.call(text.clone()).unwrap();
                let number: i64 = str::from_utf8(&number).unwrap().parse().unwrap();
                added.push((number, text));
            }
            added
        };
        thread::Builder::new().spawn(add).unwrap()
    });
    let clients: Vec<_> = clients.collect();
    let wait_for_replies = || {
        for _ in 0..fastrand::usize(3 * CLIENTS..100) {
            replies.recv_timeout(Duration::from_secs(120)).unwrap();
        }
    };
    for kill in 0..kills {
        wait_for_replies();
        // Every third round kills all nodes. The other rounds kill one node, and wait for the
        // remaining two to make progress.
        let one = fastrand::usize(1..=3);
        let ids = if kill % 3 == 2 { 1..=3 } else { one..=one };
        for id in ids.clone() {
            let mut process = processes[id - 1].take().unwrap();
            assert!(process.0.try_wait().unwrap().is_none(), "node {id} failed");
        }
        if kill % 3 != 2 {
            wait_for_replies();
        }
        ids.for_each(|id| processes[id - 1] = start(id));
    }
    drop(replies);

    let mut told = BTreeMap::new();
    for (number, text) in clients
        .into_iter()
        .flat_map(|client| client.join().unwrap())
    {
        assert_eq!(told.insert(number, text), None, "two notes are {number}");
    }
    for id in 1..=3 {
        let reader = Reader::open(&dir(id).join("notes.sqlite")).unwrap();
        // Wait for this node to catch up. A read blocks until the node that serves it has caught
        // up, but the client may switch to another node, so loop until this database is complete.
        let deadline = Instant::now() + Duration::from_secs(120);
        while reader.count().unwrap() < told.len() as i64 && Instant::now() < deadline {
            client(&nodes, [id]).read("count").unwrap();
        }
        assert_eq!(reader.count().unwrap(), told.len() as i64, "node {id}");
        for (number, text) in &told {
            assert_eq!(reader.get(*number).unwrap().unwrap(), text.as_bytes());
        }
    }
    println!("{kills} kills, {} notes", told.len());
}
