//! Checks of the fields of a job spec, and their defaults.

use crate::fields::{FieldErrors, bounded, labels, one_of, push};
use crate::job::raw::{RawConcurrency, RawNotify, RawRequires, RawRetry, RawSpec, RawUnique};
use crate::job::{KEY_CHARS_MAX, METADATA_BYTES_MAX, check_key, unreadable};
use crate::json::Json;
use crate::webhook_signature::SigningKey;
use relais_formats::parse_url;
use relais_protocol::access::document::SecretRef;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{
    ATTEMPTS_MAX, Concurrency, DEFAULT_NAMESPACE, Dependency, Jitter, JobOptions, JobSpec, NAME_CHARS_MAX, OnConflict,
    OnDisconnect, OnLost, Placement, QueueName, Requires, RetryPolicy, StartTime, Unique,
};
use relais_protocol::jobs::webhook::{SECRET_CHARS_MAX, URL_CHARS_MAX, Webhook};
use relais_protocol::json_text::Text;
use relais_protocol::nodes::units::{self, RESOURCES_MAX, UNITS_MAX};
use relais_protocol::queues::pace::Debounce;
use relais_protocol::queues::queue::CONCURRENCY_MAX;
use relais_protocol::size::{CPU_MILLIS_MAX, parse_bytes};
use relais_protocol::time::{UnixMs, parse_duration_ms};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The maximum number of items in `non_retryable`.
const NON_RETRYABLE_MAX: usize = 64;
/// The maximum number of items in `secrets`.
const SECRETS_MAX: usize = 64;
/// The maximum of `backoff_coefficient`.
const BACKOFF_MAX: f64 = 1_000.0;

/// Returns why `kind` is invalid, if it is.
pub(crate) fn kind_error(kind: &str) -> Option<String> {
    let text = "must be exec, http, noop, copy, external, or a custom kind that one of your nodes supports (1 to 64 characters \
        from a-z 0-9 . _ -, starting with a letter)";
    (!is_valid_kind(kind)).then(|| text.to_owned())
}

/// Returns whether `text` is a valid name for a kind of job. The ledger checks whether a node offers the kind.
#[must_use]
pub fn is_valid_kind(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-');
    text.starts_with(|c: char| c.is_ascii_lowercase()) && text.len() <= 64 && text.chars().all(fits)
}

/// Checks all fields except the payload and adds the defaults. Returns `None` if there is no kind.
pub(crate) fn apply(raw: RawSpec<'_>, depends_on: Vec<Dependency>, errors: &mut FieldErrors) -> Option<JobSpec> {
    match raw.kind.as_ref().map(|kind| kind_error(&kind.0)) {
        None => push(
            errors,
            "/kind",
            "is missing; use exec, http, noop, external, or a custom kind that one of your nodes supports",
        ),
        Some(Some(wrong)) => push(errors, "/kind", &wrong),
        Some(None) => {}
    }
    let is_external = raw.kind() == Some(JobKind::External);
    let start = start(&raw, errors);
    let has_parents = !depends_on.is_empty() || raw.depends_on.as_ref().is_some_and(|parents| !parents.is_empty());
    let needs_every_node = raw.placement.as_ref().is_some_and(|placement| placement.0 == "every_or_fail");
    let fields = Fields::default()
        .with_optional(grace(&raw, errors))
        .with_optional(needs_every_node.then_some(field::NeedsEveryNode(())))
        .with_optional(raw.share.as_ref().and_then(|name| key(Some(name), "/share", errors)).map(field::Share))
        .with_optional(raw.unique.as_ref().and_then(|unique| unique_scope(&unique.0, errors)))
        .with_optional(debounce(&raw, has_parents, errors))
        .with_optional(raw.secrets.and_then(|named| secrets(named, is_external, errors)))
        .with_optional((raw.drop_payload == Some(true)).then_some(field::DropsPayload(())))
        .with_optional(raw.alert.and_then(|alert| alert.0.check(errors)));
    let mut options = JobOptions {
        start,
        expires_at: expiry(raw.expires_at.as_ref(), start, errors),
        timeout_ms: timeout(raw.timeout.as_ref(), errors),
        retry: raw.retry.map_or_else(RetryPolicy::default, |raw| retry(&raw.0, errors)),
        on_disconnect: one_of(
            raw.on_disconnect.as_deref(),
            "/on_disconnect",
            &[("stop", OnDisconnect::Stop), ("continue", OnDisconnect::Continue)],
            errors,
        ),
        idempotency_key: None,
        requires: raw.requires.map_or_else(Requires::default, |raw| requires(raw.0, errors)),
        labels: labels(raw.labels, "/labels", errors),
        metadata: metadata(raw.metadata, errors),
        depends_on,
        concurrency: raw.concurrency.and_then(|raw| concurrency(&raw.0, errors)),
        unique: raw.unique.and_then(|raw| unique(&raw.0, errors)),
        placement: placement(raw.placement.as_ref(), errors),
        notify: raw.notify.and_then(|raw| webhook(&raw.0, errors)),
        on_complete: None,
        origin: None,
        fields: Fields::default(),
    };
    if options.requires.fields.resources().is_some() && is_external {
        push(
            errors,
            "/requires/resources",
            "is only valid for jobs that run on a node; limit external jobs with `concurrency`",
        );
    }
    if let Some(task) = options.requires.fields.task() {
        let wrong = if is_external { task_error(task) } else { Some("is only valid for `external` jobs") };
        wrong.into_iter().for_each(|why| push(errors, "/requires/task", why));
    }
    if let Some(namespace) = raw.namespace.filter(|name| name.0 != DEFAULT_NAMESPACE) {
        let wrong = if is_external { namespace_error(&namespace.0) } else { Some("is only valid for `external` jobs") };
        wrong.into_iter().for_each(|why| push(errors, "/namespace", why));
        options.requires.fields.set(field::Namespace(namespace.0.into_owned()));
    }
    if fields.drops_payload().is_some() && !is_external {
        push(errors, "/drop_payload", "is only valid for `external` jobs");
    }
    let spec = JobSpec {
        kind: raw.kind?.0.into_owned(),
        queue: queue(raw.queue.as_ref(), errors),
        priority: bounded(raw.priority, "/priority", 0, 100, 50, errors) as u8,
        name: name(raw.name.as_ref(), errors),
        payload: String::new(),
        options: None,
        fields,
    };
    Some(spec.with_options(options))
}

fn secrets(named: BTreeMap<String, String>, is_external: bool, errors: &mut FieldErrors) -> Option<field::Secrets> {
    if named.is_empty() {
        return None;
    }

    if !is_external {
        push(errors, "/secrets", "is only valid for `external` jobs; write {\"secret\": NAME} in `env` or `headers`");
    } else if named.len() > SECRETS_MAX || named.keys().any(|name| name.len() > NAME_CHARS_MAX) {
        push(errors, "/secrets", "must have at most 64 names, each at most 200 bytes long");
    }
    Some(field::Secrets(named))
}

/// Returns why `name` can't be the name of a task.
#[must_use]
pub fn task_error(name: &str) -> Option<&'static str> {
    let is_valid =
        (1..=NAME_CHARS_MAX).contains(&name.len()) && !name.contains(|c: char| c.is_control() || c.is_whitespace());
    (!is_valid).then_some("must be a task name: 1 to 200 bytes, without spaces")
}

/// Returns why `name` can't be the name of a namespace.
#[must_use]
pub fn namespace_error(name: &str) -> Option<&'static str> {
    let is_valid = (1..=NAME_CHARS_MAX).contains(&name.chars().count()) && !name.contains(char::is_control);
    (!is_valid).then_some("must be 1 to 200 characters long, with no control characters")
}

fn name(name: Option<&Text<'_>>, errors: &mut FieldErrors) -> String {
    let name = name.map_or("", |name| &name.0);
    if name.chars().count() > NAME_CHARS_MAX {
        push(errors, "/name", "is longer than 200 characters");
    }
    if name.contains('\0') {
        push(errors, "/name", "must not contain a NUL character");
    }
    name.to_owned()
}

fn queue(queue: Option<&Text<'_>>, errors: &mut FieldErrors) -> QueueName {
    let Some(queue) = queue else { return QueueName::default() };
    QueueName::parse(&queue.0).unwrap_or_else(|why| {
        push(errors, "/queue", &why);
        QueueName::default()
    })
}

fn start(raw: &RawSpec<'_>, errors: &mut FieldErrors) -> StartTime {
    match (&raw.run_at, &raw.delay) {
        (None, None) => StartTime::Now,
        (Some(_), Some(_)) => {
            push(errors, "/delay", "can't be combined with run_at; use only one of them");
            StartTime::Now
        }
        (Some(at), None) => time(at, "/run_at", errors).map_or(StartTime::Now, StartTime::At),
        (None, Some(delay)) => duration(delay, "/delay", errors).map_or(StartTime::Now, StartTime::After),
    }
}

fn expiry(text: Option<&Text<'_>>, start: StartTime, errors: &mut FieldErrors) -> Option<UnixMs> {
    let end = time(text?, "/expires_at", errors)?;
    if matches!(start, StartTime::At(at) if end <= at) {
        push(errors, "/expires_at", "must be later than run_at, otherwise the job never starts");
    }
    Some(end)
}

fn timeout(text: Option<&Text<'_>>, errors: &mut FieldErrors) -> Option<u64> {
    let ms = duration(text?, "/timeout", errors)?;
    if ms == 0 {
        push(errors, "/timeout", "must be longer than 0; to run without a timeout, omit this field");
    }
    Some(ms)
}

fn grace(raw: &RawSpec<'_>, errors: &mut FieldErrors) -> Option<field::Grace> {
    const GRACE_MS_MAX: u64 = 3_600_000;
    let ms = duration(raw.grace.as_ref()?, "/grace", errors)?;
    if !raw.kind().is_some_and(JobKind::takes_grace) {
        push(errors, "/grace", "is only valid for `exec` and `copy` jobs, which run a process; remove it");
    } else if ms > GRACE_MS_MAX {
        push(errors, "/grace", "must be at most 1h");
    }
    Some(field::Grace(ms))
}

fn retry(raw: &RawRetry<'_>, errors: &mut FieldErrors) -> RetryPolicy {
    let defaults = RetryPolicy::default();
    let maximum = i64::from(ATTEMPTS_MAX);
    let interval = |text: Option<&Text<'_>>, pointer: &str, default: u64, errors: &mut FieldErrors| {
        text.and_then(|text| duration(text, pointer, errors)).unwrap_or(default)
    };
    let initial_interval_ms =
        interval(raw.initial_interval.as_ref(), "/retry/initial_interval", defaults.initial_interval_ms, errors);
    let default_maximum_ms = defaults.maximum_interval_ms.max(initial_interval_ms);
    let maximum_interval_ms =
        interval(raw.maximum_interval.as_ref(), "/retry/maximum_interval", default_maximum_ms, errors);
    // Jobs of earlier versions show the default also where it is shorter, and they can be sent back.
    if maximum_interval_ms != defaults.maximum_interval_ms && maximum_interval_ms < initial_interval_ms {
        push(errors, "/retry/maximum_interval", "is shorter than initial_interval");
    }
    let coefficient = raw.backoff_coefficient.unwrap_or(2.0);
    if !(1.0..=BACKOFF_MAX).contains(&coefficient) {
        push(errors, "/retry/backoff_coefficient", "must be between 1 and 1000");
    }
    RetryPolicy {
        max_attempts: bounded(raw.max_attempts, "/retry/max_attempts", 1, maximum, 1, errors) as u16,
        initial_interval_ms,
        backoff_permille: (coefficient.clamp(1.0, BACKOFF_MAX) * 1_000.0).round() as u32,
        maximum_interval_ms,
        jitter: one_of(
            raw.jitter.as_deref(),
            "/retry/jitter",
            &[("full", Jitter::Full), ("none", Jitter::None)],
            errors,
        ),
        non_retryable: non_retryable(raw.non_retryable.as_deref(), errors),
        on_lost: one_of(
            raw.on_lost.as_deref(),
            "/retry/on_lost",
            &[("retry", OnLost::Retry), ("fail", OnLost::Fail)],
            errors,
        ),
        max_lost: bounded(raw.max_lost, "/retry/max_lost", 0, maximum, i64::from(defaults.max_lost), errors) as u16,
    }
}

fn non_retryable(conditions: Option<&[Text<'_>]>, errors: &mut FieldErrors) -> Vec<String> {
    let conditions = conditions.unwrap_or_default();
    if conditions.len() > NON_RETRYABLE_MAX {
        push(errors, "/retry/non_retryable", "has more than 64 items");
    }
    for (index, condition) in conditions.iter().enumerate().take(NON_RETRYABLE_MAX) {
        let by_code = condition.0.strip_prefix("exit:").is_some_and(|code| code.parse::<u8>().is_ok());
        let by_type = condition.0.strip_prefix("worker:").is_some_and(is_error_type);
        if !by_code && !by_type && !ERROR_KINDS.iter().any(|kind| kind.as_str() == condition.0) {
            let pointer = format!("/retry/non_retryable/{index}");
            push(
                errors,
                &pointer,
                "must be `exit:N` with N from 0 to 255, exit, signal, timeout, spawn, http, worker, or `worker:TYPE`; write a \
                 type like `Billing::Declined` as `Billing.Declined`",
            );
        }
    }
    conditions.iter().map(|condition| condition.0.to_string()).collect()
}

/// The errors that an attempt can end with.
const ERROR_KINDS: [ErrorKind; 6] =
    [ErrorKind::Exit, ErrorKind::Signal, ErrorKind::Timeout, ErrorKind::Spawn, ErrorKind::Http, ErrorKind::Worker];

fn metadata(metadata: Option<&RawValue>, errors: &mut FieldErrors) -> String {
    let Some(metadata) = metadata else { return String::new() };
    let text = metadata.get();
    if text.len() > METADATA_BYTES_MAX {
        push(errors, "/metadata", "is larger than 64 KiB");
        return String::new();
    }
    match Json::parse(text) {
        Ok(object) if object.text() == "{}" => return String::new(),
        Ok(object) if object.is_map() => {}
        Ok(_) => push(errors, "/metadata", "must be an object"),
        Err(error) => push(errors, "/metadata", &unreadable(&error)),
    }
    text.to_owned()
}

fn time(text: &Text<'_>, pointer: &str, errors: &mut FieldErrors) -> Option<UnixMs> {
    UnixMs::parse_rfc3339(&text.0).map_err(|why| push(errors, pointer, &why)).ok()
}

pub(crate) fn duration(text: &Text<'_>, pointer: &str, errors: &mut FieldErrors) -> Option<u64> {
    parse_duration_ms(&text.0).map_err(|why| push(errors, pointer, &why)).ok()
}

/// The maximum number of slots for one job.
const SLOTS_MAX: i64 = 65_535;

pub(crate) fn requires(raw: RawRequires<'_>, errors: &mut FieldErrors) -> Requires {
    Requires {
        slots: bounded(raw.slots, "/requires/slots", 1, SLOTS_MAX, 1, errors) as u32,
        cpu_millis: raw.cpu.map_or(0, |cores| cpu_millis(cores, errors)),
        memory_bytes: raw.memory.map_or(0, |text| memory_bytes(&text, errors)),
        labels: labels(raw.labels, "/requires/labels", errors),
        kind: None,
        node: None,
        fields: Fields::default()
            .with_optional(resources(raw.resources.unwrap_or_default(), errors))
            .with_optional(raw.task.map(field::Task)),
    }
}

fn resources(given: BTreeMap<String, i64>, errors: &mut FieldErrors) -> Option<field::Resources> {
    if given.len() > RESOURCES_MAX {
        push(errors, "/requires/resources", &format!("has more than {RESOURCES_MAX} resources"));
        return None;
    }
    let check = |(name, amount): (String, i64)| {
        let pointer = format!("/requires/resources/{}", crate::json::escaped(&name));
        units::check_name(&name).unwrap_or_else(|why| push(errors, &pointer, &why));
        (name, bounded(Some(amount), &pointer, 1, UNITS_MAX.into(), 1, errors) as u32)
    };
    (!given.is_empty()).then(|| field::Resources(given.into_iter().map(check).collect()))
}

fn cpu_millis(cores: f64, errors: &mut FieldErrors) -> u32 {
    let millis = (cores * 1_000.0).round();
    let is_whole = (cores * 1_000.0 - millis).abs() < 1e-6;
    if !is_whole || !(1.0..=f64::from(CPU_MILLIS_MAX)).contains(&millis) {
        let detail = "must be a number of cores from 0.001 to 65536 with at most three decimal places; omit it if the \
            job needs no reserved cores";
        push(errors, "/requires/cpu", detail);
        return 0;
    }
    millis as u32
}

fn memory_bytes(text: &Text<'_>, errors: &mut FieldErrors) -> u64 {
    match parse_bytes(&text.0) {
        Ok(0) => {
            push(errors, "/requires/memory", "must be greater than 0; omit it if the job needs no reserved memory")
        }
        Ok(bytes) => return bytes,
        Err(why) => push(errors, "/requires/memory", &why),
    }
    0
}

pub(crate) fn placement(text: Option<&Text<'_>>, errors: &mut FieldErrors) -> Placement {
    // `every` is not a placement in the ledger: it creates one job per node, each bound to its node.
    let text = text.filter(|text| !matches!(&*text.0, "every" | "every_or_fail"));
    one_of(text.map(|text| &*text.0), "/placement", &[("spread", Placement::Spread), ("pack", Placement::Pack)], errors)
}

/// The concurrency limit of all jobs with the same key; 1 by default.
pub(crate) fn concurrency(raw: &RawConcurrency<'_>, errors: &mut FieldErrors) -> Option<Concurrency> {
    let maximum = i64::from(CONCURRENCY_MAX);
    let limit = bounded(raw.limit, "/concurrency/limit", 1, maximum, 1, errors) as u32;
    Some(Concurrency { key: key(raw.key.as_ref(), "/concurrency/key", errors)?, limit })
}

/// The unique key and what happens if another job has it.
pub(crate) fn unique(raw: &RawUnique<'_>, errors: &mut FieldErrors) -> Option<Unique> {
    let known = [("return", OnConflict::Return), ("reject", OnConflict::Reject), ("replace", OnConflict::Replace)];
    let on_conflict = one_of(raw.on_conflict.as_deref(), "/unique/on_conflict", &known, errors);
    let for_ms = raw.window.as_ref().and_then(|text| duration(text, "/unique/for", errors));
    if for_ms == Some(0) {
        push(errors, "/unique/for", "must be longer than 0; to hold the key until the job finishes, omit this field");
    }
    Some(Unique { key: key(raw.key.as_ref(), "/unique/key", errors)?, for_ms, on_conflict })
}

fn unique_scope(raw: &RawUnique<'_>, errors: &mut FieldErrors) -> Option<field::UniqueInQueue> {
    let is_in_queue = one_of(raw.scope.as_deref(), "/unique/scope", &[("cluster", false), ("queue", true)], errors);
    is_in_queue.then_some(field::UniqueInQueue(()))
}

fn debounce(job: &RawSpec<'_>, has_parents: bool, errors: &mut FieldErrors) -> Option<field::Debounce> {
    let raw = &job.debounce.as_ref()?.0;
    for (field, is_given) in [
        ("delay", job.delay.is_some()),
        ("run_at", job.run_at.is_some()),
        ("unique", job.unique.is_some()),
        // The new job might never run, although it has replaced one that would have.
        ("expires_at", job.expires_at.is_some()),
        ("depends_on", has_parents),
    ] {
        if is_given {
            push(errors, "/debounce", &format!("can't be combined with `{field}`; remove one of them"));
        }
    }
    if raw.delay.is_none() {
        push(errors, "/debounce/delay", "is missing; specify how long to wait for a newer job, such as 5s");
    }

    let key = key(raw.key.as_ref(), "/debounce/key", errors)?;
    let delay_ms = duration(raw.delay.as_ref()?, "/debounce/delay", errors)?;
    let max_wait_ms = raw.max_wait.as_ref().and_then(|text| duration(text, "/debounce/max_wait", errors));
    if max_wait_ms.is_some_and(|most| most < delay_ms) {
        push(errors, "/debounce/max_wait", "must not be shorter than `delay`");
    }
    Some(field::Debounce(Box::new(Debounce { key, delay_ms, max_wait_ms, waited_ms: 0 })))
}

fn key(text: Option<&Text<'_>>, pointer: &str, errors: &mut FieldErrors) -> Option<String> {
    let Some(text) = text else {
        push(errors, pointer, &format!("is missing; it must be 1 to {KEY_CHARS_MAX} characters long"));
        return None;
    };
    if let Err(why) = check_key(&text.0) {
        push(errors, pointer, why);
    }
    Some(text.0.to_string())
}

pub(crate) fn webhook(raw: &RawNotify<'_>, errors: &mut FieldErrors) -> Option<Webhook> {
    let Some(raw) = &raw.webhook else {
        push(errors, "/notify/webhook", "is missing; it must have a `url`");
        return None;
    };
    let Some(url) = &raw.0.url else {
        push(errors, "/notify/webhook/url", "is missing");
        return None;
    };
    let name_in = |json: &str| SecretRef::parse(json).filter(|named| named.prefix.is_empty() && !named.file);
    let mut fields: Fields<of::Webhook> =
        name_in(url.get()).map(|named| field::UrlSecret(named.secret)).into_iter().collect();
    let url: Option<String> = serde_json::from_str(url.get()).ok();
    match url.as_deref().map(url_error) {
        Some(Some(wrong)) => push(errors, "/notify/webhook/url", &wrong),
        None if fields.url_secret().is_none() => {
            push(errors, "/notify/webhook/url", "must be a string, or {\"secret\": \"name\"}");
        }
        _ => {}
    }
    let secret = raw.0.secret.and_then(|json| {
        if let Some(named) = name_in(json.get()) {
            fields.set(field::SecretName(named.secret));
            return None;
        }
        let secret: Option<String> = serde_json::from_str(json.get()).ok();
        if secret.is_none() {
            push(errors, "/notify/webhook/secret", "must be a string, or {\"secret\": \"name\"}");
        }
        secret
    });
    if let Some(wrong) = secret.as_deref().and_then(secret_error) {
        push(errors, "/notify/webhook/secret", &wrong);
    }
    Some(Webhook { url: url.unwrap_or_default(), secret, fields })
}

fn url_error(url: &str) -> Option<String> {
    if url.chars().count() > URL_CHARS_MAX {
        return Some(format!("is longer than {URL_CHARS_MAX} characters"));
    }
    if relais_protocol::access::redaction::has_hidden_password(url) {
        return Some("contains a redacted password from an API response; replace it with the real one".to_owned());
    }
    match parse_url(url) {
        Err(error) => Some(format!("is not a valid URL: {error}")),
        Ok(url) if !matches!(url.scheme(), "http" | "https") => Some("must begin with http:// or https://".to_owned()),
        Ok(_) => None,
    }
}

fn secret_error(secret: &str) -> Option<String> {
    if secret.is_empty() || secret.chars().count() > SECRET_CHARS_MAX {
        return Some(format!(
            "must be 1 to {SECRET_CHARS_MAX} characters long; to send unsigned messages, omit this field"
        ));
    }
    if secret == relais_protocol::access::redaction::HIDDEN {
        return Some("is a redacted value from an API response; replace it with the real value".to_owned());
    }
    SigningKey::of(secret).err().map(|error| error.to_string())
}

/// The maximum length of an error's type and of its message, in characters.
const TYPE_CHARS_MAX: usize = 64;

/// Returns whether `text` is a valid type for an error of an external worker. `non_retryable` refers to it as
/// `worker:TYPE`.
#[must_use]
pub fn is_error_type(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    (1..=TYPE_CHARS_MAX).contains(&text.len()) && text.chars().all(plain)
}
