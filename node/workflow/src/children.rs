//! The children of a run, and how they are continued with it.

use crate::definition::links::Wait;
use crate::definition::{Step, summary};
use crate::params;
use crate::rounds::{self, Plan, PlanError, Wish};
use crate::state::{JOBS_PER_READ, Source, StepState};
use crate::versions::Versions;
use relais_core::ledger::JobFilter;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::job::Job;
use relais_protocol::state::StateName;

/// Returns the children of a step that have ended without success, `limit` at most.
pub fn unfinished(source: &impl Source, run: &Job, step: &Step, limit: usize) -> Vec<Job> {
    if !matches!(step.wait(), Some(Wait::Child(_))) {
        return Vec::new();
    }

    let ledger = source.ledger();
    let state = StepState::read(&ledger, run, step);
    let mut waits = Vec::from_iter(state.job);
    if let Some(group) = state.group {
        let states = vec![StateName::Failed, StateName::Cancelled];
        let filter = JobFilter { states, group: Some(group.row.id), ..JobFilter::default() };
        waits = ledger.list(&filter, None, limit, 20 * JOBS_PER_READ).0;
    }

    let children = waits.iter().filter_map(|wait| ledger.job(wait.child_id()?));
    children.filter(|child| child.state.is_terminal() && child.state.name() != StateName::Succeeded).collect()
}

/// Plans the next round of a child. `latest` is the field [`field::Latest`] of its parent.
///
/// # Errors
/// Says why the child can't go on with its newest version.
pub fn next_round(
    source: &impl Source,
    versions: &Versions,
    child: &Job,
    latest: Option<bool>,
) -> Result<(Fields<of::NextRound>, Plan), String> {
    let old = versions.of(source, &child.spec)?;
    let stored = source.ledger().workflow(&old.name).map(|stored| stored.job.clone());

    let mut fields: Fields<of::NextRound> = Fields::default();
    if let Some((mut newest, keeps_succeeded)) = stored.zip(latest) {
        let values = params::carried_over(&versions.of(source, &newest)?.params, &params::stored(&child.spec));
        newest.set_params(values.map_err(summary)?.to_string());
        fields.inherit(&newest.fields);
        fields.set(field::Latest(keeps_succeeded));
    }

    let new = versions.of(source, &child.spec_in(&fields))?;
    let wish = Wish { keeps_succeeded: latest == Some(true), ..Wish::default() };
    match rounds::next(source, child, &old, &new, wish) {
        Ok(plan) => Ok((fields.with(field::Rounds(plan.rounds.clone())), plan)),
        Err(PlanError::NothingToDo) => Err("it has succeeded".to_owned()),
        Err(PlanError::CannotKeep(step)) => {
            Err(format!("the success of `{step}` can't stay in the newest version of `{}`", new.name))
        }
    }
}
