//! Replaces a short id in the path of a request by the whole one, before anything else looks at it.

use super::find_match;
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::{Api, read};
use relais_core::ledger::{JobFilter, JobSearch};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::short_id::ShortId;

/// Returns whether the request names a job or a run by its short id.
pub(crate) fn is_in(request: &Request) -> bool {
    ShortId::parse(&request.object).is_some()
        && ["/v1/jobs/{id}", "/v1/runs/{id}"].iter().any(|path| request.route.path.starts_with(path))
}

/// Returns the whole id. A limited token finds only the jobs of its queues.
pub(crate) async fn resolve(api: &Api, request: &Request) -> Result<String, Problem> {
    let (freshness, text) = (read::refresh(api, request.query.is_local_read()?).await, &request.object);
    let search = Some(JobSearch::new(text, |_, _| String::new()));
    let filter = JobFilter { search, queues: request.caller.details.queues.clone(), ..JobFilter::default() };
    let mut found = Vec::new();
    let is_last = |job: &Job| {
        found.push(job.id);
        found.len() > read::CANDIDATES_MAX
    };
    find_match(api, &filter, is_last).await?;
    if found.is_empty() {
        found = summarized_runs(api, request);
    }

    match found[..] {
        [] => Err(freshness.not_found(Problem::no_such_job(text))),
        [id] => Ok(id.to_string()),
        _ => Err(read::ambiguous(text, &found)),
    }
}

/// Returns the runs with this short id of which only a summary is left.
fn summarized_runs(api: &Api, request: &Request) -> Vec<JobId> {
    let Some(short_id) = ShortId::parse(&request.object) else { return Vec::new() };
    let ledger = api.backend.ledger();
    let is_visible = |id: &JobId| ledger.stored_summary(*id).is_some_and(|run| request.caller.may_use_all(&run.queues));
    ledger.summarized_runs().map(|(id, _)| id).filter(|id| short_id.matches(*id)).filter(is_visible).collect()
}
