//! A cluster with sign-on stays closed without any token, and the owner of a data directory can still get in.

use crate::nodes::backup::{ask, back_up, restored};
use relais_tests::cluster::{Cluster, Node, Options, program};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

/// Starts a provider that has only its discovery document, and returns its issuer.
fn start_provider() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let issuer = format!("http://{}", listener.local_addr().expect("its address"));
    let document =
        json!({"issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": issuer, "jwks_uri": issuer});

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.take_while(|line| !line.is_empty()).for_each(drop);
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{document}").expect("the node listens");
        }
    });
    issuer
}

fn assert_closed(cluster: &Cluster, node: &Node) {
    let answer = cluster.until("an answer", |_| node.ask("GET", "/v1/jobs", "").filter(|answer| answer.status != 503));
    assert_eq!(answer.status, 401, "{}", answer.text());
}

/// Creates an admin token as the owner of the data directory.
fn token_of_owner(node: &Node) -> Option<Value> {
    let mut command = Command::new(program::program());
    command.args(["token", "create", "--role", "admin", "-o", "json", "--data-dir"]).arg(&node.data_dir);
    let output = command.output().expect("relais can be run");
    output.status.success().then(|| serde_json::from_slice(&output.stdout).expect("a token"))
}

#[test]
fn neither_a_restart_nor_a_restore_opens_the_cluster() {
    let mut cluster = Cluster::start(1, Options::default());
    let settings = json!({"issuer": start_provider(), "client_id": "relais", "rules": []});
    cluster.retry_until_accepted("PUT", "/v1/sign-on", &settings);
    assert_closed(&cluster, &cluster.nodes[0]);

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    assert_closed(&cluster, &cluster.nodes[0]);

    let token = cluster.until("a token", |cluster| token_of_owner(&cluster.nodes[0]));
    let secret = token["token"].as_str().expect("its secret");
    let file = back_up(&cluster, 0, secret);
    cluster.nodes[0].kill();

    let node = restored(&cluster, &file, "n1");
    let path = format!("/v1/tokens/{}", token["id"].as_str().expect("its id"));
    cluster.until("the end of the last token", |_| {
        ask(&node, secret, "DELETE", &path, &Value::Null).filter(|(status, _)| [204, 401].contains(status))
    });
    assert_closed(&cluster, &node);
}
