//! Copies or compares the content of one file, within the memory limit.

use crate::checkpoint::Checkpoint;
use crate::error::{Error, Kind, Result};
use crate::report::{Report, Stage};
use crate::store::{Entry, PART, Proof, Source, Store, Upload, part_range, short_hash};
use crate::throttle::Throttle;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use relais_formats::Verify;
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// How many parts of one file are on their way at a time.
const PARTS_AT_ONCE: usize = 4;
/// How often a file is started if it changes or arrives damaged.
const STARTS_MAX: u32 = 3;
/// The buffers get one part in so many of the memory limit. The rest is for listings, connections and the allocator.
const BUFFER_SHARE: u64 = 3;

/// The memory for the content of files.
pub(crate) struct Buffers {
    bytes: u64,
    free_kib: Semaphore,
}

impl Buffers {
    pub(crate) fn within(memory: u64) -> Self {
        let kib = (memory / BUFFER_SHARE) >> 10;
        Self { bytes: kib << 10, free_kib: Semaphore::new(kib as usize) }
    }

    async fn reserve(&self, bytes: u64) -> SemaphorePermit<'_> {
        self.free_kib.acquire_many(bytes.div_ceil(1_024) as u32).await.expect("the semaphore is never closed")
    }
}

pub(crate) struct Transfer<'a> {
    pub(crate) source: &'a dyn Source,
    pub(crate) reading: &'a Arc<Throttle>,
    pub(crate) target: &'a dyn Store,
    pub(crate) writing: &'a Arc<Throttle>,
    pub(crate) verify: Verify,
    /// Whether to start again when a file that may be growing changes. A move would then delete it while it is being written.
    pub(crate) follows_growing_files: bool,
    pub(crate) buffers: &'a Buffers,
    pub(crate) report: &'a RefCell<Report>,
    pub(crate) checkpoint: &'a RefCell<Checkpoint>,
}

impl Transfer<'_> {
    /// Copies `file` to `name`. If the file has changed, `file` becomes the version that was copied.
    pub(crate) async fn copy(&self, file: &mut Entry, name: &str) -> Result<Proof> {
        for _ in 1..STARTS_MAX {
            match self.copy_once(file, name).await {
                Err(error) if error.kind == Kind::Changed && (file.appears_whole || self.follows_growing_files) => {
                    let now = self.source.stat(&file.name).await.map_err(Error::of_source)?;
                    if now.kind != file.kind {
                        return Err(error);
                    }
                    *file = now;
                }
                Err(error) if error.kind == Kind::Damaged => {}
                result => return result,
            }
        }
        self.copy_once(file, name).await
    }

    async fn copy_once(&self, file: &Entry, name: &str) -> Result<Proof> {
        let file = &self.source.measured(file).await.map_err(Error::of_source)?;
        let proof = if file.size <= PART {
            let _buffer = self.buffers.reserve(file.size).await;
            let data = self.read(file, 0..file.size).await?;
            self.at_target(Stage::Write, self.target.put(name, file, data, self.writing)).await?
        } else {
            self.copy_in_parts(file, name).await?
        };
        if proof == Proof::ReadBack || (proof == Proof::Md5 && self.verify == Verify::Checksum) {
            return Ok(proof);
        }
        let stored = match self.timed(Stage::Verify, self.target.stat(name)).await {
            // The store has accepted all bytes, and shows nothing of them.
            Err(error) if error.kind == Kind::Forbidden && self.verify == Verify::Size => return Ok(Proof::Size),
            Err(error) if error.kind == Kind::Forbidden => return Err(error.of_reading_back().of_target()),
            stored => stored.map_err(Error::of_target)?,
        };
        if self.verify == Verify::Size && stored.size == file.size {
            return Ok(Proof::Size);
        }
        if self.is_equal(file, &stored).await? {
            return Ok(Proof::ReadBack);
        }
        self.at_target(Stage::Write, self.target.delete(name)).await?;
        Err(Error::damaged())
    }

    async fn copy_in_parts(&self, file: &Entry, name: &str) -> Result<Proof> {
        let part_size = self.target.part_size(file.size);
        if part_size > self.buffers.bytes {
            let mib = part_size.div_ceil(1 << 20);
            return Err(Kind::Fatal.because(format!(
                "the file must be transferred in parts of {mib} MiB; set `limits.memory` to {}MiB or more",
                mib * BUFFER_SHARE
            )));
        }
        let upload = self.at_target(Stage::Write, self.target.begin(name, file)).await?;
        let result = self.complete(&*upload, file, part_size).await;
        // Only a store that is out of reach leaves something that the next attempt can use.
        if result.as_ref().is_err_and(|error| error.kind != Kind::Failed) {
            upload.abort().await;
        }
        result
    }

    async fn complete(&self, upload: &dyn Upload, file: &Entry, part_size: u64) -> Result<Proof> {
        let range = |part| part_range(part, part_size, file.size);
        let parts = 0..file.size.div_ceil(part_size);
        let stored = parts.clone().filter(|part| upload.has(*part));
        let token = upload.id().map(|id| short_hash(&(file.stamp() + id)));
        if let Some(token) = &token
            && !self.checkpoint.borrow().trusts(token)
        {
            for part in stored.clone() {
                let _buffer = self.buffers.reserve(part_size).await;
                if !upload.matches(part, self.read(file, range(part)).await?).await {
                    return Err(Error::damaged());
                }
            }
            self.checkpoint.borrow_mut().trust(token.clone());
        }
        self.report.borrow_mut().bytes_resumed += stored.map(range).map(|range| range.end - range.start).sum::<u64>();
        stream::iter(parts.filter(|part| !upload.has(*part)))
            // Parts get their memory in order, because a file system writes them in order.
            .then(|part| async move { (part, self.buffers.reserve(part_size).await) })
            .map(|(part, buffer)| async move {
                let _buffer = buffer;
                let data = self.read(file, range(part)).await?;
                self.at_target(Stage::Write, upload.write(part, data, self.writing)).await
            })
            .buffer_unordered(PARTS_AT_ONCE)
            .try_collect::<()>()
            .await?;
        let proof = self.at_target(Stage::Write, upload.finish()).await?;
        if let Some(token) = token {
            self.checkpoint.borrow_mut().forget(&token);
        }
        Ok(proof)
    }

    /// Compares a file of the source with one of the target, byte by byte.
    pub(crate) async fn is_equal(&self, file: &Entry, stored: &Entry) -> Result<bool> {
        let file = &self.source.measured(file).await.map_err(Error::of_source)?;
        if (file.kind, file.size) != (stored.kind, stored.size) {
            return Ok(false);
        }
        let compare = |part| async move {
            let range = part_range(part, PART, file.size);
            let _buffers = self.buffers.reserve(2 * (range.end - range.start)).await;
            let other = self.at_target(Stage::Verify, self.target.read(stored, range.clone(), self.writing));
            let (own, other) = tokio::try_join!(self.read(file, range), other)?;
            Ok(own == other)
        };
        stream::iter(0..file.size.div_ceil(PART)).map(compare).buffer_unordered(2).try_all(std::future::ready).await
    }

    async fn read(&self, file: &Entry, range: Range<u64>) -> Result<Bytes> {
        self.timed(Stage::Read, self.source.read(file, range, self.reading)).await.map_err(Error::of_source)
    }

    pub(crate) async fn at_target<T>(&self, stage: Stage, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.timed(stage, work).await.map_err(Error::of_target)
    }

    pub(crate) async fn timed<T>(&self, stage: Stage, work: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let result = work.await;
        self.report.borrow_mut().spent(stage, began.elapsed());
        result
    }
}
