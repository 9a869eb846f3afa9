//! Requests that wait for a change of a job or group. A single task reads the events of the node for all of them.

use crate::backend::Backend;
use parking_lot::Mutex;
use relais_core::ledger::Event;
use relais_protocol::ids::{Index, JobId};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

type Table = Mutex<HashMap<JobId, Vec<Arc<Notify>>>>;

/// All waiting requests, by job.
#[derive(Default)]
pub(crate) struct Waiters(Arc<Table>);

/// A waiting request. It is notified of each change of its job after its creation.
pub(crate) struct Waiter {
    job: JobId,
    notify: Arc<Notify>,
    table: Arc<Table>,
}

impl Waiters {
    /// Registers a waiter for `job`. To miss no change, create the waiter before you read the job.
    pub(crate) fn of(&self, job: JobId) -> Waiter {
        let notify = Arc::new(Notify::new());
        self.0.lock().entry(job).or_default().push(notify.clone());
        Waiter { job, notify, table: self.0.clone() }
    }

    /// Starts the task that notifies the waiters, until the node stops.
    pub(crate) fn follow(&self, backend: &dyn Backend) {
        backend.spawn_vital("waiters", Box::pin(run(self.0.clone(), backend.events())));
    }
}

impl Waiter {
    /// Returns when the job may have changed since the last call.
    pub(crate) async fn changed(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut table = self.table.lock();
        let Some(waiters) = table.get_mut(&self.job) else { return };
        waiters.retain(|notify| !Arc::ptr_eq(notify, &self.notify));
        if waiters.is_empty() {
            table.remove(&self.job);
        }
    }
}

async fn run(table: Arc<Table>, mut events: Receiver<Arc<(Index, Vec<Event>)>>) {
    loop {
        match events.recv().await {
            Ok(batch) => notify_waiters(&table, &batch.1),
            // The lost events may have been about any job.
            Err(RecvError::Lagged(_)) => table.lock().values().flatten().for_each(|notify| notify.notify_one()),
            Err(RecvError::Closed) => return,
        }
    }
}

fn notify_waiters(table: &Table, events: &[Event]) {
    let table = table.lock();
    if table.is_empty() {
        return;
    }
    for event in events {
        let job = match event {
            Event::State { job, .. } | Event::Started { job, .. } | Event::AttemptLost { job, .. } => *job,
            Event::Group(group) => group.as_job(),
            _ => continue,
        };
        table.get(&job).into_iter().flatten().for_each(|notify| notify.notify_one());
    }
}
