//! Lets `relais login` use the browser without a further redirect URI at the provider.
//!
//! The command listens on a port of its machine, and that port travels in the state. The provider sends the browser to the web
//! page as always, and the node sends it on to the port. The code is useless there without the verifier that the command keeps.

use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::response::Response;
use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use reqwest::Url;

/// No hash in a state has this.
const BEFORE_PORT: &str = ".port";
/// Lower ports belong to the services of a machine.
const PORT_MIN: u16 = 1_024;
const PASSED_ON: [&str; 5] = ["code", "state", "iss", "error", "error_description"];

pub(super) fn state_with_port(state: String, port: Option<u16>) -> Result<String, Problem> {
    match port {
        None => Ok(state),
        Some(port @ PORT_MIN..) => Ok(format!("{state}{BEFORE_PORT}{port}")),
        Some(_) => Err(Problem::invalid_field("/local_port", format!("must be from {PORT_MIN} to 65535"))),
    }
}

/// Returns the hash in a state, and its port.
pub(super) fn split(state: &str) -> (&str, Option<u16>) {
    let Some((hash, port)) = state.split_once(BEFORE_PORT) else { return (state, None) };
    (hash, port.parse().ok().filter(|port| *port >= PORT_MIN))
}

/// Returns the redirect to the command, if a request for the web page is the provider's answer to its login.
pub(crate) fn redirect(query: &str) -> Option<Response> {
    let query = Query::parse(query).ok()?;
    let (_, port) = split(query.one("state").ok()??);
    let answer = PASSED_ON.into_iter().filter_map(|name| Some((name, query.one(name).ok()??)));
    let url = Url::parse_with_params(&format!("http://127.0.0.1:{}/", port?), answer).ok()?;

    let response = Response::text(StatusCode::SEE_OTHER, "Return to your terminal to finish signing in.\n");
    Some(response.with_header(LOCATION, url.as_str()).with_header(CACHE_CONTROL, "no-store"))
}
