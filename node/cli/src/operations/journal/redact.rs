//! Removes secrets from an export of the journal.
//!
//! Hashes of secrets are always removed. Values of environment variables and headers of jobs are removed unless the
//! user asks for them.

use relais_protocol::access::redaction::{HIDDEN, PRIVATE, redacted, without_passwords};
use serde_json::Value;

/// The fields of records and rows that contain hashes of secrets.
const HASH_FIELDS: [&str; 3] = ["hash", "secret_hash", "key_hash"];
/// The field of a webhook that contains its signing key.
const SIGNING_KEY_FIELD: &str = "secret";

/// Removes the secrets from a record or row.
pub(super) fn redact(value: &mut Value, with_values: bool) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, field| !(HASH_FIELDS.contains(&name.as_str()) && field.is_array()));
            for (name, field) in fields.iter_mut() {
                match name.as_str() {
                    "payload" => parse_payload(field, with_values),
                    SIGNING_KEY_FIELD if !with_values => hide(Some(field)),
                    "url" if !with_values && field.is_string() => {
                        *field = Value::from(without_passwords(field.as_str().unwrap_or_default()));
                    }
                    "output_tail" => *field = Value::from(bytes_to_text(field)),
                    _ => redact(field, with_values),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, with_values)),
        _ => {}
    }
}

/// Replaces the JSON text of a payload by the parsed JSON, without private values.
fn parse_payload(field: &mut Value, with_values: bool) {
    let parsed = field
        .as_str()
        .and_then(|text| serde_json::from_str::<Value>(&if with_values { text.into() } else { redacted(text) }).ok());
    let Some(mut parsed) = parsed else { return };
    if !with_values && let Value::Object(fields) = &mut parsed {
        for name in PRIVATE {
            hide(fields.get_mut(name));
        }
    }
    *field = parsed;
}

/// Replaces private values by a placeholder. The names of an object remain.
fn hide(field: Option<&mut Value>) {
    match field {
        Some(Value::Object(values)) => values.values_mut().for_each(|value| *value = Value::from(HIDDEN)),
        Some(other) if !other.is_null() => *other = Value::from(HIDDEN),
        _ => {}
    }
}

/// Converts an array of bytes to text.
fn bytes_to_text(bytes: &Value) -> String {
    let bytes: Vec<u8> =
        bytes.as_array().into_iter().flatten().filter_map(Value::as_u64).map(|byte| byte as u8).collect();
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn record() -> Value {
        let payload = r#"{"program":"x","env":{"KEY":"s3cret"},"headers":[["a","s3cret"]]}"#;
        json!({"Submit": {"spec": {"payload": payload}},
            "tokens": [{"id": 1, "hash": [1, 2, 3], "name": "t"}], "output_tail": [104, 105], "body_hash": 7,
            "notify": {"url": "http://x", "secret": "s3cret"}})
    }

    #[test]
    fn hashes_and_private_values_are_removed() {
        let mut record = record();
        redact(&mut record, false);
        assert!(!record.to_string().contains("s3cret"), "{record}");
        assert_eq!(record["Submit"]["spec"]["payload"]["env"], json!({"KEY": HIDDEN}));
        assert_eq!(record["tokens"][0], json!({"id": 1, "name": "t"}));
        assert_eq!((&record["output_tail"], &record["body_hash"]), (&json!("hi"), &json!(7)));
    }

    #[test]
    fn private_values_can_be_included_but_hashes_can_not() {
        let mut record = record();
        redact(&mut record, true);
        assert_eq!(record["Submit"]["spec"]["payload"]["env"]["KEY"], "s3cret");
        assert_eq!(record["tokens"][0].get("hash"), None);
    }
}
