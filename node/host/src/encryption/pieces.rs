//! Encrypts a stream in pieces, so that neither side needs all of it in memory.
//!
//! ```text
//!   stream   piece · … · last piece · `end`
//!   piece    64 KiB, the last one may be shorter · tag of 16 bytes
//!   nonce    number of the piece (11 bytes) · 1 if it is the last one
//! ```
//!
//! Each key encrypts a single stream, so no nonce repeats. A changed, missing or moved piece does not fit its number,
//! and a stream without its end has no last piece. This is the construction of `age` and of Tink (STREAM: Hoang,
//! Reyhanitabar, Rogaway, Vizár, 2015). The word after the last piece only serves to tell people what is wrong.

use super::Refused;
use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use std::io::{self, Read, Write};

/// The length of a key.
pub(super) const KEY_BYTES: usize = 32;
/// The length of the content of a piece.
pub(super) const PIECE_BYTES: usize = 64 << 10;
/// The length of the tag that follows it.
const TAG_BYTES: usize = 16;
/// Follows the last piece.
const END: &[u8; 4] = b"end\n";

struct PieceCipher {
    key: LessSafeKey,
    next: u64,
}

impl PieceCipher {
    fn new(key: &[u8; KEY_BYTES]) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the right length");
        Self { key: LessSafeKey::new(key), next: 0 }
    }

    fn nonce(&self, is_last: bool) -> Nonce {
        let mut nonce = [0; 12];
        nonce[3..11].copy_from_slice(&self.next.to_be_bytes());
        nonce[11] = u8::from(is_last);
        Nonce::assume_unique_for_key(nonce)
    }

    fn seal(&mut self, piece: &mut Vec<u8>, is_last: bool) -> io::Result<()> {
        let sealed = self.key.seal_in_place_append_tag(self.nonce(is_last), Aad::empty(), piece);
        self.next += 1;
        sealed.map_err(|_| io::Error::other("failed to encrypt a chunk"))
    }

    /// Decrypts a piece. Fails if it is not the next one.
    fn open(&mut self, piece: &mut Vec<u8>, is_last: bool) -> Result<(), ()> {
        let nonce = self.nonce(is_last);
        let length = self.key.open_in_place(nonce, Aad::empty(), piece).map_err(|_| ())?.len();
        piece.truncate(length);
        self.next += 1;
        Ok(())
    }
}

/// Encrypts what is written to it. It is complete only after [`Encryptor::finish`].
pub struct Encryptor<W> {
    out: W,
    cipher: PieceCipher,
    piece: Vec<u8>,
}

impl<W: Write> Encryptor<W> {
    pub(super) fn new(out: W, key: &[u8; KEY_BYTES]) -> Self {
        Self { out, cipher: PieceCipher::new(key), piece: Vec::with_capacity(PIECE_BYTES + TAG_BYTES) }
    }

    fn write_piece(&mut self, is_last: bool) -> io::Result<()> {
        self.cipher.seal(&mut self.piece, is_last)?;
        self.out.write_all(&self.piece)?;
        self.piece.clear();
        Ok(())
    }

    /// Writes the last piece, and returns the output.
    ///
    /// # Errors
    /// The output returns an error.
    pub fn finish(mut self) -> io::Result<W> {
        self.write_piece(true)?;
        self.out.write_all(END)?;
        self.out.flush()?;
        Ok(self.out)
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // A full piece is written only when more follows, because it may be the last one.
        if self.piece.len() == PIECE_BYTES && !bytes.is_empty() {
            self.write_piece(false)?;
        }
        let taken = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decrypts a stream of an [`Encryptor`]. It returns no content of a piece that was changed, and no end of the content
/// unless the stream is complete.
pub struct Decryptor<R> {
    from: R,
    cipher: PieceCipher,
    /// The bytes that were read after the last piece.
    ahead: Vec<u8>,
    piece: Vec<u8>,
    /// How much of `piece` was returned.
    returned: usize,
    /// The position of the next piece in the whole stream.
    at: u64,
    is_done: bool,
}

impl<R: Read> Decryptor<R> {
    /// Decrypts the pieces in `from`. `at` is the number of bytes before them.
    pub(super) fn new(from: R, key: &[u8; KEY_BYTES], at: u64) -> Self {
        let (cipher, ahead, piece) = (PieceCipher::new(key), Vec::new(), Vec::new());
        Self { from, cipher, ahead, piece, returned: 0, at, is_done: false }
    }

    fn next_piece(&mut self) -> io::Result<()> {
        const PIECE: usize = PIECE_BYTES + TAG_BYTES;
        // If more than a piece and the end is left, this is not the last piece.
        const ENOUGH: usize = PIECE + END.len() + 1;
        let mut piece = std::mem::take(&mut self.ahead);
        piece.reserve_exact(ENOUGH - piece.len());
        self.from.by_ref().take((ENOUGH - piece.len()) as u64).read_to_end(&mut piece)?;
        let is_last = piece.len() < ENOUGH;
        if !is_last {
            self.ahead = piece.split_off(PIECE);
        } else if piece.ends_with(END) {
            piece.truncate(piece.len() - END.len());
        } else {
            return Err(Refused::Cut(self.at + piece.len() as u64).into());
        }
        let end = self.at + piece.len() as u64;
        self.cipher.open(&mut piece, is_last).map_err(|()| Refused::Damaged(self.at, end))?;
        (self.piece, self.returned, self.at, self.is_done) = (piece, 0, end, is_last);
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.returned == self.piece.len() && !self.is_done {
            self.next_piece()?;
        }
        let rest = &self.piece[self.returned..];
        let length = rest.len().min(into.len());
        into[..length].copy_from_slice(&rest[..length]);
        self.returned += length;
        Ok(length)
    }
}
