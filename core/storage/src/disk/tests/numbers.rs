//! The file with the numbers of the writes.

use super::*;

fn read(disk: &FakeDisk) -> (WriteNumbers, Option<(u64, u64)>) {
    let (writes, last) = WriteNumbers::open(Arc::new(disk.clone())).unwrap();
    (writes, last.map(|last| (last.acknowledged, last.begun)))
}

#[test]
fn a_write_that_only_began_was_not_acknowledged() {
    let disk = FakeDisk::default();
    let (mut writes, last) = read(&disk);
    assert_eq!(last, None);
    writes.begin(1, &vote(1).into()).unwrap();
    assert_eq!(read(&disk).1, Some((0, 1)));
    writes.acknowledge(1).unwrap();
    assert_eq!(read(&disk).1, Some((1, 1)));

    // The contents are stored twice, and count only if both copies are equal.
    let whole = disk.content(write_numbers::FILE);
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        disk.put(write_numbers::FILE, &damaged);
        assert_eq!(read(&disk).1, None, "byte {at}");
    }
}
