//! Runs a load: downloads one file at a time for the database.

use super::Attempt;
use super::load_files::{self, Window};
use crate::error::{Error, Result};
use crate::host;
use crate::listing::Listing;
use crate::report::{Action, Stage};
use crate::store::{Entry, PART, part_range};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use relais_copy_spec::Load;
use relais_copy_tables::{self as tables, LoadJob, Loader, Login};
use std::fs::File;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

const KEEP_ALIVE: Duration = Duration::from_secs(20);
/// How many files the database is asked about at a time.
const FILES_PER_QUERY: usize = 400;

struct Transaction(Arc<Mutex<Loader>>);

impl Transaction {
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
    let (spec, load, tally) = (attempt.table.clone(), load.clone(), attempt.tally.clone());
    let (report, is_incremental) = (&attempt.report, load_files::memory_key(attempt).is_some());
    let job = LoadJob { id: attempt.task.job_id.clone(), dry_run: attempt.spec.dry_run, is_incremental };
    // The receipt comes before the files, which may be gone since an earlier attempt has loaded them.
    let begun = host::blocking(move || Loader::begin(&login, spec, load, &job, tally));
    let Some(loader) = attempt.timed(Stage::Write, begun).await.map_err(|error| Error::from(error).of_target())? else {
        report.borrow_mut().warnings.insert("an earlier attempt has loaded the rows");
        return Ok(());
    };
    let transaction = Transaction(Arc::new(Mutex::new(loader)));
    let listing = attempt.timed(Stage::List, new_files(attempt, &transaction)).await?;
    let mut files = listing.cursor()?;
    while let Some((_, entry)) = files.pop()? {
        report.borrow_mut().files.listed += 1;
        report.borrow_mut().bytes_total += entry.size;
    }
    let mut files = listing.cursor()?;
    while let Some((key, entry)) = files.pop()? {
        let (name, about) = (key.name.clone(), |error: Error| error.about(&format!("\"{:.200}\"", key.name)));
        let file = transaction.during(attempt.timed(Stage::Read, download(attempt, &entry))).await.map_err(about)?;
        let partition = load_files::partition_of(&entry.name);
        attempt
            .timed(Stage::Write, transaction.step(move |loader| loader.load(&name, &partition, file)))
            .await
            .map_err(about)?;
        report.borrow_mut().record(&key.name, &Action::Copied.of(entry.size));
    }
    // After the commit, no attempt would find these rows again.
    transaction.during(attempt.store_bad_rows()).await?;
    attempt.timed(Stage::Write, transaction.step(Loader::commit)).await?;
    attempt.files.source.close_files().await;
    Ok(())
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
