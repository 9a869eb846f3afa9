//! The routes of queues, schedules and leases.

use crate::http::route::{Permission, QueueAccess, Waits};
use crate::resources::jobs::groups::GroupSubmitted;
use crate::resources::jobs::submit::JobSummary;
use crate::resources::jobs::view::JobView;
use crate::resources::leases::batch::{self, BatchAnswer, RawBatch};
use crate::resources::leases::reports::{
    self, HeartbeatResponse, LeaseAction, LeaseEnded, RawComplete, RawFail, RawHeartbeat, RawRelease,
};
use crate::resources::leases::{LeaseView, RawLeaseRequest};
use crate::resources::queues::change::Form;
use crate::resources::queues::settings::RawQueue;
use crate::resources::queues::share_pause::PauseBody;
use crate::resources::queues::{PurgedView, QueuePage, QueueRow};
use crate::resources::schedules::view::{FiringsView, PreviewView, SchedulePage, ScheduleView};
use crate::resources::schedules::{TriggerBody, edit};
use crate::resources::workers::{self, WorkerPage};
use crate::routes::operation::{Content, Operation, operation};
use crate::routes::parameter::{
    CONSISTENCY, IDEMPOTENCY_KEY, LEASE_KEY, NEEDS_ATTENTION, QUEUE_LIMIT, QUEUE_NAME, SCHEDULE_CURSOR, SCHEDULE_LIMIT,
};
use crate::schema::ScheduleChanges;
use crate::type_schema::{TypeSchema, schema_of};
use crate::{resources::leases, resources::queues, resources::schedules};
use futures::FutureExt;
use relais_spec::json::EmptyBody;
use relais_spec::schedule::{RawPreview, RawSchedule};
use std::future::ready;

/// A result, output, and the JSON around them.
const LEASE_BODY_BYTES_MAX: usize = 2 << 20;
const BATCH_BODY_BYTES_MAX: usize = 8 << 20;

pub(crate) fn operations() -> Vec<Operation> {
    [queues(), schedules(), leases()].into_iter().flatten().collect()
}

fn json(schema: TypeSchema) -> Content {
    Content::Json(schema)
}

fn queues() -> Vec<Operation> {
    let row = || json(schema_of::<QueueRow>());
    vec![
        operation("GET", "/v1/queues", "listQueues", "List all queues")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| queues::list(api, request).boxed())
            .query(&[QUEUE_LIMIT, QUEUE_NAME, CONSISTENCY])
            .response(200, json(schema_of::<QueuePage>()), "The queues, with their configuration and job counts."),
        operation("GET", "/v1/queues/{name}", "showQueue", "Show a queue")
            .served(Permission::Read, QueueAccess::Queue, |api, request| {
                queues::one(api, request, &request.object).boxed()
            })
            .query(&[CONSISTENCY])
            .response(200, row(), "The queue."),
        operation("PUT", "/v1/queues/{name}", "setQueue", "Configure a queue")
            .served(Permission::Admin, QueueAccess::Queue, |api, request| {
                queues::set(api, request, Form::Whole).boxed()
            })
            .details(
                "Replaces the whole configuration, and resets omitted fields to their defaults. For a team admin, omitted \
                 fields are reset to the values that a cluster admin set.",
            )
            .request_body(schema_of::<RawQueue>())
            .response(200, row(), "The queue.")
            .problems(&[409]),
        operation("PATCH", "/v1/queues/{name}", "changeQueue", "Update a queue's settings")
            .served(Permission::Admin, QueueAccess::Queue, |api, request| queues::set(api, request, Form::Changes).boxed())
            .details("Omitted fields keep their values. `null` removes a setting.")
            .request_body(schema_of::<RawQueue>())
            .response(200, row(), "The queue.")
            .problems(&[409]),
        operation("DELETE", "/v1/queues/{name}", "removeQueue", "Delete a queue that has no jobs")
            .served(Permission::Admin, QueueAccess::Queue, |api, request| {
                queues::delete(api, request).boxed()
            })
            .no_content("The queue was deleted. Submitting a job to it creates it again with the default settings.")
            .problems(&[409]),
        operation("POST", "/v1/queues/{name}:pause", "pauseQueue", "Pause a queue or one of its shares")
            .served(Permission::Admin, QueueAccess::Queue, |api, request| {
                queues::pause(api, request, &request.object, true).boxed()
            })
            .idempotent()
            .optional_request_body(schema_of::<PauseBody>())
            .response(200, row(), "The queue.")
            .problems(&[409]),
        operation("POST", "/v1/queues/{name}:resume", "resumeQueue", "Resume a paused queue or share")
            .served(Permission::Admin, QueueAccess::Queue, |api, request| {
                queues::pause(api, request, &request.object, false).boxed()
            })
            .idempotent()
            .optional_request_body(schema_of::<PauseBody>())
            .response(200, row(), "The queue.")
            .problems(&[409]),
        operation("POST", "/v1/queues/{name}:purge", "purgeQueue", "Cancel all jobs in a queue that haven't started")
            .served(Permission::Admin, QueueAccess::Queue, |api, request| {
                queues::purge(api, request, &request.object).boxed()
            })
            .idempotent()
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, json(schema_of::<PurgedView>()), "The number of cancelled jobs."),
    ]
}

fn schedules() -> Vec<Operation> {
    let schedule = || json(schema_of::<ScheduleView<'_>>());
    vec![
        operation("GET", "/v1/schedules", "listSchedules", "List all schedules")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| schedules::list(api, request).boxed())
            .query(&[SCHEDULE_CURSOR, SCHEDULE_LIMIT, NEEDS_ATTENTION, CONSISTENCY])
            .response(200, json(schema_of::<SchedulePage<'_>>()), "All schedules, each with its next five scheduled times."),
        operation("POST", "/v1/schedules:preview", "previewSchedule", "Explain a cron expression")
            .served(Permission::Read, QueueAccess::NoJobs, |api, request| {
                ready(schedules::preview(api, request)).boxed()
            })
            .local()
            .idempotent()
            .not_audited()
            .request_body(schema_of::<RawPreview>())
            .response(200, json(schema_of::<PreviewView<'_>>()), "A plain-English description, and the next ten scheduled times."),
        operation("GET", "/v1/schedules/{name}", "showSchedule", "Show a schedule")
            .served(Permission::Read, QueueAccess::Schedule, |api, request| {
                schedules::one(api, request, &request.object).boxed()
            })
            .query(&[CONSISTENCY])
            .response(200, schedule(), "The schedule.")
            .problems(&[409]),
        operation("PUT", "/v1/schedules/{name}", "setSchedule", "Create or replace a schedule")
            .served(Permission::Submit, QueueAccess::Schedule, |api, request| {
                edit::set(api, request, &request.object).boxed()
            })
            // As much as a job with files.
            .body_bytes_max(24 << 20)
            .details(
                "To keep one of the schedule's hidden values, send `(left out)` in its place. This requires the `admin` role if you \
                 also change what the job does or where it runs.",
            )
            .request_body(schema_of::<RawSchedule<'_>>())
            .response(201, schedule(), "The schedule was created.")
            .response_headers(&["Location"])
            .response(200, schedule(), "The schedule was replaced.")
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("PATCH", "/v1/schedules/{name}", "changeSchedule", "Update a schedule")
            .served(Permission::Submit, QueueAccess::Schedule, |api, request| {
                edit::change(api, request, &request.object).boxed()
            })
            .body_bytes_max(24 << 20)
            .details(
                "The body is a JSON merge patch, with two exceptions: `array`, `metadata`, `on_complete` and the payloads of \
                 custom kinds are replaced entirely, and setting either `cron` or `every` removes the other.",
            )
            .request_body(schema_of::<ScheduleChanges>())
            .response(200, schedule(), "The schedule was updated.")
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("DELETE", "/v1/schedules/{name}", "removeSchedule", "Delete a schedule")
            .served(Permission::Submit, QueueAccess::Schedule, |api, request| {
                schedules::remove(api, &request.object).boxed()
            })
            .no_content("The schedule was deleted. Its jobs are kept.")
            .problems(&[409]),
        operation("POST", "/v1/schedules/{name}:trigger", "triggerSchedule", "Trigger a schedule now")
            .served(Permission::Operate, QueueAccess::Schedule, |api, request| {
                schedules::trigger(api, request, &request.object).boxed()
            })
            .header(&[IDEMPOTENCY_KEY])
            .optional_request_body(schema_of::<TriggerBody>())
            .response(
                201,
                Content::AnyOf(vec![schema_of::<JobView<'_>>(), schema_of::<JobSummary>(), schema_of::<GroupSubmitted>()]),
                "The job or group.",
            )
            .response_headers(&["Location"])
            .response(
                200,
                Content::AnyOf(vec![schema_of::<JobView<'_>>(), schema_of::<JobSummary>(), schema_of::<GroupSubmitted>()]),
                "An earlier job has this idempotency key or unique key.",
            )
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("POST", "/v1/schedules/{name}:pause", "pauseSchedule", "Pause a schedule")
            .served(Permission::Operate, QueueAccess::Schedule, |api, request| {
                schedules::pause(api, request, &request.object, true).boxed()
            })
            .idempotent()
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, schedule(), "The schedule.")
            .problems(&[409]),
        operation("POST", "/v1/schedules/{name}:resume", "resumeSchedule", "Resume a paused schedule")
            .served(Permission::Operate, QueueAccess::Schedule, |api, request| {
                schedules::pause(api, request, &request.object, false).boxed()
            })
            .idempotent()
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, schedule(), "The schedule.")
            .problems(&[409]),
        operation("GET", "/v1/schedules/{name}/firings", "listFirings", "List a schedule's recent scheduled times and their \
            outcomes")
            .served(Permission::Read, QueueAccess::Schedule, |api, request| {
                schedules::firings(api, request, &request.object).boxed()
            })
            .query(&[CONSISTENCY])
            .response(200, json(schema_of::<FiringsView<'_>>()), "The scheduled times, newest first.")
            .problems(&[409]),
    ]
}

fn leases() -> Vec<Operation> {
    let ended = || json(schema_of::<LeaseEnded>());
    vec![
        operation("POST", "/v1/leases", "leaseJobs", "Lease jobs for an external worker")
            .served(Permission::Work, QueueAccess::Filtered, |api, request| leases::lease(api, request).boxed())
            .not_audited()
            .waits(Waits::InHandler)
            .details(
                "For workers in any language. If a worker does not renew a lease in time, another worker gets the job. Send \
                 `Prefer: lease=brief` to limit `job` to the fields that a worker needs. This also works for batch requests.",
            )
            .header(&[LEASE_KEY])
            .optional_request_body(schema_of::<RawLeaseRequest>())
            .response(
                200,
                Content::List(schema_of::<LeaseView<'_>>()),
                "The leases; an empty array if no job became available before the wait timed out.",
            ),
        operation("POST", "/v1/leases:batch", "batchLeases", "Renew, end and request leases in one batch")
            .served(Permission::Work, QueueAccess::Filtered, |api, request| batch::batch(api, request).boxed())
            .not_audited()
            .waits(Waits::InHandler)
            .body_bytes_max(BATCH_BODY_BYTES_MAX)
            .header(&[LEASE_KEY])
            .optional_request_body(schema_of::<RawBatch>())
            .response(200, json(schema_of::<BatchAnswer<'_>>()), "The result of each report, and the new leases."),
        operation("GET", "/v1/workers", "listWorkers", "List active external workers")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| workers::list(api, request).boxed())
            .response(
                200,
                json(schema_of::<WorkerPage<'_>>()),
                "The workers that are running a job, or have requested work in the last 15 seconds.",
            )
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:heartbeat", "beatLease", "Renew a lease")
            .served(Permission::Work, QueueAccess::Job, |api, request| {
                reports::act(api, request, &request.object, LeaseAction::Heartbeat).boxed()
            })
            .idempotent()
            .not_audited()
            .body_bytes_max(LEASE_BODY_BYTES_MAX)
            .optional_request_body(schema_of::<RawHeartbeat>())
            .response(200, json(schema_of::<HeartbeatResponse>()), "The lease was renewed.")
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:complete", "completeLease", "Complete a job")
            .served(Permission::Work, QueueAccess::Job, |api, request| {
                reports::act(api, request, &request.object, LeaseAction::Complete).boxed()
            })
            .idempotent()
            .not_audited()
            .body_bytes_max(LEASE_BODY_BYTES_MAX)
            .optional_request_body(schema_of::<RawComplete<'_>>())
            .response(200, ended(), "The result was committed.")
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:fail", "failLease", "Report that a job failed")
            .served(Permission::Work, QueueAccess::Job, |api, request| {
                reports::act(api, request, &request.object, LeaseAction::Fail).boxed()
            })
            .idempotent()
            .not_audited()
            .body_bytes_max(LEASE_BODY_BYTES_MAX)
            .optional_request_body(schema_of::<RawFail>())
            .response(200, ended(), "The failure was committed.")
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:release", "releaseLease", "Release a job without a result")
            .served(Permission::Work, QueueAccess::Job, |api, request| {
                reports::act(api, request, &request.object, LeaseAction::Release).boxed()
            })
            .idempotent()
            .not_audited()
            .body_bytes_max(LEASE_BODY_BYTES_MAX)
            .optional_request_body(schema_of::<RawRelease>())
            .response(200, ended(), "The job was requeued.")
            .problems(&[409]),
    ]
}
