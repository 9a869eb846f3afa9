//! An alert in the form of each channel. Users' text stands only where the receiver reads no markup, so it can't mention anybody.

use super::notice::{Entry, Notice};
use crate::jobs::channels::markup::{
    LINK_TEXT, SLACK_HEADER_CHARS, SLACK_TEXT_CHARS, TEAMS_BODY_BYTES, slack_block, slack_pieces, teams_card,
    teams_line, teams_lines_that_fit,
};
use lettre::Message;
use lettre::message::header::ContentType;
use relais_api::reason::code_and_details;
use relais_formats::channel::Email;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::WorkKind;
use serde_json::{Value, json};

/// Returns a message of Block Kit.
pub(super) fn slack(notice: &Notice) -> Value {
    let start = |text: &str, limit| slack_pieces(text.chars(), limit).concat();
    let output: String = slack_pieces(notice.output().chars().rev(), SLACK_TEXT_CHARS).into_iter().rev().collect();

    let texts = [start(&notice.details(), SLACK_TEXT_CHARS), output].into_iter().filter(|text| !text.trim().is_empty());
    let link = format!("<{}|{LINK_TEXT}>", start(&notice.link, SLACK_TEXT_CHARS / 2));
    let mut blocks = vec![slack_block("header", start(&notice.title(), SLACK_HEADER_CHARS))];
    blocks.extend(texts.map(|text| slack_block("section", text)));
    blocks.extend(notice.others().iter().map(|text| slack_block("section", start(text, SLACK_TEXT_CHARS))));
    blocks.push(json!({"type": "section", "text": {"type": "mrkdwn", "text": link, "verbatim": true}}));
    json!({"text": start(&notice.title(), SLACK_TEXT_CHARS), "mrkdwn": false, "blocks": blocks})
}

/// Returns an Adaptive Card.
pub(super) fn teams(notice: &Notice) -> Value {
    let colour = match notice.message.alert.event {
        AlertEvent::Failed | AlertEvent::Late => "Attention",
        AlertEvent::Waiting => "Warning",
        AlertEvent::Closed => "Default",
        AlertEvent::Recovered | AlertEvent::Test => "Good",
    };

    let mut body = vec![teams_line(&notice.title(), json!({"weight": "Bolder", "size": "Medium", "color": colour}))];
    body.extend(notice.details().lines().map(|line| teams_line(line, json!({}))));

    // The last lines of the output say most, and the other alerts need room too.
    let mut output = Vec::new();
    for line in notice.output().lines().rev().filter(|line| !line.trim().is_empty()) {
        let mut line = teams_line(line, json!({"fontType": "Monospace", "size": "Small"}));
        line["spacing"] = "None".into();
        output.push(line);
    }
    output.truncate(teams_lines_that_fit(&output, TEAMS_BODY_BYTES / 4));
    body.extend(output.into_iter().rev());
    body.extend(notice.others().iter().flat_map(|text| text.lines()).map(|line| teams_line(line, json!({}))));

    let shown = teams_lines_that_fit(&body, TEAMS_BODY_BYTES);
    if shown < body.len() {
        body.truncate(shown);
        body.push(teams_line(
            "This message was shortened to fit. Open the link for full details.",
            json!({"italic": true}),
        ));
    }
    teams_card(&body, &notice.link)
}

/// Returns a message in the form of Standard Webhooks.
pub(super) fn webhook(notice: &Notice) -> Value {
    let kind = format!("alert.{}", notice.message.alert.event.as_str());
    json!({"type": kind, "timestamp": notice.message.at.rfc3339(), "data": data_of(notice)})
}

/// Returns the fields of a message for programs. Receivers rely on them, so none may go or change its meaning.
pub(super) fn data_of(notice: &Notice) -> Value {
    let message = &notice.message;
    let alert = &message.alert;
    let (code, details) = code_and_details(alert.cause.text.decoded());

    // Receivers know a scan for files by the name of its job.
    let mut subject = alert.subject.kind();
    let mut name = alert.subject.name().map(str::to_owned);
    if message.contents.named.first().is_some_and(|first| first.work.kind == WorkKind::Scan) {
        subject = "job";
        name = name.map(|workflow| format!("{workflow}.files"));
    }

    json!({
        "cluster": notice.cluster,
        "subject": subject,
        "name": name,
        "event": alert.event.as_str(),
        "summary": message.summary(),
        "reminder": message.is_reminder,
        "since": alert.since.rfc3339(),
        "count": alert.count,
        "error": alert.cause.text.text(),
        "code": code,
        "details": details,
        "output": alert.cause.output,
        "job": alert.cause.job.map(|id| id.to_string()),
        "url": notice.link,
        "alerts": notice.entries.iter().map(fields_of).collect::<Vec<_>>(),
        "more": message.contents.more,
        "new_failures": message.contents.new_failures,
        "still_open": message.contents.still_open,
    })
}

/// Returns the fields of one alert of a message.
pub(super) fn fields_of(entry: &Entry) -> Value {
    let state = &entry.state;
    let alert = state.current();
    let (code, details) = code_and_details(alert.cause.text.decoded());
    json!({
        "id": state.id(),
        "subject": alert.subject.kind(),
        "name": alert.subject.name(),
        "event": alert.event.as_str(),
        "work": state.work.kind.as_str(),
        "summary": state.summary(),
        "since": alert.since.rfc3339(),
        "count": alert.count,
        "error": alert.cause.text.text(),
        "code": code,
        "details": details,
        "error_line": entry.error_line,
        "output": alert.cause.output,
        "job": alert.cause.job.map(|id| id.to_string()),
        "jobs_without_success": state.jobs.ids().map(|id| id.to_string()).collect::<Vec<_>>(),
        "queue": state.facts.queue,
        "time": state.facts.time.map(|time| time.rfc3339()),
        "params": state.facts.params,
        "step": state.work.step,
        "item": entry.item,
        "node": state.facts.node,
        "question": entry.question,
        "command": entry.command,
        "url": entry.link,
    })
}

/// Returns a mail of plain text.
pub(super) fn mail(notice: &Notice, settings: &Email) -> Result<Message, lettre::error::Error> {
    let parts = [notice.details(), notice.output(), notice.link.clone()];
    let body =
        parts.into_iter().chain(notice.others()).filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n");
    let id = format!("<{}@{}>", notice.id, settings.from.email.domain());
    let head = Message::builder().from(settings.from.clone()).subject(notice.title()).message_id(Some(id));
    settings.to.iter().fold(head, |head, to| head.to(to.clone())).header(ContentType::TEXT_PLAIN).body(body + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_formats::channel::Channel;
    use relais_protocol::alerts::alert::{Alert, Cause, Subject};
    use relais_protocol::alerts::alert_message::{AlertMessage, Contents};
    use relais_protocol::alerts::alert_state::{AlertState, Facts, Work};
    use relais_protocol::time::UnixMs;

    fn notice(name: &str, output: &str) -> Notice {
        let subject = Subject::Job { queue: "default".into(), name: name.into() };
        let cause = Cause { text: name.into(), output: output.into(), job: None };
        let alert = Alert { subject, event: AlertEvent::Failed, since: UnixMs(0), count: 1, cause };
        let contents = Contents::default();
        let message =
            AlertMessage { alert, is_reminder: false, at: UnixMs(0), channel: "ops".into(), error: None, contents };
        Notice { id: "alert_1".into(), message, cluster: "c".into(), link: "http://n1/".into(), entries: Vec::new() }
    }

    #[test]
    fn a_summary_has_each_named_alert_with_its_error_and_counts_the_rest() {
        let mut summary = notice("error-0.", "");
        for number in 0..20 {
            let alert = notice(&format!("error-{number}.{}", "e".repeat(490)), "").message.alert;
            let facts = Facts { name: Some(format!("name-{number}.{}", "n".repeat(600))), ..Facts::default() };
            let state = AlertState::new(alert, Work::only(WorkKind::Job), facts, Vec::new());
            let command = state.next_command(false);
            summary.message.contents.named.push(state.clone());
            summary.entries.push(Entry {
                state,
                local_time: None,
                error_line: None,
                item: None,
                question: None,
                command,
                link: String::new(),
            });
        }
        summary.message.contents.more = 777;

        for text in [slack, teams, webhook].map(|form| form(&summary).to_string()) {
            let has = |number| text.contains(&format!("name-{number}.")) && text.contains(&format!("error-{number}."));
            assert!((0..20).all(has) && text.contains("777"), "{text}");
        }
        assert!(teams(&summary).to_string().len() < 28_000);
    }

    #[test]
    fn a_card_stays_small_enough_for_teams_and_has_the_end_of_the_output() {
        let card = teams(&notice("load", &(".\n".repeat(700) + "last"))).to_string();
        assert!(card.len() < 28_000 && card.contains("last"), "{} bytes", card.len());
    }

    #[test]
    fn the_text_of_a_job_mentions_nobody_and_adds_no_header() {
        let text = "<!channel> <@U1> <at>all</at> \x1b[31mred\x1b[0m\r\nBcc: spy@example.org";
        let notice = notice(text, text);
        let (slack, teams) = (slack(&notice).to_string(), teams(&notice).to_string());
        assert!(slack.matches('<').count() == 1 && slack.contains("&lt;!channel&gt; &lt;@U1&gt;"), "{slack}");
        assert!(!teams.contains("<at>") && teams.contains(" red") && !teams.contains("[31m"), "{teams}");
        let settings = json!({"type": "email", "host": "smtp", "from": "a@example.org", "to": "b@example.org"});
        let Ok(Channel::Email(settings)) = Channel::parse(settings.as_object().unwrap()) else {
            panic!("valid settings")
        };
        let mail = mail(&notice, &settings).unwrap();
        let written = String::from_utf8(mail.formatted()).unwrap();
        assert!(!written.split("\r\n\r\n").next().unwrap().contains("\nBcc"), "{written}");
        assert_eq!(mail.envelope().to().len(), 1);
    }

    #[test]
    fn slack_gets_the_end_of_output_that_grows_when_it_is_escaped() {
        let message = slack(&notice(&"&".repeat(200), &("<".repeat(1_495) + "last")));
        let texts: Vec<&str> =
            message["blocks"].as_array().unwrap().iter().map(|block| block["text"]["text"].as_str().unwrap()).collect();
        assert!(texts[0].len() <= SLACK_HEADER_CHARS && texts[0].ends_with("&amp;"), "{}", texts[0]);
        assert!(texts[2].len() <= SLACK_TEXT_CHARS && texts[2].starts_with("&lt;") && texts[2].ends_with("last"));
    }
}
