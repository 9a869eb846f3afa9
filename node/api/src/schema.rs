//! Named schemas for values that appear in many requests and responses, such as states and names. Where Relais has a list of the
//! valid values, the schema is generated from it.

pub(crate) use relais_spec::schema::*;

use relais_core::ledger::ScheduleStatus as Fares;
use relais_protocol::authority::RotationStep as RotationStepName;
use relais_protocol::failover::FailoverOutcome as Moved;
use relais_protocol::job::{AttemptOutcome, ErrorKind};
use relais_protocol::kind::JobKind;
use relais_protocol::settings::{OUTPUT_COPIES_MAX, Settings as All};
use relais_protocol::state::StateName;
use relais_spec::description::{documents, job, payload};
use relais_spec::{described, schemas};
use relais_workflow::definition::description::WORKFLOW;
use serde_json::{Map, Value, json};

schemas! {
    pub(crate) enum:
    State = one_of("The state of a job. The last four are final.", &StateName::ALL.map(StateName::as_str));
    Outcome = one_of("How an attempt ended.", &[
        AttemptOutcome::Succeeded, AttemptOutcome::Failed, AttemptOutcome::TimedOut, AttemptOutcome::Cancelled,
        AttemptOutcome::Lost,
    ].map(AttemptOutcome::as_str));
    ErrorType = one_of("The type of an error.", &[
        ErrorKind::Exit, ErrorKind::Signal, ErrorKind::Timeout, ErrorKind::Spawn, ErrorKind::Http, ErrorKind::Lost,
        ErrorKind::LostTooOften, ErrorKind::Cancelled, ErrorKind::Expired, ErrorKind::Dependency, ErrorKind::Worker,
        ErrorKind::WorkerFinal, ErrorKind::Rejected,
    ].map(ErrorKind::as_str));
    FiringOutcome = one_of("The outcome of a scheduled time.", &["fired", "skipped", "missed", "refused"]);
    RunState = one_of("The state of a run, or why its time had none. `unknown` is a job of an earlier version that was deleted.",
        &[&StateName::ALL.map(StateName::as_str)[..], &["skipped", "missed", "refused", "unknown"]].concat());
    ScheduleStatus = one_of("How a schedule fares: see the manual.", &Fares::ALL.map(Fares::as_str));
    ServiceStatus = one_of("How a service fares: see the manual.",
        &[&relais_core::ledger::ServiceStatus::NAMES[..], &[UNKNOWN]].concat());
    InstanceState = one_of("What an instance of a service does.",
        &[&relais_core::ledger::InstanceState::NAMES[..], &[UNKNOWN]].concat());
    DeployState = one_of("How far a deploy has come.", &["running", "succeeded", "failed", "superseded"]);
    DeployCause = one_of("Why a deploy began. `existing` is a definition from before the cluster kept deploys.",
        &["create", "change", "restart", "rollback", "automatic_rollback", "existing"]);
    ServiceChanges = json!({"type": "object", "example": {"count": 3, "health": {"every": "2s"}},
        "description": "Some fields of a `ServiceSpec`. `null` gives a field its default again."});
    AlertEvent = one_of("What an alert says of its subject.", &["failed", "late", "recovered", "test", "waiting", "closed"]);
    AlertTarget = json!({"type": "string", "pattern": "^(workflow|schedule|service|queue|node)/", "example": "queue/etl",
        "description": "The kind and the name of something that can have alerts."});
    AlertWork = one_of("The kind of work that an alert is about.", &relais_protocol::alert_state::WorkKind::NAMES);
    Durability = one_of("The disks that hold acknowledged data: those of a `majority` of the voters, or a `single` \
                         one.",
        &["majority", "single"]);
    PublicKey = text("An X25519 public key: 32 bytes in hex.", "^[0-9a-fA-F]{64}$",
        "de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f");
    HeldBy = one_of("Why no job of the queue can start.", &["paused", "concurrency", "rate"]);
    NodeRole = one_of("The role of a node.", &["dispatcher+worker", "worker", "witness"]);
    NodeStatus = one_of("The status of a node.",
        &["joining", "online", "suspect", "limited", "draining", "offline", "left"]);
    SlotsFrom = one_of("The origin of the number of slots: `set` with PATCH, given at the `start`, or `derived` from \
                        cores and memory.", &["set", "start", "derived"]);
    ActorName = one_of("The name of an actor or thread.",
        &["dispatcher", "worker", "election", "notebook", "net", "journal"]);
    ClusterStatus = one_of("The status of the cluster.", &["running", "running (limited)", "no dispatcher", "offline"]);
    RotationStep = one_of("A step in the replacement of the certificate authority: `distribute` the new one to all \
                           nodes, or `renew` their certificates.",
        &[RotationStepName::Distribute, RotationStepName::Renew].map(RotationStepName::as_str));
    ClusterMode = one_of("How the cluster makes decisions: by a `single` node, a `pair`, two nodes with a `witness`, \
                          or a `quorum`.", &["single", "pair", "witness", "quorum"]);
    OutputStream = one_of("The output stream.", &["stdout", "stderr"]);
    TokenKind = one_of("`api` for access to this API, `join` for a new node that joins the cluster.", &["api", "join"]);
    TokenRole = one_of("The role of a token.", &["read", "submit", "admin", "run", "work"]);
    TokenRoleWanted = one_of("The role of the new token. `join` is the same as the kind `join`.",
        &["read", "submit", "admin", "join", "run", "work"]);
    QueuePattern = text("The name of a queue, or the beginning of names and a star.",
        "^([a-z0-9][a-z0-9._-]{0,63}\\*?|\\*)$", "etl-*");
    AuditResult = one_of("Whether the request made its change, or the token did not allow it.", &["done", "refused"]);
    NodeName = text("The name of a node.", "^[a-z0-9][a-z0-9._-]{0,62}$", "n1");
    Priority = json!({"type": "integer", "minimum": 0, "maximum": 100, "default": 50,
        "description": "Jobs with a higher priority start first."});
    ConnectionSpec = json!({"type": "object", "required": ["type"],
        "description": "A store for copy jobs. Each type has more fields: see the manual. Credentials are named secrets.",
        "example": {"type": "file", "path": "/srv/export"},
        "properties": {
            "type": {"type": "string", "enum": ["file", "s3", "azure", "gcs", "http", "sftp", "postgres", "mysql", "mssql", "sqlite"]},
            "nodes": {"$ref": "#/components/schemas/Labels"},
            "queues": {"type": "array", "items": {"$ref": "#/components/schemas/QueuePattern"}}}});
    Connection = json!({"description": "A connection with its settings.", "allOf": [
        {"$ref": "#/components/schemas/Definition"}, {"$ref": "#/components/schemas/ConnectionSpec"}]});
    ChannelSpec = json!({"type": "object", "required": ["type"],
        "description": "A place where alerts go. Each type has more fields: see the manual. Credentials are named secrets.",
        "example": {"type": "slack", "url": {"secret": "slack-url"}},
        "properties": {
            "type": {"type": "string", "enum": ["slack", "teams", "email", "webhook", "pagerduty"]},
            "queues": {"type": "array", "items": {"$ref": "#/components/schemas/QueuePattern"}}}});
    Channel = json!({"description": "A channel with its settings.", "allOf": [
        {"$ref": "#/components/schemas/Definition"}, {"$ref": "#/components/schemas/ChannelSpec"}]});
    ScheduleChanges = json!({"type": "object", "example": {"cron": "0 10 * * *", "job": {"timeout": "1h"}},
        "description": "The fields of a `ScheduleSpec` that change. `null` removes a field."});
    JobChanges = json!({"type": "object", "example": {"priority": 80, "payload": {"command": ["echo", "again"]}},
        "description": "The fields of a `JobSpec` that change, at most 2 MiB. `null` removes a field."});
    JobSpecs = json!({"type": "array", "maxItems": 10_000, "items": {"$ref": "#/components/schemas/JobSpec"},
        "description": "The jobs to submit, at most 16 MiB in total."});
    BatchResults = json!({"type": "object", "required": ["results", "durability"],
        "description": "The outcome of each item of a batch, in order.",
        "properties": {
            "results": {"type": "array", "items": {"$ref": "#/components/schemas/BatchResult"}},
            "omitted_warnings": {"type": "integer", "minimum": 1,
                "description": "The number of further warnings that the results do not list, if there are any."},
            "durability": {"$ref": "#/components/schemas/Durability"}}});
    BatchResult = json!({"type": "object", "required": ["status"],
        "description": "The status that the item would have had in a request of its own, and its job id or problem.",
        "properties": {
            "status": {"type": "integer", "minimum": 200, "maximum": 599},
            "id": {"$ref": "#/components/schemas/Id"},
            "deduplicated": {"type": "boolean", "description": "Present and true if the job already existed."},
            "dry_run": {"type": "boolean", "description": "Present and true if the job has passed a dry run."},
            "problem": {"$ref": "#/components/schemas/Problem"},
            "warnings": {"type": "array", "items": {"$ref": "#/components/schemas/Warning"},
                "description": "Values of the item that may be mistakes, if there are any."}}});
    NodePatch = json!({"type": "object", "additionalProperties": false,
        "description": "The values to change. null restores the value from the start of the node.",
        "properties": {
            "slots": {"type": ["integer", "null"], "minimum": 0, "maximum": 100_000},
            "labels": {"type": ["object", "null"],
                "propertyNames": {"type": "string", "pattern": "^[a-z0-9][a-z0-9._/-]{0,62}$"},
                "additionalProperties": {"type": ["string", "null"], "maxLength": 200},
                "description": "Labels to change; null removes a label. A node may have at most 16 labels."}}});
    StepState = one_of("The state of a step. An approval is `waiting`. The last four are final.",
        &["pending", "queued", "running", "retrying", "waiting", "succeeded", "failed", "cancelled", "skipped"]);
    CursorCommit = one_of("A cursor moves when its `step` has succeeded, or the whole `run`.", &["step", "run"]);
    CursorValue = json!({"type": ["string", "number"], "example": "2026-03-01 00:00:00",
        "description": "A value of the cursor's column. For files it is a time, in UTC unless it has an offset."});
    ApplyAction = one_of("What `apply` does with an object.", &["create", "update", "delete", "unchanged"]);
    Settings = settings(false);
    SettingsPatch = settings(true);
}

pub(crate) enum WorkflowSpec {}
described!(WorkflowSpec, WORKFLOW);

/// Returns the named schemas that follow from the descriptions of fields.
pub(crate) fn of_descriptions() -> Map<String, Value> {
    let payloads = JobKind::ALL.map(|kind| payload::field(kind).value);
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
        "description": "The settings of the cluster."})
}

fn setting(key: &str) -> (Value, &'static str) {
    let duration = || json!({"type": "string", "format": "relais-duration"});
    let url = || json!({"type": "string", "pattern": "^(none|https?://.+)$"});
    match key {
        "name" => (
            json!({"type": "string", "minLength": 1, "maxLength": 64, "pattern": "\\S"}),
            "The name of the cluster, for display.",
        ),
        "takeover" => (
            json!({"type": "string", "pattern": "^(available|off|tiebreak:.+|fence:.+)$"}),
            "When the surviving node of a pair takes over automatically: available, off, tiebreak:HOST:PORT or \
             fence:COMMAND.",
        ),
        "takeover_after" => {
            (duration(), "How long the other node of a pair must be unreachable before a takeover: 1s to 1h.")
        }
        "lease" => (duration(), "How long a node keeps running jobs without contact before it pauses them: 2s to 5m."),
        "pair_lease" => (duration(), "The same as `lease`, for a pair: more than `takeover_after` plus 2s."),
        "reassign_after" => (
            duration(),
            "How long a node can be silent before its jobs are reassigned: 0s (as soon as its lease expires) to 10m.",
        ),
        "max_lease" => (
            duration(),
            "How long a job can stay paused. A long job is reassigned only after a twentieth of its age, up to this: 0s to 10m.",
        ),
        "retry_elsewhere" => {
            (duration(), "The longest that a retry waits for a node on which its job has not failed: 0s (off) to 1d.")
        }
        "voters" => {
            (json!({"type": "integer", "enum": [1, 3, 5, 7]}), "The number of voters, if the cluster has enough nodes.")
        }
        "replace_after" => {
            (duration(), "How long a voter must be unreachable before another node replaces it: 1s to 30d.")
        }
        "ephemeral_timeout" => (duration(), "How long an ephemeral node must be lost before it is removed: 1s to 1d."),
        "drill" => (json!({"type": "boolean"}), "Allows `relais drill` to inject faults into this cluster."),
        "retention" => (duration(), "How long ended jobs are kept: 1s to 3650d."),
        "retention_count" => (
            json!({"type": "integer", "minimum": 1, "maximum": 1_000_000_000}),
            "The maximum number of ended jobs that are kept in the queues without a retention of their own.",
        ),
        "retention_runs" => (
            json!({"type": "integer", "minimum": 0, "maximum": 100}),
            "So many runs of each schedule and workflow, and crashes of each service, stay beyond those limits.",
        ),
        "summary_retention" => (duration(), "How long those runs and the summaries of all runs are kept: 1s to 3650d."),
        "summary_retention_count" => (
            json!({"type": "integer", "minimum": 0, "maximum": 1_000_000}),
            "The maximum number of summaries of runs that are kept.",
        ),
        "plain_http" => (
            json!({"type": "string", "enum": ["allow", "refuse"]}),
            "Whether nodes serve or refuse unencrypted requests from other machines.",
        ),
        "idempotency_retention" => (duration(), "How long a new idempotency key prevents a duplicate: 10m to 1d."),
        "audit_retention" => (duration(), "How long entries of the audit trail are kept: 1d to 3650d."),
        "audit_retention_count" => (
            json!({"type": "integer", "minimum": 1_000, "maximum": 1_000_000}),
            "The maximum number of entries of the audit trail that are kept; the oldest are deleted first.",
        ),
        "backup_folder" => (
            json!({"type": "string", "pattern": "^(none|/.*)$"}),
            "The folder for scheduled backups, an absolute path. One voter at a time writes to it. `none` turns them off.",
        ),
        "backup_every" => (duration(), "The interval between scheduled backups: 1s to 30d."),
        "backup_keep" => (
            json!({"type": "integer", "minimum": 1, "maximum": 10_000}),
            "The number of scheduled backups that are kept in the folder; the oldest are deleted first.",
        ),
        "backup_passphrase_file" => (
            json!({"type": "string", "pattern": "^(none|/.*)$"}),
            "The file with the passphrase for scheduled backups, an absolute path on each voter.",
        ),
        "output_copies" => (
            json!({"type": "integer", "minimum": 1, "maximum": OUTPUT_COPIES_MAX}),
            "On how many nodes the output of an ended job is kept, with the node that ran it.",
        ),
        "alert_to" => (
            json!({"type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]*(,[A-Za-z0-9][A-Za-z0-9._-]*)*$"}),
            "The channels for the trouble of the cluster, and of work that names none: `ops,mail`, or `none`.",
        ),
        "alert_late" => (
            json!({"type": "string", "pattern": "^(none|([0-9]+(d|h|m|s))+)$"}),
            "When work without a rule of its own is late: 1s to 366d, or `none`.",
        ),
        "heartbeat_url" => (url(), "The URL that the dispatcher calls each minute, or `none`."),
        "page_url" => {
            (url(), "The address of the web page for the links in alerts; with `none`, that of the dispatcher.")
        }
        "resources" => (
            json!({"type": "string", "pattern": "^(none|[a-z][a-z0-9_]*=\\S+( [a-z][a-z0-9_]*=\\S+)*)$"}),
            "The counted resources that all nodes share, with spaces between them: `licence=4 port=a,b`, or `none`.",
        ),
        "isolation" => (
            json!({"type": "string", "enum": ["optional", "required"]}),
            "Whether the queues of limited tokens run their jobs only on isolated nodes.",
        ),
        "service_slots" => (
            json!({"type": "string", "pattern": "^(none|[0-9]{1,6}|1000000)$"}),
            "The most slots for the services of each queue without a limit of its own, or `none`.",
        ),
        "keep_in" => (
            json!({"type": "string"}),
            "The folder for artifacts beyond 16 MiB, as `CONNECTION` or `CONNECTION:PATH`, or `none`.",
        ),
        "paused" => (json!({"type": "boolean"}), "No job starts, no schedule fires, and nothing is sent."),
        _ => (duration(), "The additional waiting time for each point of priority below 100: 1ms to 1d."),
    }
}

/// The status of a service, and the state of its instances, while the node that answers has only old data.
pub(crate) const UNKNOWN: &str = "unknown";
