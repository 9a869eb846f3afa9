//! `POST /v1/jobs/{id}:clone`: submits a job like another one, with some changes.
//!
//! ```text
//!   the job as the API shows it ─► the changes ─► its hidden values ─► the checks of every submit
//! ```

use crate::http::body::as_text;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::resources::jobs::hidden::{self, NotRestored, Reuse};
use crate::resources::jobs::submit::submit_spec;
use crate::resources::jobs::view::{JobTemplateView, has_shards};
use crate::{Api, read};
use relais_formats::{CopyFields, Record as _, increments_identity};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::{JobSpec, Origin};
use relais_protocol::jobs::state::StateName;
use relais_protocol::json_text::members::{self, merged};
use relais_protocol::record::Refusal;
use relais_spec::description::{self, Change};
use relais_spec::json;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// Answers like `POST /v1/jobs`.
pub(crate) async fn submit(api: &Api, request: &Request, text: &str) -> HandlerResult {
    json::read_optional::<BTreeMap<String, IgnoredAny>>(&request.body)?;
    let changes = if request.body.is_empty() { "{}".into() } else { as_text(&request.body)? };
    let freshness = read::refresh(api, false).await;
    let (job, _) = read::find_job(api, text, freshness)?;
    match job.role() {
        JobRole::Plain(_) | JobRole::Step(_) | JobRole::Scan(_) => {}
        JobRole::Run(_) | JobRole::Approval(_) | JobRole::Wait(..) => {
            let detail =
                "workflow runs, wait steps and approval steps can't be cloned; start a new run with `relais run`";
            return Err(Problem::new(ProblemKind::Conflict, detail));
        }
        JobRole::Instance(instance) => return Err(Refusal::PartOfService(instance.service.clone()).into()),
    }

    if job.has_dropped_payload() {
        let detail = "this job's payload was deleted when it succeeded, so it can't be cloned; submit a new job";
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }

    let shown = template(&job.spec)?;
    let kind = members::of(&changes).and_then(|changes| changes.get("kind").copied());
    let described = description::job::for_change(&job.spec, kind);
    let changed = merged(&shown, &changes, &|path| described.merges(Change::Clone, path));
    // A job that has not succeeded can be retried.
    let may_repeat = job.state.name() != StateName::Succeeded || job.submitted_by == request.caller.name;
    match hidden::restore(api, &changed, &shown, &job.spec, Reuse::of(&request.caller, may_repeat)).await {
        Ok(spec) => {
            check_increments(&job.spec, &spec)?;
            submit_spec(api, request, spec.as_bytes()).await
        }
        Err(NotRestored::NoKeys) => hidden::ask_dispatcher(api, request).await,
        Err(NotRestored::Refused(problem)) => Err(problem),
    }
}

/// Rejects a clone of an incremental copy that would deliver old data twice, or take new data away from the original.
fn check_increments(original: &JobSpec, clone: &str) -> Result<(), Problem> {
    let payload = members::of(clone).and_then(|fields| members::find(&fields, "payload")).unwrap_or_default();
    let identities = [original.payload.as_str(), payload].map(increments_identity);
    let ([Some(before), Some(now)], JobKind::Copy) = (identities, original.kind()) else { return Ok(()) };
    let [old_name, name] =
        [original.payload.as_str(), payload].map(|text| CopyFields::of_text(text).cursor.name.given_json());

    let detail = match name {
        None if before == now && original.run().is_some() => {
            "a clone of an incremental copy starts from the beginning, so it would repeat the work of earlier runs; trigger \
             the job's schedule or workflow instead, or change the clone's destination"
        }
        Some(_) if name == old_name && (before != now || original.role().step().is_some()) => {
            "the clone would advance the same cursor, so later runs would skip the data that it copies; remove `cursor`, \
             or choose another name"
        }
        _ => return Ok(()),
    };
    Err(Problem::of_field(ProblemKind::Conflict, "/payload", detail))
}

/// Returns a spec for the same job that starts at once. The member of an array keeps its index and its input.
fn template(spec: &JobSpec) -> Result<String, Problem> {
    let shown = serde_json::to_string(&JobTemplateView::of(spec))
        .map_err(|error| Problem::new(ProblemKind::Internal, format!("can't serialize the job: {error}")))?;
    let array = match &spec.options().origin {
        // The payload or the placement makes the group again.
        _ if has_shards(spec) || spec.options().requires.node.is_some() => "null".to_owned(),
        Some(Origin::Member { index, input: Some(input) }) => format!(r#"{{"first":{index},"inputs":[{input}]}}"#),
        Some(Origin::Member { index, input: None }) => format!(r#"{{"first":{index},"count":1}}"#),
        _ => "null".to_owned(),
    };

    let dropped = description::job::FIELDS.iter().filter(|field| !field.is_cloned);
    let mut changes: BTreeMap<String, &str> = dropped.map(|field| (field.name.to_owned(), "null")).collect();
    changes.insert("array".to_owned(), &array);
    Ok(merged(&shown, &members::write(&changes), &|_| false))
}
