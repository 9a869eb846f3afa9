//! Encrypts backups: for a file with a passphrase, and on the way from a node to a client.
//!
//! ```text
//!   file        `relais backup 1` · salt and costs of Argon2id · check value · checksum · pieces
//!   transfer    public key of the sender (X25519) · pieces
//! ```
//!
//! A backup has the keys of the cluster, but HTTP may be unencrypted, and a passphrase must not leave the machine on
//! which it was given. So a client sends only a public key, and decrypts the answer for that key. Then it encrypts the
//! content for its file. This holds against those who read the connection. Whoever can change it has the client's API
//! token, with which he can request a backup himself.
//!
//! All of it uses well-known primitives: Argon2id for passphrases (RFC 9106), X25519 and HKDF for transfers, and
//! ChaCha20-Poly1305 for the [`pieces`].

mod pieces;

pub use pieces::{Decryptor, Encryptor};

use crate::entropy::secret_bytes;
use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use aws_lc_rs::hkdf::{HKDF_SHA256, Prk, Salt};
use aws_lc_rs::rand::SystemRandom;
use pieces::KEY_BYTES;
use std::fs;
use std::io::{self, Read, Write};
use std::path::Path;

/// The length of a public key.
pub const PUBLIC_KEY_BYTES: usize = 32;

/// The beginning of each file, without the number of its format.
const MAGIC: &[u8; 14] = b"relais backup ";
/// The format of new files, as a digit. A higher one is refused.
const FORMAT: u8 = b'1';
/// The costs for a new file: 64 MiB of memory, three passes, four lanes. RFC 9106 recommends them.
const COSTS: Costs = Costs { memory_kib: 64 << 10, passes: 3, lanes: 4 };
/// The highest memory and the most passes that a file may ask for.
const COSTS_MAX: Costs = Costs { memory_kib: 1 << 20, passes: 16, lanes: 16 };
const SALT_BYTES: usize = 16;
const CHECK_BYTES: usize = 16;
const CHECKSUM_BYTES: usize = 8;
/// Format, line break, costs, salt, check value and checksum.
const HEADER_BYTES: usize = 2 + 12 + SALT_BYTES + CHECK_BYTES + CHECKSUM_BYTES;

/// Why an encrypted stream is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// It is something else.
    #[error("it is not a Relais backup")]
    Foreign,
    /// A newer version wrote it.
    #[error("it was written by a newer version of Relais; use that version")]
    TooNew,
    /// The passphrase is not the one that it was written with.
    #[error("the passphrase is wrong")]
    WrongPassphrase,
    /// Its content was changed.
    #[error("it is damaged between bytes {0} and {1}")]
    Damaged(u64, u64),
    /// Its end is missing.
    #[error("it is truncated after byte {0}")]
    Cut(u64),
}

impl From<Refused> for io::Error {
    fn from(refused: Refused) -> Self {
        Self::new(io::ErrorKind::InvalidData, refused)
    }
}

/// The costs of deriving a key from a passphrase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Costs {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

impl Costs {
    fn encode(self) -> Vec<u8> {
        [self.memory_kib, self.passes, self.lanes].into_iter().flat_map(u32::to_le_bytes).collect()
    }

    /// Decodes costs that this process can afford.
    fn decode(bytes: &[u8]) -> Option<Self> {
        let mut numbers = bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes);
        let mut next = |max| numbers.next().filter(|number| (1..=max).contains(number));
        let (memory_kib, passes) = (next(COSTS_MAX.memory_kib)?, next(COSTS_MAX.passes)?);
        Some(Self { memory_kib, passes, lanes: next(COSTS_MAX.lanes)? })
    }
}

/// Derives the key of a file and its check value.
fn file_key(passphrase: &[u8], salt: &[u8], costs: Costs) -> io::Result<([u8; KEY_BYTES], [u8; CHECK_BYTES])> {
    let params = Params::new(costs.memory_kib, costs.passes, costs.lanes, None).map_err(io::Error::other)?;
    let mut derived = [0; KEY_BYTES];
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    argon2.hash_password_into(passphrase, salt, &mut derived).map_err(io::Error::other)?;
    let derived = Prk::new_less_safe(HKDF_SHA256, &derived);
    let mut check = [0; CHECK_BYTES];
    check.copy_from_slice(&expand(&derived, &[b"check"])[..CHECK_BYTES]);
    Ok((expand(&derived, &[b"content"]), check))
}

fn expand(secret: &Prk, info: &[&[u8]]) -> [u8; KEY_BYTES] {
    let mut key = [0; KEY_BYTES];
    secret.expand(info, HKDF_SHA256).and_then(|output| output.fill(&mut key)).expect("the length is that of the hash");
    key
}

fn checksum(header: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, header);
    let mut sum = [0; CHECKSUM_BYTES];
    sum.copy_from_slice(&digest.as_ref()[..CHECKSUM_BYTES]);
    sum
}

/// Begins a file that only this passphrase opens.
///
/// # Errors
/// `out` returns an error, or the system has no random numbers or not enough memory.
pub fn encrypt_file<W: Write>(mut out: W, passphrase: &[u8]) -> io::Result<Encryptor<W>> {
    let salt: [u8; SALT_BYTES] = secret_bytes().map_err(io::Error::other)?;
    let (key, check) = file_key(passphrase, &salt, COSTS)?;
    let mut header = [MAGIC.as_slice(), &[FORMAT, b'\n'], &COSTS.encode(), &salt, &check].concat();
    header.extend_from_slice(&checksum(&header));
    out.write_all(&header)?;
    Ok(Encryptor::new(out, &key))
}

/// Opens a file that [`encrypt_file`] began.
///
/// # Errors
/// [`Refused`], or an error of `from`.
pub fn decrypt_file<R: Read>(mut from: R, passphrase: &[u8]) -> io::Result<Decryptor<R>> {
    let mut header = Vec::new();
    from.by_ref().take((MAGIC.len() + HEADER_BYTES) as u64).read_to_end(&mut header)?;
    let rest = header.strip_prefix(MAGIC.as_slice()).ok_or(Refused::Foreign)?;
    if rest.first().is_some_and(|format| format.is_ascii_digit() && *format > FORMAT) {
        return Err(Refused::TooNew.into());
    }
    if rest.len() < HEADER_BYTES {
        return Err(Refused::Cut(header.len() as u64).into());
    }
    let (checked, sum) = header.split_at(header.len() - CHECKSUM_BYTES);
    let damaged = Refused::Damaged(0, header.len() as u64);
    if checksum(checked) != sum {
        return Err(damaged.into());
    }
    let (costs, rest) = rest[2..].split_at(12);
    let (salt, rest) = rest.split_at(SALT_BYTES);
    let (key, check) = file_key(passphrase, salt, Costs::decode(costs).ok_or(damaged)?)?;
    if rest[..CHECK_BYTES] != check {
        return Err(Refused::WrongPassphrase.into());
    }
    Ok(Decryptor::new(from, &key, header.len() as u64))
}

/// Reads a passphrase from a file: its content without white space at its end.
///
/// # Errors
/// The file can't be read, or is empty.
pub fn read_passphrase(file: &Path) -> io::Result<Vec<u8>> {
    let mut passphrase = fs::read(file)?;
    passphrase.truncate(passphrase.trim_ascii_end().len());
    if passphrase.is_empty() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is empty"));
    }
    Ok(passphrase)
}

/// Returns whether a file begins like one of [`encrypt_file`].
///
/// # Errors
/// `from` returns an error.
pub fn is_encrypted_file(from: impl Read) -> io::Result<bool> {
    let mut begin = Vec::new();
    from.take(MAGIC.len() as u64).read_to_end(&mut begin)?;
    Ok(begin == MAGIC)
}

/// The key of a client that waits for a transfer. It is used once.
pub struct TransferKey {
    private: EphemeralPrivateKey,
    public: [u8; PUBLIC_KEY_BYTES],
}

fn new_transfer_key() -> io::Result<TransferKey> {
    let no_key = |_| io::Error::other("the system failed to generate a key");
    let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).map_err(no_key)?;
    let public = private.compute_public_key().map_err(no_key)?;
    Ok(TransferKey { private, public: public.as_ref().try_into().map_err(io::Error::other)? })
}

/// Derives the key of a transfer. `receiver` and `sender` are the public keys.
fn shared_key(
    own: EphemeralPrivateKey,
    peer: [u8; PUBLIC_KEY_BYTES],
    (receiver, sender): ([u8; PUBLIC_KEY_BYTES], [u8; PUBLIC_KEY_BYTES]),
) -> io::Result<[u8; KEY_BYTES]> {
    let salt = Salt::new(HKDF_SHA256, b"relais backup transfer");
    let derive = |secret: &[u8]| Ok(expand(&salt.extract(secret), &[&receiver, &sender]));
    let invalid = io::Error::new(io::ErrorKind::InvalidInput, "the public key is not valid");
    agree_ephemeral(own, UnparsedPublicKey::new(&X25519, peer), invalid, derive)
}

impl TransferKey {
    /// Creates a key.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn generate() -> io::Result<Self> {
        new_transfer_key()
    }

    /// Returns the public key, for the sender.
    #[must_use]
    pub fn public(&self) -> [u8; PUBLIC_KEY_BYTES] {
        self.public
    }

    /// Opens a transfer that [`encrypt_transfer`] began for this key.
    ///
    /// # Errors
    /// [`Refused`], or an error of `from`.
    pub fn decrypt<R: Read>(self, mut from: R) -> io::Result<Decryptor<R>> {
        let mut sender = [0; PUBLIC_KEY_BYTES];
        from.read_exact(&mut sender)?;
        let key = shared_key(self.private, sender, (self.public, sender))?;
        Ok(Decryptor::new(from, &key, PUBLIC_KEY_BYTES as u64))
    }
}

/// Begins a transfer that only the owner of this public key can open.
///
/// # Errors
/// The key is not valid, the system has no random numbers, or `out` returns an error.
pub fn encrypt_transfer<W: Write>(mut out: W, receiver: [u8; PUBLIC_KEY_BYTES]) -> io::Result<Encryptor<W>> {
    let sender = new_transfer_key()?;
    let key = shared_key(sender.private, receiver, (receiver, sender.public))?;
    out.write_all(&sender.public)?;
    Ok(Encryptor::new(out, &key))
}

#[cfg(test)]
mod tests;
