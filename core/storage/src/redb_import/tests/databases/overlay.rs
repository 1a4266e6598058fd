//! The overlay returns the written bytes, and the file does not change.

use std::fs;
use std::path::Path;

use redb::StorageBackend;
use redb::backends::FileBackend;

use crate::disk::files::read_write;
use crate::redb_import::overlay::Overlay;

fn overlay(path: &Path) -> Overlay {
    let file = read_write().open(path).expect("it is there");
    let length = file.metadata().expect("it has one").len();
    Overlay::new(FileBackend::new(file), length)
}

#[test]
fn the_overlay_behaves_like_a_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("file");
    let mut random = fastrand::Rng::with_seed(7);
    for _ in 0..50 {
        let file: Vec<u8> = (0..100).map(|_| random.u8(..)).collect();
        fs::write(&path, &file).expect("there is space");
        let overlay = overlay(&path);
        let mut visible = file.clone();
        for _ in 0..30 {
            let length = visible.len();
            match random.u8(0..3) {
                0 => {
                    let new = random.usize(0..150);
                    overlay.set_len(new as u64).expect("it is in memory");
                    visible.resize(new, 0);
                }
                _ if length > 0 => {
                    let from = random.usize(0..length);
                    let to = random.usize(from..length) + 1;
                    let bytes: Vec<u8> = (from..to).map(|_| random.u8(..)).collect();
                    overlay.write(from as u64, &bytes).expect("it is in memory");
                    visible[from..to].copy_from_slice(&bytes);
                }
                _ => {}
            }
            assert_eq!(overlay.len().expect("it has one"), visible.len() as u64);
            let from = random.usize(0..=visible.len());
            let mut part = vec![1; random.usize(0..=visible.len() - from)];
            let read = overlay.read(from as u64, &mut part);
            read.expect("it is within");
            assert_eq!(part, visible[from..from + part.len()]);
            let beyond = overlay.read(visible.len() as u64, &mut [0]);
            assert!(beyond.is_err(), "there is nothing");
        }
        assert_eq!(fs::read(&path).expect("it is there"), file);
    }
}
