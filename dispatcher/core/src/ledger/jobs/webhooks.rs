//! Pending webhook deliveries.
//!
//! The state of a delivery is part of the job's row. So it exists from the entry in which the job ends, and is copied
//! wherever the row goes. This module keeps an index of the pending ones.
//!
//! The node sends the webhooks and then proposes a record with the result. If it crashes in between, the webhook is
//! sent again. So each webhook is delivered at least once, always with the same id.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::webhook::{DeliveryResult, DeliveryState, WebhookDelivery};
use relais_protocol::record::{Outcome, Refusal};
use std::collections::BTreeSet;

/// The jobs with a pending webhook.
#[derive(Debug, Default)]
pub(super) struct PendingWebhooks(BTreeSet<JobId>);

impl PendingWebhooks {
    pub(super) fn add(&mut self, job: &Job) {
        if is_pending(job) {
            self.0.insert(job.id);
        }
    }

    pub(super) fn remove(&mut self, job: JobId) {
        self.0.remove(&job);
    }

    /// Returns whether the job has a pending webhook.
    pub(super) fn contains(&self, job: JobId) -> bool {
        self.0.contains(&job)
    }
}

fn is_pending(job: &Job) -> bool {
    job.notice.as_ref().is_some_and(|notice| notice.state == DeliveryState::Pending)
}

impl Ledger {
    /// Sets the pending webhook of a job that has just ended, and clears it in all other states.
    pub(super) fn create_webhook(&self, job: &mut Job) {
        let is_wanted = job.state.is_terminal() && job.spec.options().notify.is_some();
        // A job whose failure was overruled ends twice without a retry, and a receiver would drop a repeated id.
        let earlier_ends = if self.entry_has(Feature::AtMostOnce) { job.endings.len() } else { 0 };
        let rerun = job.rerun.max(u16::try_from(earlier_ends).unwrap_or(u16::MAX));
        let notice = || WebhookDelivery { rerun, state: DeliveryState::Pending, at: self.now() };
        job.notice = is_wanted.then(|| Box::new(notice()));
    }

    /// Stores the result of a delivery.
    pub(in crate::ledger) fn apply_delivery(&mut self, delivery: DeliveryResult) -> Outcome {
        let Some(mut job) = self.take_job(delivery.job) else {
            return Outcome::Refused(Refusal::NoSuchJob);
        };
        if !is_pending(&job) || job.webhook_number() != delivery.rerun {
            self.jobs.put_back(job);
            return Outcome::Done;
        }
        self.jobs.pending_webhooks.remove(job.id);
        job.notice = Some(Box::new(WebhookDelivery { rerun: delivery.rerun, state: delivery.state, at: self.now() }));
        job.changed = self.stamp();
        self.jobs.pending_webhooks.add(&job);
        self.jobs.put(job);
        Outcome::Done
    }

    /// Returns the jobs with a pending webhook, oldest first.
    pub fn pending_webhooks(&self) -> impl Iterator<Item = JobId> {
        self.jobs.pending_webhooks.0.iter().copied()
    }
}
