//! A receiver that refuses an address or a text still gets all that it would take.

use crate::jobs::webhook_receiver::Receiver;
use crate::jobs::workflows::{get, one_node, relais, send};
use relais_tests::cluster::Cluster;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// Refuses `gone@` and the word `lottery` for good, and `full@` until it has taken a mail. Keeps each mail with its recipients.
pub(crate) fn serve_mail(mut stream: &TcpStream, mails: &Mutex<Vec<String>>) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let mut mail = String::new();
    stream.write_all(b"220 hello\r\n")?;

    while let Some(line) = lines.next() {
        let mut answer = "250 fine";
        if line.contains("<gone@") {
            answer = "550 unknown mailbox";
        } else if line.contains("<full@") && mails.lock().unwrap().is_empty() {
            answer = "452 over quota";
        } else if line == "DATA" {
            stream.write_all(b"354 send it\r\n")?;
            mail.extend(lines.by_ref().take_while(|line| line != "."));
            if mail.contains("lottery") {
                answer = "554 spam";
            } else {
                mails.lock().unwrap().push(mail.clone());
            }
        } else {
            mail += &line;
        }
        stream.write_all(format!("{answer}\r\n").as_bytes())?;
    }
    Ok(())
}

/// Each job has its own queue, and so its own message.
fn fail(cluster: &Cluster, name: &str, output: &str) {
    let payload = json!({"command": ["sh", "-c", format!("echo {output}; false")]});
    let job = json!({"kind": "exec", "name": name, "queue": name, "payload": payload,
        "retry": {"max_attempts": 1}, "alert": {"to": ["ops"]}});
    send(cluster, "POST", "jobs", &job);
}

fn await_warning(cluster: &Cluster, words: &str) {
    cluster.until(words, |cluster| get(cluster, "cluster")["warnings"].to_string().contains(words).then_some(()));
}

#[test]
fn a_mail_reaches_each_address_that_works_once() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let mails = Arc::new(Mutex::new(Vec::new()));
    let taken = mails.clone();
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(serve_mail(&stream, &taken))));

    let cluster = one_node();
    let channel = json!({"type": "email", "host": "127.0.0.1", "port": port, "tls": "off", "from": "relais@example.org",
        "to": ["gone@example.org", "full@example.org", "duty@example.org"]});
    send(&cluster, "PUT", "channels/ops", &channel);
    fail(&cluster, "draw", "lottery");

    let count = |to: &str| mails.lock().unwrap().iter().filter(|mail| mail.contains(&format!("TO:<{to}@"))).count();
    cluster.until("the deferred mail", |_| (count("full") == 1).then_some(()));
    assert_eq!(count("duty"), 1);
    await_warning(&cluster, "gone@example.org");
    assert!(relais(&cluster, 1, &["channels", "test", "ops"]).contains("gone@example.org"));
}

#[test]
fn a_message_that_is_refused_for_good_is_shortened_or_given_up() {
    let cluster = one_node();
    let receiver = Receiver::start();
    send(&cluster, "PUT", "channels/ops", &json!({"type": "webhook", "url": receiver.url("/picky")}));

    fail(&cluster, "lottery", "nothing");
    await_warning(&cluster, "did not receive an alert");
    fail(&cluster, "draw", "lottery");
    let taken = cluster.until("a shorter message", |_| {
        receiver.of("/picky").into_iter().find(|message| !message.body.contains("lottery"))
    });
    assert!(taken.body.contains("draw failed") && taken.body.contains("code 1"), "{taken:?}");

    relais(&cluster, 0, &["channels", "test", "ops"]);
    assert!(!get(&cluster, "cluster")["warnings"].to_string().contains("did not receive an alert"));
}
