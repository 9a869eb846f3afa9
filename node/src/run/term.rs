//! Runs the background tasks that only the dispatcher may run.
//!
//! They start when this node is promoted, and are cancelled when it steps down or its term changes. So they never check their role,
//! and no state carries over from one term to the next. In return, each task must be safe to cancel at any `await`.

use crate::base::vital;
use crate::cluster::{links, replica_check, upgrade};
use crate::jobs::{cursors, scans, webhooks, workflows};
use crate::operations::alerts;
use crate::run::services::Services;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_protocol::ids::DispatcherTerm;
use std::sync::Arc;
use tokio::task::JoinSet;

fn dispatcher_tasks(services: &Services) -> [(&'static str, BoxFuture<'static, ()>); 13] {
    let node = || services.node.clone();
    let client = || services.client.clone();
    let secrets = &services.inputs.secrets;
    let deliveries = services.progress.deliveries.clone();
    [
        ("voters", services.voters.clone().run().boxed()),
        ("ephemeral nodes", services.removal.clone().remove_lost_ephemeral_nodes().boxed()),
        ("lease extension", links::extend_leases(node()).boxed()),
        ("replica check", replica_check::run(node()).boxed()),
        ("upgrade", upgrade::finish_when_due(node()).boxed()),
        ("workflows", workflows::drive(node()).boxed()),
        ("cursors", cursors::discover(node()).boxed()),
        ("scans", scans::submit_when_due(node()).boxed()),
        ("outboxes", services.outboxes.clone().relay_all().boxed()),
        ("alerts", alerts::deliver(node(), secrets.keys.clone()).boxed()),
        ("alert watch", alerts::watch::run(node(), client()).boxed()),
        ("checkup", services.checkup.clone().run().boxed()),
        (
            "webhooks",
            webhooks::deliver(node(), client(), services.replica.clone(), deliveries, secrets.clone()).boxed(),
        ),
    ]
}

pub(super) async fn follow(services: Arc<Services>) {
    let mut own_term = services.node.election.own_term.subscribe();
    loop {
        let mut running = JoinSet::new();
        let term = *own_term.borrow_and_update();
        if let Some(term) = term {
            for (name, task) in dispatcher_tasks(&services) {
                let lifetime = Lifetime::log(name, term);
                running.spawn(vital::guard(name, task).map(move |()| drop(lifetime)));
            }
        }

        if own_term.changed().await.is_err() {
            return;
        }
        // Wait until the old tasks are gone, so that they can't overlap with those of the next term.
        running.shutdown().await;
    }
}

/// Logs when a task starts, and when it finishes or is cancelled.
struct Lifetime(&'static str, DispatcherTerm);

impl Lifetime {
    fn log(task: &'static str, term: DispatcherTerm) -> Self {
        tracing::debug!(%term, task, "dispatcher task started");
        Self(task, term)
    }
}

impl Drop for Lifetime {
    fn drop(&mut self) {
        tracing::debug!(term = %self.1, task = self.0, "dispatcher task stopped");
    }
}
