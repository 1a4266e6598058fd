//! Reading bookmarks that are damaged although their checksums are valid.

use biglock_doubles::altered;

use super::*;
use crate::Term;
use crate::node::work::snapshot_data::tests::{assert_consistent, history};

/// A full table after the first three entries of the history, and a delta with the others.
fn bookmarks() -> [Bytes; 2] {
    let (mut writer, mut sessions) = (BookmarkWriter::new(None), Sessions::default());
    let (entries, mut index) = (history(), 0);
    [&entries[..3], &entries[3..]].map(|batch| {
        let replies = Vec::from_iter(batch.iter().map(|entry| {
            index += 1;
            apply_entry(&mut sessions, index, entry, Bytes::copy_from_slice).unwrap()
        }));
        let (term, applied) = (Term(1), batch.iter().zip(&replies));
        let last = (Position { term, index }, Time::ZERO);
        let bookmark = writer.after_entries(last, applied, &sessions);
        assert_eq!(bookmark.replaces_earlier, index == 3);
        writer.delta_budget = usize::MAX;
        bookmark.bytes
    })
}

#[test]
fn altered_bookmarks_are_refused_or_consistent_and_allocate_little() {
    let (rng, valid) = (&mut fastrand::Rng::with_seed(1), bookmarks());
    assert_eq!(read_bookmarks(&valid).unwrap().unwrap().1.len(), 3);
    let mut accepted = 0;
    for _ in 0..20_000 {
        let mut all = valid[..rng.usize(1..=2)].to_vec();
        let chosen = rng.usize(..all.len());
        let (content, _checksum) = all[chosen].split_last_chunk::<4>().unwrap();
        let mut bytes = altered(rng, content);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        all[chosen] = bytes.into();

        let mut read = None;
        let heap = allocation_counter::measure(|| read = read_bookmarks(&all).ok().flatten());
        // Serde reserves up to 1 MiB for the list of entries.
        assert!(heap.bytes_max < (1 << 20) + (64 << 10), "{all:?}");
        if let Some((place, sessions)) = read {
            assert_consistent(&sessions, place.last.index);
            accepted += 1;
        }
    }
    assert!(accepted > 2000, "{accepted}");
}
