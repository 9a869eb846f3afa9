//! Marks the responses that come from old data. Every handler runs inside [`marked`], so no route can forget it.

use crate::Api;
use crate::http::response::{HandlerResult, Response};
use crate::http::route::Route;
use actix_web::http::header::HeaderName;
use std::cell::Cell;

tokio::task_local! {
    /// Whether the last refresh of the running handler has left it with old data.
    static HAS_OLD_DATA: Cell<bool>;
}

/// Returns whether this node hears no dispatcher, so that its ledger no longer follows what happens.
pub(crate) fn is_cut_off(api: &Api) -> bool {
    api.backend.response_metadata().dispatcher.is_none()
}

pub(super) fn note_refresh(is_outdated: bool) {
    // The check of a token also refreshes, outside of any handler.
    let _ = HAS_OLD_DATA.try_with(|has_old_data| has_old_data.set(is_outdated));
}

/// Runs a handler, and marks its response if that comes from old data.
pub(crate) async fn marked(api: &Api, route: &Route, handler: impl Future<Output = HandlerResult>) -> HandlerResult {
    let watched = async {
        let response = handler.await?;
        let has_old_data = HAS_OLD_DATA.with(Cell::get);

        let shows_ledger = route.method == "GET" && !route.is_local;
        let is_outdated = if shows_ledger {
            // A long poll can lose the dispatcher after its refresh.
            has_old_data || is_cut_off(api)
        } else {
            // A change can find a dispatcher after its refresh, and then shows what was committed.
            has_old_data && is_cut_off(api)
        };
        Ok(if is_outdated { mark(api, response) } else { response })
    };
    HAS_OLD_DATA.scope(Cell::new(false), watched).await
}

/// Adds the headers that say that the data is old, and how old at most.
pub(crate) fn mark(api: &Api, response: Response) -> Response {
    let stale_ms = response.stale_ms.unwrap_or_else(|| api.backend.response_metadata().staleness_ms);
    response.with_staleness(Some(stale_ms)).with_header(HeaderName::from_static("relais-outdated"), "true")
}
