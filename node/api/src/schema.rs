//! Named schemas for values that appear in many places, such as states, durations and names. Where Relais has a list of
//! the valid values, the schema is generated from it.

use relais_protocol::authority::RotationStep as RotationStepName;
use relais_protocol::failover::FailoverOutcome as Moved;
use relais_protocol::ids::JobId;
use relais_protocol::job::{AttemptOutcome, ErrorKind};
use relais_protocol::schedule::{Missed as MissedName, Overlap as OverlapName};
use relais_protocol::settings::{OUTPUT_COPIES_MAX, Settings as All};
use relais_protocol::state::StateName;
use relais_protocol::time::{UnixMs, duration_text};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

/// A time in RFC 3339 format.
#[derive(Clone, Copy)]
pub(crate) struct Time(pub(crate) UnixMs);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.rfc3339())
    }
}

/// A duration such as `1h30m`, in ms.
#[derive(Clone, Copy)]
pub(crate) struct Duration(pub(crate) u64);

impl Serialize for Duration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration_text(self.0))
    }
}

/// The id of a job or group.
#[derive(Clone, Copy)]
pub(crate) struct Id(pub(crate) JobId);

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// Parses a schema. An invalid one becomes an empty schema, which a test detects.
fn parsed(schema: Value) -> RefOr<Schema> {
    serde_json::from_value(schema).unwrap_or_default()
}

fn one_of(description: &str, values: &[&str]) -> Value {
    json!({"type": "string", "description": description, "enum": values})
}

fn text(description: &str, pattern: &str, example: &str) -> Value {
    json!({"type": "string", "description": description, "pattern": pattern, "example": example})
}

macro_rules! schemas {
    ($($name:ident = $schema:expr;)*) => {
        $(
            pub(crate) enum $name {}
            schemas!(impl $name, stringify!($name), $schema);
        )*
    };
    (impl $type:path, $name:expr, $schema:expr) => {
        impl PartialSchema for $type {
            fn schema() -> RefOr<Schema> {
                parsed($schema)
            }
        }

        impl ToSchema for $type {
            fn name() -> std::borrow::Cow<'static, str> {
                $name.into()
            }
        }
    };
}

schemas! {
    State = one_of("The state of a job. The last four are final.", &StateName::ALL.map(StateName::as_str));
    Outcome = one_of("How an attempt ended.", &[
        AttemptOutcome::Succeeded, AttemptOutcome::Failed, AttemptOutcome::TimedOut, AttemptOutcome::Cancelled,
        AttemptOutcome::Lost,
    ].map(AttemptOutcome::as_str));
    ErrorType = one_of("The type of an error.", &[
        ErrorKind::Exit, ErrorKind::Signal, ErrorKind::Timeout, ErrorKind::Spawn, ErrorKind::Http, ErrorKind::Lost,
        ErrorKind::LostTooOften, ErrorKind::Cancelled, ErrorKind::Expired, ErrorKind::Dependency, ErrorKind::Worker,
        ErrorKind::WorkerFinal,
    ].map(ErrorKind::as_str));
    Missed = one_of("The handling of times that were missed because there was no dispatcher: `skip` them, run `once`, \
                     or run `all`.",
        &MissedName::ALL.map(MissedName::as_str));
    Overlap = one_of("The handling of a scheduled time while the previous job is still running: `allow` both, `forbid` \
                      the new one, or `replace` the old one.", &OverlapName::ALL.map(OverlapName::as_str));
    FiringOutcome = one_of("The outcome of a scheduled time.", &["fired", "skipped", "missed", "refused"]);
    OnDisconnect = one_of("The reaction of a node that loses the connection to the cluster while it runs the job.",
        &["stop", "continue"]);
    OnConflict = one_of("The reaction if another job has the same unique key.", &["return", "reject", "replace"]);
    OnLost = one_of("The reaction if the node of an attempt is lost.", &["retry", "fail"]);
    Jitter = one_of("The randomization of the waiting time between attempts.", &["full", "none"]);
    Condition = one_of("How the other job must end.", &["succeeded", "finished", "failed"]);
    Placement = one_of("The choice among the suitable nodes: `spread` over all, `pack` on few, or `every` node one \
                        job.",
        &["spread", "pack", "every"]);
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
    TokenRole = one_of("The role of a token.", &["read", "submit", "admin"]);
    TokenRoleWanted = one_of("The role of the new token. `join` is the same as the kind `join`.",
        &["read", "submit", "admin", "join"]);
    Kind = text("`exec`, `http`, `noop`, `external`, or a kind that one of your nodes offers.",
        "^(?!copy$)[a-z][a-z0-9._-]{0,63}$", "exec");
    QueueName = text("The name of a queue.", "^[a-z0-9][a-z0-9._-]{0,63}$", "default");
    QueuePattern = text("The name of a queue, or the beginning of names and a star.",
        "^([a-z0-9][a-z0-9._-]{0,63}\\*?|\\*)$", "etl-*");
    AuditResult = one_of("Whether the request made its change, or the token did not allow it.", &["done", "refused"]);
    NodeName = text("The name of a node.", "^[a-z0-9][a-z0-9._-]{0,62}$", "n1");
    Size = json!({"type": "string", "format": "relais-size", "pattern": "^\\s*[0-9]+(\\.[0-9]{1,3})?\\s*([KkMmGgTt][Ii]?)?[Bb]?\\s*$",
        "description": "A size in KiB, MiB, GiB, TiB, or bytes without a unit. `G`, `GB` and `Gi` mean GiB.",
        "example": "512MiB"});
    Cron = json!({"type": "string", "format": "relais-cron", "maxLength": 200, "example": "0 30 2 * * *",
        "description": "A cron expression: minute, hour, day, month and weekday, optionally with seconds before \
                        them."});
    TimeZone = json!({"type": "string", "format": "relais-time-zone", "example": "Europe/Paris",
        "description": "A name from the IANA time zone database."});
    FinalError = text("An error after which the job is not retried: a type of error, `exit:CODE` or `worker:TYPE`.",
        "^(exit|signal|timeout|spawn|http|worker|exit:\\+?0*(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])|worker:[A-Za-z0-9._-]{1,64})$",
        "exit:2");
    Priority = json!({"type": "integer", "minimum": 0, "maximum": 100, "default": 50,
        "description": "Jobs with a higher priority start first."});
    Anything = json!({"type": "object", "description": "Any object, at most 64 KiB."});
    Labels = json!({"type": "object", "maxProperties": 16, "additionalProperties": {"type": "string", "maxLength": 200},
        "propertyNames": {"type": "string", "minLength": 1, "maxLength": 200}, "example": {"team": "data"},
        "description": "Labels by key. Keys can't contain `:` or `=`, and neither keys nor values can contain control \
                        characters."});
    Payload = json!({"description": "The input of the job, at most 1 MiB. Its format depends on the kind; kinds of \
                                     your own may use any \
                                     format.", "anyOf": [{"$ref": "#/components/schemas/ExecPayload"},
        {"$ref": "#/components/schemas/HttpPayload"}, {"$ref": "#/components/schemas/NoopPayload"},
        {"type": ["object", "array", "string", "number", "boolean"]}]});
    DefinitionName = text("The name of a secret or a connection.", "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$", "db-password");
    ConnectionSpec = json!({"type": "object", "required": ["type"],
        "description": "A store for copy jobs. Each type has more fields: see the manual. Credentials are named secrets.",
        "example": {"type": "file", "path": "/srv/export"},
        "properties": {
            "type": {"type": "string", "enum": ["file", "s3", "azure", "gcs", "http", "sftp", "postgres", "mysql", "sqlite"]},
            "nodes": {"$ref": "#/components/schemas/Labels"},
            "queues": {"type": "array", "items": {"$ref": "#/components/schemas/QueuePattern"}}}});
    Connection = json!({"description": "A connection with its settings.", "allOf": [
        {"$ref": "#/components/schemas/Definition"}, {"$ref": "#/components/schemas/ConnectionSpec"}]});
    TextOrSecret = json!({"description": "A text, or a named secret that stands for its value.", "anyOf": [
        {"type": "string"},
        {"type": "object", "required": ["secret"], "additionalProperties": false, "properties": {
            "secret": {"$ref": "#/components/schemas/DefinitionName"},
            "prefix": {"type": "string", "description": "Text in front of the value, such as `Bearer `."},
            "file": {"type": "boolean", "description":
                "The variable of an `exec` job gets the path of a file in memory, in place of the value."}}}]});
    ExecPayload = json!({"type": "object", "required": ["command"], "additionalProperties": false,
        "description": "The payload of the kind `exec`, which runs a program without a shell.",
        "properties": {
            "command": {"type": "array", "minItems": 1, "items": {"type": "string"}, "example": ["echo", "hello"],
                "description": "The program and its arguments."},
            "env": {"type": ["object", "null"],
                "additionalProperties": {"$ref": "#/components/schemas/TextOrSecret"},
                "description": "Additional environment variables. Names that begin with RELAIS_ are reserved."},
            "cwd": {"type": ["string", "null"], "pattern": "^/",
                "description": "The working directory; by default a new private one."},
            "stdin": {"anyOf": [{"$ref": "#/components/schemas/TextOrSecret"}, {"type": "null"}],
                "description": "The standard input of the program."},
            "background": {"type": ["string", "null"], "enum": ["kill", "keep", null], "description":
                "What happens to processes that the program leaves running: `kill` (default), or `keep`."},
            "user": {"type": ["string", "null"], "minLength": 1, "example": "backup", "description":
                "The user that the program runs as. The node must run as root, and allow this user."}}});
    HttpPayload = json!({"type": "object", "required": ["url"], "additionalProperties": false,
        "description": "The payload of the kind `http`, which sends a request. A response with status 2xx is a \
                        success.",
        "properties": {
            "method": {"type": ["string", "null"], "default": "GET",
                "enum": ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", null]},
            "url": {"description": "An http or https URL, or a named secret that has it.",
                "allOf": [{"$ref": "#/components/schemas/TextOrSecret"}]},
            "headers": {"type": ["object", "null"],
                "additionalProperties": {"$ref": "#/components/schemas/TextOrSecret"}},
            "body": {"type": ["string", "object", "array", "number", "boolean", "null"],
                "description": "A string is sent unchanged, any other value as JSON."}}});
    NoopPayload = json!({"type": "object", "additionalProperties": false,
        "description": "The payload of the kind `noop`, which does nothing. It is useful for tests and benchmarks.",
        "properties": {
            "sleep": {"oneOf": [{"$ref": "#/components/schemas/Duration"}, {"type": "null"}],
                "description": "How long the job runs."},
            "fail_times": {"type": ["integer", "null"], "minimum": 0, "maximum": 65535,
                "description": "The number of attempts that fail before one succeeds."}}});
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
    Settings = settings(false);
    SettingsPatch = settings(true);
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

schemas!(
    impl Time,
    "Time",
    json!({"type": "string", "format": "date-time", "example": "2026-11-23T02:00:00.000Z",
    "description": "RFC 3339, from 1970 on. Responses use UTC with milliseconds."})
);
schemas!(
    impl Duration,
    "Duration",
    json!({"type": "string", "format": "relais-duration", "example": "1h30m",
    "pattern": "^\\s*([0-9]+(d|h|ms|m|s))+\\s*$",
    "description": "A duration in days, hours, minutes, seconds and milliseconds, such as `90s`, `1h30m` or `250ms`; \
                    at most 100 years."})
);
schemas!(
    impl Id,
    "Id",
    json!({"type": "string", "format": "uuid",
    "example": "019aac5e-7d00-7c21-8c2f-4a4f0a2b6c11", "description": "The id of a job or group, a UUID of version 7."})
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
    json!({"type": "object", "required": All::KEYS, "properties": fields,
        "description": "The settings of the cluster."})
}

fn setting(key: &str) -> (Value, &'static str) {
    let duration = || json!({"type": "string", "format": "relais-duration"});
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
        "lease" => (duration(), "How long a worker may continue after its last heartbeat: 2s to 5m."),
        "pair_lease" => (duration(), "The same as `lease`, for a pair: more than `takeover_after` plus 2s."),
        "voters" => {
            (json!({"type": "integer", "enum": [1, 3, 5, 7]}), "The number of voters, if the cluster has enough nodes.")
        }
        "replace_after" => {
            (duration(), "How long a voter must be unreachable before another node replaces it: 1s to 30d.")
        }
        "drill" => (json!({"type": "boolean"}), "Allows `relais drill` to inject faults into this cluster."),
        "retention" => (duration(), "How long ended jobs are kept: 1s to 3650d."),
        "retention_count" => (
            json!({"type": "integer", "minimum": 1, "maximum": 1_000_000_000}),
            "The maximum number of ended jobs that are kept; the oldest are deleted first.",
        ),
        "plain_http" => (
            json!({"type": "string", "enum": ["allow", "refuse"]}),
            "Whether nodes serve or refuse unencrypted requests from other machines.",
        ),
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
        _ => (duration(), "The additional waiting time for each point of priority below 100: 1ms to 1d."),
    }
}
