//! The query parameters that select runs.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::query::Query;
use relais_core::ledger::RunEntry;
use relais_protocol::state::StateName;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;

/// Selects runs. Empty fields match every run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RunFilter {
    pub(crate) workflow: Option<String>,
    pub(crate) states: Vec<StateName>,
    since: Option<UnixMs>,
    until: Option<UnixMs>,
    params: Vec<(String, String)>,
}

impl RunFilter {
    pub(crate) fn of(query: &Query) -> Result<Self, Problem> {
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

        Ok(Self {
            workflow: query.one("workflow")?.map(str::to_owned),
            states: query.all("state").flat_map(|states| states.split(',')).map(state).collect::<Result<_, _>>()?,
            since: query.time("since")?,
            until: query.time("until")?,
            params: query.all("param").map(param).collect::<Result<_, _>>()?,
        })
    }

    /// Checks all but the parameters, which are not in memory.
    pub(crate) fn passes(&self, run: &RunEntry) -> bool {
        self.workflow.as_ref().is_none_or(|name| *name == run.workflow)
            && (self.states.is_empty() || self.states.contains(&run.state))
            && self.since.is_none_or(|since| run.time >= since)
            && self.until.is_none_or(|until| run.time < until)
    }

    pub(crate) fn has_params(&self, of_run: &Json) -> bool {
        self.params.iter().all(|(name, wanted)| of_run.member(name).is_some_and(|value| is_written_as(&value, wanted)))
    }
}

fn is_written_as(value: &Json, text: &str) -> bool {
    match value.as_str() {
        Some(string) => string == text,
        None => Json::parse(text).is_ok_and(|other| other == *value),
    }
}
