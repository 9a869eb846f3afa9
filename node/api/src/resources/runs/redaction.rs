//! Hides the same values in a workflow as in a job: variables, headers, and the passwords in URLs.

use crate::http::request::Caller;
use crate::http::route::Permission;
use relais_protocol::access::redaction::{redacted, replaced};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::json_text::members;

/// Returns the text of a definition as the caller may see it. Whoever may replace the workflow could print its values anyway.
pub(crate) fn shown_to(caller: &Caller, spec: &JobSpec, definition: String) -> String {
    let mut editor = caller.clone();
    if editor.narrow_to(Permission::Submit) && editor.may_use_job(spec) {
        return definition;
    }

    let steps = member(&definition, "steps").and_then(members::of).unwrap_or_default();
    let mut parts: Vec<&str> = steps.into_values().chain(member(&definition, "defaults")).collect();
    parts.sort_by_key(|part| part.as_ptr());
    replaced(&definition, parts.into_iter().map(|step| (step, without_private_values(step))))
}

fn member<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    members::find(&members::of(json)?, name)
}

fn without_private_values(step: &str) -> String {
    let work = member(step, "http").or_else(|| member(step, "task"));
    redacted(&replaced(step, work.map(|work| (work, redacted(work))))).into_owned()
}
