//! The JSON form of a job spec: names and types of its fields, without further checks. Strings borrow from the text
//! where possible. [`crate::description::job`] says what the fields mean.

use crate::alert::RawAlert;
use crate::json::Object;
use crate::number::{number, text};
use crate::{described, description};
use relais_protocol::jobs::file::FILES_MAX;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::Labels;
use relais_protocol::json_text::Text;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::fmt;

/// A job to submit. `null` is the same as an omitted field.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct RawSpec<'a> {
    #[serde(borrow)]
    pub(crate) kind: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) name: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) queue: Option<Text<'a>>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) priority: Option<i64>,
    #[serde(borrow)]
    pub(crate) payload: Option<&'a RawValue>,
    #[serde(borrow)]
    pub(crate) files: Option<RawFiles<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) run_at: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) delay: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) expires_at: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) timeout: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) grace: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) retry: Option<Object<RawRetry<'a>>>,
    #[serde(borrow)]
    pub(crate) on_disconnect: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) idempotency_key: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) unique: Option<Object<RawUnique<'a>>>,
    #[serde(borrow)]
    pub(crate) concurrency: Option<Object<RawConcurrency<'a>>>,
    #[serde(borrow)]
    pub(crate) share: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) debounce: Option<Object<RawDebounce<'a>>>,
    #[serde(borrow)]
    pub(crate) requires: Option<Object<RawRequires<'a>>>,
    #[serde(borrow)]
    pub(crate) placement: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) depends_on: Option<Vec<Object<RawDependency<'a>>>>,
    #[serde(rename = "ref", borrow)]
    pub(crate) reference: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) array: Option<Object<RawArray<'a>>>,
    #[serde(borrow)]
    pub(crate) on_complete: Option<&'a RawValue>,
    pub(crate) only_on_failure: Option<bool>,
    #[serde(borrow)]
    pub(crate) namespace: Option<Text<'a>>,
    pub(crate) drop_payload: Option<bool>,
    pub(crate) secrets: Option<Labels>,
    pub(crate) labels: Option<Labels>,
    #[serde(borrow)]
    pub(crate) metadata: Option<&'a RawValue>,
    #[serde(borrow)]
    pub(crate) notify: Option<Object<RawNotify<'a>>>,
    pub(crate) alert: Option<Object<RawAlert>>,
}

described!(RawSpec<'_>, description::job::of_kind(JobKind::Custom));

impl RawSpec<'_> {
    /// Returns its kind, as far as the name tells it.
    pub(crate) fn kind(&self) -> Option<JobKind> {
        self.kind.as_deref().map(JobKind::named)
    }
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
                        let detail = "has more than 1000 files; put them in an archive and have the job unpack it";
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

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawFile<'a> {
    #[serde(borrow)]
    pub(crate) path: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) content: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) base64: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) mode: Option<Text<'a>>,
    pub(crate) size: Option<u64>,
    #[serde(borrow)]
    pub(crate) sha256: Option<Text<'a>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawNotify<'a> {
    #[serde(borrow)]
    pub(crate) webhook: Option<Object<RawWebhook<'a>>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawWebhook<'a> {
    #[serde(borrow)]
    pub(crate) url: Option<&'a RawValue>,
    #[serde(borrow)]
    pub(crate) secret: Option<&'a RawValue>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawArray<'a> {
    #[serde(default, deserialize_with = "number")]
    pub(crate) count: Option<i64>,
    #[serde(borrow)]
    pub(crate) inputs: Option<Vec<&'a RawValue>>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) first: Option<i64>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) max_failures: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawRetry<'a> {
    #[serde(default, deserialize_with = "number")]
    pub(crate) max_attempts: Option<i64>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) initial_interval: Option<Text<'a>>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) backoff_coefficient: Option<f64>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) maximum_interval: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) jitter: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) non_retryable: Option<Vec<Text<'a>>>,
    #[serde(borrow)]
    pub(crate) on_lost: Option<Text<'a>>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) max_lost: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawDependency<'a> {
    #[serde(borrow)]
    pub(crate) id: Option<Text<'a>>,
    #[serde(rename = "ref", borrow)]
    pub(crate) reference: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) on: Option<Text<'a>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawUnique<'a> {
    #[serde(borrow)]
    pub(crate) key: Option<Text<'a>>,
    #[serde(rename = "for", borrow, default, deserialize_with = "text")]
    pub(crate) window: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) on_conflict: Option<Text<'a>>,
    #[serde(borrow)]
    pub(crate) scope: Option<Text<'a>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawDebounce<'a> {
    #[serde(borrow)]
    pub(crate) key: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) delay: Option<Text<'a>>,
    #[serde(borrow, default, deserialize_with = "text")]
    pub(crate) max_wait: Option<Text<'a>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawConcurrency<'a> {
    #[serde(borrow)]
    pub(crate) key: Option<Text<'a>>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) limit: Option<i64>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RawRequires<'a> {
    #[serde(default, deserialize_with = "number")]
    pub(crate) slots: Option<i64>,
    #[serde(default, deserialize_with = "number")]
    pub(crate) cpu: Option<f64>,
    #[serde(borrow)]
    pub(crate) memory: Option<Text<'a>>,
    pub(crate) labels: Option<Labels>,
    pub(crate) resources: Option<std::collections::BTreeMap<String, i64>>,
    pub(crate) task: Option<String>,
}
