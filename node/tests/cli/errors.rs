//! Errors: the exit code, and one line with the cause and the next step.

use crate::fake_node::{CLOSED_ADDRESS, FakeNode, Reply, Run, relais, run};
use serde_json::json;
use std::net::{TcpListener, UdpSocket};

#[test]
fn the_client_works_without_a_ca_store() {
    let node = FakeNode::new(|_, _| Reply::json(200, json!({"queues": []})));
    let empty = tempfile::tempdir().unwrap();
    let list = |address: String| -> Run {
        let mut command = relais(&[]);
        command.env("SSL_CERT_FILE", empty.path().join("missing.pem")).env("SSL_CERT_DIR", empty.path());
        command.args(["queues", "--retry-for", "1s", "--addr", &address]).output().unwrap().into()
    };
    assert_eq!(list(node.address.to_string()).code, 0);

    // The client gets as far as connecting, so it had no trouble setting up TLS.
    let over_tls = list(format!("https://{CLOSED_ADDRESS}"));
    assert!(over_tls.err.contains("no node reachable"), "{}", over_tls.err);
}

#[test]
fn invalid_input_is_refused_with_the_next_step() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let (bad_json, no_job) = (file("bad.json", "{\"kind\": \"exec\"\n oops}"), file("no.json", "[1]"));
    let (empty, unknown) = (file("empty", ""), file("relais.toml", "name = \"a\"\nslot = 4\n"));
    let big = file("big", &"x".repeat((1 << 20) + 1));
    let table: [(&[&str], &str); 13] = [
        (
            &["submit", "-f", &bad_json],
            "bad.json: invalid JSON: expected `,` or `}` at line 2 column 2; nothing was submitted",
        ),
        (
            &["submit", "-f", &no_job],
            "no.json: item 0 (counting from 0) is `1`, not a job spec; expected {\"kind\": …, \"payload\": …}",
        ),
        (&["submit", "-f", &empty], "empty: no job found; expected"),
        (
            &["submit", "-f", "/nowhere"],
            "can't read /nowhere: No such file or directory (os error 2); pass a readable job file to -f",
        ),
        (&["submit", "--stdin", "/nowhere", "--", "cat"], "can't read /nowhere for --stdin: No such file"),
        (&["submit", "--stdin", &big, "--", "cat"], "larger than 1 MiB; save it to a file and have the job read that"),
        (&["nodes", "--token-file", "/nowhere"], "can't read the token file /nowhere: No such file"),
        (&["nodes", "--token-file", &empty], "empty is empty; it must contain an API token"),
        (&["start", "--slots", "many"], "slots `many` (--slots) is not a number from 0 to 100000"),
        (&["start", "--name", "N 1"], "name `N 1` (--name) is not a valid node name; use 1 to 63 characters"),
        (&["start", "--config", &unknown], "relais.toml line 2: unknown field `slot`"),
        (&["start", "--label", "zone"], "label `zone` (--label) is not a valid label; use KEY=VALUE, such as zone=eu"),
        (&["start", "--join", "10.0.0.5:7800"], "--join needs the cluster's join token; run `relais token create`"),
    ];
    let node = FakeNode::new(|_, _| Reply::problem(500, "unexpected request"));
    for (words, expected) in table {
        let result = run(&[&node], words);
        assert_eq!((result.code, result.out.as_str()), (2, ""), "{words:?}: {}", result.err);
        assert!(result.err.starts_with("relais: ") && result.err.contains(expected), "{words:?}: {}", result.err);
        assert_eq!(result.err.lines().count(), 1, "{words:?}: {}", result.err);
    }
    assert!(node.requests().is_empty());
}

#[test]
fn a_witness_cannot_create_a_cluster() {
    let folder = tempfile::tempdir().expect("a folder");
    let data_dir = folder.path().join("data").display().to_string();
    let result =
        run(&[], &["start", "--witness", "--data-dir", &data_dir, "--http", "127.0.0.1:0", "--listen", "127.0.0.1:0"]);
    assert_eq!((result.code, result.out.as_str()), (1, ""), "{}", result.err);
    assert!(
        result.err.contains("a witness can't start a new cluster, because it never dispatches; start it with --join"),
        "{}",
        result.err
    );
    assert_eq!(result.err.lines().count(), 1, "{}", result.err);
}

#[test]
fn refused_requests_show_the_invalid_field_and_the_next_step() {
    let table = [
        (400, 1, "correct the request and send it again"),
        (401, 77, "set a valid API token in RELAIS_TOKEN or with --token-file"),
        (403, 77, "use an API token whose role allows this"),
        (
            404,
            1,
            "list the available objects with `relais jobs`, `relais nodes`, `relais schedules list` or `relais token list`",
        ),
        (413, 1, "send a smaller request"),
        (422, 1, "correct the request and send it again"),
        (429, 1, "wait a moment and try again"),
        (507, 1, "free up disk space on the nodes"),
    ];
    for (status, code, next) in table {
        let node = FakeNode::new(move |_, _| {
            let errors = json!([{"pointer": "/payload/command", "detail": "must not be empty"}]);
            Reply::json(status, json!({"title": "refused", "detail": "so it is", "status": status, "errors": errors}))
        });
        let result = run(&[&node], &["submit", "--", ""]);
        let expected = format!("relais: so it is; /payload/command: must not be empty; {next}");
        assert_eq!(result.code, code, "{}", result.err);
        assert!(result.err.starts_with(&expected), "{}", result.err);
        assert_eq!((result.err.lines().count(), node.requests().len()), (1, 1), "{}", result.err);
    }
}

#[test]
fn ambiguous_ids_show_the_candidates() {
    let node =
        FakeNode::new(|_, _| Reply::json(409, json!({"title": "ambiguous id", "candidates": ["0196a", "0196b"]})));
    let result = run(&[&node], &["job", "0196"]);
    assert_eq!(
        (result.code, result.err.as_str()),
        (1, "relais: ambiguous id; it could be 0196a or 0196b; use a longer id prefix\n")
    );
}

#[test]
fn an_unreachable_cluster_exits_with_69() {
    let closed = CLOSED_ADDRESS;
    let result = run(&[], &["nodes", "--addr", closed]);
    assert_eq!(result.code, 69);
    let expected = format!(
        "relais: no node reachable: {closed} (Connection refused (os error 111)); \
         start one with `relais dev`, or set the nodes' addresses in RELAIS_ADDR\n"
    );
    assert_eq!(result.err, expected);
    let result = run(&[], &["submit", "--addr", closed, "--retry-for", "200ms", "--", "true"]);
    assert_eq!(result.code, 69);
}

#[test]
fn a_request_that_may_have_been_carried_out_is_not_repeated() {
    let broken = FakeNode::new(|_, _| Reply::broken());
    let other = FakeNode::new(|_, _| Reply::json(200, json!({})));
    let result = run(&[&broken, &other], &["cluster", "handover"]);
    assert_eq!(result.code, 1);
    assert!(
        result.err.contains("may or may not have been carried out, so check whether it took effect before retrying"),
        "{}",
        result.err
    );
    assert!(other.requests().is_empty());
}

#[test]
fn an_invalid_response_is_an_error() {
    let node = FakeNode::new(|_, _| Reply::text("<html>hello</html>"));
    let result = run(&[&node], &["nodes"]);
    assert_eq!(result.code, 1);
    assert!(result.err.contains("can't parse the response"), "{}", result.err);
}

#[test]
fn dev_reports_ports_in_use_and_starts_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let dev = |http: &str, listen: &str| -> Run {
        let data = folder.path().join("data");
        let words = ["dev", "--nodes", "1", "--http", http, "--listen", listen, "--data-dir", data.to_str().unwrap()];
        let result = relais(&[]).args(words).output().unwrap().into();
        assert!(!data.exists());
        result
    };
    let http = TcpListener::bind("127.0.0.1:0").unwrap();
    let quic = UdpSocket::bind("127.0.0.1:0").unwrap();
    let (http, quic) = (http.local_addr().map(|a| (a, http)).unwrap(), quic.local_addr().map(|a| (a, quic)).unwrap());
    let result = dev(&http.0.to_string(), "127.0.0.1:7800");
    assert_eq!((result.code, result.out.as_str()), (1, ""));
    assert!(
        result.err.starts_with(&format!(
            "relais: TCP port {} is in use, and n1 needs it for HTTP; stop the process",
            http.0.port()
        )),
        "{}",
        result.err
    );
    let result = dev(&relais_test_support::ports::free_address().to_string(), &quic.0.to_string());
    assert!(result.err.contains("is in use, and n1 needs it for QUIC"), "{}", result.err);
    let result = dev("0.0.0.0:7700", "127.0.0.1:7800");
    assert_eq!(result.code, 2);
}
