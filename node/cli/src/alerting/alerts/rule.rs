//! The options with which other commands say who hears of trouble.

use crate::shared::definitions;
use relais_protocol::time::{duration_text, parse_duration_ms};
use serde_json::{Map, Value, json};

/// Who hears of trouble.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub(crate) struct AlertOptions {
    /// The channels to notify when a job fails, is late or recovers. Use `none` to notify nobody [default: the queue's
    /// or the cluster's channels]
    #[arg(long, value_name = "CHANNEL", value_delimiter = ',', value_parser = definitions::name)]
    alert: Vec<String>,
    /// Raise an alert if the job still hasn't succeeded this long after it was due
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| parse_duration_ms(text).map(duration_text))]
    late: Option<String>,
}

impl AlertOptions {
    /// Sets the field `alert` of a job or a schedule, if an option is given.
    pub(crate) fn add_to(&self, spec: &mut Value) {
        let channels: Vec<&String> = self.alert.iter().filter(|name| *name != "none").collect();
        let to = (!self.alert.is_empty()).then(|| ("to".to_owned(), json!(channels)));
        let rule: Map<String, Value> =
            to.into_iter().chain(self.late.iter().map(|late| ("late".to_owned(), json!(late)))).collect();
        if !rule.is_empty() {
            spec["alert"] = rule.into();
        }
    }
}
