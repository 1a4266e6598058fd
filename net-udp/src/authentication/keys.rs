//! The shared keys of a cluster, and the file that contains them.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use biglock::storage::descriptor_limit::explain;
use thiserror::Error;

use super::key_mistakes::likely_mistakes;
use crate::last_error::LastError;
use crate::small_file::read_small_file;

/// The length of the hash, in bytes.
pub(super) const HASH: usize = 32;

/// The minimum length of a key, in characters. With hexadecimal digits, that is 128 bits.
const MIN_KEY: usize = 32;

/// The maximum number of keys. It bounds the cost of a forged datagram, which is checked against
/// every key.
const MAX_KEYS: usize = 8;

/// The context string for BLAKE3 key derivation. It keeps the derived keys distinct from any other
/// use of the same secret.
const CONTEXT: &str = "biglock 2026-12-22 keyed hash of datagrams";

/// The shared keys of a cluster. A socket with keys signs with the first one, accepts datagrams
/// that were signed with any of them, and drops all others. Clones share the keys.
///
/// The key file has one key per line, of at least 32 characters, such as the output of
/// `openssl rand -hex 32`. Empty lines and lines that begin with `#` are ignored.
///
/// Nodes and clients reload the file every 10 seconds, so you can rotate keys without downtime: add
/// the new key as the last line everywhere, then make it the first line everywhere, then remove the
/// old key.
///
/// The file is limited to 1 MiB. It may be a pipe, which is read only once.
///
/// Every character is part of the key. If a key is quoted, has a prefix like `KEY=`, or looks like
/// two concatenated keys, a `tracing` warning describes the likely mistake without showing the key.
///
/// ```
/// use biglock_udp::Keys;
///
/// let keys = Keys::new(["46f1c5a3d2b07e98c4416a0be5d92f73"])?;
/// assert!(Keys::new(["too short"]).is_err());
/// # Ok::<(), biglock_udp::KeyError>(())
/// ```
#[derive(Clone)]
pub struct Keys(Arc<Shared>);

struct Shared {
    file: Option<PathBuf>,
    /// The keys need their own lock, because several transports and clients may share them. It is
    /// held only to copy or replace a value, and never together with another lock.
    current: Mutex<Current>,
}

struct Current {
    keys: Derived,
    /// The latest reload error, kept to avoid logging the same error on every reload.
    last_error: LastError,
}

type Derived = Arc<[[u8; HASH]]>;

/// Validated keys, with warnings about likely mistakes in them.
struct Checked {
    keys: Derived,
    warnings: Vec<String>,
}

impl Checked {
    fn log_warnings(&self) {
        for warning in &self.warnings {
            tracing::warn!("{warning}");
        }
    }
}

/// Why keys cannot be used. The message never contains a part of a key.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The file cannot be read.
    #[error("cannot read the key file {}: {}", .file.display(), explain(.source))]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// There is no key.
    #[error(
        "{place} has no key: write one on a line, such as the output of `openssl rand -hex 32`"
    )]
    Empty {
        /// The path of the key file, or "the configuration".
        place: String,
    },
    /// A key is too short to be secure.
    #[error(
        "{place}: key {number} has {length} characters, but at least {MIN_KEY} are needed: use the \
         output of `openssl rand -hex 32`"
    )]
    Short {
        /// The path of the key file, or "the configuration".
        place: String,
        /// The position of the key, from 1.
        number: usize,
        /// The length of the key, in characters.
        length: usize,
    },
    /// A key contains characters other than printable ASCII.
    #[error(
        "{place}: key {number} is not plain text, or has a space: write only the key on its line, \
         such as the output of `openssl rand -hex 32`, and save it as UTF-8"
    )]
    NotText {
        /// The path of the key file, or "the configuration".
        place: String,
        /// The position of the key, from 1.
        number: usize,
    },
    /// There are too many keys.
    #[error("{place} has {count} keys, but at most {MAX_KEYS} are allowed: remove the old ones")]
    TooMany {
        /// The path of the key file, or "the configuration".
        place: String,
        /// The number of keys.
        count: usize,
    },
}

impl Keys {
    /// How often the key file is reloaded.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(10);

    /// Uses these keys. Each has at least 32 characters.
    ///
    /// # Errors
    /// If there are no keys or too many, or a key is invalid.
    pub fn new(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Keys, KeyError> {
        let keys: Vec<_> = keys.into_iter().collect();
        let keys: Vec<&[u8]> = keys.iter().map(AsRef::as_ref).collect();
        Ok(Keys::of(None, derive("the configuration", &keys)?))
    }

    fn of(file: Option<PathBuf>, checked: Checked) -> Keys {
        checked.log_warnings();
        let (keys, last_error) = (checked.keys, LastError::default());
        let current = Mutex::new(Current { keys, last_error });
        Keys(Arc::new(Shared { file, current }))
    }

    /// Reads the keys from a file or a pipe.
    ///
    /// # Errors
    /// If the file is unreadable or larger than 1 MiB, has no keys or too many, or contains an
    /// invalid key.
    pub fn read(file: impl Into<PathBuf>) -> Result<Keys, KeyError> {
        let file = file.into();
        let checked = parse(&file, read_small_file(&file))?;
        Ok(Keys::of((!is_stream(&file)).then_some(file), checked))
    }

    /// Like `Keys::read`, but model checks can pass a fake `read` function.
    #[doc(hidden)]
    pub fn read_with(
        file: PathBuf,
        read: impl FnOnce(&Path) -> io::Result<Vec<u8>>,
    ) -> Result<Keys, KeyError> {
        let checked = parse(&file, read(&file))?;
        Ok(Keys::of(Some(file), checked))
    }

    /// Reloads the key file, and returns whether the keys have changed. Does nothing if the keys
    /// came from [`Keys::new`] or from a pipe.
    ///
    /// # Errors
    /// If the file has become invalid. The previous keys then remain in use.
    pub fn reload(&self) -> Result<bool, KeyError> {
        self.reload_with(Keys::read_again)
    }

    /// Reads the key file for a reload. Fails if the path is no longer a regular file, because
    /// reading from a pipe could block.
    pub(crate) fn read_again(file: &Path) -> io::Result<Vec<u8>> {
        if is_stream(file) {
            Err(io::Error::other("it is no longer a regular file"))
        } else {
            read_small_file(file)
        }
    }

    fn reload_with(
        &self,
        read: impl FnOnce(&Path) -> io::Result<Vec<u8>>,
    ) -> Result<bool, KeyError> {
        let Some(file) = &self.0.file else {
            return Ok(false);
        };
        let new = parse(file, read(file))?;
        let former = std::mem::replace(&mut self.current().keys, new.keys.clone());
        let has_changed = former != new.keys;
        if has_changed {
            new.log_warnings();
        }
        Ok(has_changed)
    }

    pub(crate) fn has_file(&self) -> bool {
        self.0.file.is_some()
    }

    pub(crate) fn reload_and_log(&self, read: impl FnOnce(&Path) -> io::Result<Vec<u8>>) {
        let reloaded = self.reload_with(read);
        let is_new = self.current().last_error.is_new(&reloaded);
        match reloaded {
            Ok(true) => tracing::info!("the key file has changed: the new keys are in use"),
            Err(error) if is_new => tracing::warn!(%error, "the former keys remain in use"),
            _ => {}
        }
    }

    fn current(&self) -> MutexGuard<'_, Current> {
        let current = self.0.current.lock();
        current.unwrap_or_else(PoisonError::into_inner)
    }

    /// The hash of `bytes` with the first key.
    pub(super) fn sign(&self, bytes: &[u8]) -> [u8; HASH] {
        let first = self.current().keys.first().copied().unwrap_or_default();
        *blake3::keyed_hash(&first, bytes).as_bytes()
    }

    /// Whether `hash` is the keyed hash of `bytes` under any of the keys. Hashes are compared in
    /// constant time.
    pub(super) fn verify(&self, bytes: &[u8], hash: [u8; HASH]) -> bool {
        let hash = blake3::Hash::from_bytes(hash);
        let keys = self.current().keys.clone();
        keys.iter()
            .any(|key| blake3::keyed_hash(key, bytes) == hash)
    }
}

/// Does not show the keys.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys")
            .field("file", &self.0.file)
            .finish_non_exhaustive()
    }
}

/// Whether the path is not a regular file, but for example a pipe. Such a path cannot be reloaded,
/// because a second read may block or return different bytes.
fn is_stream(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|found| !found.is_file())
}

fn parse(file: &Path, text: io::Result<Vec<u8>>) -> Result<Checked, KeyError> {
    let text = text.map_err(|source| KeyError::Unreadable {
        file: file.into(),
        source,
    })?;
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&text);
    let lines = text
        .split(|byte| *byte == b'\n')
        .map(<[u8]>::trim_ascii)
        .filter(|line| !line.is_empty() && !line.starts_with(b"#"));
    derive(&file.display().to_string(), &lines.collect::<Vec<_>>())
}

/// Derives a key of fixed length from each secret.
fn derive(place: &str, secrets: &[&[u8]]) -> Result<Checked, KeyError> {
    let (place, count) = (place.to_string(), secrets.len());
    match count {
        0 => return Err(KeyError::Empty { place }),
        1..=MAX_KEYS => {}
        _ => return Err(KeyError::TooMany { place, count }),
    }
    let mut warnings = Vec::new();
    for (number, secret) in (1..).zip(secrets) {
        let length = secret.len();
        if !secret.iter().all(u8::is_ascii_graphic) {
            return Err(KeyError::NotText { place, number });
        }
        if length < MIN_KEY {
            return Err(KeyError::Short {
                place,
                number,
                length,
            });
        }
        let mistakes = likely_mistakes(&String::from_utf8_lossy(secret));
        warnings.extend(mistakes.map(|mistake| format!("{place}: key {number} {mistake}")));
    }
    let derive = |secret: &&[u8]| blake3::derive_key(CONTEXT, secret);
    let keys = secrets.iter().map(derive).collect();
    Ok(Checked { keys, warnings })
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "0123456789abcdef0123456789abcdef";
    const NEW: &str = "fedcba9876543210fedcba9876543210";

    #[test]
    fn a_file_that_cannot_be_used_is_refused_with_its_reason() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("keys");
        let refused = |text: &[u8]| {
            fs::write(&file, text).unwrap();
            let error = Keys::read(&file).unwrap_err().to_string();
            assert!(error.contains(file.to_str().unwrap()), "{error}");
            error
        };
        assert!(refused(b"").contains("has no key"));
        assert!(refused(b"\n # none yet\n").contains("has no key"));
        assert!(refused(b"secret").contains("key 1 has 6 characters"));
        let second = format!("{OLD}\nsecret\n");
        assert!(refused(second.as_bytes()).contains("key 2 has 6 characters"));
        assert!(!refused(second.as_bytes()).contains("secret"));
        assert!(refused(&[7; 40]).contains("key 1 is not plain text"));
        let utf16: Vec<u8> = OLD.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(refused(&utf16).contains("key 1 is not plain text"));
        assert!(refused(format!("{OLD}\n").repeat(9).as_bytes()).contains("has 9 keys"));
        let missing = Keys::read(folder.path().join("missing")).unwrap_err();
        assert!(missing.to_string().starts_with("cannot read the key file"));
    }

    #[test]
    fn keys_are_replaced_without_a_moment_in_which_nodes_refuse_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let files = [1, 2].map(|node| folder.path().join(format!("keys-{node}")));
        fs::write(&files[0], OLD).unwrap();
        fs::write(&files[1], OLD).unwrap();
        let nodes = [&files[0], &files[1]].map(|file| Keys::read(file).unwrap());
        let understand_each_other = || {
            let signed = nodes.iter().map(|keys| keys.sign(b"vote"));
            let mut pairs = signed.flat_map(|hash| nodes.iter().map(move |keys| (keys, hash)));
            pairs.all(|(keys, hash)| keys.verify(b"vote", hash))
        };
        let steps = [
            format!("# old\r\n{OLD}\r\n\r\n{NEW}"),
            format!("{NEW}\n{OLD}\n"),
            NEW.into(),
        ];
        for step in steps {
            for (file, keys) in files.iter().zip(&nodes) {
                fs::write(file, &step).unwrap();
                assert!(keys.reload().unwrap());
                assert!(!keys.reload().unwrap());
                assert!(understand_each_other());
            }
        }
        assert!(
            !Keys::new([OLD])
                .unwrap()
                .verify(b"vote", nodes[0].sign(b"vote"))
        );

        fs::write(&files[0], "").unwrap();
        nodes[0].reload().unwrap_err();
        assert!(
            understand_each_other(),
            "an invalid file must change nothing"
        );
    }

    #[test]
    fn the_debug_format_does_not_show_keys() {
        let keys = Keys::new([OLD]).unwrap();
        assert_eq!(format!("{keys:?}"), "Keys { file: None, .. }");
    }
}
