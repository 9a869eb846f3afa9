//! Sets a whole schedule, or changes some of its fields.
//!
//! ```text
//!   PATCH: the stored schedule with the changes ─┐
//!   PUT ─────────────────────────────────────────┴─► its hidden values ─► the checks of a submit ─► the journal
//! ```

use super::view::SettingsView;
use super::{parse_name, result};
use crate::commit::{check_feature, only_outcome, wait_until_applied};
use crate::http::body::as_text;
use crate::http::problem::ProblemKind;
use crate::http::problem::{FieldError, Problem};
use crate::http::request::{Caller, Request};
use crate::http::response::HandlerResult;
use crate::resources::jobs::advice::Reviewer;
use crate::resources::jobs::files::commit_with_files;
use crate::resources::jobs::hidden::{self, NotRestored, Reuse};
use crate::resources::jobs::resets;
use crate::resources::jobs::secrets::Authorizer;
use crate::resources::jobs::view::JobTemplateView;
use crate::{Api, queue_access, read};
use actix_web::http::StatusCode;
use actix_web::http::header::LOCATION;
use relais_formats::{CopyFields, Input, Record as _, increments_identity};
use relais_protocol::access::redaction::replaced;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::json_text::members::{self, find};
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::Schedule;
use relais_spec::access::authorize_alert;
use relais_spec::description::{self, Change};
use relais_spec::json::Json;
use relais_spec::schedule::{self as spec, READ_ONLY, ValidSchedule};
use relais_spec::{Warning, default_queue, json};
use relais_workflow::cursors::Cursor;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

async fn stored(api: &Api, name: &str) -> Result<Option<Schedule>, Problem> {
    read::refresh(api, false).await;
    match parse_name(api, name) {
        Ok(name) => Ok(api.backend.ledger().schedule(&name).map(|(row, _)| row.schedule.clone())),
        Err(problem) if problem.status() == 404 => Ok(None),
        Err(problem) => Err(problem),
    }
}

/// `PUT /v1/schedules/{name}`. The status is 201 if this node does not know the schedule yet.
pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    json::read::<BTreeMap<String, IgnoredAny>>(&request.body)?;
    let body = request.caller.with_default_queue(&request.body, default_queue::in_schedule);
    store(api, request, name, &as_text(&body)?, stored(api, name).await?).await
}

/// `PATCH /v1/schedules/{name}`.
pub(crate) async fn change(api: &Api, request: &Request, name: &str) -> HandlerResult {
    json::read::<BTreeMap<String, IgnoredAny>>(&request.body)?;
    let freshness = read::refresh(api, false).await;
    // Changes to an outdated schedule would undo those since.
    freshness.require_current()?;
    let before = stored(api, name).await?.ok_or_else(|| Problem::no_such_schedule(name))?;
    let text = as_text(&request.body)?;
    let mut changes = members::of(&text).unwrap_or_default();
    for (given, other) in [("cron", "every"), ("every", "cron")] {
        if find(&changes, given).is_some() {
            changes.entry(other.to_owned()).or_insert("null");
        }
    }

    let schedule = description::documents::schedule();
    let job = description::job::for_change(&before.job, find(&changes, "job/kind"));
    let is_merged = |path: &[&str]| match path {
        ["job", in_job @ ..] => job.merges(Change::Patch, in_job),
        _ => schedule.merges(Change::Patch, path),
    };
    let shown = serde_json::to_string(&SettingsView::of(&before)).unwrap_or_default();
    let body = members::merged(&shown, &members::write(&changes), &is_merged);
    store(api, request, name, &body, Some(before)).await
}

async fn store(api: &Api, request: &Request, name: &str, body: &str, before: Option<Schedule>) -> HandlerResult {
    let of_job = |problem: Problem| problem.with_pointer_prefix("/job");
    before.iter().try_for_each(|before| crate::resources::renames::check_is_current(name, before))?;
    let mut given = members::of(body).unwrap_or_default();
    let count = given.len();
    given.retain(|field, _| !READ_ONLY.contains(&field.as_str()));
    // Otherwise the text stays as it is, so that a field that is there twice is an error.
    let body = if given.len() < count { members::write(&given) } else { body.to_owned() };
    let whole = match with_hidden_values(api, &request.caller, &body, before.as_ref()).await {
        Ok(whole) => whole,
        Err(NotRestored::NoKeys) => return hidden::ask_dispatcher(api, request).await,
        Err(NotRestored::Refused(problem)) => return Err(of_job(problem)),
    };
    let ValidSchedule { mut set, files, warnings } = spec::check(whole.as_bytes(), name, api.backend.now())?;
    queue_access::check_spec(api, &request.caller, &set.schedule.job).map_err(of_job)?;
    Authorizer::default().check(api, &request.caller, &mut set.schedule.job).await.map_err(of_job)?;
    check_fields(api, &request.caller, &set.schedule)?;
    let mut warnings = review(api, request, &set.schedule, warnings);
    if let Some(before) = &before {
        set.schedule.fields.extend(before.fields.project().cloned().map(field::Project));
        warnings.extend(review_cursor(api, &before.job, &set.schedule.job)?);
        warnings.extend((request.method == "PUT").then(|| resets_warning(before, &set.schedule, &body)).flatten());
    }
    let name = set.schedule.name.clone();
    let committed = commit_with_files(api, vec![Record::ScheduleSet(Box::new(set))], &files).await;
    let (_, index) = committed.and_then(only_outcome).map_err(of_job)?;
    wait_until_applied(api, index).await;
    let status = if before.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    let warnings = warnings.into_iter().map(|Warning { pointer, detail }| FieldError { pointer, detail }).collect();
    Ok(result(api, &name, status, warnings)?.with_header(LOCATION, &format!("/v1/schedules/{name}")))
}

/// Refuses what some nodes don't know yet, and channels that the schedule may not use.
fn check_fields(api: &Api, caller: &Caller, schedule: &Schedule) -> Result<(), Problem> {
    for field in schedule.fields.iter() {
        check_feature(api, field.feature(), &format!("/{}", field.name()))?;
    }
    let Some(rule) = schedule.fields.alert() else { return Ok(()) };
    Ok(authorize_alert(&api.backend.ledger(), rule, &schedule.job.queue, caller.hints())?)
}

/// Returns the warnings that a submit of the job would get, and that about the schedule's own rule.
pub(crate) fn review(api: &Api, request: &Request, schedule: &Schedule, mut of_job: Vec<Warning>) -> Vec<Warning> {
    let mut reviewer = Reviewer::new(api, &request.caller);
    reviewer.review(&schedule.job, &mut of_job);
    let own = schedule.fields.alert().filter(|rule| rule.to.is_none());
    let unheard = own.and_then(|rule| reviewer.unheard_alert(Some(rule), &schedule.job));
    of_job.into_iter().map(|warning| warning.under("/job")).chain(unheard).collect()
}

/// Returns what must stay the same for an incremental copy to continue.
fn identity(job: &JobSpec) -> Option<String> {
    if job.kind() == JobKind::Copy { increments_identity(&job.payload) } else { None }
}

/// Earlier versions have sent `path: 2024` as a number. An incremental copy keeps that number, or the same file would make it
/// begin anew.
fn with_stored_numbers(mut job: String, before: &JobSpec) -> String {
    let Some(stored) = identity(before).and(members::of(&before.payload)) else { return job };

    for path in ["from/path", "to/path"] {
        let given = members::of(&job).and_then(|fields| find(&fields, &format!("payload/{path}")));
        // A stored `3.10` has meant the folder `3.1`, so it must not stay.
        if let Some(number) = find(&stored, path).and_then(members::value).and_then(|value| value.as_number())
            && let Some(given) = given.filter(|given| *given == format!("\"{number}\""))
        {
            job = replaced(&job, [(given, number.to_string())]);
        }
    }
    job
}

/// Rejects a change after which an incremental copy would deliver its old data to the same place again. Returns a warning if its
/// next run may ask where to continue.
pub(crate) fn review_cursor(api: &Api, before: &JobSpec, after: &JobSpec) -> Result<Option<Warning>, Problem> {
    if identity(before).is_none() || identity(after).is_none() {
        return Ok(None);
    }
    let [before, after] = [before, after].map(|job| CopyFields::of_text(&job.payload));
    let place =
        |copy: &CopyFields| [&*copy.to.end.connection, &*copy.to.end.path, &*copy.to.end.table].map(Input::as_written);
    let has_same_place = place(&before) == place(&after);

    match (before.cursor.name.as_str(), after.cursor.name.as_str()) {
        (None, None) if !has_same_place => {
            let detail = "the destination has changed, so the next run may stop and ask where to continue; decide that now with \
                `relais cursors set` or `relais cursors reset`";
            Ok(Some(Warning::new("/job/payload/to", detail)))
        }
        (Some(name), new) if has_same_place && new.as_ref() != Some(&name) => {
            let cursors = Cursor::all_named(&api.backend.ledger(), &name);
            if cursors.map_err(|why| Problem::new(ProblemKind::Internal, why))?.is_empty() {
                return Ok(None);
            }
            let detail = format!(
                "the copy would no longer use the cursor `{name}`, so it would copy old data again; keep that name. To start \
                 over, first run `relais cursors delete {name}`"
            );
            Err(Problem::invalid_field("/job/payload/cursor", detail))
        }
        _ => Ok(None),
    }
}

/// Names the values that a schedule loses because `body` leaves them out.
fn resets_warning(before: &Schedule, after: &Schedule, body: &str) -> Option<Warning> {
    let shown = |schedule| Json::of(&SettingsView::of(schedule));
    resets::warning("schedule", &shown(before), &shown(after), body)
}

/// Returns a body with the stored values of the schedule in place of `(left out)`.
pub(crate) async fn with_hidden_values(
    api: &Api,
    caller: &Caller,
    body: &str,
    before: Option<&Schedule>,
) -> Result<String, NotRestored> {
    let job = members::of(body).and_then(|body| find(&body, "job"));
    let Some((job, before)) = job.zip(before) else { return Ok(body.to_owned()) };
    let shown = serde_json::to_string(&JobTemplateView::of_schedule(before)).unwrap_or_default();
    // Who may change a schedule may also trigger it.
    let restored = hidden::restore(api, job, &shown, &before.job, Reuse::of(caller, true)).await?;
    Ok(replaced(body, [(job, with_stored_numbers(restored, &before.job))]))
}
