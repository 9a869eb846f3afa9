//! Uploads the files of an export, and removes those that they replace.
//!
//! A file is `part-PART-NUMBER.TYPE`. A run that begins after a mark writes `part-BATCH-PART-NUMBER.TYPE`, where
//! `BATCH` is a hash of that position. So it replaces the files of a failed run, and keeps those of the successful ones.

use super::export_owner::Owner;
use super::{Attempt, INCOMPLETE};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::report::{Action, Outcome, Stage};
use crate::store::{Entry, Type, Visitor, as_folder, is_export_marker, short_hash, split};
use futures::{StreamExt, TryStreamExt, stream};
use relais_copy_tables::{self as tables, Exporter, Login, PartFile, RowRange};
use relais_formats::statement::Dialect;
use relais_formats::{Export, Relation};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use tokio::sync::{OnceCell, mpsc};

/// The field of the result from which the next run continues.
pub(super) const MARK: &str = "high_water_mark";
const UPLOADS_AT_ONCE: usize = 4;
/// The rows get one part in so many of the memory limit.
const ROWS_SHARE: u64 = 6;

/// The part files that the target folder had before this attempt.
#[derive(Default)]
struct Earlier {
    folder: String,
    /// The extension of the files, without that of a compression.
    kind: &'static str,
    /// The batch of this run with its hyphen, or an empty text.
    batch: String,
    /// The names and sizes of the files of this batch.
    own: BTreeMap<String, u64>,
    has_other_batches: bool,
    is_incomplete: bool,
    markers: BTreeSet<String>,
}

impl Earlier {
    fn batch_of<'a>(&self, name: &'a str) -> Option<&'a str> {
        let name = name.strip_suffix(".gz").or_else(|| name.strip_suffix(".zst")).unwrap_or(name);
        let stem = name.strip_prefix("part-")?.strip_suffix(self.kind)?.strip_suffix('.')?;
        let (rest, number) = stem.rsplit_once('-')?;
        let (batch, part) = rest.split_at_checked(rest.len().checked_sub(2)?)?;
        let is_hash = |hash: &str| hash.len() == 16 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_numbered = number.len() >= 5 && part.bytes().chain(number.bytes()).all(|byte| byte.is_ascii_digit());
        (is_numbered && (batch.is_empty() || batch.strip_suffix('-').is_some_and(is_hash))).then_some(batch)
    }
}

impl Visitor for Earlier {
    fn enters(&self, _folder: &str) -> bool {
        false
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        let name = entry.name.strip_prefix(&self.folder).filter(|_| entry.kind == Type::File).unwrap_or_default();
        match self.batch_of(name) {
            Some(batch) if batch == self.batch => {
                self.own.insert(name.to_owned(), entry.size);
            }
            Some(_) => self.has_other_batches = true,
            None if is_export_marker(name) => drop(self.markers.insert(name.to_owned())),
            None => self.is_incomplete |= name == INCOMPLETE,
        }
        Ok(())
    }
}

pub(super) async fn run(attempt: &Attempt<'_>, login: Login, export: &Export) -> Result<RowRange> {
    let last_mark = export.since.as_ref().and_then(|_| attempt.task.last_result.as_ref()?[MARK].as_str());
    let export = expanded(attempt, export, &login)?.continued_at(last_mark.map(str::to_owned));
    let extension = attempt.table.format.extension();
    let Earlier { folder, batch, own, is_incomplete, has_other_batches, markers, .. } =
        attempt.timed(Stage::List, survey(attempt, &export)).await.map_err(Error::of_target)?;
    let owner = Owner::of(attempt);
    if let Some(owner) = owner.as_ref().filter(|_| !own.is_empty() || (is_incomplete && !has_other_batches)) {
        owner.check(markers.iter().filter(|marker| owner.competes_with(marker))).map_err(Error::of_target)?;
    }
    // A folder for each night must be readable even if the night has no rows.
    let needs_file = !export.is_one_file && !has_other_batches;
    let (stale, report, writes) = (RefCell::new(own), &attempt.report, !attempt.spec.dry_run);
    let (marker, marked) = (format!("{folder}{INCOMPLETE}"), OnceCell::new_with(is_incomplete.then_some(())));
    let set_marker = async || {
        attempt.upload(host::scratch_file()?, &marker).await?;
        attempt.store().flush().await.map_err(Error::of_target)
    };
    let claimed = OnceCell::new();
    let upload = async |PartFile { part, number, file }| {
        let name = match export.is_one_file {
            true => split(&attempt.files.path).1.to_owned(),
            false => format!("part-{batch}{part:02}-{number:05}.{extension}"),
        };
        let size = file.metadata().map_err(Error::scratch)?.len();
        report.borrow_mut().files.listed += 1;
        report.borrow_mut().bytes_total += size;
        if writes && !export.is_one_file {
            marked.get_or_try_init(&set_marker).await?;
        }
        if let Some(owner) = owner.as_ref().filter(|_| writes) {
            claimed.get_or_try_init(|| claim(attempt, owner, &folder, &markers)).await?;
        }
        let verified = if writes { Some(attempt.upload(file, &format!("{folder}{name}")).await?) } else { None };
        stale.borrow_mut().remove(&name);
        report.borrow_mut().record(&name, &Outcome { verified, ..Action::Copied.of(size) });
        Ok::<_, Error>(())
    };
    let (sender, mut receiver) = mpsc::channel(1);
    let uploads = stream::poll_fn(|context| receiver.poll_recv(context)).map(&upload).buffer_unordered(UPLOADS_AT_ONCE);
    let reading = attempt.timed(Stage::Read, read(attempt, login, export.clone(), needs_file, sender));
    let (range, ()) = tokio::try_join!(reading, uploads.try_collect::<()>())?;
    attempt.store_bad_rows().await?;
    attempt.tally.check_any_good()?;
    for (name, size) in stale.take() {
        if writes {
            attempt.store().delete(&format!("{folder}{name}")).await.map_err(Error::of_target)?;
        }
        report.borrow_mut().record(&name, &Action::Deleted.of(size));
    }
    attempt.store().flush().await.map_err(Error::of_target)?;
    if writes && marked.initialized() {
        attempt.store().delete(&marker).await.map_err(Error::of_target)?;
    }
    Ok(range)
}

/// Marks the folder as this export's. `markers` are those that the folder had when the export began.
async fn claim(attempt: &Attempt<'_>, owner: &Owner, folder: &str, markers: &BTreeSet<String>) -> Result<()> {
    let own = format!("{folder}{}", owner.marker());
    if markers.contains(&owner.marker()) {
        return Ok(());
    }
    attempt.upload(host::scratch_file()?, &own).await?;

    // Two exports can find the same folder empty. At least one of them sees the other's marker now.
    let store = attempt.store();
    let mut now = Earlier { folder: folder.to_owned(), ..Earlier::default() };
    store.list(folder, &mut now).await.map_err(Error::of_target)?;
    if let Err(conflict) = owner.check(now.markers.difference(markers).filter(|marker| owner.competes_with(marker))) {
        store.delete(&own).await.map_err(Error::of_target)?;
        return Err(conflict.of_target());
    }

    for earlier in markers.iter().filter(|marker| owner.competes_with(marker)) {
        if_present(store.delete(&format!("{folder}{earlier}")).await).map_err(Error::of_target)?;
    }
    Ok(())
}

/// Replaces the placeholders and the parameters in the query of an export.
pub(super) fn expanded(attempt: &Attempt<'_>, export: &Export, source: &Login) -> Result<Export> {
    let mut export = export.clone();
    if let Relation::Query(query) = &mut export.relation {
        *query = attempt.task.expand(query);
    }
    export.relation = export.relation_in(Dialect::of(&source.database))?;
    Ok(export)
}

pub(super) fn scratch_file() -> tables::Result<File> {
    host::scratch_file().map_err(|error| tables::Error::Failed(error.message))
}

async fn survey(attempt: &Attempt<'_>, export: &Export) -> Result<Earlier> {
    let path = &attempt.files.path;
    if export.is_one_file {
        match attempt.store().check(split(path).0).await {
            // The credentials may be allowed to upload only.
            Err(error) if error.kind == Kind::Forbidden => {}
            checked => checked?,
        }
        return Ok(Earlier { folder: split(path).0.to_owned(), ..Earlier::default() });
    }
    let boundary = attempt.task.seen.as_deref().unwrap_or_default();
    let position = export.after.as_deref().map(|mark| tables::position_name(mark, boundary)).transpose()?;
    let mut earlier = Earlier {
        folder: as_folder(path),
        kind: attempt.table.format.kind.name(),
        batch: position.map(|position| short_hash(&position) + "-").unwrap_or_default(),
        ..Earlier::default()
    };
    if_present(attempt.store().list(&as_folder(path), &mut earlier).await)?;
    // The table may have lost the rows in those files, so they are not deleted.
    if export.after.is_none() && earlier.has_other_batches {
        return Err(Kind::Conflict.because(
            "the directory contains files from earlier incremental runs, and this run would export the same rows \
             again; set `since.after` to the highest value in those files, or use an empty directory",
        ));
    }
    Ok(earlier)
}

async fn read(
    attempt: &Attempt<'_>,
    login: Login,
    export: Export,
    needs_file: bool,
    files: mpsc::Sender<PartFile>,
) -> Result<RowRange> {
    let (spec, tally, memory) = (attempt.table.clone(), attempt.tally.clone(), attempt.spec.memory() / ROWS_SHARE);
    let boundary = attempt.task.seen.clone();
    let cursor = attempt.task.cursor.clone().unwrap_or_default();
    let exported = host::blocking(move || {
        let exporter = Exporter {
            login: &login,
            spec: &spec,
            export: &export,
            boundary: boundary.as_deref(),
            cursor: &cursor.name,
            accepts_changes: cursor.was_set,
            needs_file,
            now: (host::now().0 / 1_000) as i64,
            memory: memory as usize,
            tally: &tally,
            create: &scratch_file,
            deliver: &|file| {
                files.blocking_send(file).map_err(|_| tables::Error::Failed("the copy has already stopped".into()))
            },
        };
        exporter.run()
    });
    exported.await.map_err(|error| Error::from(error).of_source())
}
