//! The operations on queues, schedules and leases.

use crate::http::json::EmptyBody;
use crate::jobs::submit::JobSummary;
use crate::jobs::view::JobView;
use crate::leases::{
    HeartbeatResponse, LeaseEnded, LeaseView, RawComplete, RawFail, RawHeartbeat, RawLeaseRequest, RawRelease,
};
use crate::openapi::operation::{Content, Operation, operation};
use crate::openapi::parameter::{CONSISTENCY, QUEUE_LIMIT, QUEUE_NAME, SCHEDULE_CURSOR, SCHEDULE_LIMIT};
use crate::openapi::type_schema::{TypeSchema, schema_of};
use crate::queues::{PurgedView, QueuePage, QueueRow, RawQueue};
use crate::schedules::spec::{RawPreview, RawSchedule};
use crate::schedules::view::{FiringsView, PreviewView, SchedulePage, ScheduleView};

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
            .query(&[QUEUE_LIMIT, QUEUE_NAME, CONSISTENCY])
            .response(200, json(schema_of::<QueuePage>()), "The queues, with their configuration and numbers of jobs."),
        operation("GET", "/v1/queues/{name}", "showQueue", "Show a queue").query(&[CONSISTENCY]).response(
            200,
            row(),
            "The queue.",
        ),
        operation("PUT", "/v1/queues/{name}", "setQueue", "Configure a queue")
            .details("Replaces the whole configuration: omitted fields get their defaults.")
            .request_body(schema_of::<RawQueue>())
            .response(200, row(), "The queue."),
        operation("POST", "/v1/queues/{name}:pause", "pauseQueue", "Pause a queue, so that no more of its jobs start")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, row(), "The queue."),
        operation("POST", "/v1/queues/{name}:resume", "resumeQueue", "Resume a paused queue")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, row(), "The queue."),
        operation("POST", "/v1/queues/{name}:purge", "purgeQueue", "Cancel all jobs of a queue that have not started")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, json(schema_of::<PurgedView>()), "The number of cancelled jobs."),
    ]
}

fn schedules() -> Vec<Operation> {
    let schedule = || json(schema_of::<ScheduleView<'_>>());
    vec![
        operation("GET", "/v1/schedules", "listSchedules", "List all schedules")
            .query(&[SCHEDULE_CURSOR, SCHEDULE_LIMIT, CONSISTENCY])
            .response(200, json(schema_of::<SchedulePage<'_>>()), "All schedules, with their next five times."),
        operation("POST", "/v1/schedules:preview", "previewSchedule", "Show what a cron expression means")
            .request_body(schema_of::<RawPreview>())
            .response(200, json(schema_of::<PreviewView<'_>>()), "The times in words, and the next ten."),
        operation("GET", "/v1/schedules/{name}", "showSchedule", "Show a schedule").query(&[CONSISTENCY]).response(
            200,
            schedule(),
            "The schedule.",
        ),
        operation("PUT", "/v1/schedules/{name}", "setSchedule", "Create or replace a schedule")
            .details(
                "`(left out)` keeps a hidden value of the schedule. Only an admin can keep one and change what the job \
                 does or where it runs.",
            )
            .request_body(schema_of::<RawSchedule<'_>>())
            .response(201, schedule(), "The schedule is created.")
            .response_headers(&["Location"])
            .response(200, schedule(), "The schedule is replaced.")
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("DELETE", "/v1/schedules/{name}", "removeSchedule", "Delete a schedule")
            .no_content("The schedule is deleted. Its jobs are kept."),
        operation("POST", "/v1/schedules/{name}:trigger", "triggerSchedule", "Submit the job of a schedule now")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(201, Content::AnyOf(vec![schema_of::<JobView<'_>>(), schema_of::<JobSummary>()]), "The job.")
            .response_headers(&["Location"])
            .problems(&[409, 422]),
        operation("POST", "/v1/schedules/{name}:pause", "pauseSchedule", "Pause a schedule")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, schedule(), "The schedule."),
        operation("POST", "/v1/schedules/{name}:resume", "resumeSchedule", "Resume a paused schedule")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, schedule(), "The schedule."),
        operation("GET", "/v1/schedules/{name}/firings", "listFirings", "List the latest firings of a schedule")
            .query(&[CONSISTENCY])
            .response(200, json(schema_of::<FiringsView<'_>>()), "The firings, newest first."),
    ]
}

fn leases() -> Vec<Operation> {
    let ended = || json(schema_of::<LeaseEnded>());
    vec![
        operation("POST", "/v1/leases", "leaseJobs", "Lease jobs for an external worker")
            .details(
                "For workers in any language. If a worker does not renew a lease in time, another worker gets the job.",
            )
            .optional_request_body(schema_of::<RawLeaseRequest>())
            .response(
                200,
                Content::List(schema_of::<LeaseView<'_>>()),
                "The leases; an empty array if no job was available in time.",
            ),
        operation("POST", "/v1/leases/{id}:heartbeat", "beatLease", "Renew a lease")
            .optional_request_body(schema_of::<RawHeartbeat>())
            .response(200, json(schema_of::<HeartbeatResponse>()), "The lease is renewed.")
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:complete", "completeLease", "Complete a job")
            .optional_request_body(schema_of::<RawComplete<'_>>())
            .response(200, ended(), "The result is committed.")
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:fail", "failLease", "Report that a job failed")
            .optional_request_body(schema_of::<RawFail>())
            .response(200, ended(), "The failure is committed.")
            .problems(&[409]),
        operation("POST", "/v1/leases/{id}:release", "releaseLease", "Return a job without a result")
            .optional_request_body(schema_of::<RawRelease>())
            .response(200, ended(), "The job is queued again.")
            .problems(&[409]),
    ]
}
