//! The routes for dealing with failures: grouping them, reading what has run, and letting runs go on.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::jobs::failures::{self, FailurePage};
use crate::resources::runs::artifacts::{self, KeptFilePage};
use crate::resources::runs::mark::{self, MarkBody, MarkPreview};
use crate::resources::runs::retry_many::{self, ContinueManyBody, ContinuedRuns};
use crate::resources::runs::source::{self, WorkflowSource};
use crate::resources::runs::view::WorkflowRun;
use crate::routes::operation::Content::{AnyOf, Binary, Json};
use crate::routes::operation::{Operation, operation};
use crate::routes::parameter::{
    CONSISTENCY, FAILURE_LIMIT, FILTER, KEPT_BY, KEPT_PATH, ONLY_CHECK, RUN_FILTER, VERSION,
};
use crate::type_schema::schema_of;
use futures::FutureExt;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/jobs:failures", "listFailures", "Group failed jobs by task and error")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| failures::list(api, request).boxed())
            .query(&FILTER)
            .query(&[FAILURE_LIMIT, CONSISTENCY])
            .response(200, Json(schema_of::<FailurePage>()), "The groups."),
        operation("GET", "/v1/workflows/{name}/source", "showWorkflowSource", "Show a version of a workflow")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| source::of_workflow(api, request).boxed())
            .query(&[VERSION, CONSISTENCY])
            .response(200, Json(schema_of::<WorkflowSource>()), "The version.")
            .problems(&[409]),
        operation("GET", "/v1/runs/{id}/source", "showRunSource", "Show the workflow version that a run uses")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| source::of_run(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<WorkflowSource>()), "The version.")
            .problems(&[409]),
        operation("GET", "/v1/runs/{id}/files", "listKeptFiles", "List a run's artifacts")
            .served(Permission::Run, QueueAccess::Filtered, |api, request| artifacts::list(api, request).boxed())
            .query(&[KEPT_BY, CONSISTENCY])
            .response(200, Json(schema_of::<KeptFilePage>()), "The artifacts.")
            .problems(&[409]),
        operation("GET", "/v1/jobs/{id}/file", "downloadKeptFile", "Download an artifact")
            .served(Permission::Run, QueueAccess::Job, |api, request| artifacts::download(api, request).boxed())
            .query(&[KEPT_PATH, CONSISTENCY])
            .response(200, Binary, "The artifact's contents.")
            .problems(&[409]),
        operation("POST", "/v1/runs:retry", "continueRuns", "Retry several runs")
            .served(Permission::Run, QueueAccess::Filtered, |api, request| retry_many::go_on(api, request).boxed())
            .details("If the filter doesn't specify `state`, only failed runs are selected.")
            .query(&RUN_FILTER)
            .query(&[ONLY_CHECK])
            .optional_request_body(schema_of::<ContinueManyBody>())
            .response(
                200,
                Json(schema_of::<ContinuedRuns>()),
                "All selected runs, including those that couldn't be retried.",
            )
            .problems(&[409]),
        // A mark passes over a step and can invent its result. That is a change of the workflow, which the role `run` may not make.
        operation("POST", "/v1/runs/{id}:mark-done", "markStepsDone", "Mark steps as done and resume the run")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| mark::mark_done(api, request).boxed())
            .query(&[ONLY_CHECK])
            .request_body(schema_of::<MarkBody>())
            .response(
                200,
                AnyOf(vec![schema_of::<WorkflowRun>(), schema_of::<MarkPreview>()]),
                "The run, or a preview for a dry run.",
            )
            .problems(&[409]),
    ]
}
