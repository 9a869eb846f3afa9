//! Runs a load: downloads one file at a time for the database.

use super::Attempt;
use super::load_window::Window;
use super::new_files::NewFiles;
use super::transaction::{ALREADY_LOADED, Transaction};
use super::{export, load_files};
use crate::error::{Error, Kind, Result, if_present};
use crate::host;
use crate::report::{Action, Stage};
use crate::store::{Entry, PART, part_range};
use futures::{StreamExt, TryStreamExt, stream};
use relais_copy_tables::{Loader, Login, NewTable};
use relais_formats::{Commit, Load};
use std::fs::File;
use std::io::Write;
use std::sync::Arc;

/// A load waits for so many quiet times if the file of its run keeps changing.
const WATCHES_MAX: usize = 20;

/// Returns the window of a load once its young files are complete.
async fn await_files<'a>(attempt: &Attempt<'a>, login: &Login, load: &Load) -> Result<Window<'a>> {
    let mut window = Window::of(attempt);
    if !window.watches() {
        return Ok(window);
    }

    let is_awaited = |file: &Entry| attempt.task.own_files_with(&file.name).any(|own| own.path == file.name);
    for round in 0..WATCHES_MAX {
        // An error of the source shows again later, unless an earlier attempt has loaded the files.
        let Ok(all) = load_files::list(attempt).await else { break };
        let young = NewFiles::of(attempt, &window)?.young(&all, login, load).await?;
        if young.is_empty() || round > 0 && !young.iter().any(is_awaited) {
            break;
        }
        window.watch(&young).await;
    }
    Ok(window)
}

pub(super) async fn run(attempt: &Attempt<'_>, login: Login, load: &Load) -> Result<()> {
    // The wait comes before the transaction, which holds locks.
    let window = attempt.timed(Stage::List, await_files(attempt, &login, load)).await?;

    let (asked, wanted, writes) = (login.clone(), load.clone(), !attempt.spec.dry_run);
    let new_table = host::blocking(move || NewTable::of(&asked, &wanted, writes)).await;
    // Some servers allow only one download of a file.
    let mut downloaded = None;
    if let Some(table) = new_table.map_err(|error| Error::from(error).of_target())?
        && !create(attempt, &window, table, &mut downloaded).await?
    {
        return NewFiles::of(attempt, &window)?.save_reading();
    }

    let mut new_files = NewFiles::of(attempt, &window)?;
    let (target, wanted) = (login.clone(), load.clone());
    let (spec, tally) = (attempt.table.clone(), attempt.tally.clone());
    let report = &attempt.report;
    let has_cursor = attempt.key_of_files().is_some();
    let job = attempt.load_job(&login, has_cursor || attempt.task.inbox.delivery.is_some());
    // The receipt comes before the files, which may be gone since an earlier attempt has loaded them.
    let begun = host::blocking(move || Loader::begin(&target, spec, wanted, &job, tally));
    let Some(loader) = attempt.timed(Stage::Write, begun).await.map_err(|error| Error::from(error).of_target())? else {
        report.borrow_mut().warnings.insert(ALREADY_LOADED);
        // Only the files of a cursor are listed in the database.
        let needs_files = attempt.task.commit() == Commit::Run || (has_cursor && attempt.task.records_reading);
        if needs_files && let Some(all) = if_present(load_files::list(attempt).await).map_err(Error::of_source)? {
            new_files.recall(&all, &login, load).await?;
            new_files.save_reading()?;
        }
        return new_files.save();
    };

    let transaction = Transaction::of(loader);
    let listed = transaction.during(attempt.timed(Stage::List, load_files::list(attempt)));
    let all = listed.await.map_err(Error::of_source)?;
    let listing = attempt.timed(Stage::List, new_files.choose(&all, &transaction)).await?;
    drop(all);

    let listing = if load.upsert.is_empty() { listing } else { listing.oldest_first()? };
    let mut files = listing.cursor()?;
    while let Some((_, entry)) = files.pop()? {
        report.borrow_mut().files.listed += 1;
        report.borrow_mut().bytes_total += entry.size;
        report.borrow_mut().note_time(entry.modified);
    }
    let mut files = listing.cursor()?;
    while let Some((key, entry)) = files.pop()? {
        let (name, about) = (key.name.clone(), |error: Error| error.about(&format!("\"{:.200}\"", key.name)));
        let is_same = |(known, _): &mut (Entry, File)| {
            (&known.name, known.size, &known.tag) == (&entry.name, entry.size, &entry.tag)
        };
        let file = match downloaded.take_if(is_same) {
            Some((_, file)) => file,
            None => transaction.during(attempt.timed(Stage::Read, download(attempt, &entry))).await.map_err(about)?,
        };
        let partition = load_files::partition_of(&entry.name);
        let delivery = new_files.delivery(&name, &entry, load);
        let loaded = transaction.step(move |loader| match delivery {
            Some(delivery) => loader.load_delivery(&delivery, file, export::scratch_file),
            None => loader.load(Some(&name), &partition, file).map(|()| true),
        });
        let outcome = match attempt.timed(Stage::Write, loaded).await.map_err(about)? {
            true => Action::Copied.of(entry.size),
            false => Action::Skipped.because("already_loaded", entry.size),
        };
        report.borrow_mut().record(&key.name, &outcome);
    }
    transaction.commit(attempt).await?;
    attempt.note_stamp(&login);
    attempt.files.source.close_files().await;
    new_files.save_reading()?;
    new_files.save()
}

/// Creates the table from the first file that has columns. Returns whether the table exists now.
async fn create(
    attempt: &Attempt<'_>,
    window: &Window<'_>,
    table: NewTable,
    downloaded: &mut Option<(Entry, File)>,
) -> Result<bool> {
    let table = Arc::new(table);
    let listing = attempt.timed(Stage::List, load_files::list(attempt)).await.map_err(Error::of_source)?;
    let mut files = listing.cursor()?;
    let mut young = Vec::new();
    while let Some((key, entry)) = files.pop()? {
        if window.is_too_young(&entry) {
            young.push((key.name, entry));
            continue;
        }
        let about = |error: Error| error.about(&format!("\"{:.200}\"", key.name));
        let file = attempt.timed(Stage::Read, download(attempt, &entry)).await.map_err(about)?;
        let (table, format, read) =
            (table.clone(), attempt.table.format.clone(), file.try_clone().map_err(Error::scratch)?);
        let names = load_files::partition_of(&entry.name).into_iter().map(|(name, _)| name).collect();
        let created = host::blocking(move || table.create_for_file(&format, read, names));
        if let Some(statement) = attempt.timed(Stage::Write, created).await.map_err(|error| about(error.into()))? {
            *downloaded = Some((entry, file));
            return Ok(attempt.note_new_table(statement));
        }
    }
    if !load_files::may_be_empty(attempt) && (young.is_empty() || !window.defers_young_files()) {
        return Err(Kind::Fatal.because(
            "the table can't be created because the files have no columns; check that the files \
                are complete",
        ));
    }

    let new_files = NewFiles::of(attempt, window)?;
    for (name, file) in &young {
        new_files.tell_of_left_file(name, file, true)?;
    }
    attempt.report.borrow_mut().warnings.insert("no file has arrived yet, so the table was not created");
    Ok(false)
}

async fn download(attempt: &Attempt<'_>, entry: &Entry) -> Result<File> {
    let entry = &attempt.files.source.measured(entry).await?;
    let read = |part| attempt.files.source.read(entry, part_range(part, PART, entry.size), &attempt.files.throttle);
    let append = async |mut file: File, data: bytes::Bytes| {
        host::blocking(move || file.write_all(&data).map(|()| file)).await.map_err(Error::scratch)
    };
    // A file that could not be looked up is listed as empty, and only a request shows that.
    stream::iter(0..entry.size.div_ceil(PART).max(1))
        .map(read)
        .buffered(2)
        .try_fold(host::scratch_file()?, append)
        .await
}
