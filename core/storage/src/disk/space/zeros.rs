//! Takes room on the disk for a file.

use std::io::{self, SeekFrom};

use super::pace::Pacer;
use crate::disk::files::File;
use crate::disk::shared::Shared;

/// So many zeros are written at once, and are durable before the next ones.
static ZEROS: [u8; 256 << 10] = [0; 256 << 10];

/// Appends zeros to a file that is shorter than `length`. Returns its former length.
pub(crate) fn extend(
    shared: &Shared,
    file: &mut dyn File,
    length: u64,
    pacer: &mut Pacer,
) -> io::Result<u64> {
    let used = file.length()?;
    file.seek(SeekFrom::Start(used))?;
    for offset in (used..length).step_by(ZEROS.len()) {
        let part = (length - offset).min(ZEROS.len() as u64);
        shared.run_paced(pacer, part, || {
            file.write_all(&ZEROS[..part as usize])?;
            file.sync()
        })?;
    }
    Ok(used)
}
