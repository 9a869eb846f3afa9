//! The jobs that a job depends on, and those that wait for it.

use crate::http::request::Caller;
use crate::schema::{self, Id};
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use serde::Serialize;
use utoipa::ToSchema;

/// The most jobs of each list.
const LISTED_MAX: usize = 20;

/// A dependency or dependent of a job. It can be a job or a group.
#[derive(Serialize, ToSchema)]
pub(super) struct Relative {
    id: Id,
    name: String,
    #[schema(value_type = schema::State)]
    state: &'static str,
}

/// Returns the first parents of a job, those that have not succeeded first.
pub(super) fn parents(ledger: &Ledger, caller: &Caller, job: &Job) -> Vec<Relative> {
    let mut ids: Vec<JobId> = job.spec.options().depends_on.iter().map(|parent| parent.job).collect();
    ids.sort_by_cached_key(|id| ledger.state_of_work(*id).is_none_or(|state| state.as_str() == "succeeded"));
    describe(ledger, caller, ids.into_iter())
}

/// Returns the first jobs that wait for a job.
pub(super) fn waiting(ledger: &Ledger, caller: &Caller, job: &Job) -> Vec<Relative> {
    describe(ledger, caller, ledger.waiting_for(job.id))
}

/// Leaves out deleted jobs, and those of queues that the caller may not use.
fn describe(ledger: &Ledger, caller: &Caller, ids: impl Iterator<Item = JobId>) -> Vec<Relative> {
    let relative = |id: JobId| {
        let (spec, state) = match ledger.job(id) {
            Some(job) => (job.spec, job.state.name()),
            None => (ledger.group_spec(GroupId::of(id))?.spec.into(), ledger.state_of_work(id)?),
        };
        caller.may_use_job(&spec).then(|| Relative { id: Id(id), name: spec.name.clone(), state: state.as_str() })
    };
    ids.take(LISTED_MAX).filter_map(relative).collect()
}
