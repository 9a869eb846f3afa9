//! The routes of alerts and silences.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::alerts;
use crate::resources::alerts::dismiss::{DismissRequest, Dismissal, dismiss};
use crate::resources::alerts::silences::{self, LiftRequest, SilencePage, SilenceRequest, SilenceView};
use crate::resources::alerts::view::{AlertPage, AlertView};
use crate::routes::operation::Content::Json;
use crate::routes::operation::{Operation, operation};
use crate::routes::parameter::{ALERT_FILTER, CONSISTENCY};
use crate::type_schema::schema_of;
use futures::FutureExt;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        operation("GET", "/v1/alerts", "listAlerts", "List alerts")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| alerts::list(api, request).boxed())
            .query(&ALERT_FILTER)
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<AlertPage>()), "The alerts and undelivered messages.")
            .problems(&[404]),
        operation("GET", "/v1/alerts/{id}", "showAlert", "Show an open or recently closed alert")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| alerts::one(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<AlertView>()), "The alert."),
        operation("POST", "/v1/alerts:dismiss", "dismissAlerts", "Dismiss alerts")
            .served(Permission::Operate, QueueAccess::Filtered, |api, request| dismiss(api, request).boxed())
            .idempotent()
            .details("Dismissing node and backup alerts requires the `admin` role.")
            .request_body(schema_of::<DismissRequest>())
            .response(200, Json(schema_of::<Dismissal>()), "The alerts were dismissed.")
            .problems(&[404, 409]),
        operation("GET", "/v1/silences", "listSilences", "List silences")
            .served(Permission::Read, QueueAccess::Filtered, |api, request| silences::list(api, request).boxed())
            .query(&[CONSISTENCY])
            .response(200, Json(schema_of::<SilencePage>()), "The active silences."),
        operation("POST", "/v1/silences", "setSilence", "Silence a target's alerts temporarily")
            .served(Permission::Operate, QueueAccess::Filtered, |api, request| silences::set(api, request).boxed())
            .idempotent()
            .details("Replaces any existing silence for the target. Silencing a node requires the `admin` role.")
            .request_body(schema_of::<SilenceRequest>())
            .response(200, Json(schema_of::<SilenceView>()), "The silence.")
            .problems(&[404, 409]),
        operation("POST", "/v1/silences:lift", "liftSilence", "End a silence now")
            .served(Permission::Operate, QueueAccess::Filtered, |api, request| silences::lift(api, request).boxed())
            .idempotent()
            .request_body(schema_of::<LiftRequest>())
            .no_content("The target is no longer silenced. Messages are sent for any alerts that are still open.")
            .problems(&[404]),
    ]
}
