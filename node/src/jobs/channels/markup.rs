//! Puts users' text into the markup of each receiver, so that it stays text and can't mention anybody.

pub(crate) use relais_api::error_line::printable;
use serde_json::{Value, json};

/// PagerDuty refuses a longer summary.
pub(crate) const SUMMARY_BYTES: usize = 1_024;
/// Slack refuses a longer header, or a longer text in a section.
pub(crate) const SLACK_HEADER_CHARS: usize = 150;
pub(crate) const SLACK_TEXT_CHARS: usize = 3_000;
/// Teams posts no message above "approximately 28 KB", but its webhook accepts one. The rest is room for the card's frame.
/// Sizes are measured with [`teams_bytes`].
pub(crate) const TEAMS_BODY_BYTES: usize = 23_000;
pub(crate) const LINK_TEXT: &str = "Open in Relais";

/// Escapes the three characters with which Slack writes mentions and links, and keeps as many as fit into `limit`.
pub(crate) fn slack_pieces(text: impl Iterator<Item = char>, mut limit: usize) -> Vec<String> {
    let escaped = text.map(|c| match c {
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '>' => "&gt;".to_owned(),
        other => other.to_string(),
    });
    escaped
        .take_while(|piece| limit.checked_sub(piece.encode_utf16().count()).inspect(|left| limit = *left).is_some())
        .collect()
}

pub(crate) fn slack_block(kind: &str, text: String) -> Value {
    json!({"type": kind, "text": {"type": "plain_text", "text": text, "emoji": false}})
}

/// Returns a line of a card. Unlike a `TextBlock`, a `TextRun` has no Markdown.
pub(crate) fn teams_line(text: &str, mut style: Value) -> Value {
    style["type"] = "TextRun".into();
    // A workflow that posts the card would turn `<at>` into a mention. A space without width prevents that.
    style["text"] = text.replace('<', "<\u{200b}").into();
    json!({"type": "RichTextBlock", "inlines": [style]})
}

/// Teams reports a larger size than that of the request. Its figure matches the card's JSON escaped once more as a string.
pub(crate) fn teams_bytes(line: &Value) -> usize {
    Value::from(line.to_string()).to_string().len()
}

/// Returns how many of the first `lines` fit into `room` bytes of a card.
pub(crate) fn teams_lines_that_fit(lines: &[Value], room: usize) -> usize {
    let sizes = lines.iter().scan(0, |size, line| {
        *size += teams_bytes(line);
        Some(*size)
    });
    sizes.take_while(|size| *size <= room).count()
}

pub(crate) fn teams_card(body: &[Value], link: &str) -> Value {
    let card = json!({"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2",
        "body": body, "actions": [{"type": "Action.OpenUrl", "title": LINK_TEXT, "url": link}]});
    let attachment =
        json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
    json!({"type": "message", "attachments": [attachment]})
}
