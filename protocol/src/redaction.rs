//! Redacts secrets in job payloads for display: the values of environment variables and HTTP headers, and the passwords of
//! URLs. Workers and executors get the real values.
//!
//! Other secrets in a job's output or arguments are not detected.

use crate::document::SecretRef;
use crate::json_text::{self, Token};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

pub use crate::url_password::{HIDDEN, has_hidden_password, replaced, url_passwords, without_passwords};

/// Payload fields whose values are redacted.
pub const PRIVATE: [&str; 2] = ["env", "headers"];
/// Names, in lower case, whose values are never secret.
const HARMLESS: [&str; 13] = [
    "path",
    "home",
    "lang",
    "language",
    "tz",
    "term",
    "pwd",
    "accept",
    "accept-language",
    "content-type",
    "content-encoding",
    "cache-control",
    "user-agent",
];

/// The fields of a JSON object in their order, duplicates included.
struct Fields<'a>(Vec<(String, &'a str)>);

impl<'de: 'a, 'a> Deserialize<'de> for Fields<'a> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut fields = Vec::new();
                while let Some((name, value)) = map.next_entry::<String, &'de RawValue>()? {
                    fields.push((name, value.get()));
                }
                Ok(Fields(fields))
            }
        }
        reader.deserialize_map(Reader)
    }
}

fn is_harmless(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    HARMLESS.contains(&name.as_str()) || name.starts_with("lc_")
}

/// Returns the names and the JSON texts of an object's fields; `None` if `json` is not an object.
pub(crate) fn fields_of(json: &str) -> Option<Vec<(String, &str)>> {
    serde_json::from_str::<Fields<'_>>(json).ok().map(|fields| fields.0)
}

/// Returns the JSON texts of the private values, as slices of the payload, in order. A reference to a named secret is not
/// private.
pub(crate) fn private_values(payload: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let is_private = |(name, value): &(String, &str)| !is_harmless(name) && SecretRef::parse(value).is_none();
    for (_, field) in fields_of(payload).into_iter().flatten().filter(|(name, _)| PRIVATE.contains(&name.as_str())) {
        match fields_of(field) {
            Some(values) => found.extend(values.into_iter().filter(is_private).map(|(_, value)| value)),
            None if field == "null" => {}
            None => found.push(field),
        }
    }
    found
}

/// Returns the payload with its private values and the passwords of its URLs replaced. The rest of the text does not
/// change.
pub fn redacted(payload: &str) -> Cow<'_, str> {
    let values = private_values(payload);
    let hidden = format!("\"{HIDDEN}\"");
    let shown = match values.is_empty() {
        true => Cow::Borrowed(payload),
        false => Cow::Owned(replaced(payload, values.into_iter().map(|value| (value, &hidden)))),
    };
    if !shown.contains('@') && !shown.contains("\\u0040") {
        return shown;
    }
    let hide = |token: Token<'_>| match token {
        Token::Text(text) => {
            Some(without_passwords(text)).filter(|shown| shown != text).map(|shown| shown.into_owned().into())
        }
        _ => None,
    };
    json_text::replace(&shown, hide).map_or(shown, Cow::Owned)
}

/// Returns the JSON pointer of a string with a hidden password, below `value`.
fn hidden_password_in(value: &Value) -> Option<String> {
    let below = |key: &str, value| Some(format!("/{}{}", escaped(key), hidden_password_in(value)?));
    match value {
        Value::String(text) => has_hidden_password(text).then(String::new),
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(at, item)| Some(format!("/{at}{}", hidden_password_in(item)?)))
        }
        Value::Object(fields) => fields.iter().find_map(|(key, value)| below(key, value)),
        _ => None,
    }
}

/// Escapes a key for a JSON pointer.
fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// Returns the JSON pointer of a value that is [`HIDDEN`], if there is one. A client that submits a payload it has read
/// from the API would otherwise lose the secret without noticing.
pub fn placeholder_in(payload: &Value) -> Option<String> {
    let in_private = PRIVATE.iter().find_map(|field| {
        let values = payload.get(field)?.as_object()?;
        let (name, _) = values.iter().find(|(_, value)| *value == HIDDEN)?;
        Some(format!("/{field}/{}", escaped(name)))
    });
    in_private.or_else(|| hidden_password_in(payload)).map(|pointer| format!("/payload{pointer}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn secret_values_are_replaced_and_other_text_is_unchanged() {
        for (payload, shown) in [
            (r#"{"command":["a"],  "env":{}}"#, r#"{"command":["a"],  "env":{}}"#),
            (
                r#"{"env":{"TZ":"UTC", "KEY" : "s3"}, "cwd":"/"}"#,
                r#"{"env":{"TZ":"UTC", "KEY" : "(left out)"}, "cwd":"/"}"#,
            ),
            (r#"{"\u0065nv":{"KEY":"s3"}}"#, r#"{"\u0065nv":{"KEY":"(left out)"}}"#),
            (
                r#"{"env":{"A":"s3","A":"s3"},"env":{"B":"s3"}}"#,
                r#"{"env":{"A":"(left out)","A":"(left out)"},"env":{"B":"(left out)"}}"#,
            ),
            (
                r#"{"headers":{"Accept":"x","Authorization":"s3"}}"#,
                r#"{"headers":{"Accept":"x","Authorization":"(left out)"}}"#,
            ),
            (r#"{"headers":[["a","s3"]],"env":null}"#, r#"{"headers":"(left out)","env":null}"#),
            (r#"["env"]"#, r#"["env"]"#),
            (r#"{"url": "https:\/\/ops:s3@h/a", "n": 1.10}"#, r#"{"url": "https://ops:(left out)@h/a", "n": 1.10}"#),
            (r#"["psql pg://u:s@3@h x", "pg://u:$PW@h"]"#, r#"["psql pg://u:(left out)@h x", "pg://u:$PW@h"]"#),
            (r#"["http://h:80/a@b", "ssh://git@h:22"]"#, r#"["http://h:80/a@b", "ssh://git@h:22"]"#),
        ] {
            assert_eq!(redacted(payload), shown);
        }
    }

    #[test]
    fn placeholders_in_submitted_payloads_are_found() {
        assert_eq!(placeholder_in(&json!({"env": {"A/B": HIDDEN}})), Some("/payload/env/A~1B".to_owned()));
        assert_eq!(placeholder_in(&json!({"env": {"A": "x"}, "headers": null, "stdin": HIDDEN})), None);
        let shown = json!({"command": ["curl", without_passwords("http://ops:s3@h")]});
        assert_eq!(placeholder_in(&shown), Some("/payload/command/1".to_owned()));
    }
}
