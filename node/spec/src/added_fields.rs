//! Finds the fields in payloads and connections that version 0.5.0 does not know. Its nodes would fail such a job, so the API
//! refuses them until the upgrade is finished.

use relais_protocol::json_text::fields_of;
use relais_protocol::spec::{COPY, JobSpec};
use relais_worker::executor::payload::CLIENT_VARIABLES;
use serde_json::Value;

const OF_COPIES: [&str; 7] = [
    "/scan",
    "/to/upsert",
    "/to/columns",
    "/to/create",
    "/from/format/date",
    "/from/format/skip_lines",
    "/from/format/keep_empty_rows",
];
const OF_CONNECTIONS: [&str; 8] = [
    "/encryption",
    "/kms_key_id",
    "/storage_class",
    "/tenant_id",
    "/client_id",
    "/client_secret",
    "/login_endpoint",
    "/in_place",
];

fn has(value: &Value, pointer: &str) -> bool {
    value.pointer(pointer).is_some_and(|field| !field.is_null())
}

/// Returns the pointer of the first such field in a job's payload.
#[must_use]
pub fn in_payload(spec: &JobSpec) -> Option<String> {
    let found = match spec.kind.as_str() {
        "exec" => in_exec(&spec.payload),
        COPY => in_copy(&serde_json::from_str(&spec.payload).ok()?).map(str::to_owned),
        _ => None,
    };
    found.map(|pointer| format!("/payload{pointer}"))
}

fn in_exec(payload: &str) -> Option<String> {
    let given = |object| fields_of(object).into_iter().flatten().filter(|(_, value)| *value != "null");
    given(payload).find_map(|(name, value)| match &*name {
        "umask" => Some("/umask".to_owned()),
        "env" => given(value).find_map(|(name, _)| CLIENT_VARIABLES.contains(&&*name).then(|| format!("/env/{name}"))),
        _ => None,
    })
}

fn in_copy(payload: &Value) -> Option<&'static str> {
    let exports = has(payload, "/from/table") || has(payload, "/from/query");
    let (to, path) = (&payload["to"], payload["to"]["path"].as_str().unwrap_or_default().to_ascii_lowercase());
    let is_parquet = to["format"]["type"] == "parquet" || path.ends_with(".parquet");
    let others = [
        ("/to/table", exports && has(to, "/table")),
        ("/to/path", exports && matches!(path.rsplit_once('.'), Some((_, "gz" | "zst")))),
        ("/to/format/compression", has(to, "/format/compression") && !is_parquet),
    ];
    let named = OF_COPIES.map(|pointer| (pointer, has(payload, pointer)));
    named.into_iter().chain(others).find_map(|(pointer, is_there)| is_there.then_some(pointer))
}

/// Returns the pointer of the first such field in the settings of a connection.
#[must_use]
pub fn in_connection(settings: &Value) -> Option<&'static str> {
    OF_CONNECTIONS.into_iter().find(|pointer| has(settings, pointer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_do_not_hide_a_field() {
        for (fields, pointer) in [
            (r#""\u0075mask": "022""#, Some("/payload/umask")),
            (r#""env": {"A": "b", "REL\u0041IS_ADDR": "http://localhost"}"#, Some("/payload/env/RELAIS_ADDR")),
            (r#""umask": null, "stdin": "umask RELAIS_ADDR""#, None),
        ] {
            let text = format!(r#"{{"kind": "exec", "payload": {{"command": ["true"], {fields}}}}}"#);
            let spec = crate::job::check(text.as_bytes(), None).unwrap().spec;
            assert_eq!(in_payload(&spec).as_deref(), pointer, "{fields}");
        }
    }
}
