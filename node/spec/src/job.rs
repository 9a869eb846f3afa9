//! Validation of job specs: JSON text becomes a [`JobSpec`] or a list of all errors with their JSON pointers. Later
//! code does not check specs again.
//!
//! Only the text is checked. Whether a program or folder exists is known only on the node that runs the job.

pub mod code;
pub mod sql;
pub mod unexpanded;

mod advice;
mod files;
mod further_errors;
mod group;
mod placeholder;
mod raw;
mod references;
mod rules;

pub use advice::doubled_rows;
pub use files::{NewFile, are_same_files, are_same_lists, hash, path_error};
pub use group::Array;
pub use placeholder::placeholder_in;
pub use raw::RawSpec;
pub use references::{BatchReferences, ref_pointer};
pub use rules::{is_error_type, is_valid_kind, namespace_error, task_error};

use crate::error::{Cause, FieldError, SpecError};
use crate::fields::{FieldErrors, push};
use crate::json::Outline;
use crate::warning::Warning;
use relais_formats::{CommandFields, ProgramFields, Record};
use relais_protocol::access::secret;
use relais_protocol::codec;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{JobSpec, PAYLOAD_BYTES_MAX};
use relais_protocol::json_text::may_have_key;
use relais_protocol::schedules::run::GroupSize;
use serde::Deserialize;
use serde_json::value::RawValue;
use xxhash_rust::xxh3::xxh3_64;

/// The maximum length of an idempotency key, in characters.
pub const KEY_CHARS_MAX: usize = 256;
/// The maximum size of a job's metadata.
pub const METADATA_BYTES_MAX: usize = 64 << 10;

/// The maximum size of a spec without its files and its `on_complete` job.
const PLAIN_BYTES_MAX: usize = 2 << 20;

/// A valid job spec.
#[derive(Debug)]
pub struct ValidSpec {
    /// The spec, including its idempotency key.
    pub spec: JobSpec,
    /// A hash of the spec without its idempotency key. It is 0 if there is no key, because it is not needed then.
    pub body_hash: u64,
    /// References to other jobs of the same batch.
    pub references: BatchReferences,
    /// The group, if the spec creates one.
    pub array: Option<Array>,
    /// Values that may be mistakes.
    pub warnings: Vec<Warning>,
    /// The files of the job and of its `on_complete` job.
    pub files: Vec<NewFile>,
}

/// Checks a job spec. `key` is the value of the `Idempotency-Key` header.
///
/// # Errors
/// The pointers of all invalid fields.
pub fn check(text: &[u8], key: Option<String>) -> Result<ValidSpec, SpecError> {
    let check_rest = |rest: &[u8]| check_raw(read_raw(rest)?, None).map(drop);
    check_raw(read_raw(text).map_err(|first| further_errors::add(text, first, check_rest))?, key)
}

/// Reads the fields of a spec. Its `on_complete` job stays text.
fn read_raw(text: &[u8]) -> Result<RawSpec<'_>, SpecError> {
    // Serde would also read the spec from an array of its fields.
    if text.trim_ascii_start().first() == Some(&b'[') {
        return Err(SpecError::field(
            Cause::Invalid,
            "",
            "must be an object; submit an array of jobs with POST /v1/jobs:batch",
        ));
    }
    check_length(text)?;
    serde_json::from_slice(text).map_err(|_| first_error(text))
}

/// The fields of a spec that may be long.
#[derive(Deserialize)]
struct LongFields<'a> {
    #[serde(borrow)]
    files: Option<&'a RawValue>,
    #[serde(borrow)]
    on_complete: Option<&'a RawValue>,
}

/// Refuses a spec whose other fields are too long, before they take many times their length of memory.
fn check_length(text: &[u8]) -> Result<(), SpecError> {
    if text.len() <= PLAIN_BYTES_MAX {
        return Ok(());
    }
    let long = serde_json::from_slice::<LongFields<'_>>(text).map_or(0, |fields| {
        [fields.files, fields.on_complete].into_iter().flatten().map(|field| field.get().len()).sum()
    });
    if text.len() - long <= PLAIN_BYTES_MAX {
        return Ok(());
    }
    Err(SpecError::TooLarge("the job is larger than 2 MiB, excluding its files".to_owned()))
}

/// Checks the spec of a job that is not part of a batch, so that references by `ref` are errors.
///
/// # Errors
/// As [`check`].
pub fn check_single(text: &[u8], key: Option<String>) -> Result<ValidSpec, SpecError> {
    reject_references(check(text, key)?)
}

/// Checks the job of a schedule. Unlike other jobs it may require no slots, because its timetable limits how many start.
pub(crate) fn check_scheduled(text: &[u8]) -> Result<ValidSpec, SpecError> {
    let check_rest = |rest: &[u8]| check_scheduled_raw(read_raw(rest)?).map(drop);
    check_scheduled_raw(read_raw(text).map_err(|first| further_errors::add(text, first, check_rest))?)
}

fn check_scheduled_raw(mut raw: RawSpec<'_>) -> Result<ValidSpec, SpecError> {
    let no_slots = raw.requires.as_mut().and_then(|requires| requires.0.slots.take_if(|slots| *slots == 0));
    let mut valid = reject_references(check_raw(raw, None)?)?;
    if no_slots.is_none() {
        return Ok(valid);
    }

    let is_large_array = valid.array.as_ref().is_some_and(|array| array.size != GroupSize::EveryNode);
    if is_large_array {
        let detail = "must be at least 1 for an array; otherwise all of the array's jobs would start at once";
        return Err(SpecError::field(Cause::Invalid, "/requires/slots", detail));
    }
    valid.spec.options.get_or_insert_default().requires.slots = 0;
    Ok(valid)
}

fn reject_references(valid: ValidSpec) -> Result<ValidSpec, SpecError> {
    let mut errors = Vec::new();
    if valid.references.name.is_some() {
        push(&mut errors, "/ref", "is only valid in a batch; remove it");
    }
    for (_, _, index) in &valid.references.parents {
        push(&mut errors, &ref_pointer(*index), "is only valid in a batch; use the job's `id`");
    }
    if errors.is_empty() { Ok(valid) } else { Err(refused(errors)) }
}

fn check_raw(raw: RawSpec<'_>, key: Option<String>) -> Result<ValidSpec, SpecError> {
    let mut errors = Vec::new();
    if raw.only_on_failure == Some(true) {
        push(&mut errors, "/only_on_failure", "is only valid inside `on_complete`; move it there");
    }
    let own_key = raw.idempotency_key.as_ref().map(|key| key.0.to_string());
    let key = match (key, own_key) {
        (Some(beside), Some(own)) if beside != own => {
            push(&mut errors, "/idempotency_key", "differs from the Idempotency-Key header; use only one of them");
            None
        }
        (beside, own) => own.or(beside),
    };
    if let Some(key) = &key
        && let Err(why) = check_key(key)
    {
        push(&mut errors, "/idempotency_key", why);
    }
    let payload = check_payload(&raw, &mut errors);
    let (depends_on, references) = references::read(raw.reference.as_ref(), raw.depends_on.as_deref(), &mut errors);
    let mut warnings = advice::of(&raw);
    let (array, on_complete) =
        (group::read(&raw, payload.as_deref(), &mut errors), group::on_complete(&raw, &mut errors));
    let mut files = files::read(&raw, &mut errors);
    let list = payload.as_ref().and_then(|payload| files::list(payload, &files, array.is_some(), &mut errors));
    let spec = rules::apply(raw, depends_on, &mut errors);
    match (spec, payload) {
        (Some(mut spec), Some(payload)) if errors.is_empty() => {
            if let Some(follows) = on_complete {
                spec.options.get_or_insert_default().on_complete = Some(Box::new(follows.spec));
                files.extend(follows.files);
                warnings.extend(follows.warnings.into_iter().map(|warning| warning.under("/on_complete")));
            }
            if let Some(image) = image_of(spec.kind(), &payload) {
                let required = &mut spec.options.get_or_insert_default().requires.fields;
                required.set(field::Image(image));
                required.extend(newer_container_field(&payload).map(|_| field::Container(())));
            }
            spec.payload = payload;
            spec.fields.extend(list);
            Ok(with_key(ValidSpec { spec, body_hash: 0, references, array, warnings, files }, key))
        }
        _ => Err(refused(errors)),
    }
}

/// Returns the image of a valid payload. Only nodes that allow it may get the job.
fn image_of(kind: JobKind, payload: &str) -> Option<String> {
    // Most jobs have none, and this runs for each submit.
    let may_have_image = kind.runs_program() && may_have_key(payload, "image");
    may_have_image.then(|| ProgramFields::of_text(payload))?.image.optional().ok()?
}

/// Returns the field of a valid payload with an image for which a node of version 0.6.0 would refuse it.
fn newer_container_field(payload: &str) -> Option<&'static str> {
    let CommandFields { command, program, .. } = CommandFields::of_text(payload);
    let options = [("mounts", program.mounts.is_given()), ("shm_size", program.shm_size.is_given())];
    if command.items().next().is_none() {
        Some("command")
    } else {
        options.into_iter().find_map(|(name, is_given)| is_given.then_some(name))
    }
}

/// Checks the format of an idempotency key.
pub fn check_key(key: &str) -> Result<(), &'static str> {
    let fits = !key.is_empty() && key.chars().count() <= KEY_CHARS_MAX && !key.chars().any(char::is_control);
    if fits { Ok(()) } else { Err("must be 1 to 256 characters long, with no control characters") }
}

/// Adds the idempotency key, and the hash of the spec without it.
fn with_key(valid: ValidSpec, key: Option<String>) -> ValidSpec {
    let Some(key) = key else { return valid };
    let ValidSpec { mut spec, references, array, warnings, files, .. } = valid;
    // A request that is repeated after an upgrade must have the same hash.
    let mut hashed = spec.clone();
    hashed.use_old_form();
    let mut body = codec::encode(codec::FORMAT, &hashed);
    if !references.is_empty() {
        body.extend(codec::encode(codec::FORMAT, &references));
    }
    if let Some(array) = &array {
        body.extend(codec::encode(codec::FORMAT, array));
    }
    spec.options.get_or_insert_default().idempotency_key = Some(key);
    ValidSpec { spec, body_hash: xxh3_64(&body), references, array, warnings, files }
}

fn check_payload(raw: &RawSpec<'_>, errors: &mut FieldErrors) -> Option<String> {
    let Some(payload) = raw.payload else {
        push(errors, "/payload", "is missing");
        return None;
    };
    let text = payload.get();
    if text.len() > PAYLOAD_BYTES_MAX {
        push(errors, "/payload", TOO_LONG);
        return None;
    }
    let placeholder = placeholder_in(text).map_err(|error| push(errors, "/payload", &unreadable(&error))).ok()?;
    let kind = raw.kind()?;
    let outline = kind.is_built_in().then(|| Outline::of(text));
    // The check of a copy makes a tree of the whole text.
    if kind == JobKind::Copy && outline.as_ref().is_some_and(|outline| !outline.is_complete) {
        push(errors, "/payload", "contains too many lists and maps to be a valid copy; check its fields");
        return None;
    }
    let mut value = outline.map(|outline| outline.tree).unwrap_or_default();
    let references = if kind == JobKind::External { Vec::new() } else { secret::references(kind.name(), text) };
    for named in references {
        let pointer = named.pointer();
        if named.reference.file && !(kind.runs_program() && named.field == "env") {
            push(errors, &format!("{pointer}/file"), "is only valid in the `env` of an `exec` job; remove it");
        }
        // The checks of the kind see a text here, as its executor will.
        if let Some(place) = value.pointer_mut(&pointer["/payload".len()..]) {
            let is_whole_url = named.field == "url" && named.reference.prefix.is_empty();
            *place = if is_whole_url { "http://localhost/".into() } else { named.reference.prefix.into() };
        }
    }
    if let Err(wrong) = relais_formats::kind::check(kind, &value, text) {
        push(errors, &wrong.pointer, &wrong.detail);
        return None;
    }
    if let Some(pointer) = placeholder {
        let detail = "is a redacted value from an API response; replace it with the real value";
        push(errors, &format!("/payload{pointer}"), detail);
        return None;
    }
    Some(text.to_owned())
}

const TOO_LONG: &str = "is larger than 1 MiB. Store the data elsewhere and put its location in the payload";

/// Describes why serde_json refuses a value.
fn unreadable(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if text.starts_with("recursion limit") {
        return "is nested more than 128 levels deep".to_owned();
    }
    if text.contains("hex escape") {
        return "contains half of a surrogate pair, as when text is cut inside an emoji; cut it between characters"
            .to_owned();
    }
    text.split(" at line ").next().unwrap_or_default().to_owned()
}

fn refused(errors: Vec<FieldError>) -> SpecError {
    let is_too_long = errors.iter().any(|error| [TOO_LONG, files::FILES_TOO_LONG].contains(&error.detail.as_str()));
    SpecError::Fields(if is_too_long { Cause::TooLarge } else { Cause::Invalid }, errors)
}

/// Parses the text again with a slower parser that reports where the error is.
fn first_error(text: &[u8]) -> SpecError {
    match crate::json::read::<RawSpec<'_>>(text) {
        Err(error) => error,
        Ok(_) => SpecError::Malformed("the request body is not a job spec".to_owned()),
    }
}
