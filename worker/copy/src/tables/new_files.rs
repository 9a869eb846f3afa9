//! Chooses those files of a load that its cursor has not passed yet.
//!
//! A file counts as loaded if the target database or the cluster says so. The database commits its list together with the rows.
//! The cluster has a list only for a cursor that has a name or was set, and that list outlasts a change of the database.

use super::Attempt;
use super::file_batch::{FileBatch, id_of};
use super::load_files::partition_of;
use super::load_window::Window;
use super::transaction::Transaction;
use crate::error::{Error, Kind, Result};
use crate::host;
use crate::listing::{Key, Listing};
use crate::reading::{Recorder, require_version};
use crate::report::Action;
use crate::seen::{FULL, MovedFolder, Seen};
use crate::store::{Entry, split};
use relais_copy_tables::{self as tables, Delivery, Loader, Login};
use relais_formats::{Commit, InboxDelivery, Load, SEEN_VARIABLE};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// How many files the database is asked about at a time.
const FILES_PER_QUERY: usize = 400;

fn pages_of(listing: &Listing) -> Result<impl Iterator<Item = Result<Vec<(Key, Entry)>>>> {
    let mut files = listing.cursor()?;
    let next_page = move || std::iter::from_fn(|| files.pop().transpose()).take(FILES_PER_QUERY).collect();
    Ok(std::iter::repeat_with(next_page).take_while(|page: &Result<Vec<_>>| !page.as_ref().is_ok_and(Vec::is_empty)))
}

/// Asks for the ids that the database has, outside of a transaction.
async fn committed(login: &Login, load: &Load, ids: BTreeSet<String>) -> Result<BTreeSet<String>> {
    let (login, load) = (login.clone(), load.clone());
    host::blocking(move || tables::known_files(&login, &load, &ids))
        .await
        .map_err(|error| Error::from(error).of_target())
}

pub(super) struct NewFiles<'a> {
    attempt: &'a Attempt<'a>,
    window: &'a Window<'a>,
    key: &'a str,
    moved: Option<MovedFolder>,
    seen: Option<Seen>,
    /// Whether the table was emptied before later steps had processed its rows.
    reloads: bool,
    recorder: Recorder,
}

impl<'a> NewFiles<'a> {
    pub(super) fn of(attempt: &'a Attempt<'a>, window: &'a Window<'a>) -> Result<Self> {
        let task = attempt.task;
        let moved = MovedFolder::of(task);
        let seen = task.seen.as_deref().map(|text| Seen::read(text, UnixMs(0), task.submitted_at)).transpose()?;
        let seen = seen.map(|seen| seen.with_moved(moved.clone()));
        let key = attempt.key_of_files().unwrap_or_default();
        Ok(Self { attempt, window, key, moved, seen, reloads: false, recorder: Recorder::of(task) })
    }

    /// Returns the ids under which an earlier run may have stored a file.
    fn ids_of(&self, file: &Entry) -> Vec<String> {
        if self.attempt.key_of_files().is_none() {
            return Vec::new();
        }
        let former = self.moved.as_ref().and_then(|moved| moved.former(file));
        [file].into_iter().chain(&former).map(|file| id_of(self.key, file)).collect()
    }

    fn is_loaded(&self, file: &Entry, known: &BTreeSet<String>) -> bool {
        let is_seen = self.seen.as_ref().is_some_and(|seen| seen.was_taken(file));
        is_seen || self.ids_of(file).iter().any(|id| known.contains(id))
    }

    fn pass(&mut self, file: &Entry) {
        self.recorder.add(file);
        if let Some(seen) = &mut self.seen {
            seen.keep_if_taken(file);
            seen.add(file);
        }
    }

    /// Returns the new files that the attempt should wait for.
    pub(super) async fn young(&self, all: &Listing, login: &Login, load: &Load) -> Result<Vec<Entry>> {
        let mut young = Vec::new();
        for page in pages_of(all)? {
            young.extend(page?.into_iter().map(|(_, file)| file).filter(|file| self.window.is_worth_watching(file)));
        }

        let mut known = BTreeSet::new();
        for files in young.chunks(FILES_PER_QUERY) {
            known.extend(committed(login, load, files.iter().flat_map(|file| self.ids_of(file)).collect()).await?);
        }
        young.retain(|file| !self.is_loaded(file, &known));
        Ok(young)
    }

    /// Returns the files to load, and notes them in the transaction. The cursor also passes the files that are too old.
    pub(super) async fn choose(&mut self, all: &Listing, transaction: &Transaction) -> Result<Listing> {
        let task = self.attempt.task;
        let mut new = Listing::default();
        let mut has_new = false;
        let mut missed = None;
        let mut batch = FileBatch::open(self.attempt, transaction).await?;

        for page in pages_of(all)? {
            let page = page?;
            let ids = page.iter().flat_map(|(_, file)| self.ids_of(file).into_iter().chain(batch.id_of(file)));
            let ids = ids.collect();
            let known = transaction.step(move |loader| loader.known_files(&ids)).await?;

            let mut noted = BTreeSet::new();
            for (Key { name, .. }, file) in page {
                let is_loaded = self.is_loaded(&file, &known);
                let is_young = !is_loaded && self.window.is_too_young(&file);
                let is_new = !is_loaded && !is_young && !self.window.is_too_old(&file);
                let is_due = batch.must_reload(&file, &known) || is_new;
                if !is_loaded && !is_due && self.tell_of_left_file(&name, &file, is_young)? {
                    missed = Some(name.clone());
                }
                if is_young {
                    continue;
                }

                self.pass(&file);
                match task.commit() {
                    _ if self.attempt.key_of_files().is_none() => {}
                    Commit::Step => noted.extend([id_of(self.key, &file)]),
                    // The run can still fail. So only an attempt that finds this receipt may take the file as loaded.
                    Commit::Run => noted.extend(is_due.then(|| id_of(task.receipt_key(), &file))),
                }
                if is_due {
                    require_version(task, &file).map_err(|error| error.about(&format!("\"{name:.200}\"")))?;
                    has_new = true;
                    noted.extend(batch.ids_to_add(&file));
                    new.add(&name, file)?;
                }
            }
            noted.retain(|id| !known.contains(id));
            transaction.step(move |loader| loader.add_files(noted)).await?;
        }

        self.reloads = match &task.inbox.delivery {
            Some(delivery) => delivery.is_repeated || transaction.step(Loader::is_table_empty).await?,
            None => batch.has_lost_rows(),
        };
        batch.finish()?;
        match missed {
            Some(name) if !has_new => Err(Kind::Fatal.because(format!(
                "this run is for \"{name:.200}\", but that file's modification time is outside the `modified` window, so \
                 nothing would be loaded; check the file, or change `modified`"
            ))),
            _ => Ok(new),
        }
    }

    /// Returns `None` if a chosen file is loaded whatever it contains. That is so for a table that keeps no rows from
    /// earlier runs, and for a cursor that waits for later steps: the database can't tell whether those have succeeded.
    pub(super) fn delivery(&self, name: &str, file: &Entry, load: &Load) -> Option<Delivery> {
        let task = self.attempt.task;
        if load.replace || task.commit() == Commit::Run {
            return None;
        }
        let (key, path, modified) = match &task.inbox.delivery {
            Some(InboxDelivery { key, path: None, .. }) => (key.as_str(), &file.name, file.modified),
            Some(InboxDelivery { key, path: Some(path), .. }) if split(path).1 == split(&file.name).1 => {
                (key.as_str(), path, None)
            }
            _ => (self.attempt.key_of_files()?, &file.name, file.modified),
        };
        Some(Delivery {
            key: key.to_owned(),
            path: path.clone(),
            shown_name: name.to_owned(),
            partition: partition_of(&file.name),
            modified: modified.map(|time| time.0),
            is_needed_again: self.reloads,
        })
    }

    /// Names a file that is not loaded, if somebody could expect it. Returns whether the run is about that file.
    pub(super) fn tell_of_left_file(&self, name: &str, file: &Entry, is_young: bool) -> Result<bool> {
        let own: Vec<_> = self.attempt.task.own_files_with(&file.name).collect();
        let is_single = own.iter().any(|own| own.is_single);
        let is_for_later = is_young && self.window.defers_young_files();

        let is_only_source = self.attempt.files.path == file.name && self.attempt.key_of_files().is_none();
        let is_awaited = is_only_source || own.iter().any(|own| own.path == file.name);
        if is_for_later && is_awaited && !self.window.is_after_end(file) {
            return Err(Kind::Failed.because(format!(
                "this run is for \"{name:.200}\", but that file is being rewritten; retry the run once the file is complete"
            )));
        }

        let (reason, warning) = if is_for_later {
            (
                "too_young",
                "some files were modified too recently and were left for a later run; see the job's output for the list",
            )
        } else if is_single {
            (
                "outside_window",
                "the file that triggered this run was skipped because its modification time is outside the `modified` window",
            )
        } else {
            return Ok(false);
        };
        let mut report = self.attempt.report.borrow_mut();
        report.files.listed += 1;
        report.bytes_total += file.size;
        report.warnings.insert(warning);
        report.record(name, &Action::Skipped.because(reason, file.size));
        Ok(is_single)
    }

    /// Passes the files of the attempt that has left the receipt. Newer files stay for the next run.
    pub(super) async fn recall(&mut self, all: &Listing, login: &Login, load: &Load) -> Result<()> {
        let receipt = self.attempt.task.receipt_key();
        for page in pages_of(all)? {
            let page = page?;
            let of_receipt = page.iter().map(|(_, file)| id_of(receipt, file));
            let ids = page.iter().flat_map(|(_, file)| self.ids_of(file)).chain(of_receipt).collect();
            let known = committed(login, load, ids).await?;

            for (_, file) in page {
                if self.is_loaded(&file, &known) || known.contains(&id_of(receipt, &file)) {
                    self.pass(&file);
                }
            }
        }
        Ok(())
    }

    /// Tells later steps which versions were loaded, now or by earlier runs.
    pub(super) fn save_reading(&self) -> Result<()> {
        self.recorder.save(UnixMs(0))
    }

    /// Hands the cluster's list to the node. Call it after the commit.
    pub(super) fn save(self) -> Result<()> {
        let Some(seen) = self.seen else { return Ok(()) };
        if seen.is_full() {
            self.attempt.report.borrow_mut().warnings.insert(FULL);
        }

        let text = seen.encode(true);
        if self.attempt.spec.dry_run || self.attempt.task.seen.as_ref() == Some(&text) {
            return Ok(());
        }
        host::write_text(SEEN_VARIABLE, &text).map_err(Error::scratch)
    }
}
