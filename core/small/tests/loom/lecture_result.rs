//! Passes the result of the lecture's election on to the summary. `cargo verify-small` runs
//! `lecture.rs` and `verdict/` as two programs, one after the other, so the result goes through a
//! file in Cargo's directory for temporary files.

use std::path::Path;
use std::{fs, io};

const FILE: &str = "lecture-result";

/// The result of an election in which the test has found no mistake.
pub struct LectureResult {
    /// False if the election has passed only in part.
    pub is_complete: bool,
    /// The election's lines of the summary.
    pub text: String,
}

impl LectureResult {
    /// Stores the result for the next call of `take`.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn save(&self, directory: &str) -> io::Result<()> {
        let content = format!("{}\n{}", self.is_complete, self.text);
        fs::write(Path::new(directory).join(FILE), content)
    }

    /// Returns the stored result, and deletes it so that no later run reports it again.
    pub fn take(directory: &str) -> Option<LectureResult> {
        let path = Path::new(directory).join(FILE);
        let content = fs::read_to_string(&path).ok()?;
        let _ = fs::remove_file(path);
        let (flag, text) = content.split_once('\n')?;
        Some(LectureResult {
            is_complete: flag == "true",
            text: text.into(),
        })
    }
}
