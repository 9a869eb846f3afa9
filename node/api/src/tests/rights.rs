//! The rights of roles, grants and kinds.

mod approvals;
mod expected;
mod grants;
mod projects;
mod queue_admins;
mod random_admin;
mod routes;
mod scopes;
mod teams;

use super::audit::with;
use super::harness::{TestResponse, TestServer};
use super::history::send;
use super::run_order::decide;
use crate::auth::hash_of;
use crate::backend::Backend;
use crate::resources::grants::{GrantSpec, read};
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::fields::Fields;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};

/// Stores a token whose secret is its name.
fn add_token(server: &TestServer, name: &str, grants: Value) {
    let mut token = Token {
        id: server.node.ledger().applied().0,
        name: name.to_owned(),
        role: TokenRole::Read,
        hash: hash_of(name),
        created_at: UnixMs(0),
        expires_at: None,
        fields: Fields::default(),
    };
    token.set_grants(read(&serde_json::from_value::<Vec<GrantSpec>>(grants).unwrap(), "").unwrap());
    server.node.apply(vec![Record::TokenCreated(Box::new(token))]);
}

/// `request` is like `POST jobs`.
async fn ask(server: &TestServer, token: &str, request: &str, body: Value) -> TestResponse {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    with(server, token, method, &format!("/v1/{path}"), &body).await
}

fn job_of(kind: &str, queue: &str) -> Value {
    let payload = if kind == "exec" { json!({"command": ["true"]}) } else { json!({}) };
    json!({"kind": kind, "queue": queue, "payload": payload})
}
