//! Named JSON schemas for the values in jobs and schedules. Where Relais has a list of the valid values, the schema is generated
//! from it.

#![warn(missing_docs)]

use relais_protocol::ids::JobId;
use relais_protocol::schedule::{Missed as MissedName, Overlap as OverlapName};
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
    Missed = one_of("The handling of times that were missed because there was no dispatcher: `skip` them, run `once`, \
                     or run `all`.",
        &MissedName::ALL.map(MissedName::as_str));
    Overlap = one_of("The handling of a scheduled time while the previous job is still running: `allow` both, `forbid` \
                      the new one, `replace` the old one, or `queue` the new one behind it.", &OverlapName::ALL.map(OverlapName::as_str));
    OnDisconnect = one_of("The reaction of a node that loses the connection to the cluster while it runs the job.",
        &["stop", "continue"]);
    UniqueScope = one_of("Where a unique key holds. The default is `cluster`.", &["cluster", "queue"]);
    OnConflict = one_of("The reaction if another job has the same unique key.", &["return", "reject", "replace"]);
    OnLost = one_of("The reaction if the node of an attempt is lost.", &["retry", "fail"]);
    Jitter = one_of("The randomization of the waiting time between attempts.", &["full", "none"]);
    Condition = one_of("How the other job must end.", &["succeeded", "finished", "failed"]);
    Placement = one_of("The choice among the suitable nodes: `spread` over all, `pack` on few, or `every` node one \
                        job. With `every_or_fail`, a matching node that takes no jobs is a failure.",
        &["spread", "pack", "every", "every_or_fail"]);
    Kind = text("`exec`, `http`, `noop`, `copy`, `sql`, `external`, or a kind that one of your nodes offers.",
        "^(?!copy$)[a-z][a-z0-9._-]{0,63}$", "exec");
    QueueName = text("The name of a queue.", "^[a-z0-9][a-z0-9._-]{0,63}$", "default");
    Size = json!({"type": "string", "format": "relais-size", "pattern": "^\\s*[0-9]+(\\.[0-9]{1,3})?\\s*([KkMmGgTt][Ii]?)?[Bb]?\\s*$",
        "description": "A size in KiB, MiB, GiB, TiB, or bytes without a unit. `G`, `GB` and `Gi` mean GiB.",
        "example": "512MiB"});
    Cron = json!({"type": "string", "format": "relais-cron", "maxLength": 200, "example": "0 30 2 * * *",
        "description": "A cron expression: minute, hour, day, month and weekday, optionally with seconds before \
                        them."});
    TimeZone = json!({"type": "string", "format": "relais-time-zone", "example": "Europe/Paris",
        "description": "A name from the IANA time zone database."});
    SkipDate = json!({"type": "string", "format": "relais-skip-date", "pattern": "^([0-9]{4}-)?[0-9]{2}-[0-9]{2}$",
        "example": "12-25", "description": "A date like `2026-12-31`, or a day of each year like `12-31`."});
    FinalError = text("An error after which the job is not retried: a type of error, `exit:CODE` or `worker:TYPE`.",
        "^(exit|signal|timeout|spawn|http|worker|exit:\\+?0*(25[0-5]|2[0-4][0-9]|1?[0-9]?[0-9])|worker:[A-Za-z0-9._-]{1,64})$",
        "exit:2");
    Anything = json!({"type": "object", "description": "Any object, at most 64 KiB."});
    Labels = json!({"type": "object", "maxProperties": 16, "additionalProperties": {"type": "string", "maxLength": 200},
        "propertyNames": {"type": "string", "minLength": 1, "maxLength": 200}, "example": {"team": "data"},
        "description": "Labels by key. Keys can't contain `:` or `=`, and neither keys nor values can contain control \
                        characters."});
    Resources = json!({"type": "object", "maxProperties": 16, "example": {"gpu": 1},
        "propertyNames": {"type": "string", "pattern": "^[a-z][a-z0-9_]{0,31}$"},
        "additionalProperties": {"type": "integer", "minimum": 1, "maximum": 1024},
        "description": "How many units of each counted resource the job gets."});
    Image = text("The image of a container. The node must allow it.", "^(?!.*\\.\\.)[A-Za-z0-9][A-Za-z0-9._/:@-]{0,499}$",
        "docker.io/library/python:3.13");
    Mounts = json!({"type": "array", "maxItems": 64, "items": {"type": "string", "pattern": "^/"},
        "example": ["/srv/models:/models:ro"],
        "description": "The paths of the node that the container sees, as `SOURCE[:TARGET][:ro]`. The node must allow them."});
    InstanceCount = json!({"description": "The number of instances, or `every` for one on each suitable node.",
        "anyOf": [{"type": "integer", "minimum": 1, "maximum": 100}, {"type": "string", "enum": ["every"]}]});
    TcpCheck = json!({"description": "The port that must take a connection, or `true` for that of the service.",
        "anyOf": [{"type": "integer", "minimum": 1, "maximum": 65535}, {"type": "boolean", "enum": [true]}]});
    Payload = json!({"description": "The input of the job, at most 1 MiB. Its format depends on the kind; kinds of \
                                     your own may use any \
                                     format.", "anyOf": [{"$ref": "#/components/schemas/ExecPayload"},
        {"$ref": "#/components/schemas/HttpPayload"}, {"$ref": "#/components/schemas/NoopPayload"},
        {"type": ["object", "array", "string", "number", "boolean"]}]});
    DefinitionName = text("The name of a secret, a connection or a channel.", "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$", "db-password");
    ParamSpec = json!({"type": "object", "additionalProperties": false,
        "description": "A parameter. Without a default, each run must give its value.",
        "properties": {
            "type": one_of("`string` by default.", &["string", "integer", "number", "boolean", "date", "list"]),
            "description": {"type": "string", "description": "What it is for."},
            "choices": {"description": "The allowed values. In a list, they hold for each item.",
                "type": "array", "items": {"type": ["string", "number", "boolean"]}},
            "default": {"description": "The value of a run that gives none.", "anyOf": [
                {"type": ["string", "number", "boolean"]},
                {"type": "array", "items": {"type": ["string", "number", "boolean", "object"]}}]}}});
    TextOrSecret = json!({"description": "A text, or a named secret that stands for its value.", "anyOf": [
        {"type": "string"},
        {"type": "object", "required": ["secret"], "additionalProperties": false, "properties": {
            "secret": {"$ref": "#/components/schemas/DefinitionName"},
            "prefix": {"type": "string", "description": "Text in front of the value, such as `Bearer `."},
            "file": {"type": "boolean", "description":
                "The variable of an `exec` job gets the path of a file in memory, in place of the value."}}}]});
}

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
