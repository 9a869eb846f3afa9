//! Access control: `Host` and `Origin`, tokens, roles, and limits for invalid tokens.

use super::NOOP;
use super::harness::{TestResponse, TestServer, config};
use crate::auth::{Peer, check_plain_http, hash_of, identify};
use crate::http::route::Route;
use crate::{Api, may_bind, routes};
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

fn route(id: &str) -> &'static Route {
    &routes::operations().iter().find(|operation| operation.route.id == id).unwrap().route
}

fn direct(address: IpAddr) -> Peer {
    Peer::of(address, crate::auth::LocalUser(Some(nix::unistd::geteuid())), &actix_web::http::header::HeaderMap::new())
}

/// Creates a token as the owner of the data directory.
pub(super) async fn token(server: &TestServer, body: &str) -> String {
    let response = with(server, &server.api.create_local_access("/data".as_ref()), "POST", "/v1/tokens", body).await;
    assert_eq!(response.status, 201, "{}", response.text);
    response.json()["token"].as_str().unwrap().to_owned()
}

async fn with(server: &TestServer, token: &str, method: &str, path: &str, body: &str) -> TestResponse {
    let request = server.request(method, path).bearer_auth(token).header("content-type", "application/json");
    server.send(request.body(body.to_owned())).await
}

#[actix_web::test]
async fn requests_with_a_foreign_host_or_origin_are_refused() {
    let server = TestServer::with_slots(0);
    let own = server.url.clone();
    for (header, value, status) in [
        ("host", "evil.example", 403),
        ("host", "127.0.0.1.evil.example:80", 403),
        ("host", "n1.example:7700", 201),
        ("host", "localhost", 201),
        ("origin", "http://evil.example", 403),
        ("origin", "null", 403),
        ("origin", own.as_str(), 201),
    ] {
        let request = server.request("POST", "/v1/jobs").header(header, value);
        let response = server.send(request.header("content-type", "application/json").body(NOOP)).await;
        assert_eq!(response.status, status, "{header}: {value}: {}", response.text);
    }
    // A request from a web page needs a content type, because otherwise the browser sends no preflight request.
    let bare = server.request("POST", "/v1/jobs").header("origin", own).body(NOOP);
    server.send(bare).await.problem(415);
    let read = server.request("GET", "/v1/jobs").header("host", "evil.example");
    server.send(read).await.problem(403);
}

#[actix_web::test]
async fn each_role_has_its_permissions() {
    let server = TestServer::with_slots(0);
    let read = token(&server, r#"{"role":"read","name":"r"}"#).await;
    let submit = token(&server, r#"{"role":"submit","name":"s"}"#).await;
    let admin = token(&server, r#"{"role":"admin","name":"a"}"#).await;
    let unknown = server.post("/v1/jobs", NOOP).await;
    unknown.problem(401);
    assert!(unknown.header("www-authenticate").starts_with("Bearer"));
    server.get("/v1/jobs").await.problem(401);
    for (token, statuses) in [(&read, [200, 403, 403]), (&submit, [200, 201, 403]), (&admin, [200, 201, 200])] {
        let got = [
            with(&server, token, "GET", "/v1/jobs", "").await.status,
            with(&server, token, "POST", "/v1/jobs", NOOP).await.status,
            with(&server, token, "POST", "/v1/nodes/n1:drain", "").await.status,
        ];
        assert_eq!(got, statuses);
    }
    let made = with(&server, &submit, "POST", "/v1/jobs", NOOP).await.json();
    assert_eq!(made["submitted_by"], "s");
    with(&server, &submit, "GET", "/v1/tokens", "").await.problem(403);
    for open in ["/livez", "/readyz", "/metrics", "/"] {
        assert_eq!(server.get(open).await.status, 200, "{open}");
    }
    let basic = server.request("GET", "/v1/jobs").basic_auth("a", Some(&admin));
    server.send(basic).await.problem(401);
}

#[actix_web::test]
async fn a_new_token_has_its_role_at_a_node_that_lags() {
    let server = TestServer::with_slots(0);
    for (id, role, status) in [(1, TokenRole::Read, 403), (2, TokenRole::Submit, 201)] {
        let name = role.as_str().to_owned();
        let (hash, fields) = (hash_of(&name), Default::default());
        let token = Token { id, name, role, hash, created_at: UnixMs(1), expires_at: None, fields };
        server.node.unapplied.lock().push(Record::TokenCreated(Box::new(token)));
        assert_eq!(with(&server, role.as_str(), "POST", "/v1/jobs", NOOP).await.status, status, "{role:?}");
    }
}

#[actix_web::test]
async fn a_node_that_has_just_started_knows_the_last_change_of_its_tokens() {
    let server = TestServer::with_slots(0);
    let node = &server.node;
    let created = |id, name: &str| {
        let token = Token {
            id,
            name: name.to_owned(),
            role: TokenRole::Admin,
            hash: hash_of(name),
            created_at: UnixMs(1),
            expires_at: None,
            fields: Default::default(),
        };
        Record::TokenCreated(Box::new(token))
    };
    let closing = vec![created(1, "leaked"), created(2, "other")];
    let revoking = vec![Record::TokenRevoked { id: 1 }];

    for (last_records, token) in [(closing, None), (revoking, Some("leaked"))] {
        node.has_dispatcher.store(false, Ordering::SeqCst);
        let restarted = Api::new(config("127.0.0.1:0".parse().unwrap()), node.clone());
        let request = identify(&restarted, direct(IpAddr::from([127, 0, 0, 1])), token, route("makeToken"));
        let mut request = std::pin::pin!(request);
        assert!(futures::FutureExt::now_or_never(&mut request).is_none(), "{token:?} was checked before the election");

        node.unapplied.lock().extend(last_records);
        node.has_dispatcher.store(true, Ordering::SeqCst);
        assert!(request.await.is_err_and(|problem| problem.status() == 401), "{token:?} was accepted");
    }
}

#[actix_web::test]
async fn only_invalid_tokens_are_rate_limited() {
    let server = TestServer::with_slots(0);
    let admin = token(&server, r#"{"role":"admin"}"#).await;
    for _ in 0..10 {
        with(&server, "rlt_wrong", "GET", "/v1/jobs", "").await.problem(401);
    }
    let limited = with(&server, "rlt_wrong", "GET", "/v1/jobs", "").await;
    limited.problem(429);
    assert!(limited.header("retry-after").parse::<u64>().unwrap() <= 61);
    assert_eq!(with(&server, &admin, "GET", "/v1/jobs", "").await.status, 200);
}

#[actix_web::test]
async fn without_a_valid_admin_token_only_the_owner_of_the_data_directory_may_create_one() {
    let server = TestServer::with_slots(0);
    let short = token(&server, r#"{"role":"admin","ttl":"1h"}"#).await;
    assert!(server.post("/v1/tokens", r#"{"role":"admin"}"#).await.problem(401)["data_dir"].is_null());
    server.node.pass(3_600_000);
    with(&server, &short, "GET", "/v1/jobs", "").await.problem(401);
    assert!(server.get("/v1/jobs").await.problem(401)["data_dir"].is_null());
    // An `http` job could send these requests.
    assert_eq!(server.post("/v1/tokens", r#"{"role":"admin"}"#).await.problem(401)["data_dir"], "/data");
    assert_eq!(with(&server, &short, "GET", "/v1/tokens", "").await.problem(401)["data_dir"], "/data");
    server.delete("/v1/tokens/0000000000000001").await.problem(401);
    let far = IpAddr::from([10, 0, 0, 9]);
    let refused = identify(&server.api, direct(far), None, route("makeToken")).await.unwrap_err();
    assert!(!refused.to_json(None).contains("/data"), "{refused:?}");
    let next = token(&server, r#"{"role":"admin"}"#).await;
    assert_eq!(with(&server, &next, "GET", "/v1/jobs", "").await.status, 200);
    server.post("/v1/tokens", r#"{"role":"admin"}"#).await.problem(401);
}

#[actix_web::test]
async fn the_owner_of_the_data_directory_may_manage_tokens_and_nothing_else() {
    let server = TestServer::with_slots(0);
    let old = server.api.create_local_access("/data".as_ref());
    let secret = server.api.create_local_access("/data".as_ref());
    let lost = server.post("/v1/tokens", r#"{"role":"admin"}"#).await.json();
    assert_ne!(lost["token"].as_str().unwrap(), secret);
    let made = with(&server, &secret, "POST", "/v1/tokens", r#"{"role":"admin"}"#).await;
    assert_eq!(made.status, 201, "{}", made.text);
    with(&server, &secret, "GET", "/v1/jobs", "").await.problem(401);
    with(&server, &old, "GET", "/v1/tokens", "").await.problem(401);
}

#[actix_web::test]
async fn only_the_first_api_token_comes_with_a_warning() {
    let server = TestServer::with_slots(0);
    let first = server.post("/v1/tokens", r#"{"role":"read"}"#).await.json();
    let warning = first["warning"].as_str().unwrap();
    assert!(warning.contains("every request requires a token") && warning.contains("--role admin"), "{warning}");
    let owner = server.api.create_local_access("/data".as_ref());
    let second = with(&server, &owner, "POST", "/v1/tokens", r#"{"role":"admin"}"#).await.json();
    assert!(second["token"].is_string() && second.get("warning").is_none(), "{second}");
}

#[actix_web::test]
async fn without_tokens_only_local_requests_are_served() {
    let server = TestServer::with_slots(0);
    let (near, far) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 9]));
    for (peer, route, open) in [
        (near, route("submitJob"), true),
        ("::ffff:127.0.0.1".parse().unwrap(), route("submitJob"), true),
        (far, route("submitJob"), false),
        (far, route("listJobs"), false),
        (far, route("metrics"), false),
        (far, route("live"), true),
    ] {
        assert_eq!(identify(&server.api, direct(peer), None, route).await.is_ok(), open, "{peer} {route:?}");
    }
    let made = token(&server, r#"{"role":"read"}"#).await;
    assert!(identify(&server.api, direct(far), Some(&made), route("metrics")).await.is_ok());
}

#[actix_web::test]
async fn the_clients_of_a_proxy_are_not_local() {
    let server = TestServer::with_slots(0);
    let warnings = || async { server.get("/readyz?verbose").await.json()["warnings"].to_string() };
    assert_eq!(warnings().await, "[]");
    for header in ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto", "x-real-ip", "cf-connecting-ip"] {
        for (method, path) in [("POST", "/v1/jobs"), ("POST", "/v1/tokens"), ("GET", "/metrics")] {
            // What the header says does not count.
            server.send(server.request(method, path).header(header, "127.0.0.1")).await.problem(401);
        }
        assert_eq!(server.send(server.request("GET", "/livez").header(header, "127.0.0.1")).await.status, 200);
    }
    assert!(warnings().await.contains("through a proxy, but the cluster has no API token"));
    let read = token(&server, r#"{"role":"read"}"#).await;
    assert_eq!(warnings().await, "[]");
    let through_proxy = || server.request("GET", "/metrics").header("x-forwarded-for", "203.0.113.9");
    server.send(through_proxy()).await.problem(401);
    assert_eq!(server.send(through_proxy().bearer_auth(read)).await.status, 200);
}

#[actix_web::test]
async fn plain_http_from_other_machines_is_reported_or_refused() {
    let server = TestServer::with_slots(0);
    let (near, far) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([10, 0, 0, 9]));
    let warnings = || async { server.get("/v1/cluster").await.json()["warnings"].to_string() };
    assert!(check_plain_http(&server.api, near, "localhost:1").is_ok());
    assert_eq!(warnings().await, "[]");
    assert!(check_plain_http(&server.api, far, "n1:1").is_ok());
    assert!(warnings().await.contains("unencrypted requests from 10.0.0.9"));
    assert!(server.get("/readyz?verbose").await.text.contains("unencrypted requests from 10.0.0.9"));
    let patch = server.request("PATCH", "/v1/cluster/settings").header("content-type", "application/json");
    assert_eq!(server.send(patch.body(r#"{"plain_http": "refuse"}"#)).await.status, 200);
    assert!(check_plain_http(&server.api, near, "localhost:1").is_ok());
    let problem = check_plain_http(&server.api, far, "n1:1").unwrap_err();
    assert!(problem.status() == 426 && problem.to_json(None).contains("Use https://n1:1;"), "{problem:?}");
}

#[actix_web::test]
async fn without_a_certificate_tls_clients_get_an_http_error() {
    let server = TestServer::with_slots(0);
    let mut client = TcpStream::connect(server.url.strip_prefix("http://").unwrap()).await.unwrap();
    client.write_all(&[0x16, 3, 1, 0, 5, 1, 0, 0, 1, 3]).await.unwrap();
    let mut answer = [0; 12];
    client.read_exact(&mut answer).await.unwrap();
    assert_eq!(&answer, b"HTTP/1.1 400");
}

#[test]
fn binding_beyond_loopback_requires_a_token() {
    let (near, far) = ("127.0.0.1:7700".parse().unwrap(), "0.0.0.0:7700".parse().unwrap());
    assert!(may_bind(near, false, false).is_ok());
    assert!(may_bind("[::1]:7700".parse().unwrap(), false, false).is_ok());
    assert!(may_bind(far, false, false).unwrap_err().contains("relais token create"));
    assert!(may_bind(far, true, false).is_ok());
    assert!(may_bind(far, false, true).is_ok());
}

#[actix_web::test]
async fn a_port_in_use_is_reported() {
    let server = TestServer::with_slots(0);
    let addr = server.url.strip_prefix("http://").unwrap().parse().unwrap();
    let error = crate::Api::new(config(addr), server.node.clone()).serve().err().expect("the port is in use");
    assert!(error.to_string().contains("is in use by another process"), "{error}");
}
