//! Tests of `http` with a small server on loopback.

use super::node::{Node, until};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::spec::Origin;
use relais_worker::executor::origin::env_vars;
use relais_worker::executor::{Outcome, StopReason};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

/// Sends `answer` on each connection and closes it. The requests are recorded.
struct Server {
    url: String,
    asked: Arc<parking_lot::Mutex<Vec<String>>>,
    closed: Arc<AtomicUsize>,
}

impl Server {
    /// Starts the server. If `answer` is empty, it never answers, and counts the connections that are closed.
    async fn start(answer: Vec<u8>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/path", listener.local_addr().unwrap());
        let asked = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let closed = Arc::new(AtomicUsize::new(0));
        let (into, count) = (Arc::clone(&asked), Arc::clone(&closed));
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = vec![0; 16 * 1024];
                let length = stream.read(&mut buffer).await.unwrap();
                into.lock().push(String::from_utf8_lossy(&buffer[..length]).into_owned());
                if answer.is_empty() {
                    while stream.read(&mut buffer).await.is_ok_and(|n| n > 0) {}
                    count.fetch_add(1, Ordering::Relaxed);
                } else {
                    stream.write_all(&answer).await.unwrap();
                }
            }
        });
        Self { url, asked, closed }
    }
}

fn answer(status: &str, body: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len()).into_bytes()
}

#[tokio::test]
async fn an_answer_of_2xx_succeeds() {
    let (node, server) = (Node::start(), Server::start(answer("201 Created", "made")).await);
    let payload = json!({"method": "POST", "url": server.url, "headers": {"X-Mine": "1"}, "body": {"a": 1}});
    let ended = node.run(node.task("http", payload)).await;
    assert_eq!((ended.outcome, ended.error.clone()), (Outcome::Succeeded, None));
    assert_eq!(ended.output.tail, b"made");
    let asked = server.asked.lock()[0].to_lowercase();
    assert!(asked.starts_with("post /path http/1.1\r\n"), "{asked}");
    for part in ["x-mine: 1", "relais-fence: 65537", "relais-attempt: 1", "content-type: application/json", "{\"a\":1}"]
    {
        assert!(asked.contains(part), "{part} in {asked}");
    }
}

#[tokio::test]
async fn header_values_are_sent_and_read_as_utf8() {
    let response = answer("200 OK\r\nContent-Type: application/json; name=\"März\"", "7");
    let (node, server) = (Node::start(), Server::start(response).await);
    let payload = json!({"url": server.url, "headers": {"X-File-Name": "März 日本 🚆.csv"}, "result": true});
    let ended = node.run(node.task("http", payload)).await;

    assert_eq!((ended.error, ended.result.as_deref()), (None, Some("7")));
    assert!(server.asked.lock()[0].contains("x-file-name: März 日本 🚆.csv\r\n"));
}

#[tokio::test]
async fn a_header_value_with_a_line_break_is_rejected() {
    let (node, server) = (Node::start(), Server::start(answer("200 OK", "")).await);
    let ended = node.run(node.task("http", json!({"url": server.url, "headers": {"X-File-Name": "ä\r\nB: c"}}))).await;

    assert!(ended.error.unwrap().1.contains("not allowed in an HTTP header"));
    assert!(server.asked.lock().is_empty());
}

#[tokio::test]
async fn an_answer_without_2xx_fails() {
    let (node, server) = (Node::start(), Server::start(answer("500 Internal Server Error", "oh")).await);
    let ended = node.run(node.task("http", json!({"url": format!("{}?token=secret", server.url)}))).await;
    let (error_type, message) = ended.error.unwrap();
    assert_eq!((ended.outcome, error_type), (Outcome::Failed, ErrorKind::Http));
    assert!(message.contains("returned 500") && !message.contains("secret"), "{message}");
    assert_eq!(ended.output.tail, b"oh");
}

#[tokio::test]
async fn refused_and_broken_connections_fail() {
    let node = Node::start();
    // A socket that does not listen refuses connections, and keeps other tests from taking its port.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let free = closed.local_addr().unwrap();
    let ended = node.run(node.task("http", json!({"url": format!("http://{free}/")}))).await;
    let (error_type, message) = ended.error.unwrap();
    assert_eq!(error_type, ErrorKind::Http);
    assert!(message.to_lowercase().contains("refused"), "{message}");

    let cut = b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nhalf".to_vec();
    let server = Server::start(cut).await;
    let ended = node.run(node.task("http", json!({"url": server.url}))).await;
    assert_eq!((ended.outcome, ended.error.unwrap().0), (Outcome::Failed, ErrorKind::Http));
    assert_eq!(ended.output.tail, b"half");
}

#[tokio::test]
async fn a_stop_and_a_timeout_close_the_connection() {
    let (node, server) = (Node::start(), Server::start(Vec::new()).await);
    let task = node.task("http", json!({"url": server.url}));
    assert_eq!(node.time_out(task, || server.asked.lock().len() == 1).await.outcome, Outcome::TimedOut);
    until("the first connection is closed", || server.closed.load(Ordering::Relaxed) == 1).await;

    let (ended, stop) = node.begin(node.task("http", json!({"url": server.url})));
    until("the second request has arrived", || server.asked.lock().len() == 2).await;
    stop.send_replace(Some(StopReason::Fenced));
    assert_eq!(ended.await.unwrap().stopped, Some(StopReason::Fenced));
    until("the second connection is closed", || server.closed.load(Ordering::Relaxed) == 2).await;
}

#[tokio::test]
async fn requests_of_array_members_have_headers_with_index_and_input() {
    let (node, server) = (Node::start(), Server::start(answer("200 OK", "")).await);
    for (input, expected) in [(r#""a b""#, Some("relais-array-input: a b\r\n")), (r#""a\nb""#, None)] {
        let origin = Origin::Member { index: 7, input: Some(input.to_owned()) };
        let mut task = node.task("http", json!({"url": server.url}));
        task.extra_env = env_vars(task.job, Some(&origin), None);
        assert_eq!(node.run(task).await.outcome, Outcome::Succeeded);
        let asked = server.asked.lock().pop().unwrap().to_lowercase();
        assert!(asked.contains("relais-array-index: 7\r\n") && asked.contains("relais-group-id: "), "{asked}");
        assert_eq!(asked.contains("relais-array-input"), expected.is_some(), "{asked}");
        assert!(expected.is_none_or(|expected| asked.contains(expected)), "{asked}");
    }
}

#[tokio::test]
async fn requests_carry_the_trace_context_of_the_submit_unless_they_set_one() {
    let (node, server) = (Node::start(), Server::start(answer("200 OK", "")).await);
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let metadata = json!({"traceparent": parent, "tracestate": "a=b"}).to_string();
    for (headers, expected) in [(json!({}), vec![parent, "a=b"]), (json!({"TraceParent": "mine"}), vec!["mine"])] {
        let mut task = node.task("http", json!({"url": server.url, "headers": headers}));
        task.extra_env = env_vars(task.job, None, Some(&metadata));
        assert_eq!(node.run(task).await.outcome, Outcome::Succeeded);
        let asked = server.asked.lock().pop().unwrap().to_lowercase();
        let lines = asked.lines().filter(|line| line.starts_with("trace"));
        let values: Vec<&str> = lines.filter_map(|line| Some(line.split_once(": ")?.1)).collect();
        assert_eq!(values, expected, "{asked}");
    }
}

#[tokio::test]
async fn another_host_gets_the_request_without_its_credentials() {
    let (node, other) = (Node::start(), Server::start(answer("200 OK", "done")).await);
    let redirect =
        format!("HTTP/1.1 307 Moved\r\nLocation: {}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", other.url);
    let first = Server::start(redirect.into_bytes()).await;
    let headers = json!({"X-Api-Key": "k1", "Authorization": "Bearer k2", "Accept": "text/plain"});
    let payload = json!({"method": "POST", "url": first.url, "headers": headers, "body": "order=42"});
    let ended = node.run(node.task("http", payload)).await;
    assert_eq!((ended.outcome, ended.output.tail.as_slice()), (Outcome::Succeeded, &b"done"[..]), "{:?}", ended.error);
    let (first, other) = (first.asked.lock()[0].to_lowercase(), other.asked.lock()[0].to_lowercase());
    assert!(first.contains("x-api-key: k1") && first.contains("bearer k2"), "{first}");
    assert!(!other.contains("k1") && !other.contains("k2"), "{other}");
    for part in ["post /path", "accept: text/plain", "relais-fence: 65537", "order=42"] {
        assert!(other.contains(part), "{part} in {other}");
    }
}

#[tokio::test]
async fn a_post_that_would_become_a_get_fails() {
    let node = Node::start();
    let redirect =
        "HTTP/1.1 302 Found\r\nLocation: /login?next=secret\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
    let server = Server::start(redirect.as_bytes().to_vec()).await;
    let ended = node.run(node.task("http", json!({"method": "POST", "url": server.url, "body": "x"}))).await;
    let (error_type, message) = ended.error.unwrap();
    assert_eq!((ended.outcome, error_type, server.asked.lock().len()), (Outcome::Failed, ErrorKind::Http, 1));
    assert!(
        message.contains("/login") && message.contains("use it as `url`") && !message.contains("secret"),
        "{message}"
    );
}

#[tokio::test]
async fn a_request_that_was_taken_fails_for_good_without_its_result() {
    for (method, sent, cause) in [
        ("POST", answer("201 Created", "made"), "not JSON"),
        ("PATCH", answer("200 OK\r\nContent-Encoding: br", "x"), "Content-Encoding: br"),
        ("POST", b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n[".to_vec(), "was cut off"),
        ("GET", answer("200 OK", &"1".repeat(70_000)), "64 KiB"),
    ] {
        let node = Node::start();
        let server = Server::start(sent).await;
        let ended = node.run(node.task("http", json!({"method": method, "url": server.url, "result": "json"}))).await;

        let (error_type, message) = ended.error.unwrap();
        assert_eq!(error_type, ErrorKind::WorkerFinal);
        assert!(message.contains("was accepted") && message.contains(cause), "{message}");
        assert_eq!(message.contains("`copy`"), method == "GET", "{message}");
    }
}
