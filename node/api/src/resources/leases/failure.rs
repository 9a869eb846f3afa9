//! The text of a failure that a worker reports. It is cleaned and shortened, but never refused: the lease would expire, and
//! the job would run again even if its failure was final.

use super::input;
use crate::Api;
use crate::http::problem::Problem;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::reason::{Reason, why};
use serde::Deserialize;
use utoipa::ToSchema;

const TYPE_CHARS_MAX: usize = 64;
const MESSAGE_CHARS_MAX: usize = 4_096;
/// So much of a text goes to the dispatcher to be masked. This cut lies far from the parts that are kept.
const MASKED_CHARS_MAX: usize = 160 << 10;
const GAP: &str = "\n[...]\n";
const NO_MESSAGE: &str = "the worker reported a failure without a message";

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = FailureError)]
pub(super) struct RawError {
    /// The error type, such as an exception class. `Billing::Declined` is stored as `Billing.Declined`.
    #[serde(rename = "type")]
    kind: Option<String>,
    /// The error message. If it is longer than 4,096 characters, only the beginning and end are kept.
    message: Option<String>,
}

impl RawError {
    /// Returns the message of the job's error. Secrets are masked first, since the mask would miss a changed one.
    pub(super) async fn into_message(self, api: &Api, job: JobId, fence: Fence) -> Result<Reason, Problem> {
        let bounded = |text: String| shortened(text, MASKED_CHARS_MAX);
        let kind = input::masked(api, job, fence, self.kind.map(bounded)).await?;
        let message = input::masked(api, job, fence, self.message.map(bounded)).await?;

        let message = shortened(message.unwrap_or_else(|| NO_MESSAGE.to_owned()), MESSAGE_CHARS_MAX);
        Ok(why::worker_failed(kind.as_deref().and_then(plain_type), message))
    }
}

/// Returns a type that `non_retryable` can name. Of a long one it keeps the end, where the name of the class is.
fn plain_type(written: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    let words: Vec<&str> = written.split(|c: char| !is_plain(c)).filter(|word| !word.is_empty()).collect();
    let plain = words.join(".");

    let start = plain.len().saturating_sub(TYPE_CHARS_MAX);
    (!plain.is_empty()).then(|| plain[start..].to_owned())
}

/// Cuts out the middle, because some languages name the cause at the top of a stack trace, and others at the bottom.
fn shortened(text: String, chars_max: usize) -> String {
    let count = text.chars().count();
    if count <= chars_max {
        return text;
    }

    let half = (chars_max - GAP.len()) / 2;
    text.chars().take(half).chain(GAP.chars()).chain(text.chars().skip(count - half)).collect()
}
