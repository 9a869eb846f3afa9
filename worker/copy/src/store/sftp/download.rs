//! Reads files from servers that misreport sizes, or that answer no questions about an open file.

use super::open_files::Shared;
use super::{Handle, Remote, Session, SftpError};
use crate::error::{Error, Kind, Result};
use crate::store::Entry;
use crate::throttle::Throttle;
use bytes::Bytes;
use russh_sftp::protocol::{FileAttributes, OpenFlags, StatusCode};
use std::ops::Range;
use std::sync::Arc;

impl Remote {
    pub(super) async fn download(
        &self,
        session: &Arc<Session>,
        entry: &Entry,
        range: Range<u64>,
        throttle: &Throttle,
    ) -> Result<Bytes> {
        let shared = self.reading.lock().get(entry, range.end - range.start);
        let file = self.opened(session, entry, &shared).await?;
        let is_last = range.end == entry.size;
        let data = self.fetch(file, range, throttle).await?;

        let has_more = async { Ok(is_last && file.has_byte_at(entry.size).await?) };
        let (has_more, has_changed) = tokio::try_join!(has_more, file.differs_from(entry))?;
        if has_more || has_changed { Err(Error::changed()) } else { Ok(data.into()) }
    }

    /// Finds the size of a file by reading it. The handle stays open, because a mailbox may not give out another one.
    pub(super) async fn measure(&self, session: &Arc<Session>, entry: &Entry) -> Result<Entry> {
        let shared = self.reading.lock().get(entry, 0);
        let file = self.opened(session, entry, &shared).await?;

        let mut size = 0;
        loop {
            match session.sftp.read(&file.id, size, session.packet as u32).await {
                Ok(packet) if packet.data.is_empty() => break,
                Ok(packet) => size += packet.data.len() as u64,
                Err(SftpError::Status(status)) if status.status_code == StatusCode::Eof => break,
                Err(error) => return Err(error.into()),
            }
        }
        self.reading.lock().set_size(&entry.name, size);
        Ok(Entry { size, ..entry.clone() })
    }

    async fn opened<'a>(&self, session: &Arc<Session>, entry: &Entry, shared: &'a Shared) -> Result<&'a Handle> {
        let file = shared.get_or_try_init(|| self.open(session, &entry.name, OpenFlags::READ)).await?;
        if !Arc::ptr_eq(&file.session, session) {
            // The next try opens the file in the current session.
            drop(self.reading.lock().take(Some(&entry.name)));
            return Err(Kind::Unreachable.because("the SFTP session was interrupted; check the network"));
        }
        Ok(file)
    }
}

impl Handle {
    async fn has_byte_at(&self, offset: u64) -> Result<bool> {
        match self.session.sftp.read(&self.id, offset, 1).await {
            Ok(packet) => Ok(!packet.data.is_empty()),
            // Not every server uses the code for the end of a file.
            Err(SftpError::Status(_)) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Compares only the attributes that the server reports. Some send zero instead of leaving one out.
    async fn differs_from(&self, listed: &Entry) -> Result<bool> {
        let now = match self.session.sftp.fstat(&self.id).await {
            Err(SftpError::Status(_)) => FileAttributes::empty(),
            answer => answer?.attrs,
        };
        let size = now.size.filter(|size| *size > 0);
        let modified = now.mtime.filter(|seconds| *seconds > 0 && listed.modified.is_some());
        Ok(size.is_some_and(|size| size != listed.size) || modified.is_some_and(|time| time.to_string() != listed.tag))
    }
}
