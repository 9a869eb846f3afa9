//! Pauses one share of a queue for a while, such as a customer whose API has answered with 429.

use crate::commit::check_feature;
use crate::http::problem::Problem;
use crate::resources::durations::delay_ms;
use crate::{Api, schema};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::record::Record;
use relais_spec::job::check_key;
use serde::Deserialize;
use utoipa::ToSchema;

/// Selects what to pause or resume.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = QueuePause)]
pub(crate) struct PauseBody {
    /// Only the jobs with this `share`, instead of the whole queue.
    #[schema(min_length = 1, max_length = 256)]
    share: Option<String>,
    /// How long to pause the share. A longer pause that is already in effect isn't shortened.
    #[serde(rename = "for")]
    #[schema(value_type = Option<schema::Duration>)]
    time: Option<String>,
}

impl PauseBody {
    /// Returns `None` if the request is about the whole queue.
    pub(super) fn for_share(self, api: &Api, queue: &QueueName, pauses: bool) -> Result<Option<Record>, Problem> {
        match (self.share.is_some() && pauses, &self.time) {
            (true, None) => {
                return Err(Problem::invalid_field(
                    "/for",
                    "is missing; specify how long to pause the share, such as 5m",
                ));
            }
            (false, Some(_)) => {
                return Err(Problem::invalid_field("/for", "is only valid when you pause a `share`; remove it"));
            }
            _ => {}
        }
        let Some(share) = self.share else { return Ok(None) };

        check_key(&share).map_err(|why| Problem::invalid_field("/share", why))?;
        check_feature(api, Some(Feature::IsolatedTasks), "/share")?;
        let for_ms = self.time.map(|text| delay_ms(&text, "/for")).transpose()?;
        Ok(Some(Record::SharePaused(queue.clone(), share, for_ms)))
    }
}
