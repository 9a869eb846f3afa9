//! The W3C trace context of requests. It is stored in the metadata of submitted jobs; invalid headers are ignored.
//!
//! The trace context does not count for idempotency keys, because a repeated request has another span.

use actix_web::http::header::HeaderMap;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::trace::Trace;
use relais_spec::job::METADATA_BYTES_MAX;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;

/// The trace context of a request, if it has a valid one.
pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Trace> {
    let mut parents = headers.get_all("traceparent");
    let parent = parents.next()?.to_str().ok()?;
    // Repeated headers are invalid.
    if parents.next().is_some() {
        return None;
    }
    let states: Result<Vec<&str>, _> = headers.get_all("tracestate").map(|state| state.to_str()).collect();
    let state = states.ok().map(|states| states.join(","));
    Trace::read(parent, state.as_deref())
}

/// The trace context that a job already has in its metadata.
#[derive(Deserialize)]
struct Own {
    traceparent: Option<IgnoredAny>,
    tracestate: Option<IgnoredAny>,
}

/// Adds the trace context to the metadata of a job, unless the job has its own.
pub(crate) fn store(spec: &mut JobSpec, trace: Option<&Trace>) {
    let Some(trace) = trace else { return };
    let known = spec.options().metadata.as_str();
    let rest = known.strip_prefix('{').filter(|_| !known.is_empty());
    if let Some(text) = (!known.is_empty()).then_some(known)
        && !matches!(serde_json::from_str(text), Ok(Own { traceparent: None, tracestate: None }))
    {
        return;
    }
    let mut members = format!("\"traceparent\":{}", json!(trace.parent()));
    if let Some(state) = trace.state() {
        members.push_str(&format!(",\"tracestate\":{}", json!(state)));
    }
    let kept = match rest {
        // The rest always has a member, because empty metadata is stored as an empty string.
        Some(rest) => format!("{{{members},{rest}"),
        None => format!("{{{members}}}"),
    };
    if kept.len() <= METADATA_BYTES_MAX {
        spec.options.get_or_insert_default().metadata = kept;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::{HeaderName, HeaderValue};
    use relais_spec::job::check;
    use serde_json::Value;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        all.iter().map(pair).collect()
    }

    fn kept(metadata: Value) -> Value {
        let body = json!({"kind": "noop", "payload": {}, "metadata": metadata}).to_string();
        let mut spec = check(body.as_bytes(), None).unwrap().spec;
        store(&mut spec, from_headers(&headers(&[("traceparent", PARENT), ("tracestate", "a=b")])).as_ref());
        serde_json::from_str(&spec.options().metadata).unwrap()
    }

    #[test]
    fn the_trace_is_stored_unless_the_job_has_its_own() {
        assert_eq!(kept(json!({})), json!({"traceparent": PARENT, "tracestate": "a=b"}));
        assert_eq!(kept(json!({"x": [1]})), json!({"traceparent": PARENT, "tracestate": "a=b", "x": [1]}));
        for own in [json!({"traceparent": "mine", "y": 1}), json!({"tracestate": "mine"}), json!({"traceparent": 1})] {
            assert_eq!(kept(own.clone()), own);
        }
        let large = json!({"x": "y".repeat(METADATA_BYTES_MAX - 20)});
        assert_eq!(kept(large.clone()), large, "there is no room for it");
    }

    #[test]
    fn invalid_trace_headers_are_ignored() {
        assert_eq!(from_headers(&headers(&[])), None);
        assert_eq!(from_headers(&headers(&[("tracestate", "a=b")])), None);
        assert_eq!(from_headers(&headers(&[("traceparent", "00-1-2-3")])), None);
        let mut twice = headers(&[("traceparent", PARENT)]);
        twice.append(HeaderName::from_static("traceparent"), HeaderValue::from_static(PARENT));
        assert_eq!(from_headers(&twice), None);
        let mut states = headers(&[("traceparent", PARENT), ("tracestate", "a=1")]);
        states.append(HeaderName::from_static("tracestate"), HeaderValue::from_static("b=2"));
        assert_eq!(from_headers(&states).unwrap().state(), Some("a=1,b=2"));
    }

    #[test]
    fn the_trace_does_not_count_for_the_idempotency_key() {
        let body = br#"{"kind":"noop","payload":{}}"#;
        let [mut first, mut second] = [(); 2].map(|()| check(body, Some("k".into())).unwrap());
        store(&mut first.spec, Trace::read(PARENT, None).as_ref());
        store(&mut second.spec, None);
        assert_ne!(first.spec, second.spec);
        assert_eq!(first.body_hash, second.body_hash);
    }
}
