//! Steps that send a message, and steps that read the answer of a request.

use super::{ended, get, one_node, send, start, states};
use crate::jobs::alert_receivers::{slack, teams};
use crate::jobs::alert_refusals::serve_mail;
use crate::jobs::webhook_receiver::Receiver;
use serde_json::json;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

#[test]
fn a_message_succeeds_when_all_channels_have_it_and_none_gets_it_twice() {
    let cluster = one_node();
    let receiver = Receiver::start();
    for kind in ["slack", "teams"] {
        let secret = json!({"value": receiver.url(&format!("/{kind}")), "queues": ["no-jobs"]});
        send(&cluster, "PUT", &format!("secrets/{kind}"), &secret);
        send(&cluster, "PUT", &format!("channels/{kind}"), &json!({"type": kind, "url": {"secret": kind}}));
    }
    send(&cluster, "PUT", "secrets/key", &json!({"value": "0123456789abcdef"}));
    let pager = json!({"type": "pagerduty", "url": receiver.url("/pager"), "routing_key": {"secret": "key"}});
    send(&cluster, "PUT", "channels/pager", &pager);
    send(&cluster, "PUT", "channels/later", &json!({"type": "webhook", "url": receiver.url("/later")}));

    let message =
        json!({"to": ["later", "pager", "slack", "teams"], "text": "<!here> ${{ steps.ask.result.workflow }} is done"});
    let steps = json!({
        "ask": {"http": {"url": "http://${{ params.host }}/v1/workflows/w"}},
        "tell": {"needs": "ask", "message": message, "retry": {"max_attempts": 100}},
    });
    let host = cluster.nodes[0].http.to_string();
    let id = start(&cluster, &json!({"params": {"host": {"choices": [host], "default": host}}, "steps": steps}));
    cluster.until("a second try", |_| (receiver.of("/later").len() > 1).then_some(()));
    assert_eq!(get(&cluster, &format!("runs/{id}"))["state"], "running");

    receiver.open();
    assert_eq!(states(&ended(&cluster, &id)), "succeeded: ask succeeded, tell succeeded");
    assert_eq!(["/pager", "/slack", "/teams"].map(|path| receiver.of(path).len()), [1, 1, 1]);
    assert_eq!(slack(&receiver.of("/slack")[0]), "&lt;!here&gt; w is done");
    assert!(teams(&receiver.of("/teams")[0]).contains("w is done"));
}

#[test]
fn a_mail_has_its_files_and_a_missing_file_or_address_fails_the_step() {
    let cluster = one_node();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("its address").port();
    let mails = Arc::new(Mutex::new(Vec::new()));
    let mailbox = mails.clone();
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(serve_mail(&stream, &mailbox))));
    for (name, to) in [("good", "a@example.org"), ("stale", "a@example.org,gone@example.org")] {
        let channel = json!({"type": "email", "host": "127.0.0.1", "port": port, "tls": "off", "from": "r@example.org", "to": to});
        send(&cluster, "PUT", &format!("channels/{name}"), &channel);
    }

    let report =
        json!({"to": "good", "subject": "Sales ${{ item }}", "text": "attached", "attach": "out/${{ item }}.*"});
    let steps = json!({
        "make": {"run": "mkdir out; printf north > out/eu.csv; printf south > out/us.csv", "keep": ["out/"]},
        "each": {"needs": "make", "for_each": ["eu", "us"], "message": report},
        "missing": {"needs": "make", "message": {"to": "good", "text": "attached", "attach": ["out/asia.csv"]}},
        "partly": {"message": {"to": "stale", "text": "hello"}},
    });
    let run = ended(&cluster, &start(&cluster, &json!({"steps": steps})));
    assert_eq!(states(&run), "failed: each succeeded, make succeeded, missing failed, partly failed");

    let mails = mails.lock().expect("no panic");
    let for_eu = mails.iter().find(|mail| mail.contains("Subject: Sales eu")).expect("a mail");
    assert!(for_eu.contains("eu.csv") && for_eu.contains("bm9ydGg=") && !for_eu.contains("us.csv"), "{for_eu}");
    assert_eq!(mails.len(), 3);
}
