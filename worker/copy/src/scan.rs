//! Lists the files of a folder that are new and have stopped changing.

use crate::ends;
use crate::error::{Error, Kind, Result};
use crate::host;
use crate::seen::{FILES_MAX, Seen, hash};
use crate::store::{BAD_ROWS, Entry, Source, Type, Visitor, as_folder, is_export_marker, is_marker, split};
use relais_formats::{Connection, NewFile, Payload, SEEN_VARIABLE, ScanResult, ScanSpec, ScanTask};
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::watch::FileVersion;
use std::collections::BTreeMap;
use std::time::Duration;

/// So many new files are watched at a time, and their paths may have so many bytes in the result.
const NEW_FILES_MAX: usize = 200;
const PATHS_BYTES_MAX: usize = 42 << 10;

struct Scan<'a> {
    spec: &'a ScanSpec,
    folder: String,
    seen: Seen,
    count: usize,
    /// The oldest new files, by time and hash.
    new: BTreeMap<(Option<UnixMs>, u64), Entry>,
    has_more: bool,
    /// Whether a new file may still be growing.
    needs_second_look: bool,
}

impl Visitor for Scan<'_> {
    fn enters(&self, folder: &str) -> bool {
        folder.strip_prefix(&self.folder).is_some_and(|name| !self.spec.filter.excludes_folder(name))
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        let is_own_file = |name| is_marker(name) || is_export_marker(name) || split(name).1.starts_with(BAD_ROWS);
        let Some(name) = entry.name.strip_prefix(&self.folder).filter(|name| !is_own_file(name)) else {
            return Ok(());
        };
        if entry.kind == Type::Unreadable && self.enters(&entry.name) {
            return Err(Kind::Fatal
                .because(format!("no permission to list the directory \"{name:.200}\"; grant access, or exclude it")));
        }
        let is_too_old = entry.modified.is_some_and(|time| time < self.spec.since);
        if entry.kind != Type::File || is_too_old || !self.spec.filter.takes(name) {
            return Ok(());
        }
        self.count += 1;
        if self.count > FILES_MAX {
            return Err(Kind::Fatal.because(format!(
                "the directory contains too many files to track (the limit is {FILES_MAX}); move old files elsewhere, or \
                 set `modified.since`"
            )));
        }
        self.seen.keep_if_taken(&entry);
        if !self.seen.was_taken(&entry) {
            self.needs_second_look |= self.spec.is_quiet_explicit || !entry.appears_whole;
            self.new.insert((entry.modified, hash(&entry)), entry);
            self.has_more |= self.new.len() > NEW_FILES_MAX && self.new.pop_last().is_some();
        }
        Ok(())
    }
}

impl<'a> Scan<'a> {
    async fn of(source: &dyn Source, spec: &'a ScanSpec, task: &ScanTask) -> Result<Self> {
        let (folder, mut seen) = (as_folder(&spec.path), Seen::read(&task.seen, UnixMs(0), host::now())?);
        task.filed.iter().filter_map(|hash| u64::from_str_radix(hash, 16).ok()).for_each(|hash| seen.forget(hash));
        let mut scan = Self {
            spec,
            folder: folder.clone(),
            seen,
            count: 0,
            new: BTreeMap::new(),
            has_more: false,
            needs_second_look: false,
        };
        let about = |error: Error| error.about(&format!("{}:{folder}", spec.connection));
        source.list(&folder, &mut scan).await.map_err(about)?;
        Ok(scan)
    }
}

pub(crate) async fn run(task: ScanTask) -> Result<()> {
    let Payload::Scan(spec) = Payload::parse(&task.payload)? else { unreachable!("the node has read it as a scan") };
    let connection = Connection::parse(&task.store.connection)?;
    ScanSpec::check_connection(&connection)?;
    let source = ends::open_to_list(&connection, task.store.secrets.clone()).await?;
    let mut scan = Scan::of(&*source, &spec, &task).await?;
    if scan.needs_second_look {
        tokio::time::sleep(Duration::from_millis(spec.quiet_ms)).await;
        let later = Scan::of(&*source, &spec, &task).await?;
        scan.new.retain(|version, _| later.new.contains_key(version));
    }
    let (mut result, mut bytes) = (ScanResult { files: Vec::new(), has_more: scan.has_more }, 0);
    for ((_, hash), file) in scan.new {
        bytes += serde_json::Value::from(&*file.name).to_string().len();
        if bytes > PATHS_BYTES_MAX {
            result.has_more = true;
            break;
        }
        let version = FileVersion { hash: file.version(), size: file.size };
        result.files.push(NewFile { path: file.name, hash: format!("{hash:016x}"), version });
    }
    host::write_text(SEEN_VARIABLE, &scan.seen.encode(true))
        .and(host::write(host::RESULT, &result))
        .map_err(Error::scratch)
}
