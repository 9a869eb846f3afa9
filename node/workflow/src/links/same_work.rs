//! Two runs do the same work if they have the same workflow, [period](crate::links::periods) and parameters. This module compares the
//! parameters, for backfills, alerts, followers and waits.

use crate::definition::Workflow;
use crate::definition::links::Followed;
use crate::definition::params;
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::schedules::schedule::{Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_128;

/// Returns the parameters that a run would have in this version of its workflow, if they fit it.
#[must_use]
pub fn params_of(ledger: &Ledger, workflow: &Workflow, run: JobId) -> Option<Json> {
    params::carried_over(&workflow.params, &Json::parse(&ledger.params_of_run(run)?).ok()?).ok()
}

/// Checks the field `params` with which a follower or a wait chooses runs.
pub(crate) fn check_choice(chosen: &Json) -> Result<(), String> {
    if chosen.is_null() || chosen.is_map() || chosen.as_str().as_deref() == Some("any") {
        return Ok(());
    }
    Err(format!("`params` is {chosen:.80}, but must be a map or `any`"))
}

pub(crate) fn has_times(schedule: &Schedule) -> bool {
    !schedule.cron.is_empty() || schedule.fields.every().is_some()
}

/// Returns whether a webhook or a new file has started a run.
pub(crate) fn is_delivery(run: &Job) -> bool {
    matches!(run.schedule().and_then(|name| run.submitted_by.strip_suffix(name)), Some("hook/" | "files/"))
}

/// Returns the id of a follower's run for `time`. Stored runs have these ids, so the recipe must not change.
pub(crate) fn id_of_follower_run(follower: &ScheduleName, time: UnixMs, unix_ms: u64) -> JobId {
    JobId::v7(unix_ms, xxh3_128(format!("{follower} after {}", time.0).as_bytes()))
}

/// The stored workflows with their definitions.
#[derive(Clone, Copy)]
pub(crate) struct Catalog<'a> {
    pub(crate) ledger: &'a Ledger,
    pub(crate) versions: &'a Versions,
}

impl Catalog<'_> {
    /// Returns `None` if the definition can't be read. Each run of such a workflow fails, and so tells of it.
    pub(crate) fn definition(self, workflow: &Schedule) -> Option<Arc<Workflow>> {
        self.versions.of(&|| self.ledger, &workflow.job).ok()
    }

    /// Returns the workflows in the `on.after` of this one.
    pub(crate) fn followed_by(self, follower: &Schedule) -> Vec<Followed> {
        let Some(links) = follower.job.fields.links().filter(|links| !links.follows.is_empty()) else {
            return Vec::new();
        };
        match self.definition(follower) {
            Some(definition) => definition.after.workflows.clone(),
            None => links.follows.iter().map(|name| Followed::named(name)).collect(),
        }
    }
}

/// Returns the parameters that `on.schedule` and `on.after` give to their runs.
fn usual_params(workflow: &Schedule, definition: &Workflow) -> Vec<Json> {
    let mut usual = Vec::new();
    if has_times(workflow) {
        usual.push(params::stored(&workflow.job));
    }
    if !definition.after.workflows.is_empty() {
        usual.extend(params::resolve(&definition.params, &definition.after.params).ok());
    }
    usual
}

enum Rule {
    Any,
    /// A run counts if the cluster has started it, or if it has one of these sets of parameters.
    Usual(Arc<Workflow>, Vec<Json>),
    /// A run counts if it has these values.
    Chosen(Arc<Workflow>, Json),
}

/// The runs of a workflow that count for a follower or a wait.
pub(crate) struct Selection<'a> {
    pub(crate) catalog: Catalog<'a>,
    pub(crate) workflow: &'a Schedule,
    rule: Rule,
}

impl<'a> Selection<'a> {
    /// `chosen` is the field `params` of the follower or the wait.
    pub(crate) fn new(catalog: Catalog<'a>, workflow: &'a Schedule, chosen: &Json) -> Self {
        let rule = match catalog.definition(workflow) {
            Some(definition) if chosen.is_map() => {
                let defaults = definition.params.iter().filter_map(|param| Some((&param.name, param.default.clone()?)));
                let usual =
                    usual_params(workflow, &definition).into_iter().next().unwrap_or_else(|| Json::map(defaults));
                let values = Json::map(usual.members().chain(chosen.members()));
                Rule::Chosen(definition, values)
            }
            Some(definition) if chosen.is_null() && !definition.params.is_empty() => {
                let usual = usual_params(workflow, &definition);
                // Without a schedule, nothing tells the real parameters from those of a test.
                if usual.is_empty() { Rule::Any } else { Rule::Usual(definition, usual) }
            }
            _ => Rule::Any,
        };
        Self { catalog, workflow, rule }
    }

    pub(crate) fn usual(catalog: Catalog<'a>, workflow: &'a Schedule) -> Self {
        Self::new(catalog, workflow, &Json::default())
    }

    pub(crate) fn counts(&self, run: JobId) -> bool {
        let ledger = self.catalog.ledger;
        match &self.rule {
            Rule::Any => true,
            Rule::Usual(definition, usual) => {
                self.has_own_id(run)
                    || params_of(ledger, definition, run).is_some_and(|values| usual.contains(&values))
                    || ledger.job(run).is_some_and(|run| is_delivery(&run) || self.is_child_of_usual_run(&run))
            }
            Rule::Chosen(definition, chosen) => params_of(ledger, definition, run)
                .is_some_and(|values| chosen.members().all(|(name, value)| values.get(&name) == value)),
        }
    }

    /// A run that `on.schedule` or `on.after` has started still counts after an edit of their parameters.
    fn has_own_id(&self, id: JobId) -> bool {
        let ledger = self.catalog.ledger;
        let Some(((row, _), run)) = ledger.schedule(&self.workflow.name).zip(ledger.run_entry(id)) else {
            return false;
        };
        let mut names = row.names().filter_map(|name| ScheduleName::parse(name).ok());
        names.any(|name| id == name.job_of(run.time) || id == id_of_follower_run(&name, run.time, id.unix_ms()))
    }

    fn is_child_of_usual_run(&self, run: &Job) -> bool {
        let ledger = self.catalog.ledger;
        let Some(root) = ledger.ancestors(run).last() else { return false };
        let workflow = root.schedule().and_then(|name| ledger.workflow(name));
        workflow.is_some_and(|workflow| Self::usual(self.catalog, workflow).counts(root.id))
    }
}
