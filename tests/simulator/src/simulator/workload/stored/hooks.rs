//! The sender of a webhook. It repeats each delivery until that has a run, and then some more, as if it had lost the answer.

use super::starts::{INPUT, Starts, Work};
use crate::rng::Rng;
use crate::simulator::records;
use relais_core::planted::is_planted;
use relais_protocol::record::Record;
use relais_spec::json::Json;
use relais_workflow::ValidWorkflow;
use serde_json::json;

const DELIVERIES: u64 = 3;

pub(super) struct Hooks {
    pub(super) workflow: ValidWorkflow,
    deliveries: Vec<Delivery>,
}

struct Delivery {
    id: String,
    at: u64,
    repeated_until: u64,
}

impl Hooks {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let webhook = json!({"secret": {"secret": "hook"}, "params": {INPUT: "${{ body.order }}"}});
        let workflow = super::workflow(rng, "hooked", &json!({"webhook": webhook}));

        let delivery = |number| {
            let at = rng.range(1_500, 11_000);
            Delivery { id: format!("d{number}"), at, repeated_until: at + rng.range(0, 4_000) }
        };
        Self { workflow, deliveries: (0..DELIVERIES).map(delivery).collect() }
    }

    pub(super) fn work(&self) -> impl Iterator<Item = Work> {
        self.deliveries.iter().map(|delivery| Work::Delivery(delivery.id.clone()))
    }

    /// Returns a request for each delivery that is due.
    pub(super) fn requests(&self, now: u64, starts: &mut Starts) -> Vec<Vec<Record>> {
        let hook = self.workflow.definition.hook.as_ref().expect("a webhook");
        let mut requests = Vec::new();

        for delivery in self.deliveries.iter().filter(|delivery| delivery.at <= now) {
            let work = Work::Delivery(delivery.id.clone());
            if now > delivery.repeated_until && starts.has_run(&work) {
                continue;
            }

            let run = starts.request(now, work);
            let params =
                hook.params(&Json::of(&json!({"order": delivery.id})), &Json::default()).expect("a valid body");
            let by = format!("hook/{}", self.workflow.schedule.name);
            let key = if is_planted("delivery-id-ignored") { run.to_string() } else { delivery.id.clone() };
            requests.push(vec![records::keyed_run(&self.workflow, run, &params, by, &key)]);
        }
        requests
    }
}
