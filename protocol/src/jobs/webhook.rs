//! Webhooks that are called when a job ends, and the state of their delivery.

use crate::fields::{Fields, of};
use crate::ids::JobId;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most characters in the URL of a webhook.
pub const URL_CHARS_MAX: usize = 2_048;
/// The most characters in its secret.
pub const SECRET_CHARS_MAX: usize = 256;

/// A webhook that is called when a job ends.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// The URL: `http` or `https`. It is empty if [`Fields::url_secret`] has it.
    pub url: String,
    /// The key that signs the request, in clear. A stored webhook has [`Fields::sealed`] or [`Fields::secret_name`] instead.
    pub secret: Option<String>,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Webhook>,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = self.is_signed().then_some("secret");
        f.debug_struct("Webhook")
            .field("url", &crate::access::url_password::without_passwords(&self.url))
            .field("secret", &secret)
            .finish()
    }
}

/// The delivery of a job's webhook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WebhookDelivery {
    /// Numbers the job's endings, so that each has its own webhook id. It equals `Job::rerun` unless a failure was overruled.
    #[serde(rename = "life")]
    pub rerun: u16,
    /// The state of the delivery.
    pub state: DeliveryState,
    /// When it entered that state.
    pub at: UnixMs,
}

/// The state of a delivery. Its order is that of progress: a merge keeps the greater value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeliveryState {
    /// Not delivered yet.
    Pending,
    /// All tries failed.
    GivenUp {
        /// The error of the last try.
        reason: String,
    },
    /// The receiver accepted the request.
    Delivered {
        /// The HTTP status code.
        status: u16,
    },
}

/// The result of delivering a webhook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryResult {
    /// The job that ended.
    pub job: JobId,
    /// The [number](WebhookDelivery::rerun) of the delivery.
    #[serde(rename = "life")]
    pub rerun: u16,
    /// The new state of the delivery.
    pub state: DeliveryState,
}

/// The tries to deliver a pending webhook. Only the dispatcher knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryProgress {
    /// The number of tries that have failed since the node became the dispatcher.
    pub tries: u32,
    /// The error of the last one.
    pub error: Option<String>,
    /// When the next one follows. `None` while one is under way.
    pub next_try_at: Option<UnixMs>,
}
