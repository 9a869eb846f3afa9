//! The routes of alerts and silences.

use crate::alerts;
use crate::alerts::dismiss::{DismissRequest, Dismissal, dismiss};
use crate::alerts::silences::{self, LiftRequest, SilencePage, SilenceRequest, SilenceView};
use crate::alerts::view::{AlertPage, AlertView};
use crate::http::route::{Permission, QueueAccess};
use crate::routes::operation::Content::Json;
use crate::routes::operation::{Operation, operation};
use crate::routes::parameter::{ALERT_FILTER, CONSISTENCY};
use crate::type_schema::schema_of;
use futures::FutureExt;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/alerts", "listAlerts", "List what is in trouble")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| alerts::list(api, request).boxed())
            .query(&ALERT_FILTER)
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<AlertPage>()), "The alerts, and the messages that wait.")
            .problems(&[404]),
        operation("GET", "/v1/alerts/{id}", "showAlert", "Show an alert, also one that was closed lately")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| alerts::one(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<AlertView>()), "The alert."),
        operation("POST", "/v1/alerts:dismiss", "dismissAlerts", "Close alerts without a success of their work")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| dismiss(api, request).boxed())
            .idempotent()
            .details("The alerts of nodes and backups need the role `admin`.")
            .request_body(schema_of::<DismissRequest>())
            .response(200, Json(schema_of::<Dismissal>()), "The alerts are closed.")
            .problems(&[404, 409]),
        operation("GET", "/v1/silences", "listSilences", "List the silences")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| silences::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<SilencePage>()), "The silences that have not ended."),
        operation("POST", "/v1/silences", "setSilence", "Hold back the messages about a target for a time")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| silences::set(api, request).boxed())
            .idempotent()
            .details("It replaces an earlier silence of the target. A node needs the role `admin`.")
            .request_body(schema_of::<SilenceRequest>())
            .response(200, Json(schema_of::<SilenceView>()), "The silence.")
            .problems(&[404, 409]),
        operation("POST", "/v1/silences:lift", "liftSilence", "End a silence now")
            .served(Permission::Submit, QueueAccess::Filtered, |api, request| silences::lift(api, request).boxed())
            .idempotent()
            .request_body(schema_of::<LiftRequest>())
            .no_content("The target has no silence. What is still wrong is told.")
            .problems(&[404]),
    ]
}
