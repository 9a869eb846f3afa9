//! Text of users reaches the terminal only as text.

use crate::fake_node::{FakeNode, ID, Reply, run};
use serde_json::json;

const TEXT: &str = "x\x1b]0;title\x07\x1b[2J\u{9b}2J\u{202e}\r";

#[test]
fn no_command_prints_the_control_characters_of_a_response() {
    let node = FakeNode::new(|_, request| {
        let mut row = json!({"id": TEXT, "name": TEXT, "state": "cancelled", "why": TEXT, "reason": TEXT, "event": TEXT,
            "kind": TEXT, "queue": TEXT, "priority": 50, "error": {"type": TEXT, "message": TEXT}, "next": [TEXT]});
        if request.path.starts_with("/v1/events") {
            return Reply::events(&format!("event: job.cancelled\ndata: {row}\n\n"));
        }
        let rows = json!([row]);
        for list in ["events", "jobs", "schedules", "secrets", "tokens"] {
            row[list] = rows.clone();
        }
        // In a job, this field is a map.
        if !request.path.starts_with("/v1/secrets") {
            row["secrets"] = json!({TEXT: TEXT});
        }
        Reply::json(200, row)
    });
    let commands: [&[&str]; 9] = [
        &["explain", ID],
        &["job", ID],
        &["cancel", ID],
        &["jobs"],
        &["events"],
        &["schedules", "ls"],
        &["schedules", "trigger", "a"],
        &["secrets", "ls"],
        &["token", "ls"],
    ];
    for command in commands {
        for format in ["table", "quiet"] {
            let result = run(&[&node], &[command, &["-o", format]].concat());
            assert!(result.code == 0 && result.out.contains("]0;title"), "{command:?} {format}: {result:?}");
            let is_unsafe = |c: char| (c.is_control() && c != '\n') || c == '\u{202e}';
            assert!(!(result.out.clone() + &result.err).contains(is_unsafe), "{command:?} {format}: {result:?}");
        }
    }
}
