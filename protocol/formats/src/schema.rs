//! Named JSON schemas for the values in jobs and schedules. Where Relais has a list of the valid values, the schema is generated
//! from it.

#![warn(missing_docs)]

use relais_protocol::ids::JobId;
use relais_protocol::schedules::schedule::{Missed as MissedName, Overlap as OverlapName};
use relais_protocol::time::{UnixMs, duration_text};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};

/// A time in RFC 3339 format.
#[derive(Clone, Copy)]
pub struct Time(pub UnixMs);

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.rfc3339())
    }
}

/// A duration such as `1h30m`, in ms.
#[derive(Clone, Copy)]
pub struct Duration(pub u64);

impl Serialize for Duration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration_text(self.0))
    }
}

/// The id of a job or group.
#[derive(Clone, Copy)]
pub struct Id(pub JobId);

impl Serialize for Id {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// Parses a schema. An invalid one becomes an empty schema, which a test detects.
#[must_use]
pub fn parsed(schema: Value) -> RefOr<Schema> {
    serde_json::from_value(schema).unwrap_or_default()
}

/// Returns the schema of a string with one of these values.
#[must_use]
pub fn one_of(description: &str, values: &[&str]) -> Value {
    json!({"type": "string", "description": description, "enum": values})
}

/// Returns the schema of a string that matches a pattern.
#[must_use]
pub fn text(description: &str, pattern: &str, example: &str) -> Value {
    json!({"type": "string", "description": description, "pattern": pattern, "example": example})
}

/// Defines a type for each named schema, or gives a schema to an existing type.
#[macro_export]
macro_rules! schemas {
    (impl $type:path, $name:expr, $schema:expr) => {
        impl utoipa::PartialSchema for $type {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                $crate::schema::parsed($schema)
            }
        }

        impl utoipa::ToSchema for $type {
            fn name() -> std::borrow::Cow<'static, str> {
                $name.into()
            }
        }
    };
    ($visibility:vis enum: $($name:ident = $schema:expr;)*) => {
        $(
            #[doc = concat!("The schema `", stringify!($name), "`.")]
            $visibility enum $name {}
            schemas!(impl $name, stringify!($name), $schema);
        )*
    };
}

schemas! {
    pub enum:
    Missed = one_of("How to handle runs that were missed while no dispatcher was running. `skip` drops them, `once` starts \
        a single catch-up run, and `all` starts every missed run.",
        &MissedName::ALL.map(MissedName::as_str));
    Overlap = one_of("What to do when a run is due while the previous job is still running: `allow` both jobs, \
        `forbid` the new job, `replace` the old job, or `queue` the new job until the old job finishes.", &OverlapName::ALL.map(OverlapName::as_str));
    OnDisconnect = one_of("What happens to a running job when its node loses contact with the cluster.",
        &["stop", "continue"]);
    UniqueScope = one_of("The scope of a unique key. The default is `cluster`.", &["cluster", "queue"]);
    OnConflict = one_of("What to do if another job has the same unique key.", &["return", "reject", "replace"]);
    OnLost = one_of("What to do if the node running an attempt is lost.", &["retry", "fail"]);
    Jitter = one_of("Whether to randomise the delay between attempts.", &["full", "none"]);
    Condition = one_of("The required outcome of the other job.", &["succeeded", "finished", "failed"]);
    Placement = one_of("How to choose among the eligible nodes: `spread` jobs across all of them, `pack` jobs onto as \
        few nodes as possible, or run one job on `every` node. With `every_or_fail`, a matching node that isn't \
        accepting jobs counts as a failure.",
        &["spread", "pack", "every", "every_or_fail"]);
    Kind = text("`exec`, `http`, `noop`, `copy`, `sql`, `external`, or a custom kind that one of your nodes supports.",
        "^(?!copy$)[a-z][a-z0-9._-]{0,63}$", "exec");
    QueueName = text("The name of a queue.", "^[a-z0-9][a-z0-9._-]{0,63}$", "default");
    Size = json!({"type": "string", "format": "relais-size", "pattern": "^\\s*[0-9]+(\\.[0-9]{1,3})?\\s*([KkMmGgTt][Ii]?)?[Bb]?\\s*$",
        "description": "A size in KiB, MiB, GiB or TiB. A number without a unit is in bytes. `G`, `GB` and `Gi` mean GiB.",
        "example": "512MiB"});
    Cron = json!({"type": "string", "format": "relais-cron", "maxLength": 200, "example": "0 30 2 * * *",
        "description": "A cron expression: minute, hour, day, month and weekday, optionally preceded by seconds."});
    TimeZone = json!({"type": "string", "format": "relais-time-zone", "example": "Europe/Paris",
        "description": "A name from the IANA time zone database."});
    SkipDate = json!({"type": "string", "format": "relais-skip-date", "pattern": "^([0-9]{4}-)?[0-9]{2}-[0-9]{2}$",
        "example": "12-25", "description": "A date like `2026-12-31`, or an annual date like `12-31`."});
    FinalError = text("An error that should not be retried. Specify an error type, `exit:CODE` or `worker:TYPE`.",
        "^(exit|signal|timeout|spawn|http|worker|exit:\\+?0*(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])|worker:[A-Za-z0-9._-]{1,64})$",
        "exit:2");
    Anything = json!({"type": "object", "description": "Any object, at most 64 KiB."});
    Labels = json!({"type": "object", "maxProperties": 16, "additionalProperties": {"type": "string", "maxLength": 200},
        "propertyNames": {"type": "string", "minLength": 1, "maxLength": 200}, "example": {"team": "data"},
        "description": "Key-value labels. Keys can't contain `:` or `=`, and neither keys nor values can contain \
            control characters."});
    Resources = json!({"type": "object", "maxProperties": 16, "example": {"gpu": 1},
        "propertyNames": {"type": "string", "pattern": "^[a-z][a-z0-9_]{0,31}$"},
        "additionalProperties": {"type": "integer", "minimum": 1, "maximum": 1024},
        "description": "How many units of each countable resource the job reserves."});
    Image = text("A container image. The node must allow it.", "^(?!.*\\.\\.)[A-Za-z0-9][A-Za-z0-9._/:@-]{0,499}$",
        "docker.io/library/python:3.13");
    Mounts = json!({"type": "array", "maxItems": 64, "items": {"type": "string", "pattern": "^/"},
        "example": ["/srv/models:/models:ro"],
        "description": "Paths on the node to mount in the container, as `SOURCE[:TARGET][:ro]`. The node must allow them."});
    InstanceCount = json!({"description": "The number of instances, or `every` to run one instance on each suitable node.",
        "anyOf": [{"type": "integer", "minimum": 1, "maximum": 100}, {"type": "string", "enum": ["every"]}]});
    TcpCheck = json!({"description": "The port that must accept connections, or `true` for the service's port.",
        "anyOf": [{"type": "integer", "minimum": 1, "maximum": 65535}, {"type": "boolean", "enum": [true]}]});
    Payload = json!({"description": "The job's input, at most 1 MiB. Its format depends on the kind; custom kinds can \
        use any format.", "anyOf": [{"$ref": "#/components/schemas/ExecPayload"},
        {"$ref": "#/components/schemas/HttpPayload"}, {"$ref": "#/components/schemas/NoopPayload"},
        {"type": ["object", "array", "string", "number", "boolean"]}]});
    DefinitionName = text("The name of a secret, a connection or a channel.", "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$", "db-password");
    ParamSpec = json!({"type": "object", "additionalProperties": false,
        "description": "A parameter. If it has no default, every run must provide a value.",
        "properties": {
            "type": one_of("The parameter's type; `string` by default.",
                &["string", "integer", "number", "boolean", "date", "list"]),
            "description": {"type": "string", "description": "What the parameter is for."},
            "choices": {"description": "The allowed values. For a list parameter, they apply to each item.",
                "type": "array", "items": {"type": ["string", "number", "boolean"]}},
            "default": {"description": "The value to use when a run doesn't provide one.", "anyOf": [
                {"type": ["string", "number", "boolean"]},
                {"type": "array", "items": {"type": ["string", "number", "boolean", "object"]}}]}}});
    TextOrSecret = json!({"description": "A string, or a reference to a secret that contains the value.", "anyOf": [
        {"type": "string"},
        {"type": "object", "required": ["secret"], "additionalProperties": false, "properties": {
            "secret": {"$ref": "#/components/schemas/DefinitionName"},
            "prefix": {"type": "string", "description": "Text to prepend to the value, such as `Bearer `."},
            "file": {"type": "boolean", "description":
                "In an `exec` job, sets the variable to the path of an in-memory file that contains the value."}}}]});
}

schemas!(
    impl Time,
    "Time",
    json!({"type": "string", "format": "date-time", "example": "2026-11-23T02:00:00.000Z",
    "description": "An RFC 3339 timestamp, no earlier than 1970. Responses use UTC with milliseconds."})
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
    "example": "019aac5e-7d00-7c21-8c2f-4a4f0a2b6c11", "description": "A job or group ID (a version 7 UUID)."})
);
