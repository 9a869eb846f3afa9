//! Secrets in jobs: references to named secrets, and the sealed form of private values.
//!
//! ```text
//! submitted   "env": {"A": "one", "B": "two", "C": {"secret": "db"}}
//! stored      "env": {"A": 0, "B": 0, "C": {"secret": "db"}}, and the field `sealed` of the job
//! opened      "env": {"A": "one", "B": "two", "C": "the value of db"}
//! ```
//!
//! All private values of a payload are sealed together, as a JSON array. The rest of the text does not change.
//! This module has no keys: `relais_host::keyring` seals and opens.

use crate::access::document::SecretRef;
use crate::access::redaction::{PRIVATE, private_values, replaced};
use crate::fields::field;
use crate::jobs::kind::JobKind;
use crate::jobs::spec::JobSpec;
use crate::jobs::webhook::Webhook;
use crate::json_text::fields_of;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// The most bytes in the value of a secret.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
/// How sealed text begins.
pub const SEALED_PREFIX: &str = "relais-sealed:";

/// Text that debug output must not show.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plaintext(pub String);

impl fmt::Debug for Plaintext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Plaintext(…)")
    }
}

/// The place for which a value is sealed. It can't be opened for another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SealedFor {
    /// The private values of a job, the secret of its webhook, or its checkpoint.
    Job,
    /// A named secret, and its version.
    Secret(String, u64),
}

/// The key that seals new values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentKey {
    /// Its id.
    pub id: u64,
    /// How many nodes had been removed when it was created, plus the ephemeral nodes since. If there are more now, one of them
    /// may have the key.
    pub removed_nodes: usize,
}

impl CurrentKey {
    /// Reads the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (id, removed_nodes) = text.split_once(' ')?;
        Some(Self { id: id.parse().ok()?, removed_nodes: removed_nodes.parse().ok()? })
    }
}

impl fmt::Display for CurrentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.id, self.removed_nodes)
    }
}

/// A reference, and its place in a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedRef<'a> {
    /// The reference.
    pub reference: SecretRef,
    /// The field of the payload.
    pub field: String,
    /// The name of the variable or header.
    pub key: Option<String>,
    /// Its JSON text: a slice of the payload.
    pub json: &'a str,
}

impl PlacedRef<'_> {
    /// Returns its JSON pointer in the job.
    #[must_use]
    pub fn pointer(&self) -> String {
        let key = self.key.as_ref().map(|key| format!("/{}", key.replace('~', "~0").replace('/', "~1")));
        format!("/payload/{}{}", self.field, key.unwrap_or_default())
    }
}

/// Returns the references of a payload, in order: in `env`, `headers` and `stdin`, and in the `url` of an `http` job.
#[must_use]
pub fn references<'a>(kind: &str, payload: &'a str) -> Vec<PlacedRef<'a>> {
    let mut found = Vec::new();
    for (field, value) in fields_of(payload).unwrap_or_default() {
        let mut add = |key: Option<Cow<'_, str>>, json| {
            found.extend(SecretRef::parse(json).map(|reference| PlacedRef {
                reference,
                field: field.to_string(),
                key: key.map(Cow::into_owned),
                json,
            }));
        };
        if field == "stdin" || field == "url" && JobKind::named(kind) == JobKind::Http {
            add(None, value);
        } else if PRIVATE.contains(&&*field) {
            fields_of(value).unwrap_or_default().into_iter().for_each(|(key, json)| add(Some(key), json));
        }
    }
    found
}

/// Stands for a sealed value in a stored payload.
pub(crate) const SEALED_VALUE: &str = "0";

/// Returns the payload as it was submitted; `None` if `opened` does not belong to it.
#[must_use]
pub fn with_opened(payload: &str, opened: &Plaintext) -> Option<String> {
    let (places, values) = (private_values(payload), serde_json::from_str::<Vec<&RawValue>>(&opened.0).ok()?);
    (places.len() == values.len())
        .then(|| replaced(payload, places.into_iter().zip(values.into_iter().map(RawValue::get))))
}

impl Webhook {
    /// Returns whether it has a secret, in any form.
    #[must_use]
    pub fn is_signed(&self) -> bool {
        self.secret.is_some() || self.fields.sealed().is_some() || self.fields.secret_name().is_some()
    }
}

impl JobSpec {
    /// Returns the references in its payload. An external job's payload is its application's data, unless a workflow's
    /// author wrote the references or an earlier version accepted them.
    #[must_use]
    pub fn payload_references(&self) -> Vec<PlacedRef<'_>> {
        let is_opaque = self.kind() == JobKind::External && self.options().fields.names_secrets().is_none();
        if is_opaque { Vec::new() } else { references(&self.kind, &self.payload) }
    }

    /// Returns the names of the secrets that its attempts receive.
    pub fn secret_names(&self) -> impl Iterator<Item = String> + use<> {
        let beside_payload = self.fields.secrets().into_iter().flat_map(|secrets| secrets.values().cloned());
        let in_payload = self.payload_references().into_iter().map(|placed| placed.reference.secret);
        beside_payload.chain(in_payload).collect::<Vec<_>>().into_iter()
    }

    /// Calls `seal` for each private text of this job and of its `on_complete` job. If it returns a sealed text, that
    /// takes the place of the private one.
    pub fn seal(&mut self, seal: &mut impl FnMut(Plaintext) -> Option<String>) {
        let values = private_values(&self.payload);
        if !values.is_empty()
            && self.fields.sealed().is_none()
            && let Some(sealed) = seal(Plaintext(format!("[{}]", values.join(","))))
        {
            self.payload = replaced(&self.payload, values.into_iter().map(|value| (value, SEALED_VALUE)));
            self.fields.set(field::Sealed(sealed));
        }
        let Some(options) = &mut self.options else { return };
        if let Some(webhook) = &mut options.notify
            && let Some(sealed) = webhook.secret.clone().map(Plaintext).and_then(&mut *seal)
        {
            webhook.secret = None;
            webhook.fields.set(field::Sealed(sealed));
        }
        if let Some(follows) = &mut options.on_complete {
            follows.seal(seal);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::redaction::redacted;

    /// Returns a job with this payload after it was sealed, and the text that was sealed.
    fn sealed(payload: &str) -> (JobSpec, Option<Plaintext>) {
        let (kind, queue, name, fields) = ("exec".into(), Default::default(), String::new(), Default::default());
        let mut spec = JobSpec { kind, queue, priority: 50, name, payload: payload.into(), options: None, fields };
        let mut text = None;
        spec.seal(&mut |private| {
            text = Some(private);
            Some("relais-sealed:x".to_owned())
        });
        (spec, text)
    }

    #[test]
    fn an_opened_payload_is_the_submitted_one_byte_for_byte() {
        for payload in [
            r#"{ "n": 899999999999999990, "env": {"TZ": "UTC", "A": "hush", "R": {"secret": "db"}, "A" : "h\u0075sh"}}"#,
            r#"{"headers": ["hush"], "env": {"deep": {"x": "hush"}}}"#,
            r#"{"env": {"A": "relais-sealed:hush"}}"#,
            r#"{"env": {"secret": "hush"}}"#,
        ] {
            let (stored, text) = sealed(payload);
            assert!(!stored.payload.contains("hush"), "{stored:?}");
            assert_eq!(stored.fields.sealed().unwrap(), "relais-sealed:x");
            assert_eq!(redacted(&stored.payload), redacted(payload));
            assert_eq!(with_opened(&stored.payload, &text.unwrap()).as_deref(), Some(payload));
        }
        assert_eq!(sealed(r#"{"env": {"TZ": "UTC", "R": {"secret": "db"}}}"#).1, None);
    }

    #[test]
    fn references_count_only_where_a_value_may_stand() {
        let payload = r#"{"body": {"secret": "no"}, "env": {"a/b": {"secret": "one"}, "secret": "no", "L": ["no"]},
            "stdin": {"secret": "two"}, "headers": {"H": {"secret": "no", "other": 1}}}"#;
        let found: Vec<_> = references("exec", payload)
            .iter()
            .map(|one| format!("{} {}", one.pointer(), one.reference.secret))
            .collect();
        assert_eq!(found, ["/payload/env/a~1b one", "/payload/stdin two"]);
        let in_url = r#"{"url": {"s\u0065cret": "chat"}}"#;
        assert_eq!(["http", "external"].map(|kind| references(kind, in_url).len()), [1, 0]);
    }
}
