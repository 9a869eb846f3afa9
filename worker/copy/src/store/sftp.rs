//! The file system of an SFTP server. All requests share one session, which is replaced when it breaks.

use super::folders::{FileSystem, Piece};
use super::ssh::{self, Session};
use super::{Entry, Settings, Type, as_folder};
use crate::error::{Error, Kind, Result, if_present};
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use relais_copy_spec::Sftp;
use relais_protocol::time::UnixMs;
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::protocol::{FileAttributes, FileType, OpenFlags, Packet, StatusCode};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore};

/// The reads and writes that may be on their way at a time.
const PACKETS_MAX: usize = 64;
/// The client keeps handles as text, which holds for the first 128 of OpenSSH.
const HANDLES_MAX: usize = 32;
const KNOWN_FOLDERS_MAX: usize = 1_000;
const ATOMIC_RENAME: &str = "posix-rename@openssh.com";

pub(crate) struct Remote {
    server: Sftp,
    settings: Settings,
    session: Mutex<Option<Arc<Session>>>,
    /// The paths that are known to be folders, not links.
    folders: parking_lot::Mutex<BTreeSet<String>>,
    handles: Semaphore,
    packets: Semaphore,
}

impl From<SftpError> for Error {
    fn from(error: SftpError) -> Self {
        let SftpError::Status(status) = error else {
            return Kind::Transient
                .because(format!("the SFTP session broke ({error}); check the network, or raise `timeout`"));
        };
        let (kind, next) = match status.status_code {
            StatusCode::Eof => return Self::changed(),
            StatusCode::NoSuchFile => (Kind::Missing, "check the path"),
            StatusCode::PermissionDenied => (Kind::Forbidden, "give the connection's user access"),
            _ => (Kind::Failed, "check the server's free space and its log"),
        };
        kind.because(format!("the server answered \"{:.200}\"; {next}", status.error_message))
    }
}

/// An open file or folder. It is also closed if its operation fails or is cancelled.
struct Handle {
    session: Arc<Session>,
    id: String,
}

impl Handle {
    async fn close(mut self) -> Result<()> {
        self.session.sftp.close(std::mem::take(&mut self.id)).await?;
        Ok(())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.id.is_empty() {
            let (session, id) = (self.session.clone(), std::mem::take(&mut self.id));
            tokio::spawn(async move { session.sftp.close(id).await });
        }
    }
}

fn describe(name: String, attributes: &FileAttributes) -> Entry {
    let kind = match attributes.file_type() {
        FileType::File => Type::File,
        FileType::Dir => Type::Folder,
        _ => Type::Special,
    };
    Entry {
        name,
        kind,
        size: attributes.len(),
        modified: attributes.mtime.map(|seconds| UnixMs(u64::from(seconds) * 1_000)),
        tag: attributes.mtime.unwrap_or(0).to_string(),
        mode: attributes.permissions.map(|mode| mode & 0o777),
    }
}

impl Remote {
    pub(crate) fn new(server: &Sftp, settings: Settings) -> Self {
        Self {
            server: Sftp { path: as_folder(if server.path.is_empty() { "." } else { &server.path }), ..server.clone() },
            settings,
            session: Mutex::default(),
            folders: parking_lot::Mutex::default(),
            handles: Semaphore::new(HANDLES_MAX),
            packets: Semaphore::new(PACKETS_MAX),
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}{name}", self.server.path)
    }

    async fn session(&self) -> Result<Arc<Session>> {
        let mut current = self.session.lock().await;
        if let Some(session) = &*current {
            return Ok(session.clone());
        }
        let session = ssh::connect(&self.server, &self.settings).await?;
        let root = &self.server.path;
        if if_present(session.sftp.stat(root).await.map_err(Error::from))?.is_none() {
            return Err(Kind::Fatal
                .because(format!("the server has no folder {root}; create it, or correct the connection's `path`")));
        }
        Ok(current.insert(Arc::new(session)).clone())
    }

    /// Checks or creates the folders above `name`, and then does `work`.
    async fn at<T, F: Future<Output = Result<T>>>(
        &self,
        name: &str,
        creates: bool,
        work: impl FnOnce(Arc<Session>) -> F,
    ) -> Result<T> {
        let _handle = self.handles.acquire().await;
        let session = self.session().await?;
        let result = match self.enter(&session, name, creates).await {
            Ok(()) => work(session.clone()).await,
            Err(error) => Err(error),
        };
        match result.as_ref().err().map(|error| error.kind) {
            Some(Kind::Transient) => drop(self.session.lock().await.take_if(|current| Arc::ptr_eq(current, &session))),
            Some(Kind::Missing) => self.folders.lock().clear(),
            _ => {}
        }
        result
    }

    async fn enter(&self, session: &Session, name: &str, creates: bool) -> Result<()> {
        for (slash, _) in name.match_indices('/') {
            let path = self.path(&name[..slash]);
            if self.folders.lock().contains(&path) {
                continue;
            }
            // The folder may exist, so an error counts only if it is not there afterwards.
            let refusal = if creates { session.sftp.mkdir(&path, FileAttributes::empty()).await.err() } else { None };
            let found = session.sftp.lstat(&path).await.map_err(|error| match error {
                SftpError::Status(_) => refusal.unwrap_or(error),
                error => error,
            })?;
            if !found.attrs.file_type().is_dir() {
                return Err(Error::not_a_folder(&name[..slash]));
            }
            let mut folders = self.folders.lock();
            if folders.len() >= KNOWN_FOLDERS_MAX {
                folders.clear();
            }
            folders.insert(path);
        }
        Ok(())
    }

    async fn open(&self, session: &Arc<Session>, name: &str, flags: OpenFlags) -> Result<Handle> {
        let permissions = flags.contains(OpenFlags::CREATE).then_some(0o600);
        let opened =
            session.sftp.open(self.path(name), flags, FileAttributes { permissions, ..FileAttributes::empty() });
        Ok(Handle { id: opened.await?.handle, session: session.clone() })
    }

    /// Reads `length` bytes from `offset` on, and hands each packet with its position among them to `each`.
    async fn receive(
        &self,
        file: &Handle,
        offset: u64,
        length: usize,
        throttle: &Throttle,
        mut each: impl FnMut(usize, &[u8]),
    ) -> Result<()> {
        let step = file.session.packet.min(throttle.step());
        let packet = |at: usize| async move {
            let _packet = self.packets.acquire().await;
            let (wanted, mut data) = (step.min(length - at), Vec::new());
            throttle.pass(wanted).await;
            // A server may send less than it was asked for.
            while data.len() < wanted {
                let rest = wanted - data.len();
                let more = file.session.sftp.read(&file.id, offset + (at + data.len()) as u64, rest as u32).await?.data;
                if !(1..=rest).contains(&more.len()) {
                    return Err(Error::changed());
                }
                data.extend_from_slice(&more);
            }
            Ok((at, data))
        };
        let mut packets = stream::iter((0..length).step_by(step)).map(packet).buffer_unordered(PACKETS_MAX);
        while let Some((at, data)) = packets.try_next().await? {
            each(at, &data);
        }
        Ok(())
    }

    async fn send(&self, session: &Arc<Session>, piece: &Piece, throttle: &Throttle) -> Result<()> {
        let mut flags = OpenFlags::WRITE;
        if piece.offset == 0 {
            flags |= OpenFlags::CREATE | OpenFlags::EXCLUDE;
        }
        let file = match self.open(session, &piece.name, flags).await {
            // An earlier try may have created it.
            Err(error) if piece.offset == 0 && error.kind == Kind::Failed => {
                if_present(session.sftp.remove(self.path(&piece.name)).await.map_err(Error::from))?;
                self.open(session, &piece.name, flags).await?
            }
            opened => opened?,
        };
        if piece.offset > 0 && session.sftp.fstat(&file.id).await?.attrs.len() < piece.offset {
            return Err(
                Kind::Fatal.because("the server empties a file that is opened again; allow resumed uploads on it")
            );
        }
        let (id, step, length) = (&file.id, session.packet.min(throttle.step()), piece.data.len());
        let packet = |at: usize| async move {
            let _packet = self.packets.acquire().await;
            let data = piece.data[at..length.min(at + step)].to_vec();
            throttle.pass(data.len()).await;
            session.sftp.write(id, piece.offset + at as u64, data).await.map(drop)
        };
        stream::iter((0..length).step_by(step)).map(packet).buffer_unordered(PACKETS_MAX).try_collect::<()>().await?;
        if session.extensions.contains_key("fsync@openssh.com") {
            session.sftp.fsync(id).await?;
        }
        file.close().await
    }
}

#[async_trait]
impl FileSystem for Remote {
    fn address(&self) -> String {
        let Sftp { user, host, port, path, .. } = &self.server;
        format!("sftp://{user}@{host}:{port}/{path}")
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        self.at(name, false, |session| async move {
            Ok(describe(name.to_owned(), &session.sftp.lstat(self.path(name)).await?.attrs))
        })
        .await
    }

    async fn read_folder(&self, path: &str, each: &mut (dyn FnMut(Entry) -> Result<()> + Send)) -> Result<()> {
        self.at(path, false, |session| async move {
            let folder = Handle { id: session.sftp.opendir(self.path(path)).await?.handle, session };
            loop {
                let files = match folder.session.sftp.readdir(&folder.id).await {
                    Err(SftpError::Status(status)) if status.status_code == StatusCode::Eof => return Ok(()),
                    page => page?.files,
                };
                for file in files.iter().filter(|file| file.filename != "." && file.filename != "..") {
                    each(describe(format!("{path}{}", file.filename), &file.attrs))?;
                }
            }
        })
        .await
    }

    async fn read(&self, entry: &Entry, range: Range<u64>, throttle: &Throttle) -> Result<Bytes> {
        self.at(&entry.name, false, |session| async move {
            let file = self.open(&session, &entry.name, OpenFlags::READ).await?;
            let mut data = vec![0; (range.end - range.start) as usize];
            self.receive(&file, range.start, data.len(), throttle, |at, bytes| {
                data[at..at + bytes.len()].copy_from_slice(bytes)
            })
            .await?;
            let now = describe(String::new(), &session.sftp.fstat(&file.id).await?.attrs);
            if now.is_version_of(entry) { Ok(data.into()) } else { Err(Error::changed()) }
        })
        .await
    }

    async fn write(&self, piece: Piece, throttle: &Throttle) -> Result<()> {
        let piece = &piece;
        self.at(&piece.name, true, |session| async move {
            self.send(&session, piece, throttle).await?;
            if piece.reads_back {
                let (file, mut is_same) = (self.open(&session, &piece.name, OpenFlags::READ).await?, true);
                let compare = |at: usize, bytes: &[u8]| is_same &= piece.data[at..].starts_with(bytes);
                self.receive(&file, piece.offset, piece.data.len(), &Throttle::default(), compare).await?;
                file.close().await?;
                if !is_same {
                    return Err(Error::damaged());
                }
            }
            let Some(source) = &piece.completes else { return Ok(()) };
            let mtime = source.modified.and_then(|time| u32::try_from(time.0 / 1_000).ok());
            let permissions = Some(source.mode.unwrap_or(0o644));
            let attributes = FileAttributes { permissions, mtime, atime: mtime, ..FileAttributes::empty() };
            match session.sftp.setstat(self.path(&piece.name), attributes).await {
                // Some servers keep neither permissions nor times. The content is right without them.
                Ok(_) | Err(SftpError::Status(_)) => Ok(()),
                Err(error) => Err(error.into()),
            }
        })
        .await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.at(from, false, |session| async move {
            let (from, to) = (self.path(from), self.path(to));
            if !session.extensions.contains_key(ATOMIC_RENAME) {
                // The standard rename does not replace a file.
                session.sftp.lstat(&from).await?;
                if_present(session.sftp.remove(&to).await.map_err(Error::from))?;
                return Ok(session.sftp.rename(from, to).await.map(drop)?);
            }
            let paths =
                [&from, &to].map(|path| [&(path.len() as u32).to_be_bytes(), path.as_bytes()].concat()).concat();
            match session.sftp.extended(ATOMIC_RENAME, paths).await? {
                Packet::Status(status) if status.status_code == StatusCode::Ok => Ok(()),
                Packet::Status(_)
                    if session.sftp.lstat(to).await.is_ok_and(|found| found.attrs.file_type().is_dir()) =>
                {
                    Err(std::io::Error::from(std::io::ErrorKind::IsADirectory).into())
                }
                Packet::Status(status) => Err(SftpError::Status(status).into()),
                _ => Err(SftpError::UnexpectedPacket.into()),
            }
        })
        .await
    }

    async fn remove(&self, name: &str, kind: Type) -> Result<()> {
        self.at(name, false, |session| async move {
            match kind {
                Type::Folder => session.sftp.rmdir(self.path(name)).await?,
                _ => session.sftp.remove(self.path(name)).await?,
            };
            Ok(())
        })
        .await
    }
}
