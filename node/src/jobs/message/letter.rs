//! The message of a step in the form of each channel. Like that of an alert, its text stands only where no markup is read.

use super::task::Sender;
use crate::jobs::channels::markup::{
    LINK_TEXT, SLACK_HEADER_CHARS, SLACK_TEXT_CHARS, SUMMARY_BYTES, printable, slack_block, slack_pieces, teams_card,
    teams_line,
};
use lettre::Message;
use lettre::message::header::{ContentTransferEncoding, ContentType};
use lettre::message::{Attachment, Body, MultiPart, SinglePart};
use relais_protocol::time::UnixMs;
use relais_spec::channel::Email;
use relais_worker::executor::message::MessagePayload;
use serde_json::{Value, json};

/// Without a subject, a mail gets so many characters of its first line.
const HEADLINE_CHARS: usize = 100;

/// A message for one channel.
pub(super) struct Letter<'a> {
    /// The same in each try.
    pub(super) id: String,
    pub(super) at: UnixMs,
    pub(super) message: &'a MessagePayload,
    pub(super) sender: &'a Sender,
    /// The paths and contents of the files to attach.
    pub(super) files: &'a [(String, Vec<u8>)],
}

impl Letter<'_> {
    fn text(&self) -> String {
        printable(&self.message.text)
    }

    fn subject(&self) -> Option<String> {
        let line = printable(self.message.subject.as_ref()?).replace(['\n', '\t'], " ");
        (!line.trim().is_empty()).then_some(line)
    }

    fn headline(&self) -> String {
        self.subject()
            .unwrap_or_else(|| self.text().trim().chars().take_while(|c| *c != '\n').take(HEADLINE_CHARS).collect())
    }

    /// A long text is spread over several sections, so that nothing is cut off.
    pub(super) fn slack(&self) -> Value {
        let start = |text: &str, limit| slack_pieces(text.chars(), limit).concat();
        let header = self.subject().map(|subject| slack_block("header", start(&subject, SLACK_HEADER_CHARS)));
        let mut blocks: Vec<Value> = header.into_iter().collect();

        let text = self.text();
        let chars: Vec<char> = text.trim().chars().collect();
        let mut rest = &chars[..];
        while !rest.is_empty() {
            let pieces = slack_pieces(rest.iter().copied(), SLACK_TEXT_CHARS);
            rest = &rest[pieces.len()..];
            blocks.push(slack_block("section", pieces.concat()));
        }
        json!({"text": start(&text, SLACK_TEXT_CHARS), "mrkdwn": false, "blocks": blocks})
    }

    pub(super) fn teams(&self) -> Value {
        let header = self.subject().map(|subject| teams_line(&subject, json!({"weight": "Bolder", "size": "Medium"})));
        let mut body: Vec<Value> = header.into_iter().collect();
        body.extend(self.text().lines().filter(|line| !line.trim().is_empty()).map(|line| teams_line(line, json!({}))));
        teams_card(&body, &self.sender.url)
    }

    /// Receivers rely on these fields, so none may go or change its meaning.
    fn data(&self) -> Value {
        let mut data = json!(self.sender);
        data["subject"] = json!(self.message.subject);
        data["text"] = json!(self.message.text);
        data
    }

    pub(super) fn webhook(&self) -> Value {
        json!({"type": "workflow.message", "timestamp": self.at.rfc3339(), "data": self.data()})
    }

    pub(super) fn pagerduty(&self, routing_key: &str) -> Value {
        let summary = self.subject().unwrap_or_else(|| self.text());
        json!({
            "routing_key": routing_key.trim(),
            "event_action": "trigger",
            "dedup_key": self.id,
            "client": "Relais",
            "links": [{"href": self.sender.url, "text": LINK_TEXT}],
            "payload": {
                "summary": &summary[..summary.floor_char_boundary(SUMMARY_BYTES)],
                "source": self.sender.cluster,
                "severity": "info",
                "timestamp": self.at.rfc3339(),
                "custom_details": self.data(),
            },
        })
    }

    pub(super) fn mail(&self, settings: &Email) -> Result<Message, lettre::error::Error> {
        let id = format!("<{}@{}>", self.id, settings.from.email.domain());
        let head = Message::builder().from(settings.from.clone()).subject(self.headline()).message_id(Some(id));
        let head = settings.to.iter().fold(head, |head, to| head.to(to.clone()));
        let text = SinglePart::plain(self.text());
        if self.files.is_empty() {
            return head.singlepart(text);
        }

        let mut parts = MultiPart::mixed().singlepart(text);
        for (path, content) in self.files {
            // Any other encoding lets servers change the ends of lines.
            let body =
                Body::new_with_encoding(content.clone(), ContentTransferEncoding::Base64).unwrap_or_else(Body::new);
            parts = parts.singlepart(Attachment::new(self.name_of(path)).body(body, content_type(path)));
        }
        head.multipart(parts)
    }

    /// An attachment has no folder. That becomes a part of its name if two files would otherwise share one.
    fn name_of(&self, path: &str) -> String {
        let name = path.rsplit('/').next();
        let is_shared = self.files.iter().any(|(other, _)| other != path && other.rsplit('/').next() == name);
        if is_shared { path.replace('/', "-") } else { name.unwrap_or(path).to_owned() }
    }
}

fn content_type(path: &str) -> ContentType {
    let name = match path.rsplit('.').next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "csv" => "text/csv",
        "txt" | "log" => "text/plain",
        "html" => "text/html",
        "json" => "application/json",
        "pdf" => "application/pdf",
        "png" => "image/png",
        "jpg" | "jpeg" => "image/jpeg",
        "xlsx" => "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet",
        _ => "application/octet-stream",
    };
    ContentType::parse(name).unwrap_or(ContentType::TEXT_PLAIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_spec::channel::Channel;

    #[test]
    fn the_text_of_a_step_stays_text_and_arrives_whole() {
        let hostile = "<!here> <at>all</at>\r\nBcc: spy@example.org";
        let text = format!("{hostile}{}the end", "&".repeat(2_000));
        let message = MessagePayload { to: Vec::new(), text, subject: Some(hostile.into()), attach: Vec::new() };
        let sender = Sender { cluster: "c".into(), workflow: None, run: None, step: None, url: String::new() };
        let files = ["eu/a.csv", "us/a.csv"].map(|path| (path.to_owned(), b"1\n2".to_vec()));
        let letter = Letter { id: "m".into(), at: UnixMs(0), message: &message, sender: &sender, files: &files };

        let slack = letter.slack()["blocks"].to_string();
        assert!(!slack.contains('<') && slack.contains("the end") && slack.matches("&amp;").count() == 2_000);
        assert!(!letter.teams().to_string().contains("<at>"));

        let settings = json!({"type": "email", "host": "smtp", "from": "a@example.org", "to": "b@example.org"});
        let Ok(Channel::Email(settings)) = Channel::parse(settings.as_object().unwrap()) else {
            panic!("valid settings")
        };
        let mail = String::from_utf8(letter.mail(&settings).unwrap().formatted()).unwrap();
        assert!(!mail.split("\r\n\r\n").next().unwrap().contains("\nBcc"), "{mail}");
        assert!(mail.contains("eu-a.csv") && mail.contains("us-a.csv") && mail.contains("MQoy"), "{mail}");
    }
}
