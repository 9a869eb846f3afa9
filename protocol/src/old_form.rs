//! The form in which version 0.5.0 has stored jobs. It had no [added fields](crate::fields), and kept that data in texts:
//!
//! ```text
//! files          {"files":[…],"command":…}
//! sealed values  {"env": {"A": "relais-sealed:…", "B": 0}}         in place of the first one
//! webhook        the secret "relais-sealed:…" or "relais-secret:NAME"
//! ```
//!
//! Decoding moves the data into fields, so no other module meets this form. In a job it also sets [`field::OldForm`], and a
//! job with that field is encoded in the old form again. So stored rows keep their bytes, which replicas compare.
//!
//! `records` has the old form of documents and tokens.

mod records;

pub use records::{copy_mark_name, document_in_setting, scan_list, service_fence_mark};

use crate::access::redaction::{private_values, replaced};
use crate::access::secret::{SEALED_PREFIX, SEALED_VALUE};
use crate::fields::{Fields, field, of};
use crate::jobs::file::{JobFile, list_bytes};
use crate::jobs::kind::JobKind;
use crate::jobs::spec::JobSpec;
use crate::jobs::webhook::Webhook;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The only kind whose payload can begin with `files`. Clients can't submit that, because `exec` has no such field.
const EXEC: &str = JobKind::Exec.name();
const FILES: &str = "{\"files\":";
/// How the secret of a webhook begins if it is a named secret.
const NAMED_PREFIX: &str = "relais-secret:";

/// Removes the first member of a payload, if the payload begins like this.
fn take_first<T: DeserializeOwned>(payload: &mut String, beginning: &str) -> Option<T> {
    let rest = payload.strip_prefix(beginning)?;
    let mut values = serde_json::Deserializer::from_str(rest).into_iter();
    let value = values.next()?.ok()?;
    *payload = format!("{{{}", rest[values.byte_offset()..].strip_prefix(',')?);
    Some(value)
}

/// Adds a first member to a payload that has at least one.
fn put_first(payload: &mut String, beginning: &str, value: &impl Serialize) {
    let (value, rest) =
        (serde_json::to_string(value).unwrap_or_default(), payload.trim_start().trim_start_matches('{'));
    *payload = format!("{beginning}{value},{rest}");
}

fn take_sealed(payload: &mut String) -> Option<String> {
    let values = payload.contains(SEALED_PREFIX).then(|| private_values(payload))?;
    let (first, others) = values.split_first()?;
    let sealed = first.strip_prefix('"')?.strip_suffix('"')?.to_owned();
    if !sealed.starts_with(SEALED_PREFIX) || others.iter().any(|value| *value != SEALED_VALUE) {
        return None;
    }
    *payload = replaced(payload, [(*first, SEALED_VALUE)]);
    Some(sealed)
}

/// Moves the data in a payload into fields. Returns whether there was any.
fn read_payload(kind: &str, payload: &mut String, fields: &mut Fields<of::JobSpec>) -> bool {
    let files = if kind == EXEC { take_first::<Vec<JobFile>>(payload, FILES) } else { None };
    let sealed = if fields.sealed().is_none() { take_sealed(payload) } else { None };
    let has_any = files.is_some() || sealed.is_some();

    fields.extend(files.map(field::Files));
    fields.extend(sealed.map(field::Sealed));
    has_any
}

/// Moves fields into a payload.
fn write_payload(payload: &mut String, fields: &mut Fields<of::JobSpec>) {
    if let Some((sealed, first)) = fields.sealed().and_then(|sealed| Some((sealed, *private_values(payload).first()?)))
    {
        *payload = replaced(payload, [(first, format!("\"{sealed}\""))]);
    }
    if let Some(files) = fields.files() {
        put_first(payload, FILES, files);
    }
    fields.remove::<field::Files>();
    fields.remove::<field::Sealed>();
    fields.remove::<field::OldForm>();
}

impl Webhook {
    /// Moves a sealed or named secret into its field. Returns whether there was one.
    fn read_old_form(&mut self) -> bool {
        match self.secret.as_deref().map(|text| (text, text.strip_prefix(NAMED_PREFIX))) {
            Some((_, Some(name))) => self.fields.set(field::SecretName(name.to_owned())),
            Some((text, None)) if text.starts_with(SEALED_PREFIX) => self.fields.set(field::Sealed(text.to_owned())),
            _ => return false,
        }
        self.secret = None;
        true
    }

    fn write_old_form(&mut self) {
        let named = self.fields.secret_name().map(|name| format!("{NAMED_PREFIX}{name}"));
        self.secret = named.or(self.fields.sealed().cloned()).or(self.secret.take());
        self.fields.remove::<field::SecretName>();
        self.fields.remove::<field::Sealed>();
    }
}

impl JobSpec {
    /// Has this job and its `on_complete` job encoded as version 0.5.0 did. The hash beside an idempotency key is made of those
    /// bytes in all versions.
    pub fn use_old_form(&mut self) {
        let hides_secret = |webhook: &Webhook| webhook.fields.sealed().or(webhook.fields.secret_name()).is_some();
        let differs = self.fields.files().is_some()
            || self.fields.sealed().is_some()
            || self.options().notify.as_ref().is_some_and(hides_secret);
        // Only from a payload of `exec` can files be read back. Another job with files, such as a run, has no old form.
        let has_old_form = self.kind == EXEC || self.fields.files().is_none();
        if differs && has_old_form {
            self.fields.set(field::OldForm(()));
        }
        if let Some(follows) = self.options.as_mut().and_then(|options| options.on_complete.as_mut()) {
            follows.use_old_form();
        }
    }

    /// Returns the size of the payload, the list of files and the sealed values together, in bytes. Rules of the ledger depend on
    /// it, so it is exactly the length of the payload in the old form.
    #[must_use]
    pub fn input_bytes(&self) -> usize {
        let files = self.fields.files().map_or(0, |files| FILES.len() + list_bytes(files));
        self.payload.len() + files + self.fields.sealed().map_or(0, |sealed| sealed.len() + 2 - SEALED_VALUE.len())
    }

    fn webhook_mut(&mut self) -> Option<&mut Webhook> {
        self.options.as_mut()?.notify.as_mut()
    }
}

impl Serialize for JobSpec {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.fields.old_form().is_none() {
            return Self::serialize(self, to);
        }
        let mut old = self.clone();
        write_payload(&mut old.payload, &mut old.fields);
        old.webhook_mut().into_iter().for_each(Webhook::write_old_form);
        Self::serialize(&old, to)
    }
}

impl<'de> Deserialize<'de> for JobSpec {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut spec = Self::deserialize(from)?;
        let in_payload = read_payload(&spec.kind, &mut spec.payload, &mut spec.fields);
        let in_webhook = spec.webhook_mut().is_some_and(Webhook::read_old_form);
        if in_payload || in_webhook {
            spec.fields.set(field::OldForm(()));
        }
        Ok(spec)
    }
}

#[cfg(test)]
mod tests;
