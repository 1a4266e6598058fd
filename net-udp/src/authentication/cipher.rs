//! Encrypts and decrypts a payload with AES-256-GCM.
//!
//! Each sender has its own AES key for each ticket of a receiver, and the nonce is the datagram's
//! sequence number. A socket never uses a sequence number twice, and no other socket has its ID and
//! salt. So a key and a nonce never occur together again.

use std::cell::Cell;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use super::keys::KeyRing;
use super::tickets::Header;

/// The length of the authentication tag, in bytes.
pub(super) const TAG: usize = 16;

/// How many expanded AES keys a thread caches, each of about 650 bytes. That is enough for the
/// other members and for a run of fragments. A miss costs about as much as encrypting one fragment.
const CACHE_SLOTS: usize = 32;

thread_local! {
    static CACHE: Cell<Vec<Option<Box<CachedKey>>>> = const { Cell::new(Vec::new()) };
}

/// Everything that an AES key is derived from.
#[derive(PartialEq, Eq)]
struct KeyInput {
    /// The sender's ID and salt, and the receiver's ticket.
    context: [u8; 36],
    root: [u8; 32],
}

struct CachedKey {
    input: KeyInput,
    key: LessSafeKey,
}

/// Encrypts `payload` in place under the first key, and returns the tag, which also covers
/// `header_bytes`.
pub(super) fn encrypt(
    keys: &KeyRing,
    (header, salt): (&Header, u128),
    header_bytes: &[u8],
    payload: &mut [u8],
) -> [u8; TAG] {
    with_key(keys, 0, (header, salt), |key| {
        let tag = key.seal_in_place_separate_tag(nonce(header), Aad::from(header_bytes), payload);
        let tag = tag.expect("a datagram is far below the size limit of GCM");
        tag.as_ref().try_into().expect("a GCM tag has 16 bytes")
    })
}

/// Tries each key on `encrypted`, which ends with the tag. Returns true if the tag is valid, and
/// the payload has then replaced the bytes before it.
pub(super) fn decrypt(
    keys: &KeyRing,
    (header, salt): (&Header, u128),
    header_bytes: &[u8],
    encrypted: &mut [u8],
) -> bool {
    // A failed attempt overwrites its input, so the further keys need a copy.
    let original = (keys.len() > 1).then(|| encrypted.to_vec());
    (0..keys.len()).any(|position| {
        if let Some(original) = original.as_ref().filter(|_| position > 0) {
            encrypted.copy_from_slice(original);
        }
        with_key(keys, position, (header, salt), |key| {
            let opened = key.open_in_place(nonce(header), Aad::from(header_bytes), encrypted);
            opened.is_ok()
        })
    })
}

fn nonce(header: &Header) -> Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&header.number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Calls `body` with the AES key that the cluster's key at `position` gives for this header.
fn with_key<R>(
    keys: &KeyRing,
    position: usize,
    (header, salt): (&Header, u128),
    body: impl FnOnce(&LessSafeKey) -> R,
) -> R {
    let (from, to) = (header.from.process, header.to.process);
    let mut context = [0; 36];
    context[..8].copy_from_slice(&from.to_be_bytes());
    context[8..24].copy_from_slice(&salt.to_be_bytes());
    context[24..32].copy_from_slice(&to.to_be_bytes());
    context[32..].copy_from_slice(&header.to.period.to_be_bytes());
    let root = keys.encryption_root(position);
    let input = KeyInput { context, root };

    // Use `try_with`, because the destructor of another thread-local may send a datagram after
    // `CACHE` has been destroyed.
    let mut cache = CACHE.try_with(Cell::take).unwrap_or_default();
    cache.resize_with(CACHE_SLOTS, || None);
    // The IDs are random. The rotation gives each direction its own slot.
    let slot = ((from ^ to.rotate_left(32)) as usize ^ position) % CACHE_SLOTS;
    cache[slot].take_if(|cached| cached.input != input);
    let result = body(&cache[slot].get_or_insert_with(|| derive(input)).key);
    let _ = CACHE.try_with(|kept| kept.set(cache));
    result
}

fn derive(input: KeyInput) -> Box<CachedKey> {
    let bytes = blake3::keyed_hash(&input.root, &input.context);
    let key = UnboundKey::new(&AES_256_GCM, bytes.as_bytes()).expect("the key has 256 bits");
    let key = LessSafeKey::new(key);
    Box::new(CachedKey { input, key })
}
