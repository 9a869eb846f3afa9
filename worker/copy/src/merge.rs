//! The source of `layout: merge`: one file that consists of the files of a folder, in the order of their paths.

use crate::error::{Kind, Result};
use crate::store::{Entry, Source, Type, Visitor, short_hash};
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use relais_formats::{Filter, check_name};
use relais_protocol::time::UnixMs;
use std::ops::Range;
use std::sync::Arc;

/// The list of the files is in memory.
const FILES_MAX: usize = 100_000;
const READS_AT_ONCE: usize = 8;

pub(crate) struct Merged {
    source: Arc<dyn Source>,
    /// Each file with the place where it begins.
    files: Vec<(u64, Entry)>,
    whole: Entry,
    /// The files as they were listed. A server may list another size than the real one.
    pub(crate) listed: Vec<Entry>,
}

struct Found<'a> {
    folder: &'a str,
    filter: &'a Filter,
    window: Range<UnixMs>,
    files: Vec<Entry>,
}

impl Visitor for Found<'_> {
    fn enters(&self, folder: &str) -> bool {
        folder.strip_prefix(self.folder).is_some_and(|name| !self.filter.excludes_folder(name))
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        let name = entry.name.strip_prefix(self.folder).unwrap_or_default();
        let refuse = |problem| Kind::Fatal.because(format!("\"{name:.200}\" {problem}; exclude it"));
        if entry.kind == Type::Unreadable && self.enters(&entry.name) {
            return Err(refuse("can't be listed (permission denied)"));
        }
        if !self.filter.takes(name) || entry.modified.is_some_and(|time| !self.window.contains(&time)) {
            return Ok(());
        }
        check_name(name).and(if entry.kind == Type::File { Ok(()) } else { Err("is not a file") }).map_err(refuse)?;
        if self.files.len() == FILES_MAX {
            return Err(Kind::Fatal
                .because(format!("a merge is limited to {FILES_MAX} files; use a narrower `include` pattern")));
        }
        self.files.push(entry);
        Ok(())
    }
}

impl Merged {
    pub(crate) async fn of(
        source: Arc<dyn Source>,
        folder: &str,
        filter: &Filter,
        window: Range<UnixMs>,
    ) -> Result<Self> {
        let mut found = Found { folder, filter, window, files: Vec::new() };
        source.list(folder, &mut found).await?;
        if found.files.is_empty() {
            return Err(Kind::Missing.because("there are no files to merge; check the path and the filters"));
        }
        found.files.sort_by(|one, other| one.name.cmp(&other.name));
        found.files.dedup_by(|one, other| one.name == other.name);
        let (mut whole, mut files) = (Entry::default(), Vec::new());
        for file in &found.files {
            let file = source.measured(file).await?;
            whole.tag = short_hash(&(file.stamp() + &whole.tag));
            whole.modified = whole.modified.max(file.modified);
            whole.size += file.size;
            files.push((whole.size - file.size, file));
        }
        Ok(Self { source, files, whole, listed: found.files })
    }

    async fn piece(&self, index: usize, range: &Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        let (start, file) = &self.files[index];
        let read =
            self.source.read(file, range.start.saturating_sub(*start)..file.size.min(range.end - start), throttle);
        read.await.map_err(|error| error.about(&format!("\"{:.200}\"", file.name)))
    }
}

#[async_trait]
impl Source for Merged {
    async fn check(&self, folder: &str) -> Result<()> {
        self.source.check(folder).await
    }

    async fn stat(&self, _: &str) -> Result<Entry> {
        Ok(self.whole.clone())
    }

    async fn close_files(&self) {
        self.source.close_files().await;
    }

    async fn read(&self, _: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes> {
        let first = self.files.partition_point(|(start, file)| start + file.size <= range.start);
        let end = self.files.partition_point(|(start, _)| *start < range.end);
        let pieces = stream::iter(first..end).map(|index| self.piece(index, &range, throttle)).buffered(READS_AT_ONCE);
        Ok(pieces.try_collect::<Vec<Bytes>>().await?.concat().into())
    }
}
