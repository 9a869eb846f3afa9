//! The JSON form of a job spec: names and types of its fields, without further checks. Strings borrow from the text
//! where possible.

use crate::alert::RawAlert;
use crate::json::Object;
use crate::number::{number, text};
use crate::schema;
use relais_protocol::file::FILES_MAX;
use relais_protocol::json_text::Text;
use relais_protocol::spec::Labels;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::fmt;
use utoipa::ToSchema;

/// A job to submit. `null` is the same as an omitted field.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = JobSpec)]
pub struct RawSpec<'a> {
    #[schema(required = true, value_type = schema::Kind)]
    #[serde(borrow)]
    pub(crate) kind: Option<Text<'a>>,
    #[schema(value_type = Option<String>, max_length = 200)]
    #[serde(borrow)]
    pub(crate) name: Option<Text<'a>>,
    #[schema(value_type = Option<schema::QueueName>)]
    #[serde(borrow)]
    pub(crate) queue: Option<Text<'a>>,
    #[schema(minimum = 0, maximum = 100, default = 50)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) priority: Option<i64>,
    #[schema(required = true, value_type = schema::Payload)]
    #[serde(borrow)]
    pub(crate) payload: Option<&'a RawValue>,
    #[schema(value_type = Option<Vec<RawFile>>, max_items = 1000)]
    #[serde(borrow)]
    pub(crate) files: Option<RawFiles<'a>>,
    #[schema(value_type = Option<schema::Time>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) run_at: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) delay: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Time>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) expires_at: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) timeout: Option<Text<'a>>,
    /// The time between SIGTERM and SIGKILL when the job is cancelled, times out, or its node stops; 5 s by default, 1 h at most.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) grace: Option<Text<'a>>,
    #[schema(value_type = Option<RawRetry>)]
    #[serde(borrow)]
    pub(crate) retry: Option<Object<RawRetry<'a>>>,
    #[schema(value_type = Option<schema::OnDisconnect>)]
    #[serde(borrow)]
    pub(crate) on_disconnect: Option<Text<'a>>,
    #[schema(value_type = Option<String>, min_length = 1, max_length = 256)]
    #[serde(borrow)]
    pub(crate) idempotency_key: Option<Text<'a>>,
    #[schema(value_type = Option<RawUnique>)]
    #[serde(borrow)]
    pub(crate) unique: Option<Object<RawUnique<'a>>>,
    #[schema(value_type = Option<RawConcurrency>)]
    #[serde(borrow)]
    pub(crate) concurrency: Option<Object<RawConcurrency<'a>>>,
    /// Within a queue and a priority, the shares take turns. Use one for each tenant.
    #[schema(value_type = Option<String>, min_length = 1, max_length = 256)]
    #[serde(borrow)]
    pub(crate) share: Option<Text<'a>>,
    #[schema(value_type = Option<RawDebounce>)]
    #[serde(borrow)]
    pub(crate) debounce: Option<Object<RawDebounce<'a>>>,
    #[schema(value_type = Option<RawRequires>)]
    #[serde(borrow)]
    pub(crate) requires: Option<Object<RawRequires<'a>>>,
    #[schema(value_type = Option<schema::Placement>)]
    #[serde(borrow)]
    pub(crate) placement: Option<Text<'a>>,
    #[schema(value_type = Option<Vec<RawDependency>>, max_items = 1000)]
    #[serde(borrow)]
    pub(crate) depends_on: Option<Vec<Object<RawDependency<'a>>>>,
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100)]
    #[serde(rename = "ref", borrow)]
    pub(crate) reference: Option<Text<'a>>,
    #[schema(value_type = Option<RawArray>)]
    #[serde(borrow)]
    pub(crate) array: Option<Object<RawArray<'a>>>,
    #[schema(no_recursion, value_type = Option<Box<RawSpec>>)]
    #[serde(borrow)]
    pub(crate) on_complete: Option<&'a RawValue>,
    #[schema(value_type = Option<schema::Labels>)]
    pub(crate) labels: Option<Labels>,
    #[schema(value_type = Option<schema::Anything>)]
    #[serde(borrow)]
    pub(crate) metadata: Option<&'a RawValue>,
    #[schema(value_type = Option<RawNotify>)]
    #[serde(borrow)]
    pub(crate) notify: Option<Object<RawNotify<'a>>>,
    #[schema(value_type = Option<RawAlert>)]
    pub(crate) alert: Option<Object<RawAlert>>,
}

/// The files of a job. Reading stops when there are too many, because each takes more memory than text.
#[derive(Debug)]
pub(crate) struct RawFiles<'a>(pub(crate) Vec<Object<RawFile<'a>>>);

impl<'de: 'a, 'a> Deserialize<'de> for RawFiles<'a> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct Files;

        impl<'de> Visitor<'de> for Files {
            type Value = RawFiles<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an array of files")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
                let mut files = Vec::new();
                while let Some(file) = items.next_element()? {
                    if files.len() == FILES_MAX {
                        let detail = "has more than 1000 files; put them into an archive, and let the job unpack it";
                        return Err(A::Error::custom(detail));
                    }
                    files.push(file);
                }
                Ok(RawFiles(files))
            }
        }

        input.deserialize_seq(Files)
    }
}

/// A file that is placed in the private folder of an `exec` job, with its content as `content` or `base64`. A file that
/// is already stored can also be named by its `size` and `sha256`, as responses show them.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = FileSpec)]
pub(crate) struct RawFile<'a> {
    #[schema(required = true, value_type = String, min_length = 1, max_length = 1000)]
    #[serde(borrow)]
    pub(crate) path: Option<Text<'a>>,
    #[schema(value_type = Option<String>)]
    #[serde(borrow)]
    pub(crate) content: Option<Text<'a>>,
    #[schema(value_type = Option<String>, content_encoding = "base64")]
    #[serde(borrow)]
    pub(crate) base64: Option<Text<'a>>,
    #[schema(value_type = Option<String>, pattern = "^[0-7]{3,4}$", default = "0644")]
    #[serde(borrow)]
    pub(crate) mode: Option<Text<'a>>,
    #[schema(maximum = 16777216)]
    pub(crate) size: Option<u64>,
    #[schema(value_type = Option<String>, pattern = "^[0-9A-Fa-f]{64}$")]
    #[serde(borrow)]
    pub(crate) sha256: Option<Text<'a>>,
}

/// Whom to notify when the job ends.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = NotifySpec)]
pub(crate) struct RawNotify<'a> {
    #[schema(required = true, value_type = RawWebhook)]
    #[serde(borrow)]
    pub(crate) webhook: Option<Object<RawWebhook<'a>>>,
}

/// A webhook that is called when the job ends.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = WebhookSpec)]
pub(crate) struct RawWebhook<'a> {
    /// An http or https URL of up to 2,048 characters, or a named secret that has it.
    #[schema(required = true, value_type = schema::TextOrSecret)]
    #[serde(borrow)]
    pub(crate) url: Option<&'a RawValue>,
    /// 1 to 256 characters, or a named secret.
    #[schema(value_type = Option<schema::TextOrSecret>)]
    #[serde(borrow)]
    pub(crate) secret: Option<&'a RawValue>,
}

/// The number of jobs in a group, or an input for each of them.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = ArraySpec)]
pub(crate) struct RawArray<'a> {
    #[schema(minimum = 1, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) count: Option<i64>,
    #[schema(value_type = Option<Vec<Value>>, min_items = 1, max_items = 1000000)]
    #[serde(borrow)]
    pub(crate) inputs: Option<Vec<&'a RawValue>>,
    #[schema(minimum = 0, maximum = 1000000000, default = 0)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) first: Option<i64>,
    #[schema(minimum = 0, maximum = 1000000)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) max_failures: Option<i64>,
}

/// When to retry a failed or lost attempt.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RetrySpec)]
pub(crate) struct RawRetry<'a> {
    #[schema(minimum = 1, maximum = 10000, default = 1)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) max_attempts: Option<i64>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) initial_interval: Option<Text<'a>>,
    #[schema(minimum = 1, maximum = 1000, default = 2)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) backoff_coefficient: Option<f64>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) maximum_interval: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Jitter>)]
    #[serde(borrow)]
    pub(crate) jitter: Option<Text<'a>>,
    #[schema(value_type = Option<Vec<schema::FinalError>>, max_items = 64)]
    #[serde(borrow)]
    pub(crate) non_retryable: Option<Vec<Text<'a>>>,
    #[schema(value_type = Option<schema::OnLost>)]
    #[serde(borrow)]
    pub(crate) on_lost: Option<Text<'a>>,
    #[schema(minimum = 0, maximum = 10000, default = 3)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) max_lost: Option<i64>,
}

/// A job that must have ended first, by its `id` or by its `ref` in the same batch.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = DependencySpec)]
pub(crate) struct RawDependency<'a> {
    #[schema(value_type = Option<schema::Id>)]
    #[serde(borrow)]
    pub(crate) id: Option<Text<'a>>,
    #[schema(value_type = Option<String>, min_length = 1, max_length = 100)]
    #[serde(rename = "ref", borrow)]
    pub(crate) reference: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Condition>)]
    #[serde(borrow)]
    pub(crate) on: Option<Text<'a>>,
}

/// A key that only one unfinished job may have at a time.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = UniqueSpec)]
pub(crate) struct RawUnique<'a> {
    #[schema(required = true, value_type = String, min_length = 1, max_length = 256)]
    #[serde(borrow)]
    pub(crate) key: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(rename = "for", borrow, default, deserialize_with = "text")]
    pub(crate) window: Option<Text<'a>>,
    #[schema(value_type = Option<schema::OnConflict>)]
    #[serde(borrow)]
    pub(crate) on_conflict: Option<Text<'a>>,
}

/// The job waits for `delay`. Until it has begun, a new job with the same key, queue and share replaces it.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = DebounceSpec)]
pub(crate) struct RawDebounce<'a> {
    #[schema(required = true, value_type = String, min_length = 1, max_length = 256)]
    #[serde(borrow)]
    pub(crate) key: Option<Text<'a>>,
    #[schema(required = true, value_type = schema::Duration)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) delay: Option<Text<'a>>,
    /// So long after the first of the replaced jobs, the last one is queued in any case.
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) max_wait: Option<Text<'a>>,
}

/// How many jobs with the same key may run at once.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = ConcurrencySpec)]
pub(crate) struct RawConcurrency<'a> {
    #[schema(required = true, value_type = String, min_length = 1, max_length = 256)]
    #[serde(borrow)]
    pub(crate) key: Option<Text<'a>>,
    #[schema(minimum = 1, maximum = 1000000, default = 1)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) limit: Option<i64>,
}

/// The resources and labels that a node must have.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = RequiresSpec)]
pub(crate) struct RawRequires<'a> {
    #[schema(minimum = 1, maximum = 65535, default = 1)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) slots: Option<i64>,
    #[schema(minimum = 0.001, maximum = 65536.0)]
    #[serde(default, deserialize_with = "number")]
    pub(crate) cpu: Option<f64>,
    #[schema(value_type = Option<schema::Size>)]
    #[serde(borrow)]
    pub(crate) memory: Option<Text<'a>>,
    #[schema(value_type = Option<schema::Labels>)]
    pub(crate) labels: Option<Labels>,
    #[schema(value_type = Option<schema::Resources>)]
    pub(crate) resources: Option<std::collections::BTreeMap<String, i64>>,
    /// Of an external job: only a worker that offers this task gets it.
    #[schema(min_length = 1, max_length = 200)]
    pub(crate) task: Option<String>,
}
