//! Named schemas for values that appear in many requests and responses, such as states and names. Where Relais has a list of the
//! valid values, the schema is generated from it.

pub(crate) use relais_spec::schema::*;

use relais_core::ledger::ScheduleStatus as Fares;
use relais_protocol::cluster::authority::RotationStep as RotationStepName;
use relais_protocol::cluster::failover::FailoverOutcome as Moved;
use relais_protocol::cluster::settings::{OUTPUT_COPIES_MAX, Settings as All};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::StateName;
use relais_spec::description::{documents, job};
use relais_spec::{described, schemas};
use relais_workflow::definition::description::WORKFLOW;
use serde_json::{Map, Value, json};

schemas! {
    pub(crate) enum:
    State = one_of("The state of a job. The last four values are final states.", &StateName::ALL.map(StateName::as_str));
    Outcome = one_of("How an attempt ended.", &[
        AttemptOutcome::Succeeded, AttemptOutcome::Failed, AttemptOutcome::TimedOut, AttemptOutcome::Cancelled,
        AttemptOutcome::Lost,
    ].map(AttemptOutcome::as_str));
    ErrorType = one_of("The type of an error.", &[
        ErrorKind::Exit, ErrorKind::Signal, ErrorKind::Timeout, ErrorKind::Spawn, ErrorKind::Http, ErrorKind::Lost,
        ErrorKind::LostTooOften, ErrorKind::Cancelled, ErrorKind::Expired, ErrorKind::Dependency, ErrorKind::Worker,
        ErrorKind::WorkerFinal, ErrorKind::Rejected,
    ].map(ErrorKind::as_str));
    FiringOutcome = one_of("What happened at a scheduled time.", &["fired", "skipped", "missed", "refused"]);
    RunState = one_of("The state of a run, or the reason why no run started at a scheduled time. `unknown` means that the job \
        was created by an earlier version of Relais and has since been deleted.",
        &[&StateName::ALL.map(StateName::as_str)[..], &["skipped", "missed", "refused", "unknown"]].concat());
    ScheduleStatus = one_of("A schedule's status. The documentation explains each value.", &Fares::ALL.map(Fares::as_str));
    ServiceStatus = one_of("A service's status. The documentation explains each value.",
        &[&relais_core::ledger::ServiceStatus::NAMES[..], &[UNKNOWN]].concat());
    InstanceState = one_of("The state of a service instance.",
        &[&relais_core::ledger::InstanceState::NAMES[..], &[UNKNOWN]].concat());
    DeployState = one_of("The state of a deploy.", &["running", "succeeded", "failed", "superseded"]);
    DeployCause = one_of("Why a deploy started. `existing` means that the service was defined before the cluster began \
        recording deploys.",
        &["create", "change", "restart", "rollback", "automatic_rollback", "existing"]);
    ServiceChanges = json!({"type": "object", "example": {"count": 3, "health": {"every": "2s"}},
        "description": "The `ServiceSpec` fields to change. `null` resets a field to its default."});
    AlertEvent = one_of("The event that an alert reports.", &["failed", "late", "recovered", "test", "waiting", "closed"]);
    AlertTarget = json!({"type": "string", "pattern": "^(workflow|schedule|service|queue|node)/", "example": "queue/etl",
        "description": "The type and name of an object that can have alerts."});
    AlertWork = one_of("The kind of work that triggered an alert.", &relais_protocol::alerts::alert_state::WorkKind::NAMES);
    Durability = one_of("Where acknowledged data is stored: on the disks of a `majority` of voters, or on a `single` disk.",
        &["majority", "single"]);
    PublicKey = text("An X25519 public key: 32 bytes in hex.", "^[0-9a-fA-F]{64}$",
        "de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f");
    HeldBy = one_of("Why the queue's jobs can't start.", &["paused", "concurrency", "rate"]);
    NodeRole = one_of("The role of a node.", &["dispatcher+worker", "worker", "witness"]);
    NodeStatus = one_of("The status of a node.",
        &["joining", "online", "suspect", "limited", "draining", "offline", "left"]);
    SlotsFrom = one_of("How the slot count was determined: `set` (by a PATCH request), `start` (specified at startup) or \
        `derived` (calculated from cores and memory).", &["set", "start", "derived"]);
    ActorName = one_of("The name of an actor or thread.",
        &["dispatcher", "worker", "election", "notebook", "net", "journal"]);
    ClusterStatus = one_of("The status of the cluster.", &["running", "running (limited)", "no dispatcher", "offline"]);
    RotationStep = one_of("A step in a CA rotation: `distribute` the new CA to all nodes, or `renew` their certificates.",
        &[RotationStepName::Distribute, RotationStepName::Renew].map(RotationStepName::as_str));
    ClusterMode = one_of("The cluster's mode: a `single` node, a `pair`, a pair with a `witness`, or a `quorum`.", &["single", "pair", "witness", "quorum"]);
    OutputStream = one_of("The output stream.", &["stdout", "stderr"]);
    TokenKind = one_of("`api` for access to this API, `join` for adding a node to the cluster.", &["api", "join"]);
    TokenRole = one_of("The role of a token.", &["read", "submit", "admin", "run", "work", "operate"]);
    TokenRoleWanted = one_of("The role of the new token. Using `join` here is the same as setting `kind` to `join`.",
        &["read", "submit", "admin", "join", "run", "work", "operate"]);
    QueuePattern = text("A queue name, or a prefix followed by `*`.",
        "^([a-z0-9][a-z0-9._-]{0,63}\\*?|\\*)$", "etl-*");
    AuditResult = one_of("Whether the request was carried out, or was rejected because the token lacked permission.", &["done", "refused"]);
    NodeName = text("The name of a node.", "^[a-z0-9][a-z0-9._-]{0,62}$", "n1");
    Priority = json!({"type": "integer", "minimum": 0, "maximum": 100, "default": 50,
        "description": "Jobs with a higher priority start first."});
    ConnectionSpec = json!({"type": "object", "required": ["type"],
        "description": "A source or destination for copy jobs. See the documentation for each type's additional fields. \
            Credentials refer to secrets by name.",
        "example": {"type": "file", "path": "/srv/export"},
        "properties": {
            "type": {"type": "string", "enum": ["file", "s3", "azure", "gcs", "http", "sftp", "postgres", "mysql", "mssql", "sqlite"]},
            "nodes": {"$ref": "#/components/schemas/Labels"},
            "queues": {"type": "array", "items": {"$ref": "#/components/schemas/QueuePattern"}}}});
    Connection = json!({"description": "A connection with its settings.", "allOf": [
        {"$ref": "#/components/schemas/Definition"}, {"$ref": "#/components/schemas/ConnectionSpec"}]});
    ChannelSpec = json!({"type": "object", "required": ["type"],
        "description": "A destination for alerts. See the documentation for each type's additional fields. Credentials refer to \
            secrets by name.",
        "example": {"type": "slack", "url": {"secret": "slack-url"}},
        "properties": {
            "type": {"type": "string", "enum": ["slack", "teams", "email", "webhook", "pagerduty"]},
            "queues": {"type": "array", "items": {"$ref": "#/components/schemas/QueuePattern"}}}});
    Channel = json!({"description": "A channel with its settings.", "allOf": [
        {"$ref": "#/components/schemas/Definition"}, {"$ref": "#/components/schemas/ChannelSpec"}]});
    ScheduleChanges = json!({"type": "object", "example": {"cron": "0 10 * * *", "job": {"timeout": "1h"}},
        "description": "The `ScheduleSpec` fields to change. `null` removes a field."});
    JobChanges = json!({"type": "object", "example": {"priority": 80, "payload": {"command": ["echo", "again"]}},
        "description": "The `JobSpec` fields to change, at most 2 MiB. `null` removes a field."});
    JobSpecs = json!({"type": "array", "maxItems": 10_000, "items": {"$ref": "#/components/schemas/JobSpec"},
        "description": "The jobs to submit, at most 16 MiB in total."});
    BatchResults = json!({"type": "object", "required": ["results", "durability"],
        "description": "The outcome of each item in a batch, in order.",
        "properties": {
            "results": {"type": "array", "items": {"$ref": "#/components/schemas/BatchResult"}},
            "omitted_warnings": {"type": "integer", "minimum": 1,
                "description": "The number of additional warnings that aren't listed in the results, if any."},
            "durability": {"$ref": "#/components/schemas/Durability"}}});
    BatchResult = json!({"type": "object", "required": ["status"],
        "description": "The item's job id or error, and the HTTP status that a separate request would have returned.",
        "properties": {
            "status": {"type": "integer", "minimum": 200, "maximum": 599},
            "id": {"$ref": "#/components/schemas/Id"},
            "deduplicated": {"type": "boolean", "description": "Present and true if the job already existed."},
            "dry_run": {"type": "boolean", "description": "Present and true if the job passed a dry run."},
            "problem": {"$ref": "#/components/schemas/Problem"},
            "warnings": {"type": "array", "items": {"$ref": "#/components/schemas/Warning"},
                "description": "Warnings about possible mistakes in the item, if any."}}});
    NodePatch = json!({"type": "object", "additionalProperties": false,
        "description": "The values to change. null restores the value that the node was started with.",
        "properties": {
            "slots": {"type": ["integer", "null"], "minimum": 0, "maximum": 100_000},
            "labels": {"type": ["object", "null"],
                "propertyNames": {"type": "string", "pattern": "^[a-z0-9][a-z0-9._/-]{0,62}$"},
                "additionalProperties": {"type": ["string", "null"], "maxLength": 200},
                "description": "Labels to change; null removes a label. A node may have at most 16 labels."}}});
    StepState = one_of("The state of a step. An approval step is `waiting` until someone approves or rejects it. \
        The last four values are final states.",
        &["pending", "queued", "running", "retrying", "waiting", "succeeded", "failed", "cancelled", "skipped"]);
    CursorCommit = one_of("When a cursor moves: after its `step` succeeds, or after the whole `run` succeeds.", &["step", "run"]);
    CursorValue = json!({"type": ["string", "number"], "example": "2026-03-01 00:00:00",
        "description": "A value from the cursor's column. For files, this is a timestamp, in UTC unless it includes an offset."});
    ApplyAction = one_of("What `apply` does with an object.", &["create", "update", "delete", "unchanged"]);
    Settings = settings(false);
    SettingsPatch = settings(true);
}

pub(crate) enum WorkflowSpec {}
described!(WorkflowSpec, WORKFLOW);

/// Returns the named schemas that follow from the descriptions of fields.
pub(crate) fn of_descriptions() -> Map<String, Value> {
    let payloads = JobKind::ALL.map(|kind| relais_formats::kind::payload_field(kind).value);
    let documents = [documents::schedule(), documents::preview(), documents::service()];

    let mut schemas = Map::new();
    for described in payloads.iter().chain(&documents).chain([job::of_kind(JobKind::Custom), &*WORKFLOW]) {
        described.schema(&mut schemas);
    }
    schemas
}

// These schemas have other names in the API description, which must not change.
pub(crate) enum FailoverOutcome {}
schemas!(
    impl FailoverOutcome,
    "Fate",
    one_of(
        "The outcome of a job that was running when the dispatcher failed.",
        &[Moved::Open, Moved::Kept, Moved::Adopted, Moved::Retried, Moved::Duplicate].map(Moved::as_str)
    )
);
pub(crate) enum DeliveryState {}
schemas!(
    impl DeliveryState,
    "NoticeState",
    one_of("The state of the delivery.", &["pending", "delivered", "given_up"])
);

/// The schema of the cluster settings. In a request to change them, each setting is optional and may be null.
fn settings(to_change: bool) -> Value {
    let mut fields = Map::new();
    for key in All::KEYS {
        let (mut schema, description) = setting(key);
        if to_change {
            schema = json!({"anyOf": [schema, {"type": "null"}]});
        }
        schema["description"] = description.into();
        fields.insert(key.to_owned(), schema);
    }
    if to_change {
        return json!({"type": "object", "additionalProperties": false, "properties": fields,
            "description": "The settings to change. null restores the default."});
    }
    json!({"type": "object", "required": All::KEYS.as_slice(), "properties": fields,
        "description": "The cluster's settings."})
}

fn setting(key: &str) -> (Value, &'static str) {
    let duration = || json!({"type": "string", "format": "relais-duration"});
    let url = || json!({"type": "string", "pattern": "^(none|https?://.+)$"});
    match key {
        "name" => (
            json!({"type": "string", "minLength": 1, "maxLength": 64, "pattern": "\\S"}),
            "The cluster's display name.",
        ),
        "takeover" => (
            json!({"type": "string", "pattern": "^(available|off|tiebreak:.+|fence:.+)$"}),
            "In a two-node cluster, whether and how the surviving node takes over automatically: `available`, `off`, \
             `tiebreak:HOST:PORT` or `fence:COMMAND`.",
        ),
        "takeover_after" => (
            duration(),
            "In a two-node cluster, how long one node must be unreachable before the other takes over (1s to 1h).",
        ),
        "lease" => (
            duration(),
            "How long a node can be out of contact with the dispatcher before it stops accepting jobs (2s to 5m). The only instance \
             of a service is killed at this point, so that it can move.",
        ),
        "pair_lease" => (
            duration(),
            "Used instead of `lease` in a two-node cluster. Must exceed `takeover_after` by \
            more than 2s.",
        ),
        "reassign_after" => (
            duration(),
            "The shortest lease of a job: how long it keeps running on an unreachable node before it is killed and reassigned \
             (0s to 10m).",
        ),
        "max_lease" => (
            duration(),
            "The longest lease of a job (0s to 10m). Between `reassign_after` and this limit, the lease is as long as the job \
             has been running.",
        ),
        "retry_elsewhere" => (
            duration(),
            "Retries prefer nodes where the job hasn't failed before. This sets how long a retry waits for such a node (0s to \
             1d). Use 0s to turn this off.",
        ),
        "voters" => (
            json!({"type": "integer", "enum": [1, 3, 5, 7]}),
            "The target number of voters. Voters are the nodes that store the cluster's data and elect the dispatcher.",
        ),
        "replace_after" => {
            (duration(), "How long a voter must be unreachable before another node replaces it (1s to 30d).")
        }
        "ephemeral_timeout" => {
            (duration(), "How long an ephemeral node must be unreachable before it is removed (1s to 1d).")
        }
        "drill" => (json!({"type": "boolean"}), "Allows `relais drill` to inject faults into this cluster."),
        "retention" => (duration(), "How long finished jobs are kept (1s to 3650d)."),
        "retention_count" => (
            json!({"type": "integer", "minimum": 1, "maximum": 1_000_000_000}),
            "The maximum number of finished jobs to keep, not counting queues that have their own retention settings.",
        ),
        "retention_runs" => (
            json!({"type": "integer", "minimum": 0, "maximum": 100}),
            "The number of recent runs to keep for each schedule and workflow, regardless of `retention` and `retention_count`. \
             The same number of recent crashes is kept for each service.",
        ),
        "summary_retention" => (
            duration(),
            "How long run summaries are kept (1s to 3650d). Runs kept by `retention_runs` are also deleted after this time.",
        ),
        "summary_retention_count" => (
            json!({"type": "integer", "minimum": 0, "maximum": 1_000_000}),
            "The maximum number of run summaries to keep.",
        ),
        "plain_http" => (
            json!({"type": "string", "enum": ["allow", "refuse"]}),
            "Whether nodes `allow` or `refuse` unencrypted HTTP requests from other machines.",
        ),
        "idempotency_retention" => (
            duration(),
            "How long Relais remembers a new idempotency key in order to detect duplicate submissions (10m to 1d).",
        ),
        "audit_retention" => (duration(), "How long audit trail entries are kept (1d to 3650d)."),
        "audit_retention_count" => (
            json!({"type": "integer", "minimum": 1_000, "maximum": 1_000_000}),
            "The maximum number of audit trail entries to keep. The oldest are deleted first.",
        ),
        "backup_folder" => (
            json!({"type": "string", "pattern": "^(none|/.*)$"}),
            "The absolute path of the directory for scheduled backups, or `none` to turn them off. Only one voter writes to this \
             directory at a time.",
        ),
        "backup_every" => (duration(), "The interval between scheduled backups (1s to 30d)."),
        "backup_keep" => (
            json!({"type": "integer", "minimum": 1, "maximum": 10_000}),
            "The number of scheduled backups to keep. The oldest are deleted first.",
        ),
        "backup_passphrase_file" => (
            json!({"type": "string", "pattern": "^(none|/.*)$"}),
            "The absolute path of the file that contains the passphrase for scheduled backups. It must exist on each voter.",
        ),
        "output_copies" => (
            json!({"type": "integer", "minimum": 1, "maximum": OUTPUT_COPIES_MAX}),
            "How many nodes store a finished job's output, including the node that ran the job.",
        ),
        "alert_to" => (
            json!({"type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]*(,[A-Za-z0-9][A-Za-z0-9._-]*)*$"}),
            "The default alert channels, such as `ops,mail`, or `none`. They receive alerts about the cluster itself, and about \
             any job, schedule, workflow or service that doesn't specify its own channels.",
        ),
        "alert_late" => (
            json!({"type": "string", "pattern": "^(none|([0-9]+(d|h|m|s))+)$"}),
            "The default deadline for jobs and runs (1s to 366d, or `none`). Relais sends an alert if a job or run still hasn't \
             succeeded this long after it was due. A `late` value in an alert rule overrides this setting.",
        ),
        "heartbeat_url" => (
            url(),
            "A URL that the dispatcher calls every minute, so that an external monitor can tell that the cluster is up. Use \
             `none` to turn this off.",
        ),
        "page_url" => {
            (url(), "The web UI address to use for links in alerts. With `none`, links point to the dispatcher.")
        }
        "resources" => (
            json!({"type": "string", "pattern": "^(none|[a-z][a-z0-9_]*=\\S+( [a-z][a-z0-9_]*=\\S+)*)$"}),
            "Limited resources that are shared across the cluster, as a space-separated list such as `licence=4 \
             port=a,b`, or `none`.",
        ),
        "isolation" => (
            json!({"type": "string", "enum": ["optional", "required"]}),
            "Applies when a token is limited to certain queues. With `required`, all jobs in those queues must run on isolated \
             nodes. With `optional`, they can run on any node.",
        ),
        "service_slots" => (
            json!({"type": "string", "pattern": "^(none|[0-9]{1,6}|1000000)$"}),
            "The maximum number of slots that each queue's services can use, unless the queue sets its own limit. `none` \
             means no limit.",
        ),
        "keep_in" => (
            json!({"type": "string"}),
            "Where to store artifacts larger than 16 MiB: `CONNECTION`, `CONNECTION:PATH` or `none`.",
        ),
        "paused" => (
            json!({"type": "boolean"}),
            "Pauses the whole cluster: jobs don't start, schedules don't fire, and no \
            messages are sent.",
        ),
        _ => (
            duration(),
            "Keeps low-priority jobs from waiting forever. Once a job has waited for (100 - its priority) times this duration, \
             newly submitted jobs can no longer overtake it. Valid values are 1ms to 1d.",
        ),
    }
}

/// The status of a service, and the state of its instances, while the node that answers has only old data.
pub(crate) const UNKNOWN: &str = "unknown";
