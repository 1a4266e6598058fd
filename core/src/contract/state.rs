//! The conformance test for on-disk state machines. It calls the state machine as a node would, and
//! simulates a crash by copying the files while the state machine is open.

mod files;
mod history;
mod replicas;

use std::path::{Path, PathBuf};

use bytes::Bytes;

use self::files::{FILES, Files};
use self::history::History;
use super::samples;
use super::violation::{Checked, Violation, failed, same, without_panic};
use crate::{Applied, Bookmark, BoxError, StateMachine, Time};

const OPENS: &str = "a state opens and reads its bookmarks, also after a crash";
const SOME: &str = "`bookmarks` returns `Some`, with an empty list for a new state";
const NEW: &str =
    "a state keeps all its files in its directory, so an empty directory gives a new state";
const WORKS: &str = "a state accepts every batch and every snapshot of a node";
const CHANGES: &str = "the commands of the check change the contents when their batch has ended";
const STORES: &str = "`end_batch` stores its bookmark and the whole batch";
const NO_DROP: &str = "`end_batch` stores its bookmark and its batch, not a later call or the drop";
const NOT_EARLY: &str = "no command is stored apart from the bookmark, before `end_batch`";
const UNDOES: &str = "dropping a state undoes its unfinished batch";
const ATOMIC: &str = "`end_batch` stores the batch and its bookmark in one step, not apart";
const RESTORES: &str = "a restored snapshot replaces the whole state";
const WITH_RESTORE: &str = "a restored snapshot is stored together with the next bookmark";
const ALL: &str = "`bookmarks` is not cut off: it returns a list of any length";

/// Tests an [on-disk state machine](StateMachine#a-state-on-disk) across restarts and crashes.
///
/// After every restart or crash, its bookmarks (the persisted applied index) and its contents must
/// both reflect the end of the same batch. A crash may roll back the most recent batches, but fewer
/// than a thousand.
///
/// | argument | meaning |
/// |---|---|
/// | `dir` | an empty directory, in which the check creates subdirectories |
/// | `open` | opens or creates the state, with **all its files in the given directory** |
/// | `command` | returns the n-th command, counting from 0; each must change the contents |
/// | `contents` | all data of the state, without the bookmarks, in a form that can be compared |
///
/// Let `command` cycle through **every kind of command, including deletes**, because the check
/// finds only the mistakes that your commands expose. For example, a snapshot that omits an ID
/// counter may do harm only if the newest row was just deleted. The check tests a snapshot and a
/// crash after each of the first 16 commands, so put every kind among those.
///
/// [`StateMachine::snapshot`] serves as `contents` if equal states have equal snapshots.
///
/// To simulate a crash, the check copies the files while the state is open, and opens the copy. It
/// simulates crashes between batches, within a batch, and after restoring a snapshot. To interrupt
/// `end_batch`, it makes each file unwritable in turn, and truncates the data that the batch
/// appended.
///
/// Two instances then exchange snapshots as nodes do, over about 1,200 commands. They apply
/// commands while a frozen state waits to be written, after a restore, and after a restart. Their
/// replies, contents and [deadlines](StateMachine::next_deadline) must match those of an instance
/// that only applied the commands. A frozen state may block commands until it has been written. The
/// order of a reply's bytes is ignored, so a reply may contain a hash map. If `command` runs out
/// and panics, this step uses fewer commands.
///
/// The check cannot simulate a power failure, so it does not detect a missing fsync. It also misses
/// an `end_batch` that uses two transactions, if both overwrite the same file. On Windows, locked
/// files are left out of the copy.
///
/// ```
/// use std::path::{Path, PathBuf};
///
/// use biglock::contract::check_state_on_disk;
/// use biglock::{Applied, Bookmark, BoxError, Bytes, RestoreError, StateMachine, codec};
///
/// /// Counts the commands, but stores only the latest bookmark.
/// struct Counter {
///     count: u64,
///     path: PathBuf,
/// }
///
/// impl StateMachine for Counter {
///     fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
///         let mut bookmarks = Vec::new();
///         if self.path.try_exists()? {
///             (self.count, bookmarks) = codec::decode(&std::fs::read(&self.path)?)?;
///         }
///         Ok(Some(bookmarks))
///     }
///
///     fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
///         let new = self.path.with_extension("new");
///         std::fs::write(&new, codec::encode(&(self.count, vec![&bookmark.bytes])))?;
///         Ok(std::fs::rename(new, &self.path)?)
///     }
///
///     // `apply`, `snapshot` and `restore` are as in the example of `StateMachine`.
/// #   fn apply(&mut self, _: Applied, _: &[u8]) -> Bytes {
/// #       self.count += 1;
/// #       Bytes::new()
/// #   }
/// #   fn snapshot(&mut self) -> Bytes { codec::encode(&self.count).into() }
/// #   fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
/// #       self.count = codec::decode(snapshot).map_err(|_| RestoreError::new("no count"))?;
/// #       Ok(())
/// #   }
/// }
///
/// let dir = tempfile::tempdir()?;
/// let open = |dir: &Path| Ok(Counter { count: 0, path: dir.join("count") });
/// let checked = check_state_on_disk(dir.path(), open, |_| "count", |state| state.count);
/// assert!(checked.unwrap_err().rule.starts_with("every bookmark is kept"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
/// The first rule that the state breaks.
pub fn check_state_on_disk<M: StateMachine, C: Into<Bytes>, T: PartialEq>(
    dir: impl AsRef<Path>,
    mut open: impl FnMut(&Path) -> Result<M, BoxError>,
    mut command: impl FnMut(u64) -> C,
    mut contents: impl FnMut(&mut M) -> T,
) -> Result<(), Violation> {
    let mut subject = Subject {
        root: dir.as_ref(),
        dirs: 0,
        open: &mut open,
        command: &mut |number| command(number).into(),
        contents: &mut contents,
    };
    let mut check = without_panic(|| Check::begin(&mut subject))?;
    for (name, step) in Check::steps() {
        without_panic(|| step(&mut check)).map_err(|why| why.after(name))?;
    }
    drop(check);
    let compared = without_panic(|| replicas::run(&mut subject));
    compared.map_err(|why| why.after("snapshots between two replicas"))
}

/// The arguments of the check.
struct Subject<'a, M, T> {
    root: &'a Path,
    /// The number of directories in `root` so far.
    dirs: u64,
    open: &'a mut dyn FnMut(&Path) -> Result<M, BoxError>,
    command: &'a mut dyn FnMut(u64) -> Bytes,
    contents: &'a mut dyn FnMut(&mut M) -> T,
}

/// A state machine that is open.
struct Open<M> {
    machine: M,
    dir: PathBuf,
}

impl<M: StateMachine, T> Subject<'_, M, T> {
    /// Writes `files` into a new directory and opens a state machine there. Also returns the
    /// bookmarks that it has stored.
    fn open(&mut self, files: &Files) -> Checked<(Open<M>, Vec<Bytes>)> {
        self.dirs += 1;
        let dir = self.root.join(format!("state-{}", self.dirs));
        files.write(&dir).map_err(failed(FILES))?;
        let mut machine = (self.open)(&dir).map_err(failed(OPENS))?;
        let bookmarks = machine.bookmarks().map_err(failed(OPENS))?;
        let none = || Violation::new(SOME, "it returns `None`, as a state in memory does");
        Ok((Open { machine, dir }, bookmarks.ok_or_else(none)?))
    }

    /// Opens a new state.
    fn create(&mut self) -> Checked<Open<M>> {
        let (state, bookmarks) = self.open(&Files::default())?;
        same(NEW, Vec::new(), bookmarks).map(|()| state)
    }

    /// Applies the test commands numbered `first..first + count`, at the log indexes that follow
    /// `after`.
    fn apply(&mut self, machine: &mut M, after: u64, first: u64, count: u64) -> Checked {
        for (index, number) in (after + 1..).zip(first..first + count) {
            let at = Applied::at(index, Time::from_millis(index));
            let reply = machine.try_apply(at, &(self.command)(number));
            reply.map_err(failed(WORKS))?;
        }
        Ok(())
    }
}

impl<M> Open<M> {
    /// Copies the files as a process crash would leave them at this moment.
    fn files(&self) -> Checked<Files> {
        Files::read(&self.dir).map_err(failed(FILES))
    }

    /// Drops the state machine, and deletes its directory.
    fn delete(self) {
        drop(self.machine);
        let _ = std::fs::remove_dir_all(self.dir);
    }
}

/// The default number of commands in a test batch.
const COMMANDS: u64 = 3;

/// The default size of a test bookmark, in bytes.
const SHORT: usize = 70;

struct Check<'a, 'b, M, T> {
    subject: &'a mut Subject<'b, M, T>,
    /// `None` only during a restart.
    state: Option<Open<M>>,
    history: History<T>,
    /// The index of the last entry so far.
    index: u64,
    /// Whether the next bookmark (the persisted applied index) supersedes all earlier bookmarks. As
    /// on a real node, the first bookmark after each start does.
    replaces: bool,
}

type Step<C> = fn(&mut C) -> Checked;

impl<'a, 'b, M: StateMachine, T: PartialEq> Check<'a, 'b, M, T> {
    fn steps() -> [(&'static str, Step<Self>); 13] {
        [
            ("a batch, and a restart", |check| {
                check.batch(COMMANDS)?;
                check.restart(STORES)
            }),
            ("a batch, and a crash", |check| {
                check.batch(COMMANDS)?;
                check.crash(NO_DROP)
            }),
            // Cross the indexes 10, 100 and 256, to catch keys that sort as text or as
            // little-endian bytes.
            ("several batches, and a crash", |check| {
                for index in [8, 97, 254] {
                    check.index = index;
                    check.batch(1)?;
                    check.batch(2)?;
                }
                check.crash(NO_DROP)
            }),
            ("batches without a command, and a crash", |check| {
                [1, 0, 0, 1]
                    .into_iter()
                    .try_for_each(|count| check.batch(count))?;
                check.crash(STORES)
            }),
            ("a bookmark that replaces others, and a crash", |check| {
                for replaces in [true, false, true, false] {
                    check.replaces = replaces;
                    check.batch(1)?;
                }
                check.crash(STORES)
            }),
            ("a crash within a batch", |check| {
                check.batch(1)?;
                check.apply(COMMANDS)?;
                check.crash(NOT_EARLY)
            }),
            ("a drop within a batch", |check| {
                check.apply(COMMANDS)?;
                check.restart(UNDOES)
            }),
            ("a crash within `end_batch`", |check| check.interrupt()),
            ("`restore`, and a crash", |check| {
                check.restore(COMMANDS, false)
            }),
            ("`restore_from`, and a crash", |check| {
                check.restore(2, true)
            }),
            (
                "batches on both sides of index 2^32, and a crash",
                |check| {
                    check.index = (1 << 32) - 3;
                    (0..4).try_for_each(|_| check.batch(1))?;
                    check.crash(STORES)
                },
            ),
            ("a bookmark of 1 MiB, and a crash", |check| {
                check.apply(1)?;
                let bookmark = check.end_batch(1, 1 << 20)?;
                check.record(bookmark, 1)?;
                check.crash(STORES)
            }),
            ("1,100 batches, and a crash", |check| check.many_batches()),
        ]
    }

    fn begin(subject: &'a mut Subject<'b, M, T>) -> Checked<Self> {
        let mut state = subject.create()?;
        Ok(Check {
            history: History::new((subject.contents)(&mut state.machine)),
            subject,
            state: Some(state),
            index: 0,
            replaces: true,
        })
    }

    fn state(&mut self) -> &mut Open<M> {
        self.state.as_mut().expect("it is open")
    }

    fn contents(&mut self) -> T {
        let state = self.state.as_mut().expect("it is open");
        (self.subject.contents)(&mut state.machine)
    }

    /// Applies the next commands.
    fn apply(&mut self, count: u64) -> Checked {
        let state = self.state.as_mut().expect("it is open");
        let first = self.history.commands();
        self.subject
            .apply(&mut state.machine, self.index, first, count)
    }

    /// Advances the index by `entries` (at least 1), and calls `end_batch` with a bookmark of
    /// `length` arbitrary bytes. Returns that bookmark.
    fn end_batch(&mut self, entries: u64, length: usize) -> Checked<Bookmark> {
        self.index += entries.max(1);
        let bytes = samples::data(self.index, length - 3);
        let bookmark = Bookmark {
            index: self.index,
            bytes: [&[0, 0xff], &bytes[..], &[0]].concat().into(),
            replaces_earlier: std::mem::take(&mut self.replaces),
        };
        let ended = self.state().machine.end_batch(&bookmark);
        ended.map(|()| bookmark).map_err(failed(WORKS))
    }

    /// Adds the batch that has just ended to the history.
    fn record(&mut self, bookmark: Bookmark, commands: u64) -> Checked {
        let contents = (commands > 0).then(|| self.contents());
        // Several commands may cancel out, like a put and a delete of the same key.
        if commands == 1 && contents.as_ref() == Some(self.history.contents()) {
            let why = "they stay the same: `end_batch` does not commit, the commands have no \
                       effect, or `contents` does not show it";
            return Err(Violation::new(CHANGES, why));
        }
        let total = self.history.commands() + commands;
        self.history.push(bookmark, total, contents);
        Ok(())
    }

    fn batch(&mut self, commands: u64) -> Checked {
        self.apply(commands)?;
        let bookmark = self.end_batch(commands, SHORT)?;
        self.record(bookmark, commands)
    }

    /// Opens a state machine on `files`, and checks it against the history. Also returns how many
    /// batches have survived.
    fn examine(&mut self, files: &Files, rule: &'static str) -> Checked<(Open<M>, usize)> {
        let (mut state, bookmarks) = self.subject.open(files)?;
        let contents = (self.subject.contents)(&mut state.machine);
        let batches = self.history.find(&bookmarks, &contents, rule)?;
        Ok((state, batches))
    }

    /// Continues the test with a state machine opened on `files`.
    fn continue_with(&mut self, files: &Files, rule: &'static str) -> Checked {
        let (state, batches) = self.examine(files, rule)?;
        self.history.truncate(batches);
        (self.state, self.replaces) = (Some(state), true);
        Ok(())
    }

    fn crash(&mut self, rule: &'static str) -> Checked {
        let old = self.state.take().expect("it is open");
        let files = old.files()?;
        old.delete();
        self.continue_with(&files, rule)
    }

    fn restart(&mut self, rule: &'static str) -> Checked {
        let Open { machine, dir } = self.state.take().expect("it is open");
        drop(machine);
        let files = Files::read(&dir).map_err(failed(FILES))?;
        let _ = std::fs::remove_dir_all(dir);
        self.continue_with(&files, rule)
    }

    /// Checks that `end_batch` is atomic: runs a batch, and opens the state machine on the files
    /// that a crash or a failed write during `end_batch` could have left.
    fn interrupt(&mut self) -> Checked {
        // Run one batch first, so that the files exist and any write-ahead log has been started.
        self.batch(1)?;
        let (first, after_index) = (self.history.commands(), self.index);
        let (before, known) = (self.state().files()?, self.history.len());
        let dir = self.state().dir.clone();
        before.reset_times(&dir);
        self.apply(COMMANDS)?;
        self.replaces = true;
        let bookmark = self.end_batch(COMMANDS, SHORT)?;
        let after = self.state().files()?;
        let shows_all = before.shows_all_writes(&after, &dir);
        self.record(bookmark.clone(), COMMANDS)?;

        for name in before.changed(&after) {
            let (mut state, batches) = self.examine(&before, STORES)?;
            // Run the batch again on this copy of the state, and make its write to the file `name`
            // fail. Skip this test if the copy has lost earlier batches, since the batch would then
            // follow a gap.
            if batches == known {
                let machine = &mut state.machine;
                self.subject.apply(machine, after_index, first, COMMANDS)?;
                let end = || without_panic(|| machine.end_batch(&bookmark).map_err(failed(WORKS)));
                if files::fails_without(&state.dir, name, end).map_err(failed(FILES))? {
                    let examined = self.examine(&state.files()?, ATOMIC);
                    let step = format!("a failed write to `{}`", name.display());
                    examined.map_err(|why| why.after(&step))?.0.delete();
                }
            }
            state.delete();
        }
        let mut cuts = before.cuts(&after);
        cuts.retain(|_| shows_all);
        for (what, [one, other]) in cuts {
            if let (Some(why), Some(_)) = (self.mismatch(&one), self.mismatch(&other)) {
                return Err(why.after(&what));
            }
        }
        self.crash(STORES)
    }

    /// Opens a state machine on `files`, and returns a violation if its contents do not match its
    /// stored applied index (its bookmarks). Other failures, such as failing to open, are ignored.
    fn mismatch(&mut self, files: &Files) -> Option<Violation> {
        let examined = without_panic(|| self.examine(files, ATOMIC));
        let why = examined.map(|(state, _)| state.delete()).err();
        why.filter(|why| why.rule == ATOMIC)
    }

    /// Tests restoring a snapshot, taken from a second state machine that has applied `commands`
    /// commands.
    fn restore(&mut self, commands: u64, as_stream: bool) -> Checked {
        let mut source = self.subject.create()?;
        let machine = &mut source.machine;
        self.subject.apply(machine, 0, 0, commands)?;
        let ended = machine.end_batch(&Bookmark {
            index: commands,
            bytes: samples::data(0, SHORT),
            replaces_earlier: true,
        });
        ended.map_err(failed(WORKS))?;
        let expected = (self.subject.contents)(machine);
        let mut snapshot = Vec::new();
        if as_stream {
            let mut frozen = machine.try_freeze().map_err(failed(WORKS))?;
            frozen.write_to(&mut snapshot).map_err(failed(WORKS))?;
        } else {
            snapshot.extend(machine.try_snapshot().map_err(failed(WORKS))?);
        }
        source.delete();

        // Give the state machine some bookmarks and data for the snapshot to replace.
        self.batch(COMMANDS)?;
        self.batch(1)?;
        let state = self.state();
        let restored = if as_stream {
            state.machine.restore_from(&mut &snapshot[..])
        } else {
            state.machine.restore(&snapshot)
        };
        restored.map_err(failed(WORKS))?;
        let unfinished = state.files()?;
        let examined = self.examine(&unfinished, WITH_RESTORE);
        let step = "a crash before `end_batch`";
        examined.map_err(|why| why.after(step))?.0.delete();

        self.replaces = true;
        let bookmark = self.end_batch(50, SHORT)?;
        if self.contents() != expected {
            let why = "the contents differ from those of the state that took the snapshot";
            return Err(Violation::new(RESTORES, why));
        }
        self.history.push(bookmark, commands, Some(expected));
        self.crash(WITH_RESTORE)
    }

    fn many_batches(&mut self) -> Checked {
        let before = self.history.len();
        (0..1099).try_for_each(|_| self.batch(0))?;
        self.batch(1)?;
        self.crash(ALL)?;
        if self.history.len() > before {
            Ok(())
        } else {
            Err(Violation::new(NO_DROP, "none of the batches is stored"))
        }
    }
}
