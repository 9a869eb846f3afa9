//! Redacts secrets in job payloads for display: the values of environment variables and HTTP headers, and the passwords of
//! URLs. Workers and executors get the real values.
//!
//! Other secrets in a job's output or arguments are not detected.

use crate::access::document::SecretRef;
use crate::json_text::{self, Token, fields_of};
use std::borrow::Cow;

pub use crate::access::url_password::{HIDDEN, has_hidden_password, replaced, url_passwords, without_passwords};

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

fn is_harmless(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    HARMLESS.contains(&name.as_str()) || name.starts_with("lc_")
}

/// Returns the JSON texts of the private values, as slices of the payload, in order. A reference to a named secret is not
/// private.
pub(crate) fn private_values(payload: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let is_private = |(name, value): &(Cow<'_, str>, &str)| !is_harmless(name) && SecretRef::parse(value).is_none();
    for (_, field) in fields_of(payload).into_iter().flatten().filter(|(name, _)| PRIVATE.contains(&&**name)) {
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
    let hide = |token: Token<'_>| match token {
        Token::Text(text) => {
            Some(without_passwords(text)).filter(|shown| shown != text).map(|shown| shown.into_owned().into())
        }
        _ => None,
    };
    json_text::replace(&shown, hide).map_or(shown, Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
