//! The routes of the cursors of incremental copies.

use crate::http::route::{Permission, QueueAccess};
use crate::resources::cursors::view::{CursorPage, CursorView};
use crate::resources::cursors::{self, SetCursorBody};
use crate::routes::operation::Content::Json;
use crate::routes::operation::{Operation, operation};
use crate::routes::parameter::{CONSISTENCY, CURSOR_QUEUE, CURSORS_OF};
use crate::type_schema::schema_of;
use futures::FutureExt;
use relais_spec::json::EmptyBody;

/// The handlers check that a limited token may use the queue of the cursor.
const CHECKED: QueueAccess = QueueAccess::Filtered;

pub(crate) fn operations() -> Vec<Operation> {
    let cursor = || Json(schema_of::<CursorView>());
    vec![
        operation("GET", "/v1/cursors", "listCursors", "List the cursors of incremental copies")
            .served(Permission::Read, CHECKED, |api, request| cursors::list(api, request).boxed())
            .query(&[CURSORS_OF, CONSISTENCY])
            .response(200, Json(schema_of::<CursorPage>()), "The cursors, sorted by name."),
        operation("GET", "/v1/cursors/{name}", "showCursor", "Show a cursor")
            .served(Permission::Read, CHECKED, |api, request| cursors::one(api, request).boxed())
            .query(&[CURSOR_QUEUE, CONSISTENCY])
            .response(200, cursor(), "The cursor.")
            .problems(&[409]),
        operation("POST", "/v1/cursors/{name}:set", "setCursor", "Set a cursor's value")
            .served(Permission::Submit, CHECKED, |api, request| cursors::set(api, request).boxed())
            .query(&[CURSOR_QUEUE])
            .details(
                "The next copy reads only rows beyond this value. For files, the value is a timestamp, and the next \
                copy reads files modified from that time onwards.",
            )
            .request_body(schema_of::<SetCursorBody>())
            .response(200, cursor(), "The cursor.")
            .problems(&[409]),
        operation("POST", "/v1/cursors/{name}:reset", "resetCursor", "Reset a cursor to the beginning")
            .served(Permission::Submit, CHECKED, |api, request| cursors::reset(api, request).boxed())
            .query(&[CURSOR_QUEUE])
            .details("The next copy reads everything again. The destination is not emptied first.")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, cursor(), "The cursor.")
            .problems(&[409]),
        operation("DELETE", "/v1/cursors/{name}", "deleteCursor", "Delete a named cursor")
            .served(Permission::Submit, CHECKED, |api, request| cursors::remove(api, request).boxed())
            .query(&[CURSOR_QUEUE])
            .no_content("The cursor was deleted. Any copy that still uses its name will read everything again.")
            .problems(&[409]),
    ]
}
