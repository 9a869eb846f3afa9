//! The routes of jobs and groups.

use crate::http::route::{Permission, QueueAccess, Waits};
use crate::resources::jobs::bulk::BulkOutcome;
use crate::resources::jobs::dry_run::DryRun;
use crate::resources::jobs::events::JobEvents;
use crate::resources::jobs::explain::Explanation;
use crate::resources::jobs::fields::JobFieldsPage;
use crate::resources::jobs::groups::{GroupDetails, GroupSubmitted};
use crate::resources::jobs::logs::search::LogSearch;
use crate::resources::jobs::logs::{GapEvent, MissingOutput, OutputEvent, StreamEnd};
use crate::resources::jobs::retry::RetryBody;
use crate::resources::jobs::submit::JobSummary;
use crate::resources::jobs::view::JobView;
use crate::resources::jobs::waiting::{self, JobPatch};
use crate::resources::jobs::{self, batch, bulk, clone, events, explain, groups, logs, submit};
use crate::resources::jobs::{CancelBody, Counts, Page};
use crate::routes::operation::{Content, Operation, operation};
use crate::routes::parameter::{
    ALL, ATOMIC, ATTEMPT, CONSISTENCY, CURSOR, DRY_RUN, FAILURE, FIELDS, FILTER, FOLLOW_LOGS, FORMAT, GROUP_BY,
    IDEMPOTENCY_KEY, LAST_EVENT_ID, LIMIT, LOG_SEARCH, OFFSET, ONLY_CHECK, PREFER, STREAM, TAIL, TIMESTAMPS,
    TRACEPARENT, TRACESTATE, WAIT, WITH_IDS,
};
use crate::schema;
use crate::type_schema::schema_of;
use futures::FutureExt;
use relais_protocol::jobs::role::rules::BulkAction;
use relais_spec::job::RawSpec;

/// Enough for about 400,000 job ids.
const ID_LIST_BYTES_MAX: usize = 16 << 20;

pub(crate) fn operations() -> Vec<Operation> {
    [submits(), lists(), changes(), reads(), groups()].into_iter().flatten().collect()
}

fn job() -> Content {
    Content::AnyOf(vec![schema_of::<JobView<'_>>(), schema_of::<JobSummary>()])
}

fn submits() -> Vec<Operation> {
    vec![
        operation("POST", "/v1/jobs", "submitJob", "Submit a job, or an array of jobs")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| submit::submit(api, request).boxed())
            .submits()
            // Files of 16 MiB in base64, a payload of 1 MiB, and the JSON around them.
            .body_bytes_max(24 << 20)
            .details(
                "Specifying `array` or `placement: every` creates a group of jobs. If there is no dispatcher, the node holds \
                 the request for up to 3 seconds and retries it with the same job id.",
            )
            .query(&[WAIT, ONLY_CHECK])
            .header(&[IDEMPOTENCY_KEY, PREFER, TRACEPARENT, TRACESTATE])
            .request_body(schema_of::<RawSpec<'_>>())
            .response(201, submitted(), "The job or group was committed.")
            .response_headers(&["Location"])
            .response(
                200,
                known_or_checked(),
                "Nothing was created: either a job or group with the same key already exists, or this was a successful dry run.",
            )
            .response_headers(&["Location"])
            .response(202, job(), "The job didn't finish within `wait`.")
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("POST", "/v1/jobs/{id}:clone", "cloneJob", "Submit a clone of a job, with changes")
            .served(Permission::Submit, QueueAccess::Job, |api, request| {
                clone::submit(api, request, &request.object).boxed()
            })
            .submits()
            // A payload of 1 MiB, a list of files, and the JSON around them.
            .body_bytes_max(2 << 20)
            .details(
                "The clone inherits all of the job's fields except its start time, `expires_at`, `idempotency_key` and \
                 `depends_on`. Changes to `retry`, `requires` and the webhook are merged with the existing values. So are \
                 changes to the payload of an `exec` or `http` job. To keep a hidden value, send the placeholder \
                 `(left out)`. This requires the `admin` role if you also change what the job does or where it runs.",
            )
            .query(&[WAIT, ONLY_CHECK])
            .header(&[IDEMPOTENCY_KEY, PREFER, TRACEPARENT, TRACESTATE])
            .optional_request_body(schema_of::<schema::JobChanges>())
            .response(201, submitted(), "The clone was committed.")
            .response_headers(&["Location"])
            .response(200, known_or_checked(), "Nothing was created: either a job with the same key already exists, or \
            this was a successful dry run.")
            .response_headers(&["Location"])
            .response(202, job(), "The clone didn't finish within `wait`.")
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("POST", "/v1/jobs:batch", "submitBatch", "Submit a batch of jobs")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| batch::submit(api, request).boxed())
            // The node assigns the ids, and needs only the outcomes of the commit.
            .local()
            .not_audited()
            .body_bytes_max(16 << 20)
            .details(
                "Send a JSON array, or one job per line. The limits are 10,000 jobs and 16 MiB. Unless the batch is \
                 atomic, only invalid jobs and the jobs that depend on them are rejected.",
            )
            .query(&[ATOMIC, ONLY_CHECK])
            .header(&[IDEMPOTENCY_KEY, TRACEPARENT, TRACESTATE])
            .request_body(schema_of::<schema::JobSpecs>())
            .or_ndjson()
            .response(200, Content::Json(schema_of::<schema::BatchResults>()), "The outcome of each item, in order.")
            .problems(&[409, 422]),
    ]
}

fn submitted() -> Content {
    Content::AnyOf(vec![schema_of::<JobView<'_>>(), schema_of::<JobSummary>(), schema_of::<GroupSubmitted>()])
}

fn known_or_checked() -> Content {
    let known = [schema_of::<JobView<'_>>(), schema_of::<JobSummary>(), schema_of::<GroupSubmitted>()];
    Content::AnyOf([&known[..], &[schema_of::<DryRun>()]].concat())
}

fn lists() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/jobs", "listJobs", "List jobs, newest first")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| jobs::list(api, request).boxed())
            .query(&FILTER)
            .query(&[CURSOR, LIMIT, FIELDS, CONSISTENCY])
            .response(
                200,
                Content::AnyOf(vec![schema_of::<Page<'_>>(), schema_of::<JobFieldsPage<'_>>()]),
                "A page of jobs.",
            ),
        operation("GET", "/v1/logs:search", "searchLogs", "Search job output, newest job first")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| logs::search::search(api, request).boxed())
            .details(
                "Even a short or empty page can have a `next_cursor`. Before concluding that nothing was found, check that \
                 `matches` and `not_searched` are empty on every page.",
            )
            .query(&LOG_SEARCH)
            .query(&FILTER)
            .query(&[CONSISTENCY])
            .response(200, Content::Json(schema_of::<LogSearch>()), "A page of matching lines, and any output that was \
                not searched.")
            .problems(&[404]),
        operation("GET", "/v1/jobs:count", "countJobs", "Count jobs")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| jobs::count(api, request).boxed())
            .query(&FILTER)
            .query(&[GROUP_BY, CONSISTENCY])
            .response(200, Content::Json(schema_of::<Counts>()), "The total, and the counts by state or queue."),
    ]
}

fn changes() -> Vec<Operation> {
    let tally = || Content::Json(schema_of::<BulkOutcome>());
    vec![
        operation("POST", "/v1/jobs:cancel", "cancelJobs", "Cancel all jobs that match a filter")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| {
                bulk::change(api, request, BulkAction::Cancel).boxed()
            })
            .idempotent()
            .query(&FILTER)
            .query(&[DRY_RUN, WITH_IDS, ALL])
            .body_bytes_max(ID_LIST_BYTES_MAX)
            .optional_request_body(schema_of::<bulk::CancelManyBody>())
            .response(200, tally(), "The number of cancelled jobs."),
        operation("POST", "/v1/jobs:retry", "retryJobs", "Retry all jobs that match a filter")
            .served(Permission::Operate, QueueAccess::Filtered, |api, request| {
                bulk::change(api, request, BulkAction::Retry).boxed()
            })
            .query(&FILTER)
            .query(&[FAILURE, DRY_RUN, WITH_IDS, ALL])
            .body_bytes_max(ID_LIST_BYTES_MAX)
            .optional_request_body(schema_of::<bulk::RetryManyBody>())
            .response(200, tally(), "The number of retried jobs."),
        operation("POST", "/v1/jobs:delete", "deleteJobs", "Delete all finished jobs that match a filter")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| {
                bulk::change(api, request, BulkAction::Delete).boxed()
            })
            .idempotent()
            .query(&FILTER)
            .query(&[DRY_RUN, ALL])
            .response(200, tally(), "The number of deleted jobs."),
        operation("PATCH", "/v1/jobs/{id}", "updateJob", "Change a waiting job's priority or start time")
            .served(Permission::Submit, QueueAccess::Job, |api, request| waiting::update(api, request).boxed())
            .idempotent()
            .request_body(schema_of::<JobPatch>())
            .response(200, job(), "The changed job.")
            .problems(&[409, 422]),
        operation(
            "POST",
            "/v1/jobs/{id}:start",
            "startJob",
            "Queue a job now instead of waiting for its start time or next retry",
        )
        .served(Permission::Submit, QueueAccess::Job, |api, request| waiting::start(api, request).boxed())
        .details("The job still needs a free slot, and its queue's limits still apply.")
        .idempotent()
        .response(200, job(), "The job is queued, or has started.")
        .problems(&[409]),
        operation("DELETE", "/v1/jobs/{id}", "deleteJob", "Delete a finished job")
            .served(Permission::Submit, QueueAccess::Job, |api, request| jobs::delete(api, &request.object).boxed())
            .no_content("The job was deleted.")
            .problems(&[409]),
        operation("POST", "/v1/jobs/{id}:cancel", "cancelJob", "Cancel a job")
            .served(Permission::Run, QueueAccess::Job, |api, request| {
                crate::resources::runs::cancel_job(api, request).boxed()
            })
            .details("For a workflow run, the `run` role is sufficient. All other jobs require the `submit` role.")
            .idempotent()
            .optional_request_body(schema_of::<CancelBody>())
            .response(200, job(), "The job was cancelled.")
            .response(202, job(), "The job is still running, and will be stopped by its worker.")
            .problems(&[409]),
        operation("POST", "/v1/jobs/{id}:retry", "retryJob", "Retry a finished job")
            .served(Permission::Run, QueueAccess::Job, |api, request| {
                crate::resources::runs::retry_job(api, request).boxed()
            })
            .details("For a workflow run, the `run` role is sufficient. All other jobs require the `submit` role.")
            .optional_request_body(schema_of::<RetryBody>())
            .response(200, job(), "The job was requeued, along with any jobs that were cancelled because of it.")
            .problems(&[409, 422]),
    ]
}

fn reads() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/jobs/{id}", "showJob", "Show a job, optionally waiting for it to finish").served(Permission::Read, QueueAccess::Job, |api, request| jobs::show(api, request, &request.object).boxed())
            .query(&[WAIT, CONSISTENCY])
            .response(200, Content::Json(schema_of::<JobView<'_>>()), "The job.")
            .problems(&[409]),
        operation("GET", "/v1/jobs/{id}/logs", "showLogs", "Show a job's output").served(Permission::Read, QueueAccess::Job, |api, request| logs::logs(api, request, &request.object).boxed()).waits(Waits::Always)
            .details(
                "If the output is too long, the middle is dropped. The `Relais-Output-Dropped` header shows how much is \
                 missing, and a `gap` event shows where.",
            )
            .query(&[STREAM, ATTEMPT, OFFSET, TAIL, FOLLOW_LOGS, FORMAT, TIMESTAMPS, CONSISTENCY])
            .header(&[LAST_EVENT_ID])
            .response(200, Content::Text, "The output. With `follow`, it is streamed until the job finishes.")
            .response_headers(&[
                "Relais-Attempt",
                "Relais-Output-Total",
                "Relais-Output-Truncated",
                "Relais-Output-Dropped",
                "Relais-Output-Copy",
            ])
            .response(
                200,
                Content::Events(vec![
                    ("output", schema_of::<OutputEvent<'_>>()),
                    ("gap", schema_of::<GapEvent>()),
                    ("missing", schema_of::<MissingOutput>()),
                    ("end", schema_of::<StreamEnd>()),
                ]),
                "",
            )
            .problems(&[409]),
        operation("GET", "/v1/jobs/{id}/events", "listJobEvents", "List a job's events, oldest first").served(Permission::Read, QueueAccess::Job, |api, request| events::list(api, request, &request.object).boxed())
            .query(&[CONSISTENCY])
            .response(200, Content::Json(schema_of::<JobEvents<'_>>()), "The job's events.")
            .problems(&[409]),
        operation("GET", "/v1/jobs/{id}/result", "showResult", "Show a job's result").served(Permission::Read, QueueAccess::Job, |api, request| events::result(api, request, &request.object).boxed())
            .query(&[CONSISTENCY])
            .response(200, Content::AnyJson, "The result, exactly as the job returned it.")
            .problems(&[409]),
        operation("GET", "/v1/jobs/{id}/explain", "explainJob", "Explain a job's current state").served(Permission::Read, QueueAccess::Job, |api, request| explain::explain(api, request, &request.object).boxed())
            .query(&[CONSISTENCY])
            .response(200, Content::Json(schema_of::<Explanation>()), "The explanation.")
            .problems(&[409]),
    ]
}

fn groups() -> Vec<Operation> {
    let group = || Content::Json(schema_of::<GroupDetails<'_>>());
    vec![
        operation("GET", "/v1/groups/{id}", "showGroup", "Show a group of jobs, optionally waiting for it to finish")
            .served(Permission::Read, QueueAccess::Group, |api, request| {
                groups::show(api, request, &request.object).boxed()
            })
            .query(&[WAIT, CONSISTENCY])
            .response(200, group(), "The group."),
        operation("POST", "/v1/groups/{id}:cancel", "cancelGroup", "Cancel all jobs in a group")
            .served(Permission::Submit, QueueAccess::Group, |api, request| {
                groups::cancel(api, request, &request.object).boxed()
            })
            .idempotent()
            .optional_request_body(schema_of::<CancelBody>())
            .response(200, group(), "The group was cancelled.")
            .response(202, group(), "Some jobs are running; their workers will stop them.")
            .problems(&[409]),
    ]
}
