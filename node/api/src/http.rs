//! The parts of HTTP that all handlers share: requests, routes, responses and problem documents.

pub(crate) mod body;
pub(crate) mod encoding;
pub(crate) mod problem;
pub(crate) mod query;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod response_memory;
pub(crate) mod route;
