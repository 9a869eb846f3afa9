//! Holds back the payloads that workers of the last release would fail.

use crate::Api;
use crate::commit::check_feature;
use crate::http::problem::Problem;
use relais_protocol::feature::Feature;
use relais_protocol::json_text::may_have_key;
use relais_protocol::spec::{COPY, JobSpec};
use relais_spec::json::Json;

/// Refuses a payload with a field that some nodes don't know yet.
pub(super) fn check_payload(api: &Api, spec: &JobSpec) -> Result<(), Problem> {
    let field = match spec.kind.as_str() {
        "http" => "result",
        COPY => "wait",
        _ => return Ok(()),
    };
    if may_have_key(&spec.payload, field)
        && Json::parse(&spec.payload).is_ok_and(|payload| payload.member(field).is_some())
    {
        check_feature(api, Feature::Pipelines, &format!("/payload/{field}"))?;
    }
    Ok(())
}
