//! The field `alert` of a schedule, a job or a queue, in requests and in responses.

#![warn(missing_docs)]

use crate::fields::{FieldErrors, push};
use crate::number::text;
use crate::schema::Duration;
use crate::{described, description};
use relais_protocol::access::document::check_name;
use relais_protocol::alerts::alert_rule::{AlertRule, CHANNELS_MAX};
use relais_protocol::fields::{FieldOf, Fields, Holder, field};
use relais_protocol::time::parse_duration_ms;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Who hears of trouble, and when work is late. What it leaves out comes from the queue, or else from the cluster.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object like {\"to\": [\"ops\"], \"late\": \"2h\"}")]
pub struct RawAlert {
    to: Option<Vec<String>>,
    #[serde(default, deserialize_with = "text")]
    late: Option<String>,
}

described!(RawAlert, description::job::alert().value);

impl RawAlert {
    /// Returns the field to store, unless the rule is empty. The pointers of errors begin with `/alert`.
    pub fn check(self, errors: &mut FieldErrors) -> Option<field::Alert> {
        let Self { mut to, late } = self;
        if to.as_ref().is_some_and(|to| to.len() > CHANNELS_MAX) {
            push(errors, "/alert/to", &format!("has more than {CHANNELS_MAX} channels"));
            return None;
        }
        for (index, name) in to.iter().flatten().enumerate() {
            if let Err(why) = check_name(name) {
                push(errors, &format!("/alert/to/{index}"), &format!("is not a valid channel name: {why}"));
            }
        }
        if let Some(to) = &mut to {
            to.sort_unstable();
            to.dedup();
        }
        let late_ms =
            late.and_then(|late| parse_duration_ms(&late).map_err(|why| push(errors, "/alert/late", &why)).ok());
        if late_ms.is_some_and(|ms| ms < 1_000) {
            push(errors, "/alert/late", "must be at least 1s");
        }
        (to.is_some() || late_ms.is_some()).then_some(field::Alert(AlertRule { to, late_ms }))
    }
}

/// Which channels receive alerts, and when a job or run is considered late. A `null` field is inherited from the queue, then from
/// the cluster.
#[derive(Serialize, ToSchema)]
#[schema(as = AlertRule)]
pub struct AlertRuleView {
    to: Option<Vec<String>>,
    late: Option<Duration>,
}

impl AlertRuleView {
    /// Returns the rule among these fields, if there is one.
    #[must_use]
    pub fn of<H: Holder>(fields: &Fields<H>) -> Option<Self>
    where
        field::Alert: FieldOf<H>,
    {
        fields.alert().map(|rule| Self { to: rule.to.clone(), late: rule.late_ms.map(Duration) })
    }
}
