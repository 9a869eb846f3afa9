//! What starts a workflow without a person: the field `on`.

use crate::expression::template::Template;
use crate::expression::{Fuel, Scope, Type};
use relais_core::timetable::Timetable;
use relais_protocol::access::document::SecretRef;
use relais_protocol::fields::{Fields, field};
use relais_protocol::schedules::date_move::DateMove;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// A webhook that starts a workflow.
#[derive(Debug)]
pub struct Hook {
    /// The name of the secret that signs its requests.
    pub secret: String,
    condition: Json,
    params: Json,
    vars: Json,
    time_zone: String,
}

impl Hook {
    /// The headers that its expressions don't get, because everybody who may read a run sees its parameters.
    pub const PRIVATE_HEADERS: [&str; 5] =
        ["authorization", "proxy-authorization", "cookie", "webhook-signature", "x-hub-signature-256"];

    /// Reads the field `on.webhook`.
    pub(super) fn read(on: &Json, vars: &Json) -> Option<Self> {
        let fields = on.get("webhook");
        let secret = SecretRef::parse(fields.get("secret").text())?.secret;
        let condition = fields.given("if").unwrap_or_else(|| true.into());
        let params = fields.given("params").unwrap_or_else(|| Json::map::<&str>([]));
        let time_zone = Times::read(on.get("schedule")).time_zone();
        Some(Self { secret, condition, params, vars: vars.clone(), time_zone })
    }

    /// Returns whether a request passes its `if`. The names in the map `headers` are in lower case.
    ///
    /// # Errors
    /// Says why the expression fails.
    pub fn takes(&self, body: &Json, headers: &Json) -> Result<bool, String> {
        let value = render(self, &self.condition, body, headers)?;
        Type::of(&value).require(Type::Boolean)?;
        Ok(value.as_bool() == Some(true))
    }

    /// Returns the map of parameters for a request.
    ///
    /// # Errors
    /// Says which expression fails.
    pub fn params(&self, body: &Json, headers: &Json) -> Result<Json, String> {
        render(self, &self.params, body, headers)
    }
}

fn render(hook: &Hook, value: &Json, body: &Json, headers: &Json) -> Result<Json, String> {
    let template = Template::of_json(value.clone())?;

    // The case of a header's name means nothing, so each header is also there as the expressions spell it.
    let mut spelt = BTreeMap::new();
    for expression in template.expressions() {
        expression.walk(&mut |inner| {
            if let Some(name) = inner.as_string()
                && let Some(header) = headers.member(&name.to_ascii_lowercase())
            {
                spelt.insert(name, header);
            }
        });
    }
    spelt.extend(headers.members().map(|(name, header)| (name.into_owned(), header)));

    let run = Json::map([("time_zone", hook.time_zone.as_str().into())]);
    let names = [("body", body.clone()), ("headers", Json::map(spelt)), ("vars", hook.vars.clone()), ("run", run)];
    template.render(Some(Scope { names: &names, steps: &BTreeMap::new(), item: None, fuel: &Fuel::default() }))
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

    /// Returns whether it has `overlap`, and no times.
    pub(crate) fn has_only_overlap(&self) -> bool {
        self.0.given("overlap").is_some() && self.0.members().count() == 1
    }

    pub(crate) fn time_zone(&self) -> String {
        self.0.get("time_zone").as_str().unwrap_or("UTC".into()).into_owned()
    }

    /// Returns the scheduled time before this one, if there is one.
    pub(crate) fn last_before(&self, time: UnixMs) -> Option<UnixMs> {
        self.timetable()?.last_before(time)
    }

    /// Returns `None` if it has no times.
    pub(crate) fn timetable(&self) -> Option<Timetable> {
        // A plain number is in seconds.
        let every = self.0.given("every").map(|every| every.as_str().unwrap_or(every.text().into()).into_owned());
        let every = every.and_then(|text| parse_duration_ms(&text).ok()).map(field::Every);

        let mut dates: Vec<String> =
            self.0.get("skip_dates").items().filter_map(|date| Some(date.as_str()?.into())).collect();
        dates.sort_unstable();
        let written = self.0.get("move_skipped");
        let direction = DateMove::ALL.into_iter().find(|one| written.as_str().as_deref() == Some(one.as_str()));
        let fields =
            Fields::of(field::SkipDates(dates)).with_optional(every).with_optional(direction.map(field::MoveSkipped));

        let cron = self.0.get("cron");
        Timetable::new(&cron.as_str().unwrap_or_default(), &self.time_zone(), &fields).ok()
    }
}
