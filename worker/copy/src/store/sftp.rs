//! The file system of an SFTP server. All requests share one session, which is replaced when it breaks.

mod download;
mod open_files;
mod upload;

use super::folders::{FileSystem, Piece};
use super::ssh::{self, Session};
use super::{Entry, Settings, Type, as_folder};
use crate::error::{Error, Kind, Result};
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use open_files::OpenFiles;
use relais_formats::Sftp;
use relais_protocol::time::UnixMs;
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::protocol::{FileAttributes, FileType, OpenFlags, Packet, SftpHandle, StatusCode};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::{Mutex, Semaphore};
use upload::Unfinished;

/// The reads and writes that may be on their way at a time.
const PACKETS_MAX: usize = 64;
/// The operations that may run at a time.
const OPERATIONS_MAX: usize = 32;
const KNOWN_FOLDERS_MAX: usize = 1_000;
const FILE_TYPE_BITS: u32 = 0o170_000;
const ATOMIC_RENAME: &str = "posix-rename@openssh.com";

pub(crate) struct Remote {
    server: Sftp,
    settings: Settings,
    session: Mutex<Option<Arc<Session>>>,
    /// The paths that are known to be folders, not links.
    folders: parking_lot::Mutex<BTreeSet<String>>,
    reading: parking_lot::Mutex<OpenFiles>,
    /// The files that stay open between their pieces, by name.
    unfinished: parking_lot::Mutex<BTreeMap<String, Unfinished>>,
    /// Whether the server takes a file only through one handle.
    needs_one_handle: AtomicBool,
    operations: Semaphore,
    packets: Semaphore,
}

impl From<SftpError> for Error {
    fn from(error: SftpError) -> Self {
        let SftpError::Status(status) = error else {
            return Kind::Transient.because(format!(
                "the SFTP session was interrupted ({error}); check the network, or increase `timeout`"
            ));
        };
        let (kind, next) = match status.status_code {
            StatusCode::Eof => return Self::changed(),
            StatusCode::NoSuchFile => (Kind::Missing, "check the path"),
            StatusCode::PermissionDenied => (Kind::Forbidden, "grant access to the connection's user"),
            _ => (Kind::Failed, "check the server's free space and its log"),
        };
        kind.because(format!("the server returned \"{:.200}\"; {next}", status.error_message))
    }
}

/// An open file or folder. It is also closed if its operation fails or is cancelled.
struct Handle {
    session: Arc<Session>,
    id: SftpHandle,
}

impl Handle {
    async fn close(mut self) -> Result<()> {
        self.session.sftp.close(std::mem::take(&mut self.id)).await?;
        Ok(())
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.id.as_bytes().is_empty() {
            let (session, id) = (self.session.clone(), std::mem::take(&mut self.id));
            tokio::spawn(async move { session.sftp.close(id).await });
        }
    }
}

/// Returns `None` if the server didn't send a type. The protocol makes every attribute optional.
fn kind_of(attributes: &FileAttributes) -> Option<Type> {
    attributes.permissions.filter(|mode| mode & FILE_TYPE_BITS != 0)?;
    Some(match attributes.file_type() {
        FileType::File => Type::File,
        FileType::Dir => Type::Folder,
        _ => Type::Special,
    })
}

/// `ls_line` is the line that a listing has for the file, in the style of `ls -l`.
fn describe(name: String, attributes: &FileAttributes, ls_line: &str) -> Entry {
    let kind = kind_of(attributes).unwrap_or(match ls_line.split_once(' ') {
        Some((mode, _)) if mode.len() == 10 && mode.starts_with("dr") => Type::Folder,
        Some((mode, _)) if mode.len() == 10 && mode.starts_with("lr") => Type::Special,
        _ => Type::File,
    });
    Entry {
        name,
        kind,
        size: attributes.len(),
        modified: attributes.mtime.map(|seconds| UnixMs(u64::from(seconds) * 1_000)),
        tag: attributes.mtime.unwrap_or(0).to_string(),
        mode: attributes.permissions.map(|mode| mode & 0o777),
        appears_whole: false,
    }
}

impl Remote {
    pub(crate) fn new(server: &Sftp, settings: Settings) -> Self {
        Self {
            server: Sftp { path: as_folder(if server.path.is_empty() { "." } else { &server.path }), ..server.clone() },
            settings,
            session: Mutex::default(),
            folders: parking_lot::Mutex::default(),
            reading: parking_lot::Mutex::default(),
            unfinished: parking_lot::Mutex::default(),
            needs_one_handle: AtomicBool::new(server.in_place),
            operations: Semaphore::new(OPERATIONS_MAX),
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
        match session.sftp.stat(root).await.map_err(Error::from) {
            Err(error) if error.kind == Kind::Missing => {
                let next = "create it, or correct the connection's `path`";
                return Err(Kind::Fatal.because(format!("the directory {root} doesn't exist on the server; {next}")));
            }
            // A user who may only upload can't look.
            Err(error) if error.kind != Kind::Forbidden => return Err(error),
            _ => {}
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
        let _operation = self.operations.acquire().await;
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
            if kind_of(&found.attrs).is_some_and(|kind| kind != Type::Folder) {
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
        let permissions = flags.contains(OpenFlags::EXCLUDE).then_some(0o600);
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

    async fn fetch(&self, file: &Handle, range: Range<u64>, throttle: &Throttle) -> Result<Vec<u8>> {
        let mut data = vec![0; (range.end - range.start) as usize];
        self.receive(file, range.start, data.len(), throttle, |at, bytes| {
            data[at..at + bytes.len()].copy_from_slice(bytes)
        })
        .await?;
        Ok(data)
    }

    /// Closes one file, or all that were read to their end. Some servers don't delete or replace an open file.
    async fn close(&self, name: Option<&str>) {
        let mut handles = self.reading.lock().take(name);
        handles.extend(name.and_then(|name| self.unfinished.lock().remove(name)).map(|unfinished| unfinished.file));
        join_all(handles.into_iter().map(Handle::close)).await;
    }

    /// Renames with the standard request, which replaces no file. The old file is removed last.
    async fn replace(session: &Session, from: &str, to: &str) -> Result<()> {
        let refusal = match session.sftp.rename(from, to).await {
            Err(refusal @ SftpError::Status(_)) => Error::from(refusal),
            renamed => return Ok(renamed.map(drop)?),
        };
        session.sftp.lstat(from).await?;
        match session.sftp.lstat(to).await {
            Ok(old) if old.attrs.file_type().is_dir() => return Err(is_a_folder()),
            Ok(_) => {}
            Err(_) => return Err(no_rename(refusal)),
        }
        // This is the name of a partial file, so a later copy removes it if this one is lost.
        let (stem, fence) = from.rsplit_once('-').unwrap_or((from, ""));
        let aside = format!("{stem}old-{fence}");
        session.sftp.rename(to, &aside).await.map_err(|error| no_rename(error.into()))?;
        if let Err(error) = session.sftp.rename(from, to).await {
            session.sftp.rename(&aside, to).await?;
            return Err(error.into());
        }
        Ok(session.sftp.remove(aside).await.map(drop)?)
    }
}

fn is_a_folder() -> Error {
    std::io::Error::from(std::io::ErrorKind::IsADirectory).into()
}

fn no_rename(error: Error) -> Error {
    match error.kind {
        Kind::Forbidden | Kind::Failed => error
            .kind
            .because(error.message + ", or set `in_place` on the connection if the user isn't allowed to rename files"),
        _ => error,
    }
}

#[async_trait]
impl FileSystem for Remote {
    fn address(&self) -> String {
        let Sftp { user, host, port, path, .. } = &self.server;
        format!("sftp://{user}@{host}:{port}/{path}")
    }

    fn writes_in_place(&self) -> bool {
        self.server.in_place
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        self.at(name, false, |session| async move {
            Ok(describe(name.to_owned(), &session.sftp.lstat(self.path(name)).await?.attrs, ""))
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
                    each(describe(format!("{path}{}", file.filename), &file.attrs, &file.longname))?;
                }
            }
        })
        .await
    }

    async fn read(&self, entry: &Entry, range: Range<u64>, throttle: &Throttle) -> Result<Bytes> {
        self.at(&entry.name, false, |session| async move { self.download(&session, entry, range, throttle).await })
            .await
    }

    async fn measured(&self, entry: &Entry) -> Result<Entry> {
        if entry.size > 0 || entry.kind != Type::File {
            return Ok(entry.clone());
        }
        self.at(&entry.name, false, |session| async move { self.measure(&session, entry).await }).await
    }

    async fn write(&self, piece: Piece, throttle: &Throttle) -> Result<()> {
        let piece = &piece;
        if piece.offset == 0 {
            self.close(Some(&piece.name)).await;
        }
        self.at(&piece.name, true, |session| async move { self.write_piece(&session, piece, throttle).await }).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.close(Some(to)).await;
        self.at(from, false, |session| async move {
            let (from, to) = (self.path(from), self.path(to));
            if !session.extensions.contains_key(ATOMIC_RENAME) {
                return Self::replace(&session, &from, &to).await;
            }
            let paths =
                [&from, &to].map(|path| [&(path.len() as u32).to_be_bytes(), path.as_bytes()].concat()).concat();
            match session.sftp.extended(ATOMIC_RENAME, paths).await? {
                Packet::Status(status) if status.status_code == StatusCode::Ok => Ok(()),
                Packet::Status(_)
                    if session.sftp.lstat(to).await.is_ok_and(|found| found.attrs.file_type().is_dir()) =>
                {
                    Err(is_a_folder())
                }
                Packet::Status(status) => Err(no_rename(SftpError::Status(status).into())),
                _ => Err(SftpError::UnexpectedPacket.into()),
            }
        })
        .await
    }

    async fn remove(&self, name: &str, kind: Type) -> Result<()> {
        self.close(Some(name)).await;
        self.at(name, false, |session| async move {
            match kind {
                Type::Folder => session.sftp.rmdir(self.path(name)).await?,
                _ => session.sftp.remove(self.path(name)).await?,
            };
            Ok(())
        })
        .await
    }

    async fn flush(&self) -> Result<()> {
        self.close(None).await;
        Ok(())
    }
}
