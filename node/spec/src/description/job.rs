//! The fields of a job.

use super::model::Context::{Defaults, FollowUp, Schedule, Step};
use super::model::{Change, Context, Field, Type};
use super::payload;
use super::types::{
    duration, integer, job, json, json_object, labels, like, list, map, name, octal, or_secret, plain, record, text,
    text_of_length, verbatim,
};
use crate::fields::{FieldErrors, push};
use crate::schema;
use relais_protocol::file::FILES_MAX;
use relais_protocol::group::MEMBERS_MAX;
use relais_protocol::json_text::members;
use relais_protocol::kind::JobKind;
use relais_protocol::queue::CONCURRENCY_MAX;
use relais_protocol::spec::{ATTEMPTS_MAX, DEPENDENCIES_MAX, JobSpec, NAME_CHARS_MAX};
use std::sync::{LazyLock, OnceLock};

/// All fields but `kind` and `payload`.
pub static FIELDS: LazyLock<Vec<Field>> =
    LazyLock::new(|| [of_identity(), of_start(), of_attempts(), of_turns(), of_relatives(), of_end()].concat());

/// Returns the record of a job of this kind.
#[must_use]
pub fn of_kind(kind: JobKind) -> &'static Type {
    static RECORDS: [OnceLock<Type>; JobKind::ALL.len()] = [const { OnceLock::new() }; JobKind::ALL.len()];

    RECORDS[kind as usize].get_or_init(|| {
        let name = Field::new("kind", text().shown_as::<schema::Kind>(), "What the job does.").required();
        let fields = [name, payload::field(kind)].into_iter().chain(FIELDS.iter().cloned());
        record(fields.collect()).named("JobSpec", "A job to submit. `null` is the same as an omitted field.")
    })
}

/// Returns the record that says how to change a job. `new_kind` is the JSON text of the `kind` among the changes.
#[must_use]
pub fn for_change(before: &JobSpec, new_kind: Option<&str>) -> &'static Type {
    let keeps_kind = new_kind.is_none_or(|kind| members::is_same(kind, &format!("\"{}\"", before.kind)));
    // The payloads of two kinds have nothing in common.
    of_kind(if keeps_kind { before.kind() } else { JobKind::Custom })
}

/// Adds an error for each field in the JSON text of a job that is not allowed in a context. `pointer` leads to the job.
pub(crate) fn check_context(job: &str, context: Context, pointer: &str, errors: &mut FieldErrors) {
    // Another check refuses a job that is no object.
    let Some(given) = members::of(job) else { return };

    for field in FIELDS.iter() {
        if let Some(why) = field.refusal(context)
            && let Some(value) = members::find(&given, field.name)
        {
            // Responses have `depends_on: []`, and can be sent back.
            let is_empty_list = field.value.item().is_some() && members::is_same(value, "[]");
            if !is_empty_list {
                push(errors, &format!("{pointer}/{}", field.name), why);
            }
        }
    }
}

fn key() -> Type {
    text_of_length(1..=256)
}

fn of_identity() -> Vec<Field> {
    vec![
        Field::new("name", text().with("maxLength", NAME_CHARS_MAX), "A name for lists, searches and alerts.")
            .also_without_worker(),
        Field::new("queue", name(), "The queue, `default` by default. It decides on limits, tokens and secrets.")
            .also_without_worker()
            .also_for_services(),
        Field::new("labels", labels(), "Labels for filters.")
            .also_without_worker()
            .also_for_services()
            .also_merged_by(Change::Step),
        Field::new(
            "metadata",
            json_object().shown_as::<schema::Anything>(),
            "Your own JSON object, which stays with the job.",
        )
        .also_without_worker(),
        Field::new("idempotency_key", key(), "A repeated request with this key returns the first job.")
            .not_cloned()
            .not_in(FollowUp, "is not needed, because the follow-up job is submitted only once; remove it")
            .not_in(Schedule, "would make all jobs of the schedule the same job; remove it")
            .not_in(Step, "is not for steps: a step is submitted only once anyway; remove it"),
    ]
}

fn of_start() -> Vec<Field> {
    vec![
        Field::new("priority", integer(0..=100).with("default", 50), "Jobs with a higher priority start first."),
        Field::new("delay", duration(), "The job waits so long before it may start.").not_cloned(),
        Field::new("run_at", like::<schema::Time>(), "The job may start at this time.")
            .not_cloned()
            .not_in(FollowUp, "is a fixed time; use `delay` instead")
            .not_in(Schedule, "is a fixed time, but the schedule determines the time; remove it or use `delay`"),
        Field::new("expires_at", like::<schema::Time>(), "The job expires unless it has started by this time.")
            .not_cloned()
            .not_in(Schedule, "is a fixed time, and all later jobs would expire at once; use `start_deadline`"),
        Field::new("requires", requires(), "What the node or the worker must have.")
            .also_for_services()
            .also_merged_by(Change::Clone)
            .also_merged_by(Change::Step),
        Field::new(
            "placement",
            like::<schema::Placement>(),
            "Which of the suitable nodes gets the job; `spread` by default.",
        ),
    ]
}

fn requires() -> Type {
    let cores = plain("number").with("minimum", 0.001).with("maximum", 65_536);
    let resources = map(plain("integer")).shown_as::<schema::Resources>();
    record(vec![
        Field::new(
            "slots",
            integer(0..=65_535),
            "The slots that it takes: by default 1, and none for a service. Only the job of a schedule may ask for 0.",
        ),
        Field::new("cpu", cores, "The cores that it reserves."),
        Field::new("memory", text().shown_as::<schema::Size>(), "The memory that it reserves."),
        Field::new("labels", labels(), "The labels that its node must have."),
        Field::new("resources", resources, "The counted resources that it gets, such as GPUs."),
        Field::new("task", text_of_length(1..=NAME_CHARS_MAX), "The task that its external worker must offer."),
    ])
    .named("RequiresSpec", "The resources and labels that a node must have.")
}

fn of_attempts() -> Vec<Field> {
    vec![
        Field::new("files", list(file()).with("maxItems", FILES_MAX), "The files in the private folder of the job.")
            .only_if(JobKind::runs_program)
            .also_for_services()
            .also_merged_by(Change::Step),
        Field::new("timeout", duration(), "An attempt is stopped after this time. By default there is no limit."),
        Field::new("grace", duration(), "The time between SIGTERM and SIGKILL: 5s by default, 1h at most.")
            .only_if(JobKind::takes_grace)
            .also_for_services(),
        Field::new("retry", retry(), "What follows a failed or lost attempt.")
            .also_merged_by(Change::Clone)
            .also_merged_by(Change::Step),
        Field::new(
            "on_disconnect",
            like::<schema::OnDisconnect>(),
            "Whether it pauses (`stop`, the default) or keeps running (`continue`) while its node is unreachable.",
        )
        .also_for_services(),
    ]
}

fn file() -> Type {
    record(vec![
        Field::new(
            "path",
            text_of_length(1..=1_000),
            "Its path in the private folder, or `.` for the stored list of a set.",
        )
        .required(),
        Field::new("content", text(), "Its content, as text."),
        Field::new("base64", text().with("contentEncoding", "base64"), "Its content, in Base64."),
        Field::new("mode", octal("^[0-7]{3,4}$").with("default", "0644"), "Its permissions."),
        Field::new("size", integer(0..=16 << 20), "The size of a file that is stored already."),
        Field::new("sha256", text().with("pattern", "^[0-9A-Fa-f]{64}$"), "The hash of a file that is stored already."),
    ])
    .named("FileSpec", "A file, with its `content`, its `base64`, or its `size` and `sha256` as responses show them.")
}

fn retry() -> Type {
    let most = u32::from(ATTEMPTS_MAX);
    let factor = plain("number").with("minimum", 1).with("maximum", 1_000).with("default", 2);
    let errors = list(like::<schema::FinalError>()).with("maxItems", 64);
    record(vec![
        Field::new(
            "max_attempts",
            integer(1..=most).with("default", 1),
            "The job fails after so many attempts that have failed or timed out.",
        ),
        Field::new("initial_interval", duration(), "The pause before the second attempt; 1s by default."),
        Field::new("backoff_coefficient", factor, "Each pause is so many times as long as the one before."),
        Field::new("maximum_interval", duration(), "The longest pause; 10m by default."),
        Field::new("jitter", like::<schema::Jitter>(), "With `full`, the default, each pause is shortened at random."),
        Field::new("non_retryable", errors, "The errors after which the job fails at once."),
        Field::new(
            "on_lost",
            like::<schema::OnLost>(),
            "Whether the job runs again if its node is lost; `retry` by default.",
        ),
        Field::new("max_lost", integer(0..=most).with("default", 3), "So many lost attempts are repeated."),
    ])
    .named("RetrySpec", "When to retry a failed or lost attempt.")
}

fn of_turns() -> Vec<Field> {
    let unique = record(vec![
        Field::new("key", key(), "The key.").required(),
        Field::new("for", duration(), "The job holds the key so long; by default until it ends."),
        Field::new(
            "on_conflict",
            like::<schema::OnConflict>(),
            "What happens if another job holds the key; `return` by default.",
        ),
        Field::new(
            "scope",
            like::<schema::UniqueScope>(),
            "Whether the key holds for all queues, the default, or for the job's own.",
        ),
    ])
    .named("UniqueSpec", "A key that only one job may have at a time.");

    let concurrency = record(vec![
        Field::new("key", key(), "The key that the jobs share.").required(),
        Field::new("limit", integer(1..=CONCURRENCY_MAX).with("default", 1), "So many of them run at a time."),
    ])
    .named("ConcurrencySpec", "How many jobs with the same key may run at once.");

    let debounce = record(vec![
        Field::new("key", key(), "The key of the jobs that replace each other.").required(),
        Field::new("delay", duration(), "The job waits so long for a newer one.").required(),
        Field::new("max_wait", duration(), "So long after the first of them, the last one is queued in any case."),
    ])
    .named("DebounceSpec", "A new job with the same key, queue and share replaces the earlier ones.");

    vec![
        Field::new("unique", unique, "Prevents a second job for the same work.")
            .not_in(FollowUp, "is not supported, because the follow-up job must always be submitted; remove it"),
        Field::new("concurrency", concurrency, "Limits how many such jobs run at a time."),
        Field::new("share", key(), "Within a queue and a priority, the shares take turns. Use one for each tenant."),
        Field::new("debounce", debounce, "Of several such jobs in a row, only the last one runs.")
            .not_in(Step, "is not for steps: a step that is replaced would end its run; use `overlap` beside `steps`"),
    ]
}

fn of_relatives() -> Vec<Field> {
    let parent = record(vec![
        Field::new("id", text().shown_as::<schema::Id>(), "The id of the job."),
        Field::new("ref", text_of_length(1..=100), "The `ref` of a job in the same batch."),
        Field::new("on", like::<schema::Condition>(), "How that job must end; `succeeded` by default."),
    ])
    .named("DependencySpec", "A job that must have ended first, by its `id` or by its `ref` in the same batch.");

    let inputs = list(json()).with("minItems", 1).with("maxItems", MEMBERS_MAX);
    let array = record(vec![
        Field::new("count", integer(1..=MEMBERS_MAX), "The number of jobs."),
        Field::new("inputs", inputs, "One input for each job."),
        Field::new("first", integer(0..=1_000_000_000).with("default", 0), "The index of the first job."),
        Field::new("max_failures", integer(0..=MEMBERS_MAX), "The group is cancelled after more failures."),
    ])
    .named("ArraySpec", "The number of jobs in a group, or an input for each of them.");

    vec![
        Field::new("depends_on", list(parent).with("maxItems", DEPENDENCIES_MAX), "The jobs that must end first.")
            .not_cloned()
            .not_in(FollowUp, "is not supported, because the follow-up job already waits for this job; remove it")
            .not_in(Schedule, "is not supported in schedules, because the parent jobs end only once; remove it")
            .not_in(Step, "is not for steps: only `needs` orders the steps"),
        Field::new("ref", text_of_length(1..=100), "In a batch: the name by which other jobs depend on this one.")
            .not_cloned()
            .not_in(FollowUp, "is only valid in a batch; remove it")
            .not_in(Schedule, "is only valid in a batch; remove it")
            .not_in(Step, "is not for steps: `needs` takes the names of steps"),
        // `count` and `inputs` exclude each other.
        Field::new("array", array, "Makes a group of such jobs.")
            .never_merged()
            .not_cloned()
            .not_in(FollowUp, "is not supported; the follow-up must be a single job"),
    ]
}

fn of_end() -> Vec<Field> {
    let webhook = record(vec![
        Field::new("url", or_secret(text()), "An http or https URL of up to 2,048 characters.").required(),
        Field::new("secret", or_secret(text()), "The key that signs each call: 1 to 256 characters."),
    ])
    .named("WebhookSpec", "A webhook that is called when the job ends.");
    let webhook = Field::new("webhook", webhook, "The webhook to call.").required().also_merged_by(Change::Clone);
    let notify = record(vec![webhook]).named("NotifySpec", "Whom to notify when the job ends.");

    vec![
        Field::new("on_complete", job(), "A job that is submitted when this job or its group has ended.")
            .never_merged()
            .not_in(FollowUp, "can't be nested; for a chain, use a batch with `depends_on`")
            .not_in(Step, "is not for steps: add a step with `needs: {NAME: finished}`"),
        Field::new("notify", notify, "Tells another program that the job has ended.").also_merged_by(Change::Clone),
        alert()
            .also_without_worker()
            .not_in(Defaults, "is not for the defaults; put it beside `steps`, or into single steps"),
    ]
}

/// The field `alert`, which queues, schedules, services and workflows have, too.
#[must_use]
pub fn alert() -> Field {
    let channels = list(verbatim().shown_as::<schema::DefinitionName>()).with("maxItems", 16);
    let rule = record(vec![
        Field::new("to", channels, "The channels. An empty list turns the messages off."),
        Field::new("late", duration(), "So long after its time, the work must have succeeded; at least 1s."),
    ])
    .named("AlertSpec", "A rule for alerts. What it leaves out comes from the queue, or else from the cluster.");

    Field::new("alert", rule, "The channels to alert, and when work is late.")
}
