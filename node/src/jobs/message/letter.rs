//! The message of a step in the form of each channel. Like that of an alert, its text stands only where no markup is read.

use super::task::Sender;
use crate::jobs::channels::markup::{
    LINK_TEXT, SLACK_HEADER_CHARS, SLACK_TEXT_CHARS, SUMMARY_BYTES, TEAMS_BODY_BYTES, printable, slack_block,
    slack_pieces, teams_bytes, teams_card, teams_line, teams_lines_that_fit,
};
use lettre::Message;
use lettre::message::header::{ContentTransferEncoding, ContentType};
use lettre::message::{Attachment, Body, MultiPart, SinglePart};
use relais_formats::MessagePayload;
use relais_formats::channel::Email;
use relais_protocol::time::UnixMs;
use serde_json::{Value, json};

/// Without a subject, a mail gets so many characters of its first line.
const HEADLINE_CHARS: usize = 100;
/// Slack allows 50 blocks, but refuses a message whose blocks have more than about 13,000 characters together.
const SLACK_SECTIONS: usize = 4;
/// A longer line is broken, so that it fits into a card however it is escaped.
const TEAMS_LINE_CHARS: usize = 3_000;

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

    /// Returns the title of the part with this index. A message in several parts numbers them.
    fn title(&self, index: usize, parts: usize) -> Option<String> {
        if parts == 1 {
            return self.subject();
        }
        let subject: String = self.subject().as_deref().unwrap_or("Part").chars().take(HEADLINE_CHARS).collect();
        Some(format!("{subject} ({} of {parts})", index + 1))
    }

    /// Returns as many messages as the text needs, so that nothing is cut off.
    pub(super) fn slack(&self) -> Vec<Value> {
        let text = self.text();
        let chars: Vec<char> = text.trim().chars().collect();
        let (mut rest, mut sections) = (&chars[..], Vec::new());
        while !rest.is_empty() {
            let mut pieces = slack_pieces(rest.iter().copied(), SLACK_TEXT_CHARS);
            let last_line_end = pieces.iter().rposition(|piece| piece == "\n").filter(|at| *at > pieces.len() / 2);
            if let Some(at) = last_line_end.filter(|_| pieces.len() < rest.len()) {
                pieces.truncate(at + 1);
            }
            rest = &rest[pieces.len()..];
            sections.push(slack_block("section", pieces.concat()));
        }

        let start = |text: &str, limit| slack_pieces(text.chars(), limit).concat();
        let parts = sections.len().div_ceil(SLACK_SECTIONS).max(1);
        let part = |index| {
            let title = self.title(index, parts);
            let header = title.as_ref().map(|title| slack_block("header", start(title, SLACK_HEADER_CHARS)));
            let own = sections.iter().skip(index * SLACK_SECTIONS).take(SLACK_SECTIONS).cloned();
            let blocks: Vec<Value> = header.into_iter().chain(own).collect();
            let notification = title.as_ref().filter(|_| parts > 1).unwrap_or(&text);
            json!({"text": start(notification, SLACK_TEXT_CHARS), "mrkdwn": false, "blocks": blocks})
        };
        (0..parts).map(part).collect()
    }

    /// Returns as many cards as the text needs.
    pub(super) fn teams(&self) -> Vec<Value> {
        let mut lines = Vec::new();
        for line in self.text().lines().filter(|line| !line.trim().is_empty()) {
            let chars: Vec<char> = line.chars().collect();
            lines.extend(chars.chunks(TEAMS_LINE_CHARS).map(|piece| teams_line(&String::from_iter(piece), json!({}))));
        }

        let title_bytes = self.subject().map_or(0, |subject| teams_bytes(&teams_line(&subject, json!({}))));
        let room = TEAMS_BODY_BYTES.saturating_sub(title_bytes);
        let (mut rest, mut bodies) = (&lines[..], Vec::new());
        while !rest.is_empty() || bodies.is_empty() {
            let (body, after) = rest.split_at(teams_lines_that_fit(rest, room).max(1).min(rest.len()));
            bodies.push(body);
            rest = after;
        }

        let card = |(index, body): (usize, &&[Value])| {
            let title = self.title(index, bodies.len());
            let header = title.map(|title| teams_line(&title, json!({"weight": "Bolder", "size": "Medium"})));
            teams_card(&[header.as_slice(), body].concat(), &self.sender.url)
        };
        bodies.iter().enumerate().map(card).collect()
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
    use relais_formats::channel::Channel;

    #[test]
    fn a_long_text_goes_in_numbered_parts_that_each_chat_takes() {
        let orders: String = (0..800).map(|number| format!("order {number:03}: not yet shipped\n")).collect();
        let text = orders + &"\u{1f600}".repeat(7_000);
        let message = MessagePayload { to: Vec::new(), text, subject: Some("Late".into()), attach: Vec::new() };
        let sender = Sender { cluster: "c".into(), workflow: None, run: None, step: None, url: String::new() };
        let letter = Letter { id: "m".into(), at: UnixMs(0), message: &message, sender: &sender, files: &[] };

        assert!(letter.teams().iter().all(|card| teams_bytes(card) < 24_000));
        assert!(letter.slack().iter().all(|part| part["blocks"].to_string().chars().count() < 13_000));
        for parts in [letter.teams(), letter.slack().iter().map(|part| part["blocks"].clone()).collect()] {
            let all = json!(parts).to_string();
            assert!(parts[1].to_string().contains(&format!("Late (2 of {})", parts.len())));
            assert!((0..800).all(|number| all.matches(&format!("order {number:03}: not yet shipped")).count() == 1));
            assert_eq!(all.matches('\u{1f600}').count(), 7_000);
        }
    }

    #[test]
    fn the_text_of_a_step_stays_text_and_arrives_whole() {
        let hostile = "<!here> <at>all</at>\r\nBcc: spy@example.org";
        let text = format!("{hostile}{}the end", "&".repeat(2_000));
        let message = MessagePayload { to: Vec::new(), text, subject: Some(hostile.into()), attach: Vec::new() };
        let sender = Sender { cluster: "c".into(), workflow: None, run: None, step: None, url: String::new() };
        let files = ["eu/a.csv", "us/a.csv"].map(|path| (path.to_owned(), b"1\n2".to_vec()));
        let letter = Letter { id: "m".into(), at: UnixMs(0), message: &message, sender: &sender, files: &files };

        let slack = letter.slack()[0]["blocks"].to_string();
        assert!(!slack.contains('<') && slack.contains("the end") && slack.matches("&amp;").count() == 2_000);
        assert!(!letter.teams()[0].to_string().contains("<at>"));

        let settings = json!({"type": "email", "host": "smtp", "from": "a@example.org", "to": "b@example.org"});
        let Ok(Channel::Email(settings)) = Channel::parse(settings.as_object().unwrap()) else {
            panic!("valid settings")
        };
        let mail = String::from_utf8(letter.mail(&settings).unwrap().formatted()).unwrap();
        assert!(!mail.split("\r\n\r\n").next().unwrap().contains("\nBcc"), "{mail}");
        assert!(mail.contains("eu-a.csv") && mail.contains("us-a.csv") && mail.contains("MQoy"), "{mail}");
    }
}
