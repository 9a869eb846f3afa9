//! The routes of the cursors of incremental copies.

use crate::cursors::view::{CursorPage, CursorView};
use crate::cursors::{self, SetCursorBody};
use crate::http::route::{Permission, QueueAccess};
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
            .response(200, Json(schema_of::<CursorPage>()), "The cursors, by name."),
        operation("GET", "/v1/cursors/{name}", "showCursor", "Show a cursor")
            .served(Permission::Read, CHECKED, |api, request| cursors::one(api, request).boxed())
            .query(&[CURSOR_QUEUE, CONSISTENCY])
            .response(200, cursor(), "The cursor.")
            .problems(&[409]),
        operation("POST", "/v1/cursors/{name}:set", "setCursor", "Move a cursor to a value")
            .served(Permission::Submit, CHECKED, |api, request| cursors::set(api, request).boxed())
            .query(&[CURSOR_QUEUE])
            .details("The next copy takes the rows above the value, or the files from that time on.")
            .request_body(schema_of::<SetCursorBody>())
            .response(200, cursor(), "The cursor.")
            .problems(&[409]),
        operation("POST", "/v1/cursors/{name}:reset", "resetCursor", "Move a cursor back to its start")
            .served(Permission::Submit, CHECKED, |api, request| cursors::reset(api, request).boxed())
            .query(&[CURSOR_QUEUE])
            .details("The next copy takes everything again. Its target is not emptied.")
            .optional_request_body(schema_of::<EmptyBody>())
            .response(200, cursor(), "The cursor.")
            .problems(&[409]),
        operation("DELETE", "/v1/cursors/{name}", "deleteCursor", "Delete a cursor that has a name")
            .served(Permission::Submit, CHECKED, |api, request| cursors::remove(api, request).boxed())
            .query(&[CURSOR_QUEUE])
            .no_content("The cursor is deleted. A copy that still names it takes everything again.")
            .problems(&[409]),
    ]
}
