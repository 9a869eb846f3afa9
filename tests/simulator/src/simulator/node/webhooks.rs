//! Delivers webhooks from each node that believes it is the dispatcher, and records each delivery.
//!
//! A delivery can't be taken back, so its content must be true.

use crate::simulator::Simulation;
use relais_core::ledger::Ledger;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::jobs::webhook::{DeliveryResult, DeliveryState, Webhook};
use relais_protocol::record::Record;

/// The number of webhooks that a node delivers at a time.
const DELIVERIES_MAX: usize = 8;

/// Returns a webhook for some jobs. The choice depends on a number of the spec, so it uses no random numbers.
pub(crate) fn webhook(number: u64) -> Option<Webhook> {
    number.is_multiple_of(5).then(|| Webhook {
        url: "http://receiver/".into(),
        secret: None,
        fields: Default::default(),
    })
}

impl Simulation {
    /// Delivers the pending webhooks of each node that believes it is the dispatcher.
    pub(crate) fn deliver_notices(&mut self) {
        let terms: Vec<NodeId> = self
            .nodes
            .iter()
            .filter(|node| {
                node.is_responsive()
                    && node.process.as_deref().is_some_and(|process| process.core.dispatcher_term().is_some())
            })
            .map(|node| node.id)
            .collect();
        for node in terms {
            let Some(process) = self.nodes[node.0 as usize - 1].process.as_deref() else { continue };
            let ids: Vec<_> = process.ledger.pending_webhooks().take(DELIVERIES_MAX).collect();
            let jobs: Vec<Job> = ids.into_iter().filter_map(|id| process.ledger.job(id)).collect();
            for job in jobs {
                self.record_webhook(&job);
                let state = DeliveryState::Delivered { status: 200 };
                let noticed = DeliveryResult { job: job.id, rerun: job.webhook_number(), state };
                let call = self.new_call();
                self.on_request(node, usize::MAX, call, vec![Record::Delivered(Box::new(noticed))]);
            }
        }
    }

    fn record_webhook(&mut self, job: &Job) {
        let state = job.state.name();
        let before = self.history.notified.insert((job.id, job.webhook_number()), state);
        if before.is_some_and(|before| before != state) {
            self.report_violation("told-once", format!("{} was told to be {before:?}, then {state:?}", job.id));
        }
    }

    /// Returns a message if webhooks are pending that should have been delivered.
    pub(crate) fn notices_that_wait(&self, ledger: &Ledger) -> Option<String> {
        let count = ledger.pending_webhooks().count();
        (count > 0 && self.has_webhook_sender()).then(|| format!("{count} notices are pending"))
    }

    /// Returns the jobs whose webhook was not delivered, or reported another end than the record.
    pub(crate) fn check_webhooks(&self, jobs: &[Job]) -> Vec<String> {
        if !self.has_webhook_sender() {
            return Vec::new();
        }
        let wanted = |job: &&Job| job.spec.options().notify.is_some() && job.state.is_terminal();
        let told = |job: &Job| self.history.notified.get(&(job.id, job.webhook_number())).copied();
        let wrong = |job: &Job, told: Option<StateName>| {
            (told != Some(job.state.name())).then(|| format!("{} is {:?}, told was {told:?}", job.id, job.state))
        };
        jobs.iter().filter(wanted).filter_map(|job| wrong(job, told(job))).collect()
    }

    fn has_webhook_sender(&self) -> bool {
        !self.schedules.is_empty() && self.history.recovery.as_ref().is_none_or(|recovery| recovery.gave_up.is_none())
    }
}
