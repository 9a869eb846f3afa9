//! The receivers of alerts: a real mail server, and checks of what Slack and Teams document for their webhooks.

use crate::jobs::webhook_receiver::{Message, SECRET};
use relais_spec::webhook_signature::SigningKey;
use relais_tests::cluster::free_address;
use relais_tests::cluster::wait::until;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

/// Returns a certificate for `localhost`, and its key. OpenSSL marks such a certificate as an authority, and other tools don't.
pub(crate) fn self_signed(is_authority: bool) -> (String, String) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
    if is_authority {
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    }
    (params.self_signed(&key).expect("a certificate").pem(), key.serialize_pem())
}

/// A mail server that takes mail only with TLS.
pub(crate) struct MailServer {
    process: Child,
    address: SocketAddr,
    certificate: String,
    tls: &'static str,
    folder: PathBuf,
}

impl MailServer {
    /// `tls` is `starttls` or `implicit`.
    pub(crate) fn start(parent: &Path, tls: &'static str) -> Self {
        let (address, folder) = (free_address(), parent.join(tls));
        let (certificate, key) = self_signed(tls == "implicit");
        let both = folder.with_extension("pem");
        std::fs::write(&both, certificate.clone() + &key).expect("a file");
        let options = if tls == "starttls" { ["--tlscert", "--tlskey"] } else { ["--smtpscert", "--smtpskey"] };
        let mut command = Command::new("aiosmtpd");
        command
            .args(["--nosetuid", "--listen", &address.to_string()])
            .arg(options[0])
            .arg(&both)
            .arg(options[1])
            .arg(&both);
        let process =
            command.args(["--class", "aiosmtpd.handlers.Mailbox"]).arg(&folder).spawn().expect("pip install aiosmtpd");
        until("the mail server", Duration::from_secs(60), || TcpStream::connect(address).ok());
        Self { process, address, certificate, tls, folder }
    }

    pub(crate) fn channel(&self) -> Value {
        json!({"type": "email", "host": "localhost", "port": self.address.port(), "tls": self.tls, "ca": self.certificate,
            "from": "Relais <relais@example.org>", "to": ["ops@example.org"]})
    }

    /// Returns the id and the text of each mail.
    pub(crate) fn mails(&self) -> Vec<(String, String)> {
        let read = |file: std::io::Result<std::fs::DirEntry>| {
            let mail = std::fs::read_to_string(file.expect("a file").path()).expect("text");
            let (head, body) = mail.split_once("\n\n").expect("a head and a body");
            let header = |name: &str| head.lines().find_map(|line| line.strip_prefix(name)).map(str::to_owned);
            assert_eq!((header("X-RcptTo: ").as_deref(), header("Bcc")), (Some("ops@example.org"), None), "{mail}");
            let id = head.split_once("<alert_").expect("an id").1.split('@').next().unwrap_or_default();
            (id.to_owned(), format!("{}\n{}", header("Subject: ").expect("a subject"), body.replace("=\n", "")))
        };
        std::fs::read_dir(self.folder.join("new")).expect("a mailbox").map(read).collect()
    }
}

impl Drop for MailServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn body_of(message: &Message) -> Value {
    assert_eq!(message.headers["content-type"], "application/json");
    serde_json::from_str(&message.body).expect("JSON")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no text"))
}

/// Returns the text of a message for an incoming webhook of Slack, if it keeps to the reference of Block Kit.
pub(crate) fn slack(message: &Message) -> String {
    let body = body_of(message);
    let blocks = body["blocks"].as_array().filter(|blocks| (1..=50).contains(&blocks.len())).expect("1 to 50 blocks");
    assert!(!text(&body["text"]).is_empty(), "notifications show only this text");
    let shown = blocks.iter().map(|block| {
        let limit = match (text(&block["type"]), text(&block["text"]["type"])) {
            ("header", "plain_text") => 150,
            ("section", "plain_text" | "mrkdwn") => 3_000,
            other => panic!("Slack has no block {other:?}"),
        };
        let shown = text(&block["text"]["text"]);
        assert!((1..=limit).contains(&shown.chars().count()), "{block}");
        shown
    });
    assert!(!["<!", "<@", "<#"].iter().any(|mention| message.body.contains(mention)), "{body}");
    shown.collect::<Vec<_>>().join("\n")
}

/// Returns the text of a message for a webhook of Teams, if it is an Adaptive Card in the documented envelope.
pub(crate) fn teams(message: &Message) -> String {
    let body = body_of(message);
    let [attachment] = &body["attachments"].as_array().expect("attachments")[..] else { panic!("{body}") };
    let card = &attachment["content"];
    assert_eq!(
        [&body["type"], &attachment["contentType"]].map(text),
        ["message", "application/vnd.microsoft.card.adaptive"]
    );
    assert_eq!(
        [&card["type"], &card["version"], &card["actions"][0]["type"]].map(text),
        ["AdaptiveCard", "1.2", "Action.OpenUrl"]
    );
    assert!(message.body.len() <= 28_000 && !message.body.contains("<at>") && card["msteams"].is_null(), "{body}");
    let lines = card["body"].as_array().expect("elements").iter().map(|element| {
        assert_eq!([&element["type"], &element["inlines"][0]["type"]].map(text), ["RichTextBlock", "TextRun"]);
        text(&element["inlines"][0]["text"])
    });
    lines.chain([text(&card["actions"][0]["url"])]).collect::<Vec<_>>().join("\n")
}

/// Returns the text of a message for a webhook, if its signature is right.
pub(crate) fn webhook(message: &Message) -> String {
    let (body, header) = (body_of(message), |name: &str| &message.headers[name]);
    let seconds = header("webhook-timestamp").parse().expect("seconds");
    assert_eq!(
        *header("webhook-signature"),
        SigningKey::of(SECRET).expect("a key").sign(header("webhook-id"), seconds, &message.body)
    );
    assert_eq!(body["type"], format!("alert.{}", text(&body["data"]["event"])));
    let reminder = if body["data"]["reminder"] == true { "reminder: " } else { "" };
    format!("{}: {reminder}", text(&body["data"]["cluster"]))
        + &["summary", "error", "output", "url"].map(|field| text(&body["data"][field])).join("\n")
}
