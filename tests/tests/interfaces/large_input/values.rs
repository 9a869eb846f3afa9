//! JSON texts that are as deep, wide or long as a size allows.

use serde_json::{Value, json};

/// The string in a body that [`with_value`] replaces. A `Value` can't hold what is nested this deep.
pub(super) const PLACE: &str = "the large value";
const BATCH_JOBS_MAX: usize = 10_000;

pub(super) fn with_value(body: &Value, value: &str) -> String {
    body.to_string().replace(&format!("\"{PLACE}\""), value)
}

fn nested(opening: &str, closing: &str, bytes: usize) -> String {
    let levels = bytes / (opening.len() + closing.len());
    [opening.repeat(levels), closing.repeat(levels)].join("{}")
}

fn list(item: &str, bytes: usize) -> String {
    format!("[{}{item}]", format!("{item},").repeat(bytes / (item.len() + 1)))
}

/// Returns values of about this size.
pub(super) fn large_values(bytes: usize) -> [String; 7] {
    let fields: String = (0..bytes / 13).map(|number| format!("\"{number:07}\":\"\",")).collect();
    [
        nested("[", "]", bytes),
        nested(r#"{"on_complete":"#, "}", bytes),
        list("{}", bytes),
        list("\"a\"", bytes),
        format!("{{{fields}\"last\":\"\"}}"),
        format!("{{\"{}\":1}}", "a".repeat(bytes)),
        format!("\"{}\"", "1".repeat(bytes)),
    ]
}

/// Returns NDJSON with as many copies of a job as fit into this size, and at least one.
pub(super) fn batch_of(job: &str, bytes: usize) -> String {
    format!("{job}\n").repeat((bytes / (job.len() + 1)).clamp(1, BATCH_JOBS_MAX))
}

/// Returns batches of up to this size whose jobs take much work for their length, each with the status of its last job.
pub(super) fn costly_batches(bytes: usize) -> impl Iterator<Item = (u16, String)> {
    let parents =
        |parent: Value, count: usize| json!({"kind": "noop", "payload": {}, "depends_on": vec![parent; count]});
    let copy = |patterns: Value| {
        let from = json!({"path": "/from", "include": patterns});
        json!({"kind": "copy", "payload": {"from": from, "to": {"path": "/to"}}})
    };
    let call = |host: String| json!({"kind": "http", "payload": {"url": format!("http://{host}.invalid/")}});
    let files: Vec<Value> = (0..5).map(|number| json!({"path": number.to_string(), "content": "x"})).collect();
    let jobs = [
        (400, parents(json!({}), 500)),
        (400, parents(json!({"ref": "unknown"}), 100)),
        (201, parents(json!({"ref": "first"}), 100)),
        (201, copy(json!(["*.csv"]))),
        (201, copy(json!(vec!["a?".repeat(490) + ".csv"; 90]))),
        (400, call(('\u{4e00}'..).take(990).collect())),
        (400, json!({"kind": "exec", "payload": {"command": ["true"], "env": {"A": {"secret": "unknown"}}}})),
        (201, json!({"kind": "exec", "payload": {"command": ["true"]}, "files": files})),
        (201, json!({"kind": "noop", "payload": {}, "timeout": "1ms", "delay": "1000d", "requires": {"memory": "1"}})),
    ];
    let first = json!({"kind": "noop", "payload": {}, "ref": "first"});
    let with_first = move |job: Value| {
        // The first job takes the place of one copy.
        let copies = batch_of(&job.to_string(), bytes.max(2 * job.to_string().len() + 2));
        format!("{first}\n{}", copies.split_once('\n').expect("a line").1)
    };
    jobs.into_iter().map(move |(status, job)| (status, with_first(job))).chain([(413, list("0", bytes - 10))])
}
