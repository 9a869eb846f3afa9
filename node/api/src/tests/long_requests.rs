//! Requests that wait or stream end with their token.

use super::audit::with;
use super::auth::token;
use super::harness::TestServer;
use crate::backend::{Backend, ForwardedRequest};
use crate::http::request::CallerDetails;
use futures::StreamExt;
use relais_protocol::access::token::TokenRole;
use relais_protocol::record::Record;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const WAITING: &str = r#"{"kind":"noop","payload":{},"delay":"9h"}"#;
const DEADLINE: Duration = Duration::from_secs(60);

/// Returns a server, an admin token, and a token for one hour with its id.
async fn started() -> (TestServer, String, String, u64) {
    let server = TestServer::with_slots(0);
    let admin = token(&server, r#"{"role":"admin"}"#).await;
    let guest = token(&server, r#"{"role":"submit","name":"guest","ttl":"1h"}"#).await;
    let id = server.node.ledger().tokens().find(|token| token.name == "guest").unwrap().id;
    (server, admin, guest, id)
}

#[actix_web::test]
async fn streams_and_waits_end_when_their_token_is_revoked_or_expires() {
    for is_revoked in [true, false] {
        let (server, admin, guest, id) = started().await;
        let job = with(&server, &admin, "POST", "/v1/jobs", WAITING).await.json()["id"].as_str().unwrap().to_owned();
        let open = |token: &str, path: &str| server.request("GET", path).bearer_auth(token).send();
        let events = open(&guest, "/v1/events").await.unwrap();
        let output = open(&guest, &format!("/v1/jobs/{job}/logs?follow=true")).await.unwrap();
        let mut of_admin = open(&admin, "/v1/events").await.unwrap();
        let _gate = server.node.lease_gate.lock().await;
        let path = format!("/v1/jobs/{job}?wait=10m");
        let waits = futures::future::join_all([
            with(&server, &guest, "GET", &path, ""),
            with(&server, &guest, "POST", "/v1/leases", r#"{"wait":"10m"}"#),
            with(&server, &guest, "POST", "/v1/jobs?wait=10m", WAITING),
        ]);
        let end = async {
            while server.node.jobs() < 2 {
                sleep(Duration::from_millis(5)).await;
            }
            match is_revoked {
                true => drop(server.node.apply(vec![Record::TokenRevoked { id }])),
                false => server.node.pass(3_600_000),
            }
            with(&server, &admin, "POST", "/v1/jobs", WAITING).await.json()["id"].as_str().unwrap().to_owned()
        };
        let (waits, later) = timeout(DEADLINE, async { tokio::join!(waits, end) }).await.unwrap();
        waits.iter().for_each(|response| drop(response.problem(401)));
        for mut stream in [events, output] {
            while let Ok(piece) = timeout(DEADLINE, stream.chunk()).await.unwrap() {
                assert!(!String::from_utf8_lossy(&piece.expect("the stream breaks off")).contains(&later));
            }
        }
        let mut seen = String::new();
        while !seen.contains(&later) {
            seen += &String::from_utf8_lossy(&timeout(DEADLINE, of_admin.chunk()).await.unwrap().unwrap().unwrap());
        }
    }
}

#[actix_web::test]
async fn a_stream_without_a_token_ends_with_the_first_token() {
    let server = TestServer::with_slots(0);
    let events = server.request("GET", "/v1/events").send().await.unwrap();
    token(&server, r#"{"role":"admin"}"#).await;
    assert!(timeout(DEADLINE, events.text()).await.unwrap().is_err());
}

#[actix_web::test]
async fn forwarded_streams_end_within_a_second() {
    let (server, _, _, id) = started().await;
    let caller_details = serde_json::to_vec(&CallerDetails { token: Some(id), ..CallerDetails::default() }).unwrap();
    let request = ForwardedRequest {
        method: "GET".into(),
        target: "/v1/events?types=schedule".into(),
        body: Vec::new(),
        repeatable: true,
        id: None,
        key: None,
        trace: None,
        minimal: false,
        last_event_id: None,
        caller: ("guest".into(), TokenRole::Submit),
        caller_details,
    };
    let mut stream = server.api.answer_forwarded(request).await.body;
    tokio::time::pause();
    let second = Duration::from_secs(1);
    while let Ok(piece) = timeout(second, stream.next()).await {
        piece.unwrap().unwrap();
    }
    server.node.apply(vec![Record::TokenRevoked { id }]);
    assert!(timeout(second, stream.next()).await.unwrap().unwrap().is_err());
}

#[actix_web::test]
async fn a_lease_for_a_token_that_has_just_ended_goes_to_another_worker() {
    let (server, admin, guest, id) = started().await;
    let job = r#"{"kind":"external","payload":{},"retry":{"on_lost":"fail"}}"#;
    let job = with(&server, &admin, "POST", "/v1/jobs", job).await.json();
    *server.node.after_grant.lock() = vec![Record::TokenRevoked { id }];
    with(&server, &guest, "POST", "/v1/leases", "").await.problem(401);
    let leases = with(&server, &admin, "POST", "/v1/leases", "").await.json();
    assert_eq!(leases[0]["job"]["id"], job["id"], "{leases}");
}

#[actix_web::test]
async fn a_slow_body_does_not_outlast_its_token() {
    let (server, _, guest, id) = started().await;
    let mut client = TcpStream::connect(server.url.strip_prefix("http://").unwrap()).await.unwrap();
    let head = format!(
        "POST /v1/jobs HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {guest}\r\nExpect: 100-continue\r\n\
         Content-Length: {}\r\n\r\n",
        WAITING.len()
    );
    client.write_all(head.as_bytes()).await.unwrap();
    // The server only sends this once its handler has accepted the token and is waiting for the body.
    let mut interim = [0; 25];
    client.read_exact(&mut interim).await.unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");

    server.node.apply(vec![Record::TokenRevoked { id }]);
    client.write_all(WAITING.as_bytes()).await.unwrap();
    let mut answer = [0; 12];
    client.read_exact(&mut answer).await.unwrap();
    assert_eq!((&answer, server.node.jobs()), (b"HTTP/1.1 401", 0));
}
