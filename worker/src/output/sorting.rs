//! Moves output to its [shelf](super::shelves). The store knows nothing about jobs, so the node looks them up.

use super::segments::Attempt;
use super::{Batch, Output, Protection, Shelf, blocking};
use std::io;
use std::sync::Arc;

impl Output {
    /// Waits until there is new output without a shelf.
    pub async fn wait_for_unsorted(&self) {
        self.store.has_unsorted.notified().await;
    }

    /// Returns all output with this protection, in batches of at most `size` attempts.
    #[must_use]
    pub fn batches(&self, protection: Protection, size: usize) -> Vec<Batch> {
        self.store.shelves.lock().batches(protection, size)
    }

    /// Moves each output of a batch to the shelf at the same place in `shelves`.
    ///
    /// # Errors
    /// If the runtime shuts down.
    pub async fn sort(&self, batch: Batch, shelves: Vec<Shelf>) -> io::Result<()> {
        let store = Arc::clone(&self.store);
        blocking(move || {
            for (entry, shelf) in batch.entries.into_iter().zip(shelves) {
                if shelf != batch.shelf {
                    store.move_entry(entry, &batch.shelf, shelf);
                }
            }
            Ok(())
        })
        .await
    }

    /// Returns whether a copy of all output of an ended attempt is here.
    #[must_use]
    pub fn has_copy(&self, attempt: Attempt) -> bool {
        self.store.copies.has(attempt)
    }

    /// Returns the whole copies that are on no shelf, because they are not protected.
    #[must_use]
    pub fn unprotected_copies(&self) -> Vec<Attempt> {
        self.store.copies.unprotected()
    }

    /// Protects those copies whose shelves are protected.
    ///
    /// # Errors
    /// If the runtime shuts down.
    pub async fn sort_copies(&self, copies: Vec<(Attempt, Shelf)>) -> io::Result<()> {
        let store = Arc::clone(&self.store);
        blocking(move || {
            for (attempt, shelf) in copies {
                if shelf.is_protected() {
                    store.protect_copy(attempt, shelf);
                }
            }
            Ok(())
        })
        .await
    }
}
