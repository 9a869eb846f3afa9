//! The fields of a job.

use super::Context::{Defaults, FollowUp, Schedule, Step};
use super::types::{
    duration, flag, integer, job, json, json_object, labels, like, list, map, name, octal, or_secret, plain, record,
    text, text_of_length, verbatim,
};
use super::{Change, Context, Field, Type};
use crate::fields::{FieldErrors, push};
use crate::schema;
use relais_formats::kind::payload_field;
use relais_protocol::jobs::file::FILES_MAX;
use relais_protocol::jobs::group::MEMBERS_MAX;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{ATTEMPTS_MAX, DEPENDENCIES_MAX, JobSpec, NAME_CHARS_MAX};
use relais_protocol::json_text::members;
use relais_protocol::queues::queue::CONCURRENCY_MAX;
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
        let fields = [name, payload_field(kind)].into_iter().chain(FIELDS.iter().cloned());
        record(fields.collect()).named("JobSpec", "A job to submit. Fields set to `null` are treated as omitted.")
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
        Field::new(
            "name",
            text().with("maxLength", NAME_CHARS_MAX),
            "A name shown in lists, search results and alerts.",
        )
        .also_without_worker(),
        Field::new(
            "queue",
            name(),
            "The job's queue, which determines its limits, permissions and available secrets. \
            Defaults to `default`.",
        )
        .also_without_worker()
        .also_for_services(),
        Field::new(
            "namespace",
            text_of_length(1..=NAME_CHARS_MAX),
            "The application or environment whose workers run the job. Each namespace has its own keys and alerts.",
        )
        .only_if(|kind| kind == JobKind::External),
        Field::new("labels", labels(), "Labels to filter by.")
            .also_without_worker()
            .also_for_services()
            .also_merged_by(Change::Step),
        Field::new(
            "metadata",
            json_object().shown_as::<schema::Anything>(),
            "An arbitrary JSON object stored with the job.",
        )
        .also_without_worker(),
        Field::new(
            "idempotency_key",
            key(),
            "Repeating a request with the same key returns the original job instead \
            of creating another.",
        )
        .not_cloned()
        .not_in(FollowUp, "is not needed, because the follow-up job is submitted only once; remove it")
        .not_in(Schedule, "would make every run after the schedule's first run count as a duplicate; remove it")
        .not_in(Step, "is not needed in a step, because a step is submitted only once; remove it"),
    ]
}

fn of_start() -> Vec<Field> {
    vec![
        Field::new("priority", integer(0..=100).with("default", 50), "Jobs with a higher priority start first."),
        Field::new("delay", duration(), "How long to wait before the job can start.").not_cloned(),
        Field::new("run_at", like::<schema::Time>(), "The earliest time at which the job can start.")
            .not_cloned()
            .not_in(FollowUp, "is a fixed time; use `delay` instead")
            .not_in(
                Schedule,
                "is a fixed time, but the schedule determines when the job runs; remove it or use `delay`",
            ),
        Field::new("expires_at", like::<schema::Time>(), "The job expires unless it has started by this time.")
            .not_cloned()
            .not_in(
                Schedule,
                "is a fixed time, so every job created after that time would expire immediately; use \
                `start_deadline`",
            ),
        Field::new("requires", requires(), "Requirements that the node or worker must meet.")
            .also_for_services()
            .also_merged_by(Change::Clone)
            .also_merged_by(Change::Step),
        Field::new(
            "placement",
            like::<schema::Placement>(),
            "How to choose among the eligible nodes; `spread` by default.",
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
            "The number of slots to reserve; 1 by default, or 0 for a service. A schedule's job can also request 0.",
        ),
        Field::new("cpu", cores, "The number of CPU cores to reserve."),
        Field::new("memory", text().shown_as::<schema::Size>(), "The amount of memory to reserve."),
        Field::new("labels", labels(), "The labels that the node must have."),
        Field::new("resources", resources, "The countable resources to reserve, such as GPUs."),
        Field::new("task", text_of_length(1..=NAME_CHARS_MAX), "The task that the external worker must support."),
    ])
    .named("RequiresSpec", "The resources and labels that a node must have.")
}

fn of_attempts() -> Vec<Field> {
    vec![
        Field::new("files", list(file()).with("maxItems", FILES_MAX), "Files to place in the job's working directory.")
            .only_if(JobKind::runs_program)
            .also_for_services()
            .also_merged_by(Change::Step),
        Field::new(
            "secrets",
            map(text()),
            "The secrets that an external worker receives. Maps a name of your choice to the name of a stored secret.",
        )
        .only_if(|kind| kind == JobKind::External),
        Field::new("drop_payload", flag(), "Deletes the payload as soon as the job succeeds.")
            .only_if(|kind| kind == JobKind::External)
            .not_in(Step, "is not supported in a step, because a run can be retried; remove it"),
        Field::new("timeout", duration(), "The time limit for each attempt; unlimited by default."),
        Field::new("grace", duration(), "The time between SIGTERM and SIGKILL: 5s by default, 1h at most.")
            .only_if(JobKind::takes_grace)
            .also_for_services(),
        Field::new("retry", retry(), "The retry policy for failed or lost attempts.")
            .also_merged_by(Change::Clone)
            .also_merged_by(Change::Step),
        Field::new(
            "on_disconnect",
            like::<schema::OnDisconnect>(),
            "Whether a process on an unreachable node is killed when its lease ends (`stop`, the default) or keeps running \
             (`continue`).",
        )
        .also_for_services(),
    ]
}

fn file() -> Type {
    record(vec![
        Field::new(
            "path",
            text_of_length(1..=1_000),
            "The file's path within the job's working directory. Use `.` if this entry refers to a stored list of files.",
        )
        .required(),
        Field::new("content", text(), "The file's content, as text."),
        Field::new("base64", text().with("contentEncoding", "base64"), "The file's content, in Base64."),
        Field::new("mode", octal("^[0-7]{3,4}$").with("default", "0644"), "The file's permissions."),
        Field::new("size", integer(0..=16 << 20), "The size of a file that is already stored."),
        Field::new("sha256", text().with("pattern", "^[0-9A-Fa-f]{64}$"), "The hash of a file that is already stored."),
    ])
    .named(
        "FileSpec",
        "A file, specified by `content`, by `base64`, or by the `size` and `sha256` of a file that is already stored.",
    )
}

fn retry() -> Type {
    let most = u32::from(ATTEMPTS_MAX);
    let factor = plain("number").with("minimum", 1).with("maximum", 1_000).with("default", 2);
    let errors = list(like::<schema::FinalError>()).with("maxItems", 64);
    record(vec![
        Field::new(
            "max_attempts",
            integer(1..=most).with("default", 1),
            "The job fails once this many attempts have failed or timed out.",
        ),
        Field::new("initial_interval", duration(), "The delay before the first retry; 1s by default."),
        Field::new("backoff_coefficient", factor, "The factor by which the delay grows after each retry."),
        Field::new("maximum_interval", duration(), "The maximum delay between attempts; 10m by default."),
        Field::new(
            "jitter",
            like::<schema::Jitter>(),
            "With `full`, the default, each delay is shortened by a random amount.",
        ),
        Field::new("non_retryable", errors, "Errors that fail the job immediately, without a retry."),
        Field::new(
            "on_lost",
            like::<schema::OnLost>(),
            "Whether the job runs again if its node is lost; `retry` by default.",
        ),
        Field::new("max_lost", integer(0..=most).with("default", 3), "The maximum number of lost attempts to retry."),
    ])
    .named("RetrySpec", "When to retry a failed or lost attempt.")
}

fn of_turns() -> Vec<Field> {
    let unique = record(vec![
        Field::new("key", key(), "The unique key.").required(),
        Field::new("for", duration(), "How long the job holds the key; by default, until the job finishes."),
        Field::new(
            "on_conflict",
            like::<schema::OnConflict>(),
            "What happens if another job holds the key; `return` by default.",
        ),
        Field::new(
            "scope",
            like::<schema::UniqueScope>(),
            "Whether the key applies across all queues (the default) or only within the job's queue.",
        ),
    ])
    .named("UniqueSpec", "A key that only one job can hold at a time.");

    let concurrency = record(vec![
        Field::new("key", key(), "The key that the jobs share.").required(),
        Field::new(
            "limit",
            integer(1..=CONCURRENCY_MAX).with("default", 1),
            "The maximum number of jobs with this key \
            that can run concurrently.",
        ),
    ])
    .named("ConcurrencySpec", "How many jobs with the same key may run at once.");

    let debounce = record(vec![
        Field::new("key", key(), "A new job replaces a waiting job with the same key.").required(),
        Field::new(
            "delay",
            duration(),
            "How long to wait before queuing the job. If a newer job with the same key is submitted during this \
            time, it replaces the waiting job.",
        )
        .required(),
        Field::new(
            "max_wait",
            duration(),
            "The maximum total delay. Once this much time has passed since the first submission, the most recent job \
             is queued.",
        ),
    ])
    .named("DebounceSpec", "A new job replaces earlier jobs with the same debounce key, queue and `share` value.");

    vec![
        Field::new("unique", unique, "Prevents duplicate jobs for the same work.")
            .not_in(FollowUp, "is not supported, because it could prevent the follow-up job from being submitted; remove it"),
        Field::new("concurrency", concurrency, "Limits how many jobs with the same key run concurrently."),
        Field::new(
            "share",
            key(),
            "A fair-share key, such as a tenant. Among jobs with the same queue and priority, Relais alternates between keys.",
        ),
        Field::new("debounce", debounce, "Runs only the last of several jobs submitted in quick succession.").not_in(
            Step,
            "is not supported in a step, because replacing the step's job would end the workflow run; set `overlap` on the \
             workflow instead",
        ),
    ]
}

fn of_relatives() -> Vec<Field> {
    let parent = record(vec![
        Field::new("id", text().shown_as::<schema::Id>(), "The ID of the job to wait for."),
        Field::new("ref", text_of_length(1..=100), "The `ref` of a job in the same batch."),
        Field::new("on", like::<schema::Condition>(), "The required outcome of that job; `succeeded` by default."),
    ])
    .named("DependencySpec", "A job that must finish first, identified by its `id` or by its `ref` in the same batch.");

    let inputs = list(json()).with("minItems", 1).with("maxItems", MEMBERS_MAX);
    let array = record(vec![
        Field::new("count", integer(1..=MEMBERS_MAX), "The number of jobs."),
        Field::new("inputs", inputs, "One input for each job."),
        Field::new("first", integer(0..=1_000_000_000).with("default", 0), "The index of the first job."),
        Field::new(
            "max_failures",
            integer(0..=MEMBERS_MAX),
            "The group is cancelled if more than this many jobs fail.",
        ),
    ])
    .named("ArraySpec", "The number of jobs in a group, or a list with one input per job.");

    vec![
        Field::new("depends_on", list(parent).with("maxItems", DEPENDENCIES_MAX), "The jobs that must finish first.")
            .not_cloned()
            .not_in(FollowUp, "is not supported, because the follow-up job already waits for the main job; remove it")
            .not_in(
                Schedule,
                "is not supported in schedules, because a recurring job can't depend on a one-off job; remove it",
            )
            .not_in(Step, "is not supported in a step; use `needs` to order steps"),
        Field::new(
            "ref",
            text_of_length(1..=100),
            "A name that other jobs in the same batch can refer to in `depends_on`.",
        )
        .not_cloned()
        .not_in(FollowUp, "is only valid in a batch; remove it")
        .not_in(Schedule, "is only valid in a batch; remove it")
        .not_in(Step, "is not supported in a step; to depend on a step, list its name in `needs`"),
        // `count` and `inputs` exclude each other.
        Field::new("array", array, "Creates a group of similar jobs.")
            .never_merged()
            .not_cloned()
            .not_in(FollowUp, "is not supported; the follow-up must be a single job"),
    ]
}

fn of_end() -> Vec<Field> {
    let webhook = record(vec![
        Field::new("url", or_secret(text()), "An http or https URL of up to 2,048 characters.").required(),
        Field::new("secret", or_secret(text()), "The key used to sign each request: 1 to 256 characters."),
    ])
    .named("WebhookSpec", "A webhook that is called when the job finishes.");
    let webhook = Field::new("webhook", webhook, "The webhook to call.").required().also_merged_by(Change::Clone);
    let notify = record(vec![webhook]).named("NotifySpec", "Where to send a notification when the job finishes.");

    vec![
        Field::new("on_complete", job(), "A job to submit when this job or its group finishes.")
            .never_merged()
            .not_in(FollowUp, "can't be nested; for a chain, use a batch with `depends_on`")
            .not_in(Step, "is not supported in a step; add another step with `needs: {NAME: finished}`"),
        Field::new(
            "only_on_failure",
            flag(),
            "Only valid inside `on_complete`. The follow-up is submitted only if the main job fails or expires.",
        )
        .not_cloned()
        .not_in(Step, "is not supported in a step; add another step with `needs: {NAME: failed}`"),
        Field::new("notify", notify, "Notifies another program when the job finishes.").also_merged_by(Change::Clone),
        alert()
            .also_without_worker()
            .not_in(Defaults, "is not supported in `defaults`; set it on the workflow or on individual steps"),
    ]
}

/// The field `alert`, which queues, schedules, services and workflows have, too.
#[must_use]
pub fn alert() -> Field {
    let channels = list(verbatim().shown_as::<schema::DefinitionName>()).with("maxItems", 16);
    let rule = record(vec![
        Field::new("to", channels, "The channels to notify. An empty list turns notifications off."),
        Field::new(
            "late",
            duration(),
            "Raises an alert if the job or run still hasn't succeeded this long after it was due. The minimum is 1s.",
        ),
    ])
    .named(
        "AlertSpec",
        "An alert rule. Omitted fields are inherited from the queue or, failing that, from the cluster.",
    );

    Field::new("alert", rule, "Which channels receive alerts, and when a job or run is considered late.")
}
