//! Finds the files of a load, and downloads one at a time for the database.

use super::{Attempt, INCOMPLETE};
use crate::error::{Error, Kind, Result};
use crate::host;
use crate::listing::Listing;
use crate::report::{Action, Stage};
use crate::store::{Entry, PART, Type, Visitor, as_folder, part_range, split};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use relais_copy_spec::{CopyTask, Filter, Load, Moment, check_name};
use relais_copy_tables::{self as tables, Loader, Login};
use relais_protocol::time::UnixMs;
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// `last_success` leaves younger files to the next run, because file times are rounded and come from other clocks.
const CLOCK_MARGIN_MS: u64 = 60_000;

struct Transaction(Arc<Mutex<Loader>>);

impl Transaction {
    async fn step(&self, work: impl FnOnce(&mut Loader) -> tables::Result<()> + Send + 'static) -> Result<()> {
        let loader = self.0.clone();
        Ok(host::blocking(move || work(&mut loader.lock())).await?)
    }

    /// Keeps the transaction alive while the store works.
    async fn during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = Box::pin(work);
        loop {
            match tokio::time::timeout(KEEP_ALIVE, &mut work).await {
                Ok(result) => return result,
                Err(_) => self.step(Loader::keep_alive).await?,
            }
        }
    }
}

pub(super) async fn run(attempt: &Attempt<'_>, login: Login, load: &Load) -> Result<()> {
    let (spec, load, tally) = (attempt.table.clone(), load.clone(), attempt.tally.clone());
    let (job, dry_run, report) = (attempt.task.job_id.clone(), attempt.spec.dry_run, &attempt.report);
    // The receipt comes before the files, which may be gone since an earlier attempt has loaded them.
    let begun = host::blocking(move || Loader::begin(&login, spec, &load, &job, dry_run, tally));
    let Some(loader) = attempt.timed(Stage::Write, begun).await.map_err(|error| Error::from(error).of_target())? else {
        report.borrow_mut().warning = Some("an earlier attempt has loaded the rows");
        return Ok(());
    };
    let transaction = Transaction(Arc::new(Mutex::new(loader)));
    let listing = transaction.during(attempt.timed(Stage::List, list(attempt))).await.map_err(Error::of_source)?;
    let mut files = listing.cursor()?;
    while let Some((_, entry)) = files.pop()? {
        report.borrow_mut().files.listed += 1;
        report.borrow_mut().bytes_total += entry.size;
    }
    let mut files = listing.cursor()?;
    while let Some((key, entry)) = files.pop()? {
        let (name, about) = (key.name.clone(), |error: Error| error.about(&format!("\"{:.200}\"", key.name)));
        let file = transaction.during(attempt.timed(Stage::Read, download(attempt, &entry))).await.map_err(about)?;
        attempt.timed(Stage::Write, transaction.step(move |loader| loader.load(&name, file))).await.map_err(about)?;
        report.borrow_mut().record(&key.name, &Action::Copied.of(entry.size));
    }
    // After the commit, no attempt would find these rows again.
    transaction.during(attempt.store_bad_rows()).await?;
    attempt.timed(Stage::Write, transaction.step(Loader::commit)).await
}

async fn download(attempt: &Attempt<'_>, entry: &Entry) -> Result<File> {
    let read = |part| attempt.files.source.read(entry, part_range(part, PART, entry.size), &attempt.files.throttle);
    let append = async |mut file: File, data: bytes::Bytes| {
        host::blocking(move || file.write_all(&data).map(|()| file)).await.map_err(Error::scratch)
    };
    stream::iter(0..entry.size.div_ceil(PART)).map(read).buffered(2).try_fold(host::scratch_file()?, append).await
}

async fn list(attempt: &Attempt<'_>) -> Result<Listing> {
    let (path, filter) = (&attempt.files.path, &attempt.spec.filter);
    let mut found =
        Found { task: attempt.task, filter, folder: as_folder(path), listing: Listing::default(), any: false };
    let (name, is_web) = (split(path).1, attempt.files.store.is_none());
    if is_web || !name.is_empty() {
        match attempt.files.source.stat(path).await {
            Ok(file) if file.kind == Type::File => {
                found.add(if name.is_empty() { "download" } else { name }, file)?;
                return Ok(found.listing);
            }
            Err(error) if is_web || error.kind == Kind::Failed => return Err(error),
            _ => {}
        }
    }
    attempt.files.source.list(&as_folder(path), &mut found).await?;
    if !found.any && filter.since.is_none() {
        return Err(Kind::Missing.because("there is no file to load; check the path and the patterns"));
    }
    Ok(found.listing)
}

struct Found<'a> {
    task: &'a CopyTask,
    filter: &'a Filter,
    folder: String,
    listing: Listing,
    /// Whether a file matches the patterns, whatever its time.
    any: bool,
}

impl Found<'_> {
    /// Adds a file if it lies in the window `modified`. The windows of the runs of a schedule don't overlap.
    fn add(&mut self, name: &str, file: Entry) -> Result<()> {
        let Filter { since, until, .. } = *self.filter;
        let margin = if let Some(Moment::Ago(ms)) = until { ms } else { CLOCK_MARGIN_MS };
        let time = |moment| match moment {
            Moment::At(time) => Some(time),
            Moment::Ago(ms) => Some(UnixMs(self.task.submitted_at.0.saturating_sub(ms))),
            Moment::LastSuccess => self.task.last_success.map(|time| UnixMs(time.0.saturating_sub(margin))),
        };
        let next_run = (since == Some(Moment::LastSuccess)).then_some(Moment::Ago(margin));
        let (since, until) = (since.and_then(time), until.into_iter().chain(next_run).filter_map(time).min());
        let is_inside = |time| since.is_none_or(|since| since <= time) && until.is_none_or(|until| time < until);
        self.any = true;
        if file.modified.is_none_or(is_inside) { self.listing.add(name, file) } else { Ok(()) }
    }
}

fn is_hidden(name: &str) -> bool {
    name.split('/').any(|part| part.starts_with(['.', '_']))
}

impl Visitor for Found<'_> {
    fn enters(&self, folder: &str) -> bool {
        folder.strip_prefix(&self.folder).is_some_and(|name| !is_hidden(name) && !self.filter.excludes_folder(name))
    }

    fn visit(&mut self, entry: Entry) -> Result<()> {
        let Some(name) = entry.name.strip_prefix(&self.folder).map(str::to_owned) else { return Ok(()) };
        let (folder, last) = split(&name);
        if last == INCOMPLETE && (folder.is_empty() || self.enters(split(&entry.name).0.trim_end_matches('/'))) {
            return Err(Kind::Failed.because(format!(
                "\"{name:.200}\" shows that an export has not finished; wait for it, or run it again"
            )));
        }
        let is_taken = match entry.kind {
            Type::File | Type::Special => !is_hidden(&name) && self.filter.takes(&name),
            Type::Folder | Type::Unreadable => self.enters(&entry.name),
        };
        let problem = match check_name(&name) {
            _ if !is_taken => return Ok(()),
            Ok(()) if entry.kind == Type::File => return self.add(&name, entry),
            Ok(()) => "is not a file or folder that can be read",
            Err(problem) => problem,
        };
        Err(Kind::Fatal.because(format!("\"{name:.200}\" {problem}; remove or exclude it")))
    }
}
