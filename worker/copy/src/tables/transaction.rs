//! The open transaction of a load, whose blocking calls run on other threads.

use super::Attempt;
use crate::error::Result;
use crate::host;
use crate::report::Stage;
use parking_lot::Mutex;
use relais_copy_tables::{self as tables, Loader};
use std::sync::Arc;
use std::time::Duration;

const KEEP_ALIVE: Duration = Duration::from_secs(20);

pub(super) const ALREADY_LOADED: &str = "an earlier attempt already loaded the rows";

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

    pub(super) async fn step<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Loader) -> tables::Result<T> + Send + 'static,
    ) -> Result<T> {
        let loader = self.0.clone();
        Ok(host::blocking(move || work(&mut loader.lock())).await?)
    }

    /// Keeps the transaction alive while the store works.
    pub(super) async fn during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut work = Box::pin(work);
        loop {
            match tokio::time::timeout(KEEP_ALIVE, &mut work).await {
                Ok(result) => return result,
                Err(_) => self.step(Loader::keep_alive).await?,
            }
        }
    }
}
