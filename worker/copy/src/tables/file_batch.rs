//! Tracks the files of a load until later steps have processed their rows. See [`relais_formats::Batch`].

use super::Attempt;
use super::transaction::Transaction;
use crate::error::{Kind, Result};
use crate::store::Entry;
use relais_copy_tables::Loader;
use relais_formats::{CursorTask, Leftover, ambiguous_loss};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_128;

/// Identifies this version of a file for the cursor, the receipt or the batch with this key.
pub(super) fn id_of(key: &str, file: &Entry) -> String {
    hashed(&format!("{key}\n{}\n{}\n{}", file.name, file.size, file.tag))
}

fn hashed(text: &str) -> String {
    format!("{:032x}", xxh3_128(text.as_bytes()))
}

pub(super) struct FileBatch<'a> {
    attempt: &'a Attempt<'a>,
    /// `None` if the load isn't tracked.
    key: Option<String>,
    /// Set if the rows of the batch's earlier files were removed from the table.
    removed: Option<(&'a CursorTask, &'a Leftover)>,
    /// The modification times of the files that are loaded again.
    reloaded: Vec<UnixMs>,
}

impl<'a> FileBatch<'a> {
    pub(super) async fn open(attempt: &'a Attempt<'a>, transaction: &Transaction) -> Result<Self> {
        let mut this = Self { attempt, key: None, removed: None, reloaded: Vec::new() };
        let Some(cursor @ CursorTask { batch: Some(batch), .. }) = attempt.task.cursor.as_deref() else {
            return Ok(this);
        };
        let key = this.key.insert(format!("batch {}", batch.key));
        let Some(leftover) = &batch.leftover else { return Ok(this) };

        let marker = BTreeSet::from([hashed(key)]);
        if transaction.step(move |loader| loader.known_files(&marker)).await?.is_empty() {
            return Ok(this);
        }
        if transaction.step(Loader::is_table_empty).await? {
            this.removed = Some((cursor, leftover));
        } else {
            attempt.report.borrow_mut().warnings.extend(leftover.warning_if_kept());
        }
        Ok(this)
    }

    pub(super) fn id_of(&self, file: &Entry) -> Option<String> {
        self.key.as_ref().map(|key| id_of(key, file))
    }

    /// Returns the ids that add a file to the batch. The second one records that the batch has files, even if they vanish.
    pub(super) fn ids_to_add(&self, file: &Entry) -> impl Iterator<Item = String> {
        self.id_of(file).into_iter().chain(self.key.as_deref().map(hashed))
    }

    /// `known` holds those ids that the database has.
    pub(super) fn must_reload(&mut self, file: &Entry, known: &BTreeSet<String>) -> bool {
        let is_lost = self.removed.is_some() && self.id_of(file).is_some_and(|id| known.contains(&id));
        if is_lost {
            self.reloaded.push(file.modified.unwrap_or(UnixMs(0)));
        }
        is_lost
    }

    pub(super) fn has_lost_rows(&self) -> bool {
        self.removed.is_some()
    }

    /// Fails if the removed rows can't or mustn't be loaded again without asking.
    pub(super) fn finish(self) -> Result<()> {
        let Some((cursor, leftover)) = self.removed else { return Ok(()) };
        let newest = cursor.newest_file.as_deref().and_then(|time| UnixMs::parse_rfc3339(time).ok());
        let end = newest.map_or(self.attempt.task.submitted_at, |newest| newest.plus(1)).rfc3339();

        match (self.reloaded.iter().min(), &leftover.used_by) {
            (None, _) => Err(Kind::Fatal.because(format!(
                "the table was emptied before all steps had processed the previous rows, and the source files have \
                 since been moved or changed. Put the files back so that they can be reloaded. To continue without them, \
                 run `relais cursors set {} '{end}'`",
                cursor.name
            ))),
            (Some(oldest), Some(used_by)) => {
                Err(Kind::Fatal.because(ambiguous_loss(&cursor.name, used_by, Some(&oldest.rfc3339()), &end)))
            }
            (Some(_), None) => {
                self.attempt.report.borrow_mut().warnings.insert(Leftover::RELOADED);
                Ok(())
            }
        }
    }
}
