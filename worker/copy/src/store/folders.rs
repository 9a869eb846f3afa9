//! A store on a file system, local or remote.
//!
//! A file is written as `.relais-OWNER-VERSION-FENCE.partial`, synced, read back and renamed. Its parts are written in
//! order, so all but the last one in a partial file are verified. A later attempt renames the file to its own fence
//! and continues. The earlier attempt then can't finish it any more.

use super::retry::Retry;
use super::{Entry, LEFTOVER_AGE_MS, PART, Proof, Settings, Source, Store, Type, Upload, Visitor, short_hash, split};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use relais_formats::Verify;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::watch;

/// One write to a file. At offset 0 it creates the file and its folders.
#[derive(Clone)]
pub(crate) struct Piece {
    pub(super) name: String,
    pub(super) offset: u64,
    pub(super) data: Bytes,
    pub(super) reads_back: bool,
    /// With the last piece: the source, whose time and permissions the file gets.
    pub(super) completes: Option<Entry>,
}

/// The operations of a file system. None follows a symbolic link below the root.
#[async_trait]
pub(crate) trait FileSystem: Send + Sync {
    fn address(&self) -> String;
    async fn stat(&self, name: &str) -> Result<Entry>;
    /// Returns whether files are written under their own names, because they can't be renamed.
    fn writes_in_place(&self) -> bool {
        false
    }
    /// Hands each entry of one folder to `each`.
    async fn read_folder(&self, folder: &str, each: &mut (dyn FnMut(Entry) -> Result<()> + Send)) -> Result<()>;
    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Throttle) -> Result<Bytes>;
    /// See [`Source::measured`].
    async fn measured(&self, file: &Entry) -> Result<Entry> {
        Ok(file.clone())
    }
    /// Writes, syncs and verifies a piece.
    async fn write(&self, piece: Piece, throttle: &Throttle) -> Result<()>;
    /// Renames a file within its folder, and replaces what has the new name.
    async fn rename(&self, from: &str, to: &str) -> Result<()>;
    async fn remove(&self, name: &str, kind: Type) -> Result<()>;
    /// Makes the renames durable, and closes the files that were read to their end.
    async fn flush(&self) -> Result<()> {
        Ok(())
    }
    /// Waits for the operations that were cancelled but still run.
    async fn settle(&self) {}
}

pub(crate) struct Folders {
    system: Box<dyn FileSystem>,
    settings: Settings,
    retry: Retry,
    /// The partial files to remove at the end, and whether a later attempt could continue them.
    partials: Mutex<BTreeMap<String, bool>>,
}

/// Returns the owner and the fence in the name of a partial file.
fn parse_partial(name: &str) -> Option<(&str, u64)> {
    let (owner, rest) = split(name).1.strip_prefix(".relais-")?.strip_suffix(".partial")?.split_once('-')?;
    Some((owner, rest.split_once('-')?.1.parse().ok()?))
}

impl Folders {
    pub(crate) fn new(system: impl FileSystem + 'static, settings: Settings) -> Self {
        Self { system: Box::new(system), settings, retry: Retry::default(), partials: Mutex::default() }
    }

    /// Reads a folder without its partial files, and remembers those. After a retry, `each` sees entries again.
    async fn read_folder(&self, folder: &str, mut each: impl FnMut(Entry) -> Result<()> + Send) -> Result<()> {
        let each = tokio::sync::Mutex::new(|entry: Entry| {
            let Some((owner, fence)) = parse_partial(&entry.name).filter(|_| entry.kind == Type::File) else {
                return each(entry);
            };
            let is_own = owner == self.settings.owner;
            let is_old = entry.modified.is_some_and(|time| host::now().since(time) > LEFTOVER_AGE_MS);
            if (is_own && fence <= self.settings.fence) || (!is_own && is_old) {
                self.partials.lock().insert(entry.name, is_own);
            }
            Ok(())
        });
        self.retry.run(|| async { self.system.read_folder(folder, &mut *each.lock().await).await }).await
    }

    /// Returns the name of a partial file up to its fence.
    fn stem(&self, name: &str, source: &Entry) -> String {
        format!("{}.relais-{}-{}-", split(name).0, self.settings.owner, short_hash(&(source.stamp() + name)))
    }

    fn partial<'a>(&'a self, name: &'a str, source: &'a Entry) -> Partial<'a> {
        if self.system.writes_in_place() {
            return Partial { folders: self, name, source, path: name.to_owned(), next: watch::Sender::new(0) };
        }
        let path = format!("{}{}.partial", self.stem(name, source), self.settings.fence);
        self.partials.lock().insert(path.clone(), source.size > PART);
        Partial { folders: self, name, source, path, next: watch::Sender::new(0) }
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.retry.run(|| self.system.rename(from, to)).await?;
        self.partials.lock().remove(from);
        Ok(())
    }
}

#[async_trait]
impl Source for Folders {
    async fn check(&self, folder: &str) -> Result<()> {
        if_present(self.read_folder(folder, |_| Ok(())).await).map(drop)
    }

    async fn stat(&self, name: &str) -> Result<Entry> {
        self.retry.run(|| self.system.stat(name)).await
    }

    async fn list(&self, top: &str, visitor: &mut dyn Visitor) -> Result<()> {
        let mut open = vec![top.to_owned()];
        while let Some(folder) = open.pop() {
            let each = |entry: Entry| {
                // A folder with a bad name is reported as a whole.
                if entry.kind != Type::Folder || relais_formats::check_name(&entry.name).is_err() {
                    return visitor.visit(entry);
                }
                open.extend(visitor.enters(&entry.name).then(|| entry.name + "/"));
                Ok(())
            };
            match self.read_folder(&folder, each).await {
                Err(error) if folder != top && error.kind == Kind::Missing => {}
                Err(error) if folder != top && error.kind == Kind::Forbidden => {
                    let name = folder.trim_end_matches('/').to_owned();
                    visitor.visit(Entry { name, kind: Type::Unreadable, ..Entry::default() })?;
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        self.retry.run(|| self.system.read(file, range.clone(), throttle)).await
    }

    async fn measured(&self, file: &Entry) -> Result<Entry> {
        self.retry.run(|| self.system.measured(file)).await
    }

    async fn close_files(&self) {
        // Nothing was written, so nothing can be lost.
        let _ = self.system.flush().await;
    }
}

#[async_trait]
impl Store for Folders {
    fn address(&self) -> String {
        self.system.address()
    }

    fn check_name(&self, name: &str) -> std::result::Result<(), &'static str> {
        if name.split('/').any(|part| part.len() > 255) {
            Err("has a component longer than the file system limit of 255 bytes")
        } else if parse_partial(name).is_some() {
            Err("is reserved for partial files")
        } else {
            Ok(())
        }
    }

    async fn is_copy(&self, own: &Entry, source: &Entry) -> Result<bool> {
        // SFTP and some file systems keep only whole seconds.
        Ok(own
            .modified
            .zip(source.modified)
            .is_some_and(|(own, source)| own == source || own.0 == source.0 / 1_000 * 1_000))
    }

    async fn put(&self, name: &str, source: &Entry, data: Bytes, throttle: &Arc<Throttle>) -> Result<Proof> {
        let partial = self.partial(name, source);
        partial.write(0, data, throttle).await?;
        partial.finish().await
    }

    fn part_size(&self, _file_size: u64) -> u64 {
        PART
    }

    async fn begin<'a>(&'a self, name: &'a str, source: &'a Entry) -> Result<Box<dyn Upload + 'a>> {
        let stem = self.stem(name, source);
        let earlier = self.partials.lock().keys().find(|path| path.starts_with(&stem)).cloned();
        let partial = self.partial(name, source);
        if let Some(earlier) = earlier
            && earlier != partial.path
            && !self.system.writes_in_place()
            && if_present(self.rename(&earlier, &partial.path).await)?.is_some()
        {
            let found = self.stat(&partial.path).await?;
            // A complete file may be read-only already.
            if found.size <= source.size && found.mode.is_none_or(|mode| mode & 0o600 == 0o600) {
                partial.next.send_replace(found.size.saturating_sub(1) / PART);
            }
        }
        Ok(Box::new(partial))
    }

    async fn delete(&self, name: &str) -> Result<()> {
        if_present(self.retry.run(|| self.system.remove(name, Type::File)).await).map(drop)
    }

    async fn prune(&self, top: &str, mut name: &str) {
        while let Some((folder, _)) = name.rsplit_once('/')
            && folder.len() > top.len()
            && self.system.remove(folder, Type::Folder).await.is_ok()
        {
            name = folder;
        }
    }

    async fn flush(&self) -> Result<()> {
        self.system.flush().await
    }

    async fn sweep(&self, keep_resumable: bool) {
        self.system.settle().await;
        let mut partials = std::mem::take(&mut *self.partials.lock());
        partials.retain(|_, is_resumable| !(keep_resumable && *is_resumable));
        join_all(partials.keys().map(|name| self.delete(name))).await;
    }
}

struct Partial<'a> {
    folders: &'a Folders,
    name: &'a str,
    source: &'a Entry,
    path: String,
    /// The part whose turn it is.
    next: watch::Sender<u64>,
}

impl Partial<'_> {
    fn reads_back(&self) -> bool {
        self.folders.settings.verify != Verify::Size
    }
}

#[async_trait]
impl Upload for Partial<'_> {
    fn has(&self, part: u64) -> bool {
        part < *self.next.borrow()
    }

    async fn write(&self, part: u64, data: Bytes, throttle: &Arc<Throttle>) -> Result<()> {
        let _ = self.next.subscribe().wait_for(|next| *next == part).await;
        let offset = part * PART;
        let completes = (offset + data.len() as u64 == self.source.size).then(|| self.source.clone());
        let piece = Piece { name: self.path.clone(), offset, data, reads_back: self.reads_back(), completes };
        self.folders.retry.run(|| self.folders.system.write(piece.clone(), throttle)).await?;
        self.next.send_replace(part + 1);
        Ok(())
    }

    async fn finish(&self) -> Result<Proof> {
        if !self.reads_back() {
            match self.folders.stat(&self.path).await {
                Ok(stored) if stored.size != self.source.size => return Err(Error::damaged()),
                // A user who may only upload can't look.
                Err(error) if error.kind != Kind::Forbidden => return Err(error),
                _ => {}
            }
        }
        if self.path != self.name {
            self.folders.rename(&self.path, self.name).await?;
        }
        Ok(if self.reads_back() { Proof::ReadBack } else { Proof::Size })
    }

    async fn abort(&self) {
        // In place, the file may still be the old one. Otherwise, the sweep tries again.
        if self.path != self.name {
            let _ = self.folders.delete(&self.path).await;
        }
    }
}
