//! The parts of a definition that name other workflows, and the steps that wait without a worker.

use crate::expression::dates;
use relais_formats::written::syntax::{duration, text, unchecked};
use relais_formats::{Input, Record, Templated, record};
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_spec::description::types::{either, json_object, plain};
use relais_spec::json::Json;

/// A step that needs no worker. A `wait` for a file is none of these, because a worker looks for the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// It starts a child of the workflow with this name.
    Child(String),
    /// It waits for a run of the workflow with this name.
    Run(String),
    /// It waits for a duration, or until a time.
    Time,
}

record! {
    /// The field `wait`, for a time or for another workflow. The job of such a step has the same fields, except for `timeout`.
    pub(crate) struct WaitStepFields {
        /// How long to wait.
        duration: Templated<Json> = unchecked(plain("string")),
        /// The time to wait until.
        until: Templated<Json> = unchecked(plain("string")),
        /// The workflow that must succeed before the step continues.
        workflow: Templated<String> = text(),
        /// The scheduled time or date of the run to wait for; `run.time` by default.
        time: Templated<Json> = unchecked(plain("string")),
        /// An offset to apply to `time`, such as `-1d`.
        shift: Templated<Json> = unchecked(plain("string")),
        /// The parameters that the awaited run must have, or `any`.
        params: Templated<Json> = unchecked(either(vec![json_object(), plain("string")])),
        /// How long to wait before the step fails; 24h by default.
        timeout: Templated<u64> = duration(),
    }
}

record! {
    /// The field `workflow`. The job of such a step has the same fields, except for `timeout`.
    pub(crate) struct ChildFields {
        /// The name of the workflow.
        name: Templated<String> = text().required(),
        /// The sub-workflow's parameter values.
        params: Templated<Json> = unchecked(either(vec![json_object(), plain("string")])),
        /// The time limit for the sub-workflow's run.
        timeout: Templated<u64> = duration(),
    }
}

impl WaitStepFields {
    /// Also reads the short form, as in `wait: 5m`.
    pub(super) fn read(work: &Json) -> Self {
        Self::of(long_form(work, &Self::default().duration))
    }
}

impl ChildFields {
    /// Also reads the short form `workflow: NAME`.
    pub(super) fn read(work: &Json) -> Self {
        Self::of(long_form(work, &Self::default().name))
    }
}

fn long_form(work: &Json, short_for: &Input) -> Json {
    if work.is_map() { work.clone() } else { Json::map([(short_for.name(), work.clone())]) }
}

/// Returns the payload of a wait's job. A longer timeout does not make it other work.
pub(super) fn payload(fields: &Input, timeout: &Input) -> Json {
    Json::map(fields.json().members().filter(|(field, _)| field != timeout.name()))
}

/// Reads a duration. A plain number is in seconds.
pub(crate) fn duration_ms(value: &Json) -> Result<u64, String> {
    parse_duration_ms(&value.as_str().unwrap_or(value.text().into())).map_err(|why| why.to_string())
}

/// The start of 2030. Any time would do to try a shift or a schedule, as long as it is far from 1970.
pub(crate) const SAMPLE_TIME: UnixMs = UnixMs(1_893_456_000_000);

/// A workflow in `on.after`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followed {
    pub(crate) name: String,
    /// Leads from the time of the follower to that of this workflow.
    pub(crate) shift: Option<String>,
    /// Chooses the runs that count.
    pub(crate) params: Json,
}

impl Followed {
    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    fn read(given: &Json) -> Option<Self> {
        let name = Self::name_in(given).as_str()?.into_owned();
        Some(Self { name, shift: given.get("shift").as_str().map(String::from), params: given.get("params") })
    }

    pub(crate) fn name_in(given: &Json) -> Json {
        if given.is_map() { given.get("workflow") } else { given.clone() }
    }

    /// `shift: 0d` moves nothing. It only says that the same date is meant.
    pub(crate) fn is_shifted(&self) -> bool {
        self.own_time(SAMPLE_TIME, "UTC") != Some(SAMPLE_TIME)
    }

    /// Returns the time of this workflow that belongs to a time of the follower, unless that is out of range.
    pub(crate) fn own_time(&self, of_follower: UnixMs, zone: &str) -> Option<UnixMs> {
        self.shift.as_ref().map_or(Some(of_follower), |by| dates::shift(of_follower, by, zone).ok())
    }

    /// The reverse of [`Followed::own_time`].
    pub(crate) fn follower_time(&self, own: UnixMs, zone: &str) -> Option<UnixMs> {
        let Some(by) = self.shift.as_deref().map(str::trim) else { return Some(own) };
        let back = by.strip_prefix('-').map_or_else(|| format!("-{}", by.trim_start_matches('+')), str::to_owned);
        dates::shift(own, &back, zone).ok()
    }
}

/// The field `on.after`.
#[derive(Debug, Default)]
pub(crate) struct After {
    pub(crate) workflows: Vec<Followed>,
    pub(crate) params: Json,
}

impl After {
    /// Also reads the short forms `after: NAME` and `after: [NAME]`.
    pub(crate) fn read(given: &Json) -> Self {
        let names = Self::names_in(given);
        let workflows = names.items().filter_map(|item| Followed::read(&item)).collect();
        Self { workflows, params: given.get("params") }
    }

    pub(crate) fn names_in(given: &Json) -> Json {
        let names = if given.is_map() { given.get("workflows") } else { given.clone() };
        if names.is_string() { Json::list([names]) } else { names }
    }
}
