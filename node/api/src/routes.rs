//! The table of all routes. Routing, permissions, the labels of metrics, the names in the audit trail and the description of
//! the API follow from it. Each module with a part of the table has the routes of one subject.
//!
//! [`find`] reads the table instead of actix-web's router, because forwarded requests don't pass that one.

mod alerts;
mod cluster;
mod cursors;
mod definitions;
mod files;
mod jobs;
mod openapi;
mod operation;
mod parameter;
mod queues;
mod repairs;
mod services;
mod sign_on;
mod workflows;

use crate::Api;
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::http::route::{Route, RouteError};
use crate::page::PageFile;
use operation::Operation;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

static TABLE: LazyLock<Vec<Operation>> = LazyLock::new(|| {
    let parts = [
        jobs::operations(),
        files::operations(),
        queues::operations(),
        workflows::operations(),
        repairs::operations(),
        cursors::operations(),
        services::operations(),
        definitions::operations(),
        alerts::operations(),
        sign_on::operations(),
        cluster::operations(),
    ];
    let mut table: Vec<Operation> = parts.into_iter().flatten().collect();
    let paths: Vec<&str> = table.iter().map(|operation| operation.route.path).collect();
    for (row, route) in table.iter_mut().map(|operation| &mut operation.route).enumerate() {
        route.row = row;
        let shares_path = route.method != "GET" && paths.iter().filter(|path| **path == route.path).count() > 1;
        route.label = if shares_path { format!("{} {}", route.method, route.path) } else { route.path.to_owned() };
    }
    table
});

/// Returns all routes with their descriptions.
pub(crate) fn operations() -> &'static [Operation] {
    &TABLE
}

fn routes() -> impl Iterator<Item = &'static Route> {
    TABLE.iter().map(|operation| &operation.route)
}

/// Refuses the parameters that a route does not have, and calls its handler. Nothing happens before the future is polled.
pub(crate) async fn call(api: &Arc<Api>, request: &Request) -> HandlerResult {
    let operation = &TABLE[request.route.row];
    // The page reads its own parameters, and a probe for life must never fail.
    if !["/", "/livez"].contains(&request.route.path) {
        request.query.allow_only(&operation.query.iter().map(|parameter| parameter.name).collect::<Vec<_>>())?;
    }
    (operation.handler)(api, request).await
}

/// Returns the route of a request, and the object in its path. `HEAD` counts as `GET`. For the web page, the object is the path.
pub(crate) fn find(method: &str, path: &str) -> Result<(&'static Route, String), RouteError> {
    let method = if method == "HEAD" { "GET" } else { method };
    let whole = decoded(path).ok_or(RouteError::NotFound)?;
    let (path, page) = if PageFile::of(&whole).is_some() { ("/", &*whole) } else { (&*whole, "") };
    let mut methods = Vec::new();
    for (route, object) in routes().filter_map(|route| Some((route, object_in(route.path, path)?))) {
        if route.method == method {
            return Ok((route, object.replace(ESCAPED_SLASH, "/") + page));
        }
        methods.push(route.method);
        methods.extend((route.method == "GET").then_some("HEAD"));
    }
    methods
        .sort_by_key(|method| ["GET", "HEAD", "POST", "PUT", "PATCH"].iter().take_while(|one| *one != method).count());
    Err(if methods.is_empty() { RouteError::NotFound } else { RouteError::MethodNotAllowed(methods.join(", ")) })
}

/// Returns what stands for the parameter of a pattern, if the path matches it. Without a parameter, that is empty.
fn object_in<'a>(pattern: &str, path: &'a str) -> Option<&'a str> {
    let Some((start, rest)) = pattern.split_once('{') else { return (pattern == path).then_some("") };
    let object = path.strip_prefix(start)?.strip_suffix(rest.split_once('}')?.1)?;
    // Where objects have verbs, as in `/v1/jobs/{id}:cancel`, a colon always begins one.
    let has_verbs = || routes().any(|route| route.path.starts_with(start) && route.path.contains("}:"));
    let is_other_path = object.is_empty() || object.contains('/') || (object.contains(':') && has_verbs());
    (!is_other_path).then_some(object)
}

/// Stands for `%2F` in a decoded path, where it does not end a segment.
const ESCAPED_SLASH: char = '\0';

/// Decodes the percent escapes of a path. Returns `None` if one is malformed, or the result is not UTF-8 or has control
/// characters.
fn decoded(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains('%') {
        return Some(Cow::Borrowed(path));
    }
    let segments =
        path.split('/').map(|segment| Some(percent_decoded(segment)?.replace('/', &ESCAPED_SLASH.to_string())));
    Some(Cow::Owned(segments.collect::<Option<Vec<_>>>()?.join("/")))
}

fn percent_decoded(segment: &str) -> Option<Cow<'_, str>> {
    let is_escape =
        |rest: &str| rest.get(..2).is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let text = percent_decode_str(segment).decode_utf8().ok()?;
    (segment.split('%').skip(1).all(is_escape) && !text.contains(char::is_control)).then_some(text)
}

#[cfg(test)]
mod tests;
