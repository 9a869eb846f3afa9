//! The routes of workflows, their runs, and `apply`.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::apply::export::{self, Export};
use crate::resources::apply::{self, Applied, ApplyBody};
use crate::resources::jobs::CancelBody;
use crate::resources::runs::history::{self, RunHistory};
use crate::resources::runs::retry::{ContinueBody, RetryPreview};
use crate::resources::runs::view::{RunPage, WorkflowRun};
use crate::resources::runs::{self, AnswerBody};
use crate::resources::workflows;
use crate::resources::workflows::backfill::{self, Backfill, BackfillBody};
use crate::resources::workflows::hooks::{self, HookAnswer};
use crate::resources::workflows::start::{self, RunBody};
use crate::resources::workflows::trial::{self, TrialPreview, TryBody};
use crate::resources::workflows::view::{WorkflowPage, WorkflowView};
use crate::routes::operation::Content::Json;
use crate::routes::operation::{Operation, operation};
use crate::routes::parameter::{
    CONSISTENCY, EXPORT, HISTORY_PAGE, IDEMPOTENCY_KEY, ONLY_CHECK, RUN_FILTER, RUN_PAGE, SIGNATURE, WAIT,
    WITHOUT_RESULTS,
};
use crate::schema::{Anything, WorkflowSpec};
use crate::type_schema::schema_of;
use futures::FutureExt;
use relais_spec::json::EmptyBody;

/// As much as a job with files.
const WITH_FILES: usize = 24 << 20;
/// The handlers check that a limited token may use the queues of all steps.
const CHECKED: QueueAccess = QueueAccess::Filtered;

pub(crate) fn operations() -> Vec<Operation> {
    [of_workflows(), of_starts(), of_runs(), of_projects()].into_iter().flatten().collect()
}

fn of_workflows() -> Vec<Operation> {
    let workflow = || Json(schema_of::<WorkflowView>());
    vec![
        operation("GET", "/v1/workflows", "listWorkflows", "List all workflows")
            .served(Permission::Read, CHECKED, |api, request| workflows::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<WorkflowPage>()), "The workflows."),
        operation("GET", "/v1/workflows/{name}", "showWorkflow", "Show a workflow")
            .served(Permission::Read, CHECKED, |api, request| workflows::one(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, workflow(), "The workflow."),
        operation("PUT", "/v1/workflows/{name}", "setWorkflow", "Create or update a workflow")
            .served(Permission::Submit, CHECKED, |api, request| workflows::set(api, request).boxed())
            .body_bytes_max(WITH_FILES)
            .request_body(schema_of::<WorkflowSpec>())
            .response(201, workflow(), "The workflow was created.")
            .response_headers(&["Location"])
            .response(200, workflow(), "The workflow was updated. New runs use this version.")
            .response_headers(&["Location"])
            .problems(&[409]),
        operation("DELETE", "/v1/workflows/{name}", "removeWorkflow", "Delete a workflow")
            .served(Permission::Submit, CHECKED, |api, request| workflows::remove(api, request).boxed())
            .no_content("The workflow was deleted. Its runs are kept, and runs that are in progress will continue."),
        operation("POST", "/v1/workflows/{name}:pause", "pauseWorkflow", "Pause a workflow's schedule and webhook")
            .served(Permission::Operate, CHECKED, |api, request| workflows::pause(api, request, true).boxed())
            .idempotent()
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, workflow(), "The workflow."),
        operation("POST", "/v1/workflows/{name}:resume", "resumeWorkflow", "Resume a paused workflow")
            .served(Permission::Operate, CHECKED, |api, request| workflows::pause(api, request, false).boxed())
            .idempotent()
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, workflow(), "The workflow."),
    ]
}

/// Describes a route that starts a run.
fn starts(operation: Operation) -> Operation {
    let run = || Json(schema_of::<WorkflowRun>());
    operation
        .submits()
        .query(&[WAIT])
        .header(&[IDEMPOTENCY_KEY])
        .response(201, run(), "The run.")
        .response_headers(&["Location"])
        .response(200, run(), "An earlier request with this idempotency key already started the run.")
        .response_headers(&["Location"])
        .response(202, run(), "The run didn't finish within `wait`.")
        .response_headers(&["Location"])
        .problems(&[409, 422])
}

fn of_starts() -> Vec<Operation> {
    vec![
        starts(
            operation("POST", "/v1/workflows/{name}:run", "runWorkflow", "Start a run")
                .served(Permission::Run, CHECKED, |api, request| start::run(api, request).boxed())
                .body_bytes_max(128 << 10)
                .optional_request_body(schema_of::<RunBody>()),
        ),
        starts(
            operation("POST", "/v1/runs", "tryWorkflow", "Run a definition without storing it")
                .served(Permission::Submit, CHECKED, |api, request| trial::try_out(api, request).boxed())
                .body_bytes_max(WITH_FILES)
                .request_body(schema_of::<TryBody>())
                .problems(&[404]),
        ),
        operation("POST", "/v1/runs:preview", "previewTrial", "Preview a trial run")
            .served(Permission::Submit, CHECKED, |api, request| trial::preview(api, request).boxed())
            .body_bytes_max(WITH_FILES)
            .request_body(schema_of::<TryBody>())
            .response(200, Json(schema_of::<TrialPreview>()), "The steps. Nothing is changed.")
            .problems(&[404, 409, 422]),
        operation(
            "POST",
            "/v1/workflows/{name}:backfill",
            "backfillWorkflow",
            "Backfill runs for past scheduled times",
        )
        .served(Permission::Run, CHECKED, |api, request| backfill::start(api, request).boxed())
        .query(&[ONLY_CHECK])
        .request_body(schema_of::<BackfillBody>())
        .response(200, Json(schema_of::<Backfill>()), "The runs.")
        .problems(&[409, 422]),
        operation("POST", "/v1/hooks/{name}", hooks::ROUTE, "Start a run from a signed webhook")
            .served(Permission::None, QueueAccess::NoJobs, |api, request| hooks::call(api, request).boxed())
            .submits()
            .body_bytes_max(1 << 20)
            .details(
                "Accepts Standard Webhooks signatures, or GitHub's `X-Hub-Signature-256` with `X-GitHub-Delivery`.",
            )
            .header(&SIGNATURE)
            .optional_request_body(schema_of::<Anything>())
            .response(201, Json(schema_of::<HookAnswer>()), "The run was started.")
            .response(
                200,
                Json(schema_of::<HookAnswer>()),
                "Either this request was ignored, or an earlier request with the same id already started the run.",
            )
            .problems(&[401, 409, 422, 503]),
    ]
}

fn of_runs() -> Vec<Operation> {
    let run = || Json(schema_of::<WorkflowRun>());
    vec![
        operation("GET", "/v1/runs", "listRuns", "List runs")
            .served(Permission::Read, CHECKED, |api, request| runs::list(api, request).boxed())
            .query(&RUN_FILTER)
            .query(&RUN_PAGE)
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<RunPage>()), "The runs."),
        operation("GET", "/v1/runs:history", "listRunHistory", "List run summaries, including those of deleted runs")
            .served(Permission::Read, CHECKED, |api, request| history::list(api, request).boxed())
            .query(&RUN_FILTER)
            .query(&HISTORY_PAGE)
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<RunHistory>()), "The summaries."),
        operation("GET", "/v1/runs/{id}", "showRun", "Show a run with its steps")
            .served(Permission::Read, CHECKED, |api, request| runs::one(api, request).boxed())
            .query(&[WAIT, WITHOUT_RESULTS, CONSISTENCY])
            .response(200, run(), "The run.")
            .problems(&[409]),
        operation("POST", "/v1/runs/{id}:cancel", "cancelRun", "Cancel a run")
            .served(Permission::Run, CHECKED, |api, request| runs::cancel(api, request).boxed())
            .details(
                "A step still runs if its dependency uses the `finished` condition. To stop such steps too, cancel the \
                run a second time.",
            )
            .optional_request_body(schema_of::<CancelBody>())
            .response(200, run(), "The run was cancelled before it started.")
            .response(202, run(), "The run's steps are being stopped.")
            .problems(&[409]),
        operation("POST", "/v1/runs/{id}:retry", "continueRun", "Retry a run, starting at its failed steps")
            .served(Permission::Run, CHECKED, |api, request| runs::retry::go_on(api, request).boxed())
            .optional_request_body(schema_of::<ContinueBody>())
            .response(200, run(), "The run.")
            .problems(&[409]),
        operation("POST", "/v1/runs/{id}:preview-retry", "previewRetry", "List the steps that a retry would run")
            .served(Permission::Run, CHECKED, |api, request| runs::retry::preview(api, request).boxed())
            .optional_request_body(schema_of::<ContinueBody>())
            .response(200, Json(schema_of::<RetryPreview>()), "The steps. Nothing is changed.")
            .problems(&[409]),
        operation("POST", "/v1/runs/{id}:approve", "approveStep", "Approve a step")
            .served(Permission::Run, CHECKED, |api, request| runs::answer(api, request, true).boxed())
            .request_body(schema_of::<AnswerBody>())
            .response(200, run(), "The run.")
            .problems(&[409]),
        operation("POST", "/v1/runs/{id}:reject", "rejectStep", "Reject a step, so that it fails")
            .served(Permission::Run, CHECKED, |api, request| runs::answer(api, request, false).boxed())
            .request_body(schema_of::<AnswerBody>())
            .response(200, run(), "The run.")
            .problems(&[409]),
    ]
}

fn of_projects() -> Vec<Operation> {
    vec![
        operation("POST", "/v1/apply", "apply", "Apply a project's documents to the cluster")
            .served(Permission::Submit, CHECKED, |api, request| apply::apply(api, request).boxed())
            .idempotent()
            .body_bytes_max(WITH_FILES)
            .details(
                "Either all objects are changed or none are. Changing a queue, connection or channel requires the \
                `admin` role.",
            )
            .query(&[ONLY_CHECK])
            .request_body(schema_of::<ApplyBody>())
            .response(200, Json(schema_of::<Applied>()), "What happened to each object.")
            .problems(&[409]),
        operation("GET", "/v1/export", "export", "Export all objects as documents")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| export::export(api, request).boxed())
            .query(&EXPORT)
            .response(200, Json(schema_of::<Export>()), "The documents."),
    ]
}
