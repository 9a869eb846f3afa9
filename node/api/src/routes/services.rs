//! The routes of services.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::services::deploys::{self, DeployPage, RollbackRequest};
use crate::resources::services::view::{ServicePage, ServiceView};
use crate::resources::services::{self, edit};
use crate::routes::operation::Content::{Json, Text};
use crate::routes::operation::{Handler, Operation, operation};
use crate::routes::parameter::CONSISTENCY;
use crate::schema::ServiceChanges;
use crate::type_schema::schema_of;
use futures::FutureExt;
use relais_protocol::record::Record;
use relais_spec::json::EmptyBody;
use relais_spec::service::RawService;
use std::future::ready;

/// As much as a job with files.
const WITH_FILES: usize = 24 << 20;
/// The handlers check that a limited token may use the queue of the service.
const CHECKED: QueueAccess = QueueAccess::Filtered;

pub(crate) fn operations() -> Vec<Operation> {
    let service = || Json(schema_of::<ServiceView>());
    let action = |path, id, summary, permission, handler: Handler| {
        operation("POST", path, id, summary)
            .served(permission, CHECKED, handler)
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, service(), "The service. The change is applied to its instances shortly afterwards.")
    };
    vec![
        operation("GET", "/v1/services", "listServices", "List all services")
            .served(Permission::Read, CHECKED, |api, request| services::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<ServicePage>()), "The services."),
        operation("GET", "/v1/services/{name}", "showService", "Show a service, and where its instances run")
            .served(Permission::Read, CHECKED, |api, request| services::one(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, service(), "The service."),
        operation("GET", "/v1/services/{name}/here", "serviceIsHere", "Check that this node has a healthy instance")
            .served(Permission::None, QueueAccess::NoJobs, |api, request| ready(services::here(api, request)).boxed())
            .local()
            .details(
                "For load balancers. Returns status 503 if this node has no healthy instance, or if the service \
                doesn't exist.",
            )
            .response(200, Text, "A healthy instance is running on this node.")
            .problems(&[503]),
        operation("PUT", "/v1/services/{name}", "setService", "Create or replace a service")
            .served(Permission::Submit, CHECKED, |api, request| edit::set(api, request).boxed())
            .body_bytes_max(WITH_FILES)
            .request_body(schema_of::<RawService<'_>>())
            .response(201, service(), "The service was created.")
            .response_headers(&["Location"])
            .response(
                200,
                service(),
                "The service was updated. If necessary, its instances are replaced one at a time.",
            )
            .response_headers(&["Location"])
            .problems(&[409]),
        operation("PATCH", "/v1/services/{name}", "changeService", "Update a service")
            .served(Permission::Submit, CHECKED, |api, request| edit::change(api, request).boxed())
            .body_bytes_max(WITH_FILES)
            .details(
                "The body is a JSON merge patch. In `health`, setting one of `http`, `tcp`, `command` or `notify` \
                 removes the others.",
            )
            .request_body(schema_of::<ServiceChanges>())
            .response(
                200,
                service(),
                "The service was updated. If necessary, its instances are replaced one at a time.",
            )
            .response_headers(&["Location"])
            .problems(&[409]),
        operation("GET", "/v1/services/{name}/deploys", "listDeploys", "List a service's recent deploys")
            .served(Permission::Read, CHECKED, |api, request| deploys::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<DeployPage>()), "The deploys."),
        operation("POST", "/v1/services/{name}:rollback", "rollBackService", "Roll back to an earlier deploy")
            .served(Permission::Submit, CHECKED, |api, request| deploys::roll_back(api, request).boxed())
            .optional_request_body(schema_of::<RollbackRequest>())
            .response(200, service(), "The service. Its instances are replaced one at a time.")
            .problems(&[409]),
        operation("DELETE", "/v1/services/{name}", "removeService", "Delete a service")
            .served(Permission::Submit, CHECKED, |api, request| services::remove(api, request).boxed())
            .no_content("The service was deleted, and its instances are being stopped.")
            .problems(&[409]),
        action(
            "/v1/services/{name}:restart",
            "restartService",
            "Restart the instances one at a time",
            Permission::Operate,
            |api, request| services::change(api, request, Record::ServiceRestarted).boxed(),
        )
        .problems(&[409]),
        action("/v1/services/{name}:stop", "stopService", "Stop all instances", Permission::Submit, |api, request| {
            services::change(api, request, |name| Record::SchedulePaused { name, on: true }).boxed()
        })
        .idempotent(),
        action(
            "/v1/services/{name}:start",
            "startService",
            "Start a service that was stopped",
            Permission::Submit,
            |api, request| services::change(api, request, |name| Record::SchedulePaused { name, on: false }).boxed(),
        )
        .idempotent(),
    ]
}
