//! Checks the definition of a service, and stores it. `PUT` and `apply` share the checks.

use super::view::definition;
use crate::commit::{only_outcome, wait_until_applied};
use crate::http::body::as_text;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::HandlerResult;
use crate::resources::jobs::advice::Reviewer;
use crate::resources::jobs::files::{commit_with_files, keep_list_if_same};
use crate::resources::jobs::hidden::{self, NotRestored, Reuse};
use crate::resources::jobs::resets;
use crate::resources::jobs::view::JobTemplateView;
use crate::{Api, audit, queue_access, read};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use relais_core::ledger::Ledger;
use relais_protocol::cluster::settings::TakeoverPolicy;
use relais_protocol::fields::field;
use relais_protocol::json_text::members;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName};
use relais_protocol::services::service::{Probe, Service};
use relais_spec::access::{Access, Planned};
use relais_spec::default_queue;
use relais_spec::description::{Change, documents};
use relais_spec::json::Json;
use relais_spec::schedule::ValidSchedule;
use relais_spec::service::{READ_ONLY, RawService, pointer_in_service};
use relais_spec::{Warning, json};
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// The most services in a cluster.
const SERVICES_MAX: usize = 1_000;
/// The fields of a health check that replace each other.
const PROBES: [&str; 4] = ["http", "tcp", "command", "notify"];

/// Services that are about to be set, or with `None` deleted, by name.
pub(crate) type Changes = BTreeMap<String, Option<Service>>;

/// Warns if a broken cable can make two instances of one.
pub(crate) fn split_warning(api: &Api) -> Option<Warning> {
    let is_available = api.backend.ledger().settings().takeover == TakeoverPolicy::Available;
    let detail = "if this cluster's two nodes lose contact with each other, both will run the service; add a witness, or set \
        `takeover` to `tiebreak:…`, `fence:…` or `off`";
    (is_available && api.backend.cluster_status().mode == "pair").then(|| Warning::new("", detail))
}

/// Checks that after these changes, each `with` names a service that has none itself, and that there are not too many.
pub(crate) fn check_with(ledger: &Ledger, changes: &Changes) -> Result<(), Problem> {
    let mut all: BTreeMap<&str, &Service> =
        ledger.services().map(|(row, own)| (row.schedule.name.as_str(), own)).collect();
    for (name, change) in changes {
        match change {
            Some(service) => all.insert(name, service),
            None => all.remove(name.as_str()),
        };
    }
    for (name, other) in all.iter().filter_map(|(name, own)| Some((*name, own.with.as_ref()?))) {
        let detail = match all.get(other.as_str()).map(|other| &other.with) {
            _ if !changes.contains_key(name) && !changes.contains_key(other) => continue,
            Some(None) => continue,
            Some(Some(third)) => {
                format!(
                    "`with` can't be chained: `{name}` has `with: {other}`, and `{other}` has `with: {third}`; set `with: \
                     {third}` on both services"
                )
            }
            None if changes.contains_key(other) => {
                format!("the service `{name}` is set to run alongside `{other}`; change or delete `{name}` first")
            }
            None => format!("`{name}` is set to run alongside `{other}`, but there is no such service"),
        };
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    match all.len() > SERVICES_MAX && changes.values().any(Option::is_some) {
        true => Err(Problem::new(
            ProblemKind::Conflict,
            format!("a cluster can have at most {SERVICES_MAX} services; delete some first"),
        )),
        false => Ok(()),
    }
}

/// Returns the stored service that a new one replaces.
fn replaced(api: &Api, caller: &Caller, name: &str) -> Result<Option<Schedule>, Problem> {
    let stored =
        ScheduleName::parse(name).ok().and_then(|name| Some(api.backend.ledger().schedule(&name)?.0.schedule.clone()));
    let Some(before) = stored else { return Ok(None) };
    if !caller.may_use_job(&before.job) {
        return Err(queue_access::name_is_taken(name));
    }
    if before.kind() != DefinitionKind::Service {
        let detail = format!("a {} named `{name}` already exists; delete it, or choose another name", before.kind());
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    Ok(Some(before))
}

/// Returns the job of a definition, with the stored values in place of `(left out)`.
async fn whole_job(
    api: &Api,
    caller: &Caller,
    raw: &RawService<'_>,
    before: Option<&Schedule>,
) -> Result<String, NotRestored> {
    let Some(before) = before else { return Ok(raw.job()) };
    // The command of a health check gets the variables, too.
    let probe = before.definition().service().and_then(|service| service.health.as_ref()).map(|health| &health.probe);
    let is_new = raw.health_command().is_some_and(|command| probe != Some(&Probe::Command(command.clone())));
    let reuse = match Reuse::of(caller, true) {
        Reuse::SameWork if is_new => Reuse::Changed("health"),
        reuse => reuse,
    };
    let shown = serde_json::to_string(&JobTemplateView::of(&before.job)).unwrap_or_default();
    hidden::restore(api, &raw.job(), &shown, &before.job, reuse).await
}

/// Reads a definition, and checks its job like a submit. Also returns the stored service. What stays the same is taken from
/// that, so that the two can be compared. `planned` has the documents that are set with it.
pub(crate) async fn check(
    api: &Api,
    caller: &Caller,
    (name, body): (&str, &str),
    planned: &Planned,
) -> Result<(ValidSchedule, Option<Schedule>), NotRestored> {
    let of_service = |problem: Problem| problem.map_pointers(pointer_in_service);
    let (raw, before) =
        (json::read::<RawService<'_>>(body.as_bytes()).map_err(Problem::from)?, replaced(api, caller, name)?);
    let job = whole_job(api, caller, &raw, before.as_ref()).await.map_err(|error| match error {
        NotRestored::Refused(problem) => of_service(problem).into(),
        other => other,
    })?;
    let mut valid = raw.check(name, &job).map_err(Problem::from)?;
    let schedule = &mut valid.set.schedule;
    queue_access::check_spec(api, caller, &schedule.job)?;
    {
        let ledger = api.backend.ledger();
        let access = Access { ledger: &ledger, hints: caller.hints(), planned };
        access.check(&mut schedule.job).map_err(|error| of_service(error.into()))?;
        let rule = schedule.fields.alert().map(|rule| access.check_alert(rule, &schedule.job.queue));
        rule.transpose().map_err(Problem::from)?;
        // A service that keeps failing makes that one move.
        let other = schedule.definition().service().and_then(|own| ledger.service(own.with.as_ref()?));
        other.map_or(Ok(()), |(row, _)| queue_access::check_run(caller, &row.schedule.job))?;
    }
    valid.warnings.extend(split_warning(api));
    {
        let mut reviewer = Reviewer::new(api, caller);
        reviewer.review(&schedule.job, &mut valid.warnings);
        let unheard = schedule.fields.alert().filter(|rule| rule.to.is_none());
        valid.warnings.extend(unheard.and_then(|rule| reviewer.unheard_alert(Some(rule), &schedule.job)));
    }
    valid.warnings.iter_mut().for_each(|warning| warning.pointer = pointer_in_service(&warning.pointer));
    if let Some((before, old)) = before.as_ref().and_then(|before| Some((before, before.definition().service()?))) {
        if let Some(new) = schedule.definition().service() {
            schedule.make_service(Service { version: old.version, ..new.clone() });
        }
        schedule.fields.extend(before.fields.project().cloned().map(field::Project));
        keep_list_if_same(&before.job, &mut schedule.job);
        if hidden::is_same_job(api, &before.job, &schedule.job).await? {
            schedule.job = before.job.clone();
        }
    }
    Ok((valid, before))
}

/// `PUT /v1/services/{name}`.
pub(crate) async fn set(api: &Api, request: &Request) -> HandlerResult {
    let fields = json::read::<BTreeMap<String, IgnoredAny>>(&request.body)?;
    let body = request.caller.with_default_queue(&request.body, default_queue::in_service);
    let mut body = as_text(&body)?.into_owned();
    if READ_ONLY.iter().any(|field| fields.contains_key(*field)) {
        let mut given = members::of(&body).unwrap_or_default();
        given.retain(|field, _| !READ_ONLY.contains(&field.as_str()));
        body = members::write(&given);
    }
    read::refresh(api, false).await.require_current()?;
    store(api, request, &body).await
}

/// `PATCH /v1/services/{name}`.
pub(crate) async fn change(api: &Api, request: &Request) -> HandlerResult {
    json::read::<BTreeMap<String, IgnoredAny>>(&request.body)?;
    let (row, freshness) = super::find(api, request).await?;
    // Changes to an outdated service would undo those since.
    freshness.require_current()?;

    let text = as_text(&request.body)?;
    let mut changes = members::of(&text).unwrap_or_default();
    changes.retain(|field, _| !READ_ONLY.contains(&field.as_str()));

    let mut stored = definition(&row.schedule);
    let port = stored["port"].clone();
    if let Some(health) = stored["health"].as_object_mut() {
        // A check of the service's own port follows a change of that port.
        if health.get("tcp") == Some(&port) {
            health.insert("tcp".to_owned(), true.into());
        }
        if PROBES.iter().any(|probe| members::find(&changes, &format!("health/{probe}")).is_some()) {
            health.retain(|field, _| !PROBES.contains(&field.as_str()));
        }
    }

    let service = documents::service();
    let is_merged = |path: &[&str]| service.merges(Change::Patch, path);
    let body = members::merged(&stored.to_string(), &members::write(&changes), &is_merged);
    store(api, request, &body).await
}

async fn store(api: &Api, request: &Request, body: &str) -> HandlerResult {
    let (ValidSchedule { set, files, mut warnings }, before) =
        match check(api, &request.caller, (&request.object, body), &Planned::new()).await {
            Ok(checked) => checked,
            Err(NotRestored::NoKeys) => return hidden::ask_dispatcher(api, request).await,
            Err(NotRestored::Refused(problem)) => return Err(problem),
        };
    if let Some(before) = &before
        && request.method == "PUT"
    {
        let shown = |schedule| Json::of(&definition(schedule));
        warnings.extend(resets::warning("service", &shown(before), &shown(&set.schedule), body));
    }

    let name = set.schedule.name.clone();
    check_with(&api.backend.ledger(), &[(name.to_string(), set.schedule.definition().service().cloned())].into())?;
    if before.as_ref() == Some(&set.schedule) {
        audit::nothing_changed();
    } else {
        let committed = commit_with_files(api, vec![Record::ScheduleSet(Box::new(set))], &files).await;
        wait_until_applied(api, committed.and_then(only_outcome)?.1).await;
    }
    let status = if before.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    Ok(super::result(api, &name, status, warnings)?.with_header(LOCATION, &format!("/v1/services/{name}")))
}
