//! Fills in the queue of work that names none.
//!
//! The queue is written into the JSON text before that is checked, so a stored definition always says where it runs. All other
//! bytes stay as they are, because the order of steps matters. Malformed text is left for the checks to report.

use relais_protocol::access::redaction::replaced;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::json_text::members::{self, find};
use std::borrow::Cow;

/// Fills in the queue of a text, and returns `None` if there was nothing to fill in.
pub type Fill = fn(&str, &QueueName) -> Option<String>;

/// Applies `fill` to a request body, if there is a queue to fill in.
#[must_use]
pub fn in_body<'a>(body: &'a [u8], queue: Option<&QueueName>, fill: Fill) -> Cow<'a, [u8]> {
    let filled = queue.and_then(|queue| fill(str::from_utf8(body).ok()?, queue));
    filled.map_or(Cow::Borrowed(body), |text| Cow::Owned(text.into_bytes()))
}

/// Fills in the queue of a job and of its `on_complete` job.
#[must_use]
pub fn in_job(job: &str, queue: &QueueName) -> Option<String> {
    let with_follow_up = in_member(job, "on_complete", queue, in_object);
    in_object(with_follow_up.as_deref().unwrap_or(job), queue).or(with_follow_up)
}

/// Fills in the queue of a schedule's job.
#[must_use]
pub fn in_schedule(schedule: &str, queue: &QueueName) -> Option<String> {
    in_member(schedule, "job", queue, in_job)
}

/// Fills in the queue of a service.
#[must_use]
pub fn in_service(service: &str, queue: &QueueName) -> Option<String> {
    in_object(service, queue)
}

/// Fills in `defaults.queue` of a workflow, unless every step names its queue.
#[must_use]
pub fn in_workflow(workflow: &str, queue: &QueueName) -> Option<String> {
    let fields = members::of(workflow)?;
    let steps = members::of(find(&fields, "steps")?)?;
    let lacks_queue = |step: &&str| members::of(step).is_some_and(|step| find(&step, "queue").is_none());
    if !steps.values().any(lacks_queue) {
        return None;
    }

    match find(&fields, "defaults") {
        Some(_) => in_member(workflow, "defaults", queue, in_object),
        None => with_default(workflow, "defaults", &format!(r#"{{"queue":"{queue}"}}"#)),
    }
}

/// Fills in the queue of a project's document.
#[must_use]
pub fn in_document(document: &str, queue: &QueueName) -> Option<String> {
    let fields = members::of(document)?;
    let kinds: [(&str, Fill); 3] = [("workflow", in_workflow), ("service", in_service), ("schedule", in_schedule)];
    let (_, fill) = kinds.into_iter().find(|(kind, _)| fields.contains_key(*kind))?;
    fill(document, queue)
}

fn in_object(object: &str, queue: &QueueName) -> Option<String> {
    with_default(object, "queue", &format!(r#""{queue}""#))
}

fn in_member(object: &str, name: &str, queue: &QueueName, fill: Fill) -> Option<String> {
    let member = find(&members::of(object)?, name)?;
    Some(replaced(object, [(member, fill(member, queue)?)]))
}

/// Sets a member that is missing or null.
fn with_default(object: &str, name: &str, json: &str) -> Option<String> {
    let fields = members::of(object)?;
    match fields.get(name) {
        Some(&given) if given == "null" => Some(replaced(object, [(given, json.to_owned())])),
        Some(_) => None,
        None => {
            let start = object.trim_end().strip_suffix('}')?;
            let comma = if fields.is_empty() { "" } else { "," };
            Some(format!(r#"{start}{comma}"{name}":{json}}}"#))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_queue_is_filled_in() {
        let queue = QueueName::parse("etl").unwrap();
        for (document, expected) in [
            (r#"{"service":"a","queue":null}"#, Some(r#"{"service":"a","queue":"etl"}"#)),
            (r#"{"service":"a","queue":"default"}"#, None),
            (
                r#"{"schedule":"a","job":{"on_complete":{ }}}"#,
                Some(r#"{"schedule":"a","job":{"on_complete":{ "queue":"etl"},"queue":"etl"}}"#),
            ),
            (
                r#"{"workflow":"a","steps":{"z":{},"b":{}}}"#,
                Some(r#"{"workflow":"a","steps":{"z":{},"b":{}},"defaults":{"queue":"etl"}}"#),
            ),
            (r#"{"workflow":"a","steps":{"z":{"queue":"shop"}}}"#, None),
            (r#"{"workflow":"a","defaults":{"queue":"shop"},"steps":{"z":{}}}"#, None),
            (r#"{"connection":"a"}"#, None),
            ("[]", None),
        ] {
            assert_eq!(in_document(document, &queue).as_deref(), expected, "{document}");
        }
    }
}
