//! Tokens that are limited to queues.
//!
//! ```text
//!   request ─► check: QueueAccess ─► handler
//!                └ 403 for a job, group, schedule or queue of others
//! ```
//!
//! Each route says what such a token may do with it ([`QueueAccess`]). For routes about many jobs, the handler has to
//! leave out those of other queues. A test sends a request to every route and finds those that show or change them.
//! The records of each handler pass the checks of [`commits`].

mod commits;
mod ownership;
mod sql;

pub(crate) use commits::{check_reach, hide_foreign_jobs, limited_caller, premises_of, scope};
pub(crate) use ownership::why_not_managed;
pub(crate) use sql::check_sql;

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::route::{Permission, QueueAccess};
use crate::{Api, auth, read};
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::lease::LeaseRequest;
use relais_protocol::jobs::spec::{JobSpec, OnConflict};
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::Refusal;
use relais_protocol::schedules::schedule::ScheduleName;

/// Refuses a request that is not about the queues of the caller's token.
pub(crate) async fn check(api: &Api, request: &mut Request) -> Result<(), Problem> {
    let Request { caller, route, object, query, method, .. } = request;
    if !caller.is_limited() {
        return Ok(());
    }
    let is_allowed = match route.queue_access {
        QueueAccess::NoJobs => return Ok(()),
        QueueAccess::Filtered => {
            // The handler compares new jobs with those that this node knows.
            if method == "POST" {
                read::refresh(api, false).await;
            }
            return Ok(());
        }
        QueueAccess::Refused if route.permission == Permission::Admin => return check_cluster_admin(caller),
        QueueAccess::Refused => false,
        QueueAccess::Queue => caller.may_use(object),
        QueueAccess::Job => {
            let freshness = read::refresh(api, query.is_local_read()?).await;
            if method == "DELETE" && is_own_summary(api, caller, object) {
                return Ok(());
            }

            // The id of a lease begins with that of its job.
            let (id, fence) = object.split_at(object.find('.').unwrap_or(object.len()));
            let found = read::find_job(api, id, freshness);
            // The candidates for a short id may be jobs of other queues.
            let (job, _) = found.map_err(|problem| problem.candidates(Vec::new()))?;
            // The same short id could select another job a moment later.
            *object = format!("{}{fence}", job.id);
            caller.may_use_job(&job.spec)
        }
        QueueAccess::Group => {
            let freshness = read::refresh(api, query.is_local_read()?).await;
            let spec = object.parse().ok().and_then(|id| api.backend.ledger().group_spec(id));
            let spec = spec.ok_or_else(|| freshness.not_found(Refusal::NoSuchGroup.into()))?;
            caller.may_use_job(&spec.spec)
        }
        QueueAccess::Schedule => {
            let freshness = read::refresh(api, query.is_local_read()?).await;
            let found = ScheduleName::parse(object).ok();
            let found =
                found.and_then(|name| Some(caller.may_use_job(&api.backend.ledger().schedule(&name)?.0.schedule.job)));
            let missing = freshness.not_found(Problem::no_such_schedule(object));
            match found {
                Some(false) if method == "PUT" => return Err(name_is_taken(object)),
                Some(is_allowed) => is_allowed,
                // A new schedule. The handler checks its job.
                None if method == "PUT" && missing.status() == 404 => return Ok(()),
                None => return Err(missing),
            }
        }
    };
    if is_allowed { Ok(()) } else { Err(refused(caller)) }
}

/// Returns whether `id` is a run of the caller's queues of which only the summary is left.
fn is_own_summary(api: &Api, caller: &Caller, id: &str) -> bool {
    let Ok(id) = id.parse() else { return false };
    let ledger = api.backend.ledger();
    ledger.job(id).is_none() && ledger.stored_summary(id).is_some_and(|run| caller.may_use_all(&run.queues))
}

/// Refuses a workflow or a run with a step in another queue.
pub(crate) fn check_run(caller: &Caller, spec: &JobSpec) -> Result<(), Problem> {
    if caller.may_use_job(spec) { Ok(()) } else { Err(refused(caller)) }
}

/// Refuses the name of a workflow that is misspelt or that the caller may not use. To find nothing would look like good news.
pub(crate) fn check_workflow(ledger: &Ledger, caller: &Caller, name: &str) -> Result<(), Problem> {
    if let Some((row, _)) = ScheduleName::parse(name).ok().and_then(|name| ledger.schedule(&name)) {
        return check_run(caller, &row.schedule.job);
    }
    if ledger.runs(None).chain(ledger.summarized_runs()).any(|(_, run)| run.workflow == name) {
        return Ok(());
    }

    let detail = format!(
        "`workflow`: there is no workflow `{name}`, and there are no runs with that workflow name; GET /v1/workflows lists all \
         workflows"
    );
    Err(Problem::new(ProblemKind::InvalidRequest, detail))
}

pub(crate) fn refused(caller: &Caller) -> Problem {
    Problem::new(ProblemKind::Forbidden, format!("the token is limited to {}; use another token", names(caller)))
}

/// The names of schedules, workflows, services, secrets, connections and channels are the same for all queues.
pub(crate) fn name_is_taken(name: &str) -> Problem {
    let detail =
        format!("the name `{name}` is already taken in a queue that the token can't modify; choose another name");
    Problem::new(ProblemKind::Forbidden, detail)
}

/// Refuses everybody but an admin whom no queues limit.
pub(crate) fn check_cluster_admin(caller: &Caller) -> Result<(), Problem> {
    auth::check_permission(caller, Permission::Admin)?;
    match caller.admin_queues().filter(|queues| !queues.is_empty()) {
        Some(queues) => Err(Problem::new(
            ProblemKind::Forbidden,
            format!(
                "the token is limited to {}, but this request applies to the whole cluster; ask a cluster admin",
                in_words(&queues)
            ),
        )),
        None => Ok(()),
    }
}

fn names(caller: &Caller) -> String {
    in_words(&caller.details.queues)
}

/// Names some queues, like `the queues etl, etl-*`.
pub(crate) fn in_words(queues: &[QueuePattern]) -> String {
    let names: Vec<&str> = queues.iter().map(QueuePattern::as_str).collect();
    format!("the queue{} {}", if names.len() == 1 { "" } else { "s" }, names.join(", "))
}

/// Returns whether this is the id of a job or a group in a queue that the caller may not use.
fn is_foreign(api: &Api, caller: &Caller, id: JobId) -> bool {
    let ledger = api.backend.ledger();
    let spec = ledger.job(id).map(|job| job.spec).or_else(|| Some(ledger.group_spec(GroupId::of(id))?.spec.into()));
    match spec {
        Some(spec) => !caller.may_use_job(&spec),
        None => ledger.deleted_job(id).is_some_and(|job| !caller.may_use_all(&job.queues)),
    }
}

/// Refuses a job that the caller may not describe.
pub(crate) fn check_spec(api: &Api, caller: &Caller, spec: &JobSpec) -> Result<(), Problem> {
    check_queues(api, caller, spec)?;
    for (depth, job) in spec.with_follow_up().enumerate() {
        check_kind(caller, &job.kind, job.queue.as_str(), || format!("{}/kind", "/on_complete".repeat(depth)))?;
    }
    Ok(())
}

/// Refuses a kind of job that the caller may not describe in a queue.
pub(crate) fn check_kind(
    caller: &Caller,
    kind: &str,
    queue: &str,
    pointer: impl Fn() -> String,
) -> Result<(), Problem> {
    if caller.details.grants.iter().all(|grant| grant.kinds.is_empty()) || caller.may_describe(kind, queue) {
        return Ok(());
    }
    let detail = format!("the token isn't allowed to submit `{kind}` jobs to the queue `{queue}`; use another token");
    Err(Problem::of_field(ProblemKind::Forbidden, pointer(), detail))
}

/// Refuses a job that would run in another queue, or change or wait for a job there.
pub(crate) fn check_queues(api: &Api, caller: &Caller, spec: &JobSpec) -> Result<(), Problem> {
    if !caller.is_limited() {
        return Ok(());
    }
    let wrong = |pointer: String, detail: String| Err(Problem::of_field(ProblemKind::Forbidden, pointer, detail));
    let (mut next, mut path) = (Some(spec), String::new());
    while let Some(spec) = next {
        let options = spec.options();
        if !caller.may_use(spec.queue.as_str()) {
            let detail = format!("is `{}`, but the token is limited to {}", spec.queue, names(caller));
            return wrong(format!("{path}/queue"), detail);
        }
        let replaces = options.unique.as_ref().is_some_and(|unique| unique.on_conflict == OnConflict::Replace);
        if replaces && spec.fields.unique_in_queue().is_none() {
            let detail = "is `replace`, which could cancel a job in another queue; add `scope: queue` to `unique`";
            return wrong(format!("{path}/unique/on_conflict"), detail.to_owned());
        }
        if let Some(index) = options.depends_on.iter().position(|parent| is_foreign(api, caller, parent.job)) {
            let detail = format!("refers to a job in another queue; the token is limited to {}", names(caller));
            return wrong(format!("{path}/depends_on/{index}"), detail);
        }
        next = options.on_complete.as_deref();
        path.push_str("/on_complete");
    }
    Ok(())
}

/// Limits a request for leases to the queues of the caller.
pub(crate) fn limit_lease(caller: &Caller, ask: &mut LeaseRequest) -> Result<(), Problem> {
    if ask.queues.is_empty() {
        ask.queues.clone_from(&caller.details.queues);
    }
    let foreign = ask.queues.iter().position(|queue| !caller.may_use(queue.as_str()));
    foreign.map_or(Ok(()), |index| {
        let detail = format!("is `{}`, but the token is limited to {}", ask.queues[index].as_str(), names(caller));
        Err(Problem::of_field(ProblemKind::Forbidden, format!("/queues/{index}"), detail))
    })
}
