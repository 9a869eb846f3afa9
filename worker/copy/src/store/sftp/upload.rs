//! Writes the pieces of a file to an SFTP server.
//!
//! Each piece opens the file, and is read back before the next one, so that a later attempt can continue. Some servers
//! take a file only through one handle. Then it stays open, and all pieces are read back at the end.

use super::{Handle, PACKETS_MAX, Remote};
use crate::error::{Error, Kind, Result, if_present};
use crate::store::folders::Piece;
use crate::store::ssh::Session;
use crate::store::{Entry, PART, part_range};
use crate::throttle::Throttle;
use futures::{StreamExt, TryStreamExt, stream};
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::protocol::{FileAttributes, OpenFlags};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use xxhash_rust::xxh3::xxh3_128;

/// A file that stays open for its next piece.
pub(super) struct Unfinished {
    pub(super) file: Handle,
    /// A hash of each piece so far, if they are read back.
    hashes: Vec<u128>,
}

impl Remote {
    async fn create(&self, session: &Arc<Session>, name: &str) -> Result<Handle> {
        if self.server.in_place {
            return self.open(session, name, OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::TRUNCATE).await;
        }
        let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::EXCLUDE;
        match self.open(session, name, flags).await {
            // An earlier try may have created it.
            Err(error) if error.kind == Kind::Failed => {
                if_present(session.sftp.remove(self.path(name)).await.map_err(Error::from))?;
                self.open(session, name, flags).await
            }
            opened => opened,
        }
    }

    /// Opens a file for a later piece. If the server refuses that or empties the file, the file starts again.
    async fn reopen(&self, session: &Arc<Session>, piece: &Piece) -> Result<Handle> {
        match self.open(session, &piece.name, OpenFlags::WRITE).await {
            Ok(file) if session.sftp.fstat(&file.id).await?.attrs.len() >= piece.offset => return Ok(file),
            Err(error) if !matches!(error.kind, Kind::Failed | Kind::Forbidden) => return Err(error),
            _ => self.needs_one_handle.store(true, Relaxed),
        }
        Err(broken_off())
    }

    async fn send(&self, file: &Handle, piece: &Piece, throttle: &Throttle) -> Result<()> {
        let (session, length) = (&file.session, piece.data.len());
        let step = session.packet.min(throttle.step());
        let packet = |at: usize| async move {
            let _packet = self.packets.acquire().await;
            let data = piece.data[at..length.min(at + step)].to_vec();
            throttle.pass(data.len()).await;
            session.sftp.write(&file.id, piece.offset + at as u64, data).await.map(drop)
        };
        stream::iter((0..length).step_by(step)).map(packet).buffer_unordered(PACKETS_MAX).try_collect::<()>().await?;
        if session.extensions.contains_key("fsync@openssh.com") {
            session.sftp.fsync(&file.id).await?;
        }
        Ok(())
    }

    /// Compares the piece with the file, and the pieces before it with their hashes.
    async fn read_back(&self, session: &Arc<Session>, piece: &Piece, hashes: &[u128]) -> Result<()> {
        let file = self.open(session, &piece.name, OpenFlags::READ).await?;
        let (unlimited, mut is_same) = (Throttle::default(), true);
        for (part, hash) in (0..).zip(hashes) {
            is_same &= xxh3_128(&self.fetch(&file, part_range(part, PART, piece.offset), &unlimited).await?) == *hash;
        }
        let compare = |at: usize, bytes: &[u8]| is_same &= piece.data[at..].starts_with(bytes);
        self.receive(&file, piece.offset, piece.data.len(), &unlimited, compare).await?;
        file.close().await?;
        if is_same { Ok(()) } else { Err(Error::damaged()) }
    }

    pub(super) async fn write_piece(&self, session: &Arc<Session>, piece: &Piece, throttle: &Throttle) -> Result<()> {
        let earlier = self.unfinished.lock().remove(&piece.name);
        let (file, mut hashes, stays_open) = match earlier {
            _ if piece.offset == 0 => {
                (self.create(session, &piece.name).await?, Vec::new(), self.needs_one_handle.load(Relaxed))
            }
            Some(Unfinished { file, hashes }) if Arc::ptr_eq(&file.session, session) => (file, hashes, true),
            None if !self.needs_one_handle.load(Relaxed) => (self.reopen(session, piece).await?, Vec::new(), false),
            _ => return Err(broken_off()),
        };
        self.send(&file, piece, throttle).await?;
        if stays_open && piece.completes.is_none() {
            hashes.extend(piece.reads_back.then(|| xxh3_128(&piece.data)));
            self.unfinished.lock().insert(piece.name.clone(), Unfinished { file, hashes });
            return Ok(());
        }
        file.close().await?;
        if piece.reads_back {
            self.read_back(session, piece, &hashes).await.map_err(Error::of_reading_back)?;
        }
        match &piece.completes {
            Some(source) => self.set_attributes(session, &piece.name, source).await,
            None => Ok(()),
        }
    }

    async fn set_attributes(&self, session: &Session, name: &str, source: &Entry) -> Result<()> {
        let mtime = source.modified.and_then(|time| u32::try_from(time.0 / 1_000).ok());
        let permissions = Some(source.mode.unwrap_or(0o644));
        let attributes = FileAttributes { permissions, mtime, atime: mtime, ..FileAttributes::empty() };
        match session.sftp.setstat(self.path(name), attributes).await {
            // Some servers keep neither permissions nor times. The content is right without them.
            Ok(_) | Err(SftpError::Status(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

fn broken_off() -> Error {
    Kind::Damaged.because("the upload was interrupted, and the server can't resume it; check the network")
}
