//! The query parameters that select runs.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use relais_core::ledger::{Ledger, RunEntry};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// Selects runs. Empty fields match every run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunFilter {
    pub(crate) workflow: Option<String>,
    pub(crate) states: Vec<StateName>,
    since: Option<Bound>,
    until: Option<Bound>,
    params: Vec<(String, String)>,
    parent: Option<JobId>,
    parent_step: Option<String>,
}

/// The value of `since` or `until`. A date begins in the time zone of each workflow, as it does for a backfill.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Bound {
    time: UnixMs,
    by_workflow: BTreeMap<String, UnixMs>,
}

impl Bound {
    fn of(query: &Query, name: &str, ledger: &Ledger) -> Result<Option<Self>, Problem> {
        let date = query.one(name)?.filter(|text| !text.contains(':'));
        let start_in = |zone: &str| UnixMs::bounds_of_date(date?, zone).map(|(start, _)| start);
        let Some(time) = start_in("UTC") else {
            return Ok(query.time(name)?.map(|time| Self { time, by_workflow: BTreeMap::new() }));
        };

        let workflows = ledger
            .schedules()
            .map(|(row, _)| &row.schedule)
            .filter(|schedule| schedule.definition().version().is_some());
        let starts = workflows.filter_map(|workflow| Some((workflow.name.to_string(), start_in(&workflow.time_zone)?)));
        Ok(Some(Self { time, by_workflow: starts.collect() }))
    }

    fn time_for(&self, run: &RunEntry) -> UnixMs {
        self.by_workflow.get(&run.workflow).copied().unwrap_or(self.time)
    }
}

impl RunFilter {
    pub(crate) fn of(query: &Query, ledger: &Ledger) -> Result<Self, Problem> {
        let wrong = |detail: String| Problem::new(ProblemKind::InvalidRequest, detail);
        let state = |text: &str| {
            StateName::parse(text).ok_or_else(|| {
                wrong("`state` must be blocked, scheduled, running, succeeded, failed, cancelled or expired".to_owned())
            })
        };
        let param = |text: &str| match text.split_once('=') {
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => Err(wrong(format!("`param` is `{text}`, but must be NAME=VALUE"))),
        };

        let parent = query.one("parent")?.map(str::parse).transpose();

        Ok(Self {
            parent: parent.map_err(|_| wrong("`parent` must be a full run id".to_owned()))?,
            parent_step: query.one("parent_step")?.map(str::to_owned),
            workflow: query.one("workflow")?.map(|name| ledger.current_name(name).to_owned()),
            states: query.all("state").flat_map(|states| states.split(',')).map(state).collect::<Result<_, _>>()?,
            since: Bound::of(query, "since", ledger)?,
            until: Bound::of(query, "until", ledger)?,
            params: query.all("param").map(param).collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn is_reversed(&self) -> bool {
        self.since.as_ref().zip(self.until.as_ref()).is_some_and(|(since, until)| since.time >= until.time)
    }

    pub(crate) fn param_names(&self) -> impl Iterator<Item = &str> {
        self.params.iter().map(|(name, _)| name.as_str())
    }

    /// Checks all but the parameters, which are not in memory.
    pub(crate) fn passes(&self, run: &RunEntry) -> bool {
        self.workflow.as_ref().is_none_or(|name| *name == run.workflow)
            && self.parent.is_none_or(|id| run.parent.as_ref().is_some_and(|parent| parent.run == id))
            && self
                .parent_step
                .as_ref()
                .is_none_or(|name| run.parent.as_ref().is_some_and(|parent| parent.step == *name))
            && (self.states.is_empty() || self.states.contains(&run.state))
            && self.since.as_ref().is_none_or(|since| run.time >= since.time_for(run))
            && self.until.as_ref().is_none_or(|until| run.time < until.time_for(run))
    }

    pub(crate) fn has_params(&self, of_run: &Json) -> bool {
        self.params.iter().all(|(name, wanted)| of_run.member(name).is_some_and(|value| is_written_as(&value, wanted)))
    }
}

fn is_written_as(value: &Json, text: &str) -> bool {
    match value.as_str() {
        Some(string) => string == text,
        None if value.text().contains('.') => {
            value.text().parse::<f64>().is_ok_and(|number| text.parse() == Ok(number))
        }
        None => Json::parse(text).is_ok_and(|other| other == *value),
    }
}
