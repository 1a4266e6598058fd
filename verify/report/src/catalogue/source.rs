//! Loads the source tree and indexes its lines by content, to find where a planted bug's diff
//! applies.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use super::code;

/// The directories whose source a planted bug can change.
const DIRECTORIES: [&str; 3] = ["core", "net-udp", "verify"];

/// The Rust files and manifests of a tree, as they were when it was read.
#[derive(Debug)]
pub struct Source {
    files: Vec<File>,
    /// Maps a line of code to its occurrences, as indexes into `files` and `File::lines`. Tests and
    /// examples are not indexed.
    index: BTreeMap<String, Vec<(usize, usize)>>,
}

#[derive(Debug)]
pub(super) struct File {
    /// Relative to the root of the tree.
    pub(super) path: PathBuf,
    pub(super) text: String,
    /// The code of all lines, joined.
    code: String,
    /// For each line that has code: its zero-based line number, and its byte offset in `code`.
    lines: Vec<(usize, usize)>,
}

/// A range of lines of code in one file. An empty range marks a gap between two lines, where code
/// can be inserted.
#[derive(Clone, Debug)]
pub(super) struct Place<'a> {
    pub(super) file: &'a File,
    /// Indexes in `File::lines`.
    lines: Range<usize>,
}

impl Source {
    /// Reads the tree at `root`.
    ///
    /// # Errors
    /// If a file cannot be read.
    pub fn read(root: &Path) -> Result<Source, String> {
        let mut files = Vec::new();
        for dir in DIRECTORIES
            .map(|dir| root.join(dir))
            .iter()
            .filter(|dir| dir.is_dir())
        {
            let wrong = |e| format!("{}: {e}", dir.display());
            for path in biglock_scanner::files(dir, &["rs", "toml"]).map_err(wrong)? {
                let text =
                    fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
                files.push((path.strip_prefix(root).unwrap_or(&path).into(), text));
            }
        }
        files.sort();
        Ok(Source::of(files))
    }

    pub(super) fn of(texts: impl IntoIterator<Item = (PathBuf, String)>) -> Source {
        let (mut files, mut index) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for (path, text) in texts {
            let (mut code, mut lines) = (String::new(), Vec::new());
            let searched = if is_test(&path) { "" } else { &text[..] };
            for (number, line) in code::of_lines(searched.lines()).into_iter().enumerate() {
                if !line.is_empty() {
                    let at = (files.len(), lines.len());
                    lines.push((number, code.len()));
                    code.push_str(&line);
                    index.entry(line).or_default().push(at);
                }
            }
            files.push(File {
                path,
                text,
                code,
                lines,
            });
        }
        Source { files, index }
    }

    /// Each file: its path, relative to the root, and its content.
    pub fn files(&self) -> impl Iterator<Item = (&Path, &str)> {
        let files = self.files.iter();
        files.map(|file| (file.path.as_path(), file.text.as_str()))
    }

    /// Finds every run of whole lines that contains exactly `code`, regardless of line wrapping.
    pub(super) fn find(&self, code: &str) -> Vec<Place<'_>> {
        let starts = (1..=code.len()).filter_map(|end| self.index.get(code.get(..end)?));
        let place = |&(file, first): &(usize, usize)| {
            let file = &self.files[file];
            let start = file.offset(first);
            if !file.code[start..].starts_with(code) {
                return None;
            }
            let end = start + code.len();
            let after = file.lines.partition_point(|&(_, start)| start < end);
            let lines = first..after;
            (file.offset(after) == end).then_some(Place { file, lines })
        };
        starts.flatten().filter_map(place).collect()
    }
}

/// Whether the file is a test or an example. Diffs are not matched against these files, which often
/// repeat lines of the production code.
pub(super) fn is_test(path: &Path) -> bool {
    let mut parts = path.iter();
    parts.any(|part| part == "tests" || part == "tests.rs" || part == "examples")
}

impl File {
    /// Where this line of code starts in `code`.
    fn offset(&self, line: usize) -> usize {
        let line = self.lines.get(line);
        line.map_or(self.code.len(), |&(_, start)| start)
    }
}

impl<'a> Place<'a> {
    /// The gap above the first line.
    pub(super) fn start(mut self) -> Place<'a> {
        self.lines.end = self.lines.start;
        self
    }

    /// The gap below the last line.
    pub(super) fn end(mut self) -> Place<'a> {
        self.lines.start = self.lines.end;
        self
    }

    /// Returns the code in the `above` lines before this place, and in the `below` lines after it.
    pub(super) fn around(&self, above: usize, below: usize) -> (&'a str, &'a str) {
        let (file, Range { start, end }) = (self.file, self.lines.clone());
        let code = |from, to| &file.code[file.offset(from)..file.offset(to)];
        let (first, last) = (start.saturating_sub(above), end.saturating_add(below));
        (code(first, start), code(end, last))
    }

    /// Converts the place to zero-based line numbers in the file. An insertion point (an empty
    /// range) goes directly below the preceding line of code, so that inserted code never lands
    /// between a comment and the line that the comment describes.
    pub(super) fn in_text(&self) -> Range<usize> {
        let number = |line: usize| self.file.lines[line].0;
        let Some(last) = self.lines.end.checked_sub(1) else {
            return number(0)..number(0);
        };
        let end = number(last) + 1;
        if self.lines.is_empty() {
            end..end
        } else {
            number(self.lines.start)..end
        }
    }

    /// Formats the place as `path:line`.
    pub(super) fn name(&self) -> String {
        format!("{}:{}", self.file.path.display(), self.in_text().start + 1)
    }
}
