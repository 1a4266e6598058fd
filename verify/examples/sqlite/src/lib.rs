//! A state machine that stores a list of notes in SQLite. Each command is the text of a new note,
//! and the reply is the number assigned to that note.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use biglock::{Applied, Bookmark, BoxError, Bytes, FrozenState, RestoreError, StateMachine};
use rusqlite::{Connection, OpenFlags, OptionalExtension};

/// Configures the database and creates its tables. In WAL mode, readers and snapshots do not block
/// the writer. With `synchronous = NORMAL`, a commit is atomic but not fsynced. If a power failure
/// undoes recent transactions, the node reapplies their commands from the Raft log.
const SETUP: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA journal_size_limit = 16777216;
    CREATE TABLE IF NOT EXISTS notes (number INTEGER PRIMARY KEY, text BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS bookmarks (entry INTEGER PRIMARY KEY, bytes BLOB NOT NULL);
";

/// The magic bytes at the start of a snapshot. They are followed by the notes, each encoded as its
/// number (8 bytes), the length of its text (4 bytes), and the text.
const FORMAT: &[u8; 8] = b"notes 1\n";

/// The state machine. It is the only writer of its database.
#[derive(Debug)]
pub struct Notes {
    database: Connection,
    path: PathBuf,
}

impl Notes {
    /// Opens the database, or creates an empty one, which the node fills from its snapshot and log.
    pub fn open(path: &Path) -> rusqlite::Result<Notes> {
        // SQLite would create a file that every user can read. It reports any error itself.
        #[cfg(unix)]
        {
            use std::os::unix::fs::OpenOptionsExt;
            let mut options = std::fs::File::options();
            let _ = options.write(true).create_new(true).mode(0o600).open(path);
        }
        let database = Connection::open(path)?;
        database.execute_batch(SETUP)?;
        let path = path.to_owned();
        Ok(Notes { database, path })
    }

    /// Sets an SQLite pragma, such as `max_page_count`.
    pub fn set(&self, pragma: &str, value: &str) -> rusqlite::Result<()> {
        self.database.pragma_update(None, pragma, value)
    }

    /// Returns the connection, after starting a transaction for the current batch of commands if
    /// none is open. If the node stops before `end_batch` commits, SQLite rolls the whole batch
    /// back.
    fn batch(&self) -> rusqlite::Result<&Connection> {
        if self.database.is_autocommit() {
            self.database.execute_batch("BEGIN IMMEDIATE")?;
        }
        Ok(&self.database)
    }

    /// Replaces all notes with those in `snapshot`, as part of the current batch's transaction.
    fn replace(&self, snapshot: &mut dyn Read) -> Result<(), BoxError> {
        let mut snapshot = BufReader::new(snapshot);
        if read_array(&mut snapshot)? != *FORMAT {
            return Err("the snapshot has another format".into());
        }
        let batch = self.batch()?;
        batch.execute("DELETE FROM notes", ())?;
        let mut insert = batch.prepare("INSERT INTO notes VALUES (?, ?)")?;
        let mut text = Vec::new();
        while !snapshot.fill_buf()?.is_empty() {
            let number = i64::from_be_bytes(read_array(&mut snapshot)?);
            text.resize(u32::from_be_bytes(read_array(&mut snapshot)?) as usize, 0);
            snapshot.read_exact(&mut text)?;
            insert.execute((number, &text))?;
        }
        Ok(())
    }
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

impl StateMachine for Notes {
    fn bookmarks(&mut self) -> Result<Option<Vec<Bytes>>, BoxError> {
        let query = "SELECT bytes FROM bookmarks ORDER BY entry";
        let mut select = self.database.prepare(query)?;
        let all = select.query_map((), |row| row.get::<_, Vec<u8>>(0).map(Bytes::from))?;
        Ok(Some(all.collect::<Result<_, _>>()?))
    }

    fn try_apply(&mut self, _: Applied, text: &[u8]) -> Result<Bytes, BoxError> {
        // SQLite gives the new row the highest existing number plus one. This is deterministic, so
        // the note gets the same number on every node.
        let insert = "INSERT INTO notes (text) VALUES (?)";
        let number = self.batch()?.prepare_cached(insert)?.insert([text])?;
        Ok(number.to_string().into())
    }

    fn end_batch(&mut self, bookmark: &Bookmark) -> Result<(), BoxError> {
        let batch = self.batch()?;
        if bookmark.replaces_earlier {
            batch.prepare_cached("DELETE FROM bookmarks")?.execute(())?;
        }
        let row = (i64::try_from(bookmark.index)?, &bookmark.bytes[..]);
        let insert = "INSERT INTO bookmarks VALUES (?, ?)";
        batch.prepare_cached(insert)?.execute(row)?;
        Ok(batch.execute_batch("COMMIT")?)
    }

    fn try_freeze(&mut self) -> Result<Box<dyn FrozenState>, BoxError> {
        let reader = Reader::open(&self.path)?;
        // An SQLite transaction sees the database as of its first read, not as of `BEGIN`. So run a
        // query now, to keep later writes out of the snapshot.
        reader.0.execute_batch("BEGIN")?;
        reader.count()?;
        Ok(Box::new(reader))
    }

    fn try_snapshot(&mut self) -> Result<Bytes, BoxError> {
        let mut snapshot = Vec::new();
        self.try_freeze()?.write_to(&mut snapshot)?;
        Ok(snapshot.into())
    }

    fn restore_from(&mut self, snapshot: &mut dyn Read) -> Result<(), RestoreError> {
        let path = self.path.display();
        self.replace(snapshot)
            .map_err(|why| RestoreError::new(format!("cannot restore {path}: {why}")))
    }

    fn restore(&mut self, mut snapshot: &[u8]) -> Result<(), RestoreError> {
        self.restore_from(&mut snapshot)
    }

    // The trait requires `apply` and `snapshot`, but a node calls only the fallible `try_` methods.

    fn apply(&mut self, at: Applied, text: &[u8]) -> Bytes {
        self.try_apply(at, text).expect("the database works")
    }

    fn snapshot(&mut self) -> Bytes {
        self.try_snapshot().expect("the database works")
    }
}

/// A read-only connection to the database. It never sees a partly applied batch of commands.
#[derive(Debug)]
pub struct Reader(Connection);

impl Reader {
    /// Opens a database that [`Notes::open`] has created.
    pub fn open(path: &Path) -> rusqlite::Result<Reader> {
        Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).map(Reader)
    }

    /// The number of notes.
    pub fn count(&self) -> rusqlite::Result<i64> {
        let query = "SELECT coalesce(max(number), 0) FROM notes";
        self.0.query_row(query, (), |row| row.get(0))
    }

    /// The text of the note with this number.
    pub fn get(&self, number: i64) -> rusqlite::Result<Option<Vec<u8>>> {
        let query = "SELECT text FROM notes WHERE number = ?";
        let mut select = self.0.prepare_cached(query)?;
        select.query_row([number], |row| row.get(0)).optional()
    }

    fn write_notes(&self, output: &mut dyn Write) -> Result<(), BoxError> {
        let mut output = BufWriter::new(output);
        output.write_all(FORMAT)?;
        let query = "SELECT number, text FROM notes ORDER BY number";
        let mut select = self.0.prepare(query)?;
        let mut rows = select.query(())?;
        while let Some(row) = rows.next()? {
            let text = row.get_ref(1)?.as_blob()?;
            output.write_all(&row.get::<_, i64>(0)?.to_be_bytes())?;
            output.write_all(&u32::try_from(text.len())?.to_be_bytes())?;
            output.write_all(text)?;
        }
        Ok(output.flush()?)
    }
}

impl FrozenState for Reader {
    fn write_to(&mut self, output: &mut dyn Write) -> io::Result<()> {
        self.write_notes(output).map_err(io::Error::other)
    }
}
