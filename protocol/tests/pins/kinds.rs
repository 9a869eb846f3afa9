//! What is pinned: the kinds of values that nodes store or send, and the structs that each added field belongs to.

use crate::sampler::Sampler;
use relais_protocol::codec::{self, CodecError};
use relais_protocol::{
    access::audit, access::document, alerts::alert, cluster::failover, cluster::history, cluster::merge, jobs::group,
    jobs::job, jobs::job_checkpoint, message, nodes::node,
};
use relais_protocol::{
    access::token, cluster::settings, jobs::retention, jobs::spec, queues::queue, record, schedules::schedule,
};
use relais_protocol::{alerts::alert_message, alerts::alert_state, jobs::idempotency};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Each struct or variant that has added fields, and their names.
pub(crate) const OWNERS: &[(&str, &str)] = &[
    (
        "Attempt",
        "units output_at failed_on grown_lease usage allowance output_parts keeps_running cannot_move timed_by_worker \
         avoided_labels outlasts_timeout",
    ),
    ("AttemptInput", "limits waits_for confined"),
    ("AuditEntry", "scope"),
    ("DocumentChange", "owner project"),
    ("DocumentRow", "set_at set_stamp created_at owner project scope"),
    ("DueSchedule", "time missed_runs"),
    ("Finish", "usage output_parts"),
    ("Firing", "time ended key_held"),
    ("FiringLog", "health waiting last_successes usual_duration"),
    ("JobCheckpoint", "sealed_text"),
    ("JobCheckpointRow", "sealed_text"),
    ("JobOptions", "names_secrets"),
    (
        "JobSpec",
        "files sealed grace queues alert late_at run time workflow params rounds aborted step pieces kept backfill watch \
         instance healthy_at basis healthy_for proven marks mark sql links started_by wait_for timeout timed_out descendants \
         latest share debounce continued_by receipts distinct_items needs_every_node left_out_nodes ephemeral_nodes \
         remaining_nodes last_success_time turn_since trial in_trial granted_links unique_in_queue due_for late_steps \
         held_for_peer followed needs_staying_node secrets trigger_file preferred_node only_on_failure ended_with \
         drops_payload draining",
    ),
    ("NodeFacts", "units images unhealthy unfit starts_exclusive_work stop_timeout"),
    (
        "NodeRow",
        "deadline worker_only failure_streaks ephemeral unheard probations draining_since worker_limits joined_labels join_token",
    ),
    ("QueueConfig", "alert project deleted per_share user trusted service_slots ceiling"),
    ("QueueRow", "set_at paused_by_queue_admin"),
    (
        "Requires",
        "resources image task container confined failed_on excluded_nodes closed_nodes needs_staying_node unreserved \
         namespace avoided_labels",
    ),
    ("Retry", "from_start"),
    (
        "Schedule",
        "alert every start_deadline random_delay skip_dates array project watch service healthy_for move_skipped",
    ),
    ("ScheduleRow", "set_at deploys former_names"),
    ("ScheduleTriggered", "time params key backfill trigger_file"),
    ("SettingRow", "set_at"),
    (
        "StartOrder",
        "files sealed limits grace alert late_at run parents step watch instance healthy_at units healthy_for confined \
         last_success_time accepts_inline_output cannot_move",
    ),
    ("Token", "queues worker_only grants person ephemeral creator worker_limits"),
    ("Webhook", "url_secret sealed secret_name"),
];

/// The field that only exists in memory. The pins of its neighbours keep its tag from being used for another one.
pub(crate) const NEVER_WRITTEN: &str = "old_form";

/// The bytes of a value, and its JSON.
type Forms = (Vec<u8>, String);

/// A kind of value that is encoded by itself.
pub(crate) struct Kind {
    /// Its name in the files.
    pub(crate) name: &'static str,
    pub(crate) sample: fn(&mut Sampler) -> Forms,
    pub(crate) read: fn(&[u8], &str) -> Result<Forms, CodecError>,
}

fn forms<T: Serialize>(value: &T) -> Forms {
    (codec::encode(codec::FORMAT, value), serde_json::to_string(value).expect("a value has JSON"))
}

fn kind<T: Serialize + DeserializeOwned>(name: &'static str) -> Kind {
    Kind {
        name,
        sample: |sampler| forms(&T::deserialize(sampler).expect("a sample")),
        read: |bytes, _| codec::decode::<T>(codec::FORMAT, bytes, bytes.len()).map(|value| forms(&value)),
    }
}

/// Returns a kind that nodes only store as the JSON text of a document, so that is what must stay readable.
fn json_document<T: Serialize + DeserializeOwned>(name: &'static str) -> Kind {
    let read = |bytes: &[u8], json: &str| {
        let value: T = serde_json::from_str(json).expect("the pinned JSON is readable");
        Ok((bytes.to_vec(), forms(&value).1))
    };
    Kind { read, ..kind::<T>(name) }
}

/// Returns all kinds. A part is sampled in the first kind that has it, so small kinds come first.
///
/// The rows whose types belong to the ledger are pinned by the tests in `tests/tests/nodes/stored.rs`.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        kind::<group::GroupSpec>("group_spec_row"),
        kind::<group::GroupRow>("group_row"),
        kind::<group::GroupInputs>("group_inputs_row"),
        kind::<job::Job>("job_row"),
        kind::<job::KeyRow>("key_row"),
        kind::<job_checkpoint::JobCheckpointRow>("job_checkpoint_row"),
        kind::<node::NodeRow>("node_row"),
        kind::<node::RemovedNode>("removed_node_row"),
        kind::<token::TokenRow>("token_row"),
        kind::<token::LimitedTokenRow>("limited_token_row"),
        kind::<settings::SettingRow>("setting_row"),
        kind::<failover::Failover>("failover_row"),
        kind::<failover::FailoverReport>("failover_report_row"),
        kind::<history::Lineage>("lineage_row"),
        kind::<merge::Tombstone>("tombstone_row"),
        kind::<queue::QueueRow>("queue_row"),
        kind::<(spec::QueueName, queue::QueueUsage)>("queue_flow_row"),
        kind::<schedule::ScheduleRow>("schedule_row"),
        kind::<schedule::FiringLog>("firings_row"),
        kind::<audit::AuditRow>("audit_row"),
        kind::<document::DocumentRow>("document_row"),
        json_document::<alert::Incident>("incident"),
        json_document::<alert::IncidentMessage>("alert_message"),
        json_document::<alert_message::AlertMessage>("grouped_alert_message"),
        json_document::<alert_state::AlertState>("alert_state"),
        json_document::<alert_state::Pace>("alert_pace"),
        kind::<retention::DeletedJob>("deleted_job_row"),
        kind::<idempotency::HashedKey>("hashed_key_row"),
        kind::<retention::RunSummary>("run_summary_row"),
        kind::<record::Record>("record"),
        kind::<record::Batch>("entry"),
        kind::<merge::MergeChunk>("merge_chunk"),
        kind::<message::Datagram>("datagram"),
        kind::<message::Control>("control"),
        kind::<message::ControlAnswer>("control_answer"),
        kind::<message::Orders>("orders"),
        kind::<message::OrdersAnswer>("orders_answer"),
        kind::<message::Report>("report"),
        kind::<message::ReportAnswer>("report_answer"),
        kind::<message::Call>("call"),
        kind::<message::Reply>("reply"),
    ]
}
