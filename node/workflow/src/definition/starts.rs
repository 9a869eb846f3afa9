//! What starts a workflow without a person: the field `on`.

use crate::expression::{Fuel, Scope};
use crate::template::Template;
use relais_core::timetable::Timetable;
use relais_protocol::document::SecretRef;
use relais_protocol::fields::{Fields, field};
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// A webhook that starts a workflow.
#[derive(Debug)]
pub struct Hook {
    /// The name of the secret that signs its requests.
    pub secret: String,
    params: Json,
}

impl Hook {
    /// Reads the field `on.webhook`.
    pub(super) fn read(fields: &Json) -> Option<Self> {
        let secret = SecretRef::parse(fields.get("secret").text())?.secret;
        Some(Self { secret, params: fields.given("params").unwrap_or_else(|| Json::map::<&str>([])) })
    }

    /// Returns the map of parameters for the body of a request.
    ///
    /// # Errors
    /// Says which expression fails.
    pub fn params(&self, body: Json) -> Result<Json, String> {
        let scope = Scope { names: &[("body", body)], steps: &BTreeMap::new(), item: None, fuel: &Fuel::default() };
        Template::of_json(self.params.clone())?.render(Some(scope))
    }
}

/// The field `on.schedule`, as far as a run needs it. The ledger fires the schedule.
#[derive(Debug)]
pub(crate) struct Times(Json);

impl Times {
    pub(crate) fn read(given: Json) -> Self {
        Self(if given.is_string() { Json::map([("cron", given)]) } else { given })
    }

    pub(crate) fn fields(&self) -> &Json {
        &self.0
    }

    pub(crate) fn time_zone(&self) -> String {
        self.0.get("time_zone").as_str().unwrap_or("UTC".into()).into_owned()
    }

    /// Returns the scheduled time before this one, if there is one.
    pub(crate) fn last_before(&self, time: UnixMs) -> Option<UnixMs> {
        // A plain number is in seconds.
        let every = self.0.given("every").map(|every| every.as_str().unwrap_or(every.text().into()).into_owned());
        let every = every.and_then(|text| parse_duration_ms(&text).ok()).map(field::Every);

        let mut dates: Vec<String> =
            self.0.get("skip_dates").items().filter_map(|date| Some(date.as_str()?.into())).collect();
        dates.sort_unstable();
        let fields = Fields::of(field::SkipDates(dates)).with_optional(every);

        let cron = self.0.get("cron");
        Timetable::new(&cron.as_str().unwrap_or_default(), &self.time_zone(), &fields).ok()?.last_before(time)
    }
}
