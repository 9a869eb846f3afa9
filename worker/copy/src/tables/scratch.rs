//! A temporary file as the source of a transfer.

use crate::error::{Error, Result};
use crate::host;
use crate::store::{Entry, Source};
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use relais_formats::CopyTask;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

pub(crate) struct Scratch {
    pub(crate) file: Arc<File>,
    pub(crate) entry: Entry,
}

impl Scratch {
    pub(super) fn new(file: File, name: &str, task: &CopyTask) -> Result<Self> {
        let entry = Entry {
            name: name.to_owned(),
            size: file.metadata().map_err(Error::scratch)?.len(),
            // Each attempt reads another snapshot, so none may continue the file of another.
            tag: format!("{} {}", task.job_id, task.fence),
            ..Entry::default()
        };
        Ok(Self { file: Arc::new(file), entry })
    }
}

#[async_trait]
impl Source for Scratch {
    async fn check(&self, _folder: &str) -> Result<()> {
        Ok(())
    }

    async fn stat(&self, _name: &str) -> Result<Entry> {
        Ok(self.entry.clone())
    }

    async fn read(&self, _file: &Entry, range: Range<u64>, _throttle: &Arc<Throttle>) -> Result<Bytes> {
        let (file, mut data) = (self.file.clone(), vec![0; (range.end - range.start) as usize]);
        let read = host::blocking(move || file.read_exact_at(&mut data, range.start).map(|()| data.into()));
        read.await.map_err(Error::scratch)
    }
}
