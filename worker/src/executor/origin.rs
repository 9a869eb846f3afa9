//! Environment variables about the origin of a job: its schedule, its place in an array, the jobs that it follows, and
//! the trace context of its submit.

use relais_formats::{ARRAY_INPUT, array_input_text};
use relais_protocol::fields::{Fields, of};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::trace::Trace;
use relais_protocol::nodes::units::GPU;
use serde::Deserialize;

/// The variable with the id of the group.
pub(super) const GROUP: &str = "RELAIS_GROUP_ID";
/// The variable with the index of the array member.
pub(super) const INDEX: &str = "RELAIS_ARRAY_INDEX";

/// The variable with the GPUs that a CUDA program uses.
pub const VISIBLE_GPUS: &str = "CUDA_VISIBLE_DEVICES";
/// The variable that says how CUDA numbers the GPUs.
pub(super) const GPU_ORDER: &str = "CUDA_DEVICE_ORDER";

/// The variable with the W3C trace context.
pub(super) const TRACE_PARENT: &str = "TRACEPARENT";
/// The variable with the vendor-specific part of the trace context.
pub(super) const TRACE_STATE: &str = "TRACESTATE";

/// Returns the variables for an attempt of `job`. A text input is passed without quotes, any other input as JSON.
/// `traced` is the job's metadata if it may contain a trace context.
#[must_use]
pub fn env_vars(job: JobId, origin: Option<&Origin>, traced: Option<&str>) -> Vec<(String, String)> {
    let pair = |name: &str, value: String| (name.to_owned(), value);
    let mut all = match origin {
        None => Vec::new(),
        Some(Origin::Member { index, input }) => {
            let mut all = vec![pair(GROUP, GroupId::of(job).to_string()), pair(INDEX, index.to_string())];
            all.extend(input.as_ref().map(|input| pair(ARRAY_INPUT, array_input_text(input))));
            all
        }
        Some(Origin::Completion { of, state }) => {
            vec![pair("RELAIS_ENDED_ID", of.to_string()), pair("RELAIS_ENDED_STATE", state.as_str().to_owned())]
        }
    };
    if let Some(trace) = traced.and_then(trace) {
        all.push(pair(TRACE_PARENT, trace.parent().to_owned()));
        all.extend(trace.state().map(|state| pair(TRACE_STATE, state.to_owned())));
    }
    all
}

/// Returns the variables for the run, the step and the parents in the fields of an order.
pub(super) fn field_vars(fields: &Fields<of::StartOrder>) -> impl Iterator<Item = (String, String)> {
    let role = JobRole::of_order(fields);
    let of_step = role.step().into_iter().flat_map(move |step| {
        // The variable is empty in the first run, because a script with `set -u` would fail without it.
        let last_success = fields.last_success_time().map(|time| time.rfc3339()).unwrap_or_default();
        [
            ("RELAIS_RUN_ID", step.run.id.to_string()),
            ("RELAIS_STEP", step.name.clone()),
            ("RELAIS_LAST_SUCCESS_TIME", last_success),
        ]
    });
    let runs = [("RELAIS_SCHEDULE", role.scheduled()), ("RELAIS_WORKFLOW", role.step().map(|step| &step.run))];
    let of_run = runs.into_iter().filter_map(|(name, run)| Some((name, run?))).flat_map(|(name, run)| {
        let date = run.time.in_zone(&run.time_zone).date().to_string();
        [(name, run.schedule.clone()), ("RELAIS_TIME", run.time.rfc3339()), ("RELAIS_DATE", date)]
    });
    let parents = fields.parents().map(|ids| ids.iter().map(JobId::to_string).collect::<Vec<_>>().join(" "));
    of_run
        .chain(of_step)
        .chain(parents.map(|ids| ("RELAIS_PARENT_IDS", ids)))
        .map(|(name, value)| (name.to_owned(), value))
}

/// Returns the variables for the units and the instance in the fields of an order.
pub(super) fn unit_and_instance_vars(fields: &Fields<of::StartOrder>) -> Vec<(String, String)> {
    let mut all = Vec::new();
    for (name, units) in fields.units().into_iter().flatten() {
        all.push((format!("RELAIS_RESOURCE_{}", name.to_ascii_uppercase()), units.join(",")));
        all.extend((name == GPU).then(|| (VISIBLE_GPUS.to_owned(), units.join(","))));
    }
    if let JobRole::Instance(instance) = JobRole::of_order(fields) {
        all.push(("RELAIS_SERVICE".to_owned(), instance.service.clone()));
        all.push(("RELAIS_INSTANCE".to_owned(), instance.number.to_string()));
        all.extend(instance.of.port.map(|port| ("RELAIS_PORT".to_owned(), port.to_string())));
    }
    all
}

/// The trace context in a job's metadata.
#[derive(Deserialize)]
struct TraceMetadata {
    traceparent: Option<String>,
    tracestate: Option<String>,
}

/// Returns the trace context in the metadata, if it is valid. Metadata is not checked on submit.
fn trace(metadata: &str) -> Option<Trace> {
    let metadata: TraceMetadata = serde_json::from_str(metadata).ok()?;
    Trace::read(&metadata.traceparent?, metadata.tracestate.as_deref())
}

/// Returns whether a variable belongs to the trace context. A job that sets one of them itself gets none of ours.
pub(super) fn is_trace_var(name: &str) -> bool {
    [TRACE_PARENT, TRACE_STATE].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::jobs::state::StateName;

    #[test]
    fn array_members_get_their_index_and_input() {
        let job = GroupId::of(JobId(5 << 20)).member(7);
        for (input, expected) in
            [(r#""a b""#, "a b"), ("7", "7"), (r#"{"x": [1]}"#, r#"{"x": [1]}"#), (r#""a\u0000""#, "a")]
        {
            let all = env_vars(job, Some(&Origin::Member { index: 7, input: Some(input.to_owned()) }), None);
            assert_eq!(all[1..], [(INDEX.to_owned(), "7".to_owned()), (ARRAY_INPUT.to_owned(), expected.to_owned())]);
        }
        assert!(env_vars(job, None, None).is_empty());
        let follows = env_vars(job, Some(&Origin::Completion { of: JobId(1), state: StateName::Failed }), None);
        assert_eq!(follows[1].1, "failed");
    }

    #[test]
    fn attempts_get_the_trace_context_of_their_job() {
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let expected = |metadata: &str| env_vars(JobId(1), None, Some(metadata));
        let both = expected(&format!(r#"{{"traceparent":"{parent}","tracestate":"a=b","x":{{"traceparent":1}}}}"#));
        let wanted = [(TRACE_PARENT, parent), (TRACE_STATE, "a=b")];
        assert_eq!(both, wanted.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for none in [r#"{"traceparent":"mine"}"#, r#"{"traceparent":1}"#, r#"{"x":"\"traceparent\""}"#, "5", ""] {
            assert!(expected(none).is_empty(), "{none}");
        }
    }
}
