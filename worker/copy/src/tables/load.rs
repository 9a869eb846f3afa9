//! Runs a load: downloads one file at a time for the database.

use super::Attempt;
use super::load_files::{self, Window};
use crate::error::{Error, Kind, Result};
use crate::host;
use crate::listing::Listing;
use crate::report::{Action, Stage};
use crate::store::{Entry, PART, part_range};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use relais_copy_spec::Load;
use relais_copy_tables::{self as tables, Loader, Login, NewTable};
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// How many files the database is asked about at a time.
const FILES_PER_QUERY: usize = 400;

pub(super) const ALREADY_LOADED: &str = "an earlier attempt has loaded the rows";

pub(super) struct Transaction(Arc<Mutex<Loader>>);

impl Transaction {
    pub(super) fn of(loader: Loader) -> Self {
        Self(Arc::new(Mutex::new(loader)))
    }

    pub(super) async fn commit(&self, attempt: &Attempt<'_>) -> Result<()> {
        // After the commit, no attempt would find these rows again.
        self.during(attempt.store_bad_rows()).await?;
        attempt.timed(Stage::Write, self.step(Loader::commit)).await
    }

    async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Loader) -> tables::Result<T> + Send + 'static,
    ) -> Result<T> {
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
    let (asked, wanted, writes) = (login.clone(), load.clone(), !attempt.spec.dry_run);
    let new_table = host::blocking(move || NewTable::of(&asked, &wanted, writes)).await;
    // Some servers allow only one download of a file.
    let mut downloaded = None;
    if let Some(table) = new_table.map_err(|error| Error::from(error).of_target())?
        && !create(attempt, table, &mut downloaded).await?
    {
        return Ok(());
    }
    let (spec, load, tally) = (attempt.table.clone(), load.clone(), attempt.tally.clone());
    let (report, job) = (&attempt.report, attempt.load_job(load_files::memory_key(attempt).is_some()));
    // The receipt comes before the files, which may be gone since an earlier attempt has loaded them.
    let begun = host::blocking(move || Loader::begin(&login, spec, load, &job, tally));
    let Some(loader) = attempt.timed(Stage::Write, begun).await.map_err(|error| Error::from(error).of_target())? else {
        report.borrow_mut().warnings.insert(ALREADY_LOADED);
        return Ok(());
    };
    let transaction = Transaction::of(loader);
    let listing = attempt.timed(Stage::List, new_files(attempt, &transaction)).await?;
    let mut files = listing.cursor()?;
    while let Some((_, entry)) = files.pop()? {
        report.borrow_mut().files.listed += 1;
        report.borrow_mut().bytes_total += entry.size;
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
        attempt
            .timed(Stage::Write, transaction.step(move |loader| loader.load(Some(&name), &partition, file)))
            .await
            .map_err(about)?;
        report.borrow_mut().record(&key.name, &Action::Copied.of(entry.size));
    }
    transaction.commit(attempt).await?;
    attempt.files.source.close_files().await;
    Ok(())
}

/// Creates the table from the first file that has columns. Returns whether the table exists now.
async fn create(attempt: &Attempt<'_>, table: NewTable, downloaded: &mut Option<(Entry, File)>) -> Result<bool> {
    let (table, window) = (Arc::new(table), Window::of(attempt));
    let listing = attempt.timed(Stage::List, load_files::list(attempt, &window)).await.map_err(Error::of_source)?;
    let mut files = listing.cursor()?;
    while let Some((key, entry)) = files.pop()? {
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
    if !load_files::may_be_empty(attempt) {
        return Err(
            Kind::Fatal.because("the files have no columns to create the table from; check that they are whole")
        );
    }
    attempt.report.borrow_mut().warnings.insert("no file has arrived yet, so the table was not created");
    Ok(false)
}

/// Lists the files that this run loads. The database also remembers those that are too old.
async fn new_files(attempt: &Attempt<'_>, transaction: &Transaction) -> Result<Listing> {
    let (window, key) = (Window::of(attempt), load_files::memory_key(attempt).unwrap_or_default());
    let all = transaction.during(load_files::list(attempt, &window)).await.map_err(Error::of_source)?;
    let (mut files, mut new) = (all.cursor()?, Listing::default());
    loop {
        let page: Vec<_> =
            std::iter::from_fn(|| files.pop().transpose()).take(FILES_PER_QUERY).collect::<Result<_>>()?;
        if page.is_empty() {
            return Ok(new);
        }
        let ids = page.iter().map(|(_, file)| load_files::id_of(key, file)).collect();
        let ids = transaction.step(move |loader| loader.keep_new_files(ids)).await?;
        for (name, file) in page {
            if ids.contains(&load_files::id_of(key, &file)) && !window.is_too_old(&file) {
                new.add(&name.name, file)?;
            }
        }
    }
}

async fn download(attempt: &Attempt<'_>, entry: &Entry) -> Result<File> {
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
