//! The message that the webhook of a job receives.

use crate::read::NodeNames;
use crate::resources::jobs::view::JobView;
use crate::schema::Time;
use relais_core::ledger::Ledger;
use relais_protocol::jobs::job::Job;
use serde::Serialize;

#[derive(Serialize)]
struct Message<'a> {
    #[serde(rename = "type")]
    kind: String,
    timestamp: Option<Time>,
    data: JobView<'a>,
}

/// The webhook message for the end of `job`. `type` is `job.` followed by the state, and `data` is the job as in
/// `GET /v1/jobs/{id}`.
pub fn message(job: &Job, ledger: &Ledger, durability: &'static str) -> String {
    let message = Message {
        kind: format!("job.{}", job.state.name().as_str()),
        timestamp: job.finished_at.map(Time),
        data: JobView::of(job, &NodeNames::of(ledger), durability).checkpoint(ledger),
    };
    serde_json::to_string(&message).unwrap_or_default()
}
