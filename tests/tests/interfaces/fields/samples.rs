//! Jobs that together have each described field. Wherever a text may, it looks like a number.

use serde_json::{Value, json};

/// The name of each job, and of its queue, its connection to files, its channel and its secret.
pub(super) const NAME: &str = "3.10";
/// The name of the connection to a database.
pub(super) const DATABASE: &str = "4.10";
const URL: &str = "http://127.0.0.1:1/";
const HASH_OF_NOTHING: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/// `parent` is the id of a job that exists.
pub(super) fn all(parent: &str) -> Vec<Value> {
    let mut jobs = with_fields_of_jobs(parent);
    jobs.extend(with_payloads());
    jobs.extend(payloads_of_copies().into_iter().map(|payload| json!({"kind": "copy", "payload": payload})));

    for job in &mut jobs {
        job["name"] = NAME.into();
    }
    jobs
}

fn with_fields_of_jobs(parent: &str) -> Vec<Value> {
    let mut jobs = vec![
        json!({"queue": NAME, "labels": {"a": "1.0"}, "metadata": {"n": 1}, "priority": 7, "share": "4711",
            "delay": "1h", "timeout": "2h", "grace": "9s", "placement": "pack", "on_disconnect": "continue"}),
        json!({"requires": {"slots": 2, "cpu": 0.5, "memory": "1073741824", "labels": {"rack": "07"},
            "resources": {"gpu": 1}}}),
        json!({"retry": {"max_attempts": 3, "initial_interval": "2s", "backoff_coefficient": 1.5,
            "maximum_interval": "1m", "jitter": "none", "non_retryable": ["exit:2"], "on_lost": "fail", "max_lost": 1}}),
        json!({"unique": {"key": "1.10", "for": "1h", "on_conflict": "replace", "scope": "queue"},
            "concurrency": {"key": "1e3", "limit": 2}}),
        json!({"notify": {"webhook": {"url": URL, "secret": "0123456789"}}, "alert": {"to": [NAME], "late": "9h"}}),
        json!({"files": [{"path": "1.10", "content": "2.50", "mode": "0755"}]}),
        json!({"files": [{"path": "a", "base64": "1234"}]}),
        json!({"files": [{"path": "a", "size": 0, "sha256": HASH_OF_NOTHING}]}),
        json!({"array": {"count": 1, "first": 5, "max_failures": 0}}),
        json!({"array": {"inputs": ["a"]}}),
        json!({"run_at": "2099-01-01T00:00:00Z", "expires_at": "2099-01-02T00:00:00Z"}),
        json!({"debounce": {"key": "1.10", "delay": "1h", "max_wait": "2h"}}),
        json!({"on_complete": {"kind": "exec", "payload": {"command": ["echo", "1.10"]}, "only_on_failure": true}}),
        json!({"idempotency_key": "1.10"}),
        json!({"ref": "1.10"}),
        json!({"depends_on": [{"id": parent, "on": "finished"}]}),
        json!({"depends_on": [{"ref": NAME}]}),
    ];
    for job in &mut jobs {
        job["kind"] = "exec".into();
        job["payload"] = json!({"command": ["echo"]});
    }
    jobs
}

/// Responses hide the values of variables and headers with other names.
fn with_payloads() -> Vec<Value> {
    vec![
        json!({"kind": "exec", "payload": {"command": ["echo", "1.10"], "env": {"TZ": "01"}, "cwd": "/tmp",
            "stdin": "2.50", "user": "1000", "umask": "022", "background": "keep"}}),
        json!({"kind": "exec", "payload": {"command": ["echo"], "image": "3.10", "mounts": ["/srv"],
            "shm_size": "1073741824"}}),
        json!({"kind": "http", "payload": {"method": "POST", "url": URL, "headers": {"Accept": "1.10"},
            "body": {"n": 1, "nothing": null}, "result": "json"}}),
        json!({"kind": "noop", "payload": {"sleep": "5", "fail_times": 1}}),
        json!({"kind": "sql", "payload": {"connection": DATABASE, "query": "select :a", "params": {"a": null},
            "expect": "empty", "max_rows": 5, "transaction": false, "time_zone": "UTC"}}),
        json!({"kind": "relais.message", "payload": {"to": [NAME], "text": "1.10", "subject": "2.50"},
            "retry": {"max_attempts": 2, "jitter": "none"}}),
        json!({"kind": "external", "payload": {"args": [1, null]}, "requires": {"task": "1.10"},
            "secrets": {"key": NAME}, "namespace": "1.10", "drop_payload": true}),
    ]
}

fn payloads_of_copies() -> Vec<Value> {
    let folder = json!({"connection": NAME, "path": "2.50"});
    let read = json!({"type": "csv", "delimiter": ";", "header": true, "null": "-1.0", "encoding": "latin1",
        "decimal": ",", "date": "%d.%m.%Y", "skip_lines": 1, "keep_empty_rows": true});
    let written = json!({"type": "csv", "delimiter": ";", "header": false, "null": "0", "rows_per_file": 9,
        "compression": "gzip"});

    vec![
        json!({"from": {"connection": NAME, "path": "3.10", "include": ["1.10"], "exclude": ["1.20"],
                "modified": {"since": "2h", "until": "1h"}},
            "to": folder, "mode": "sync", "existing": "skip", "verify": "size", "layout": "keep", "dry_run": true,
            "skip": {"when": ["missing"], "max": 3}, "delete": {"max": 5, "keep_in": "0.10", "allow_empty_source": true}}),
        json!({"from": {"url": URL}, "to": folder, "shards": 1, "limits": {"files": 2, "memory": "1GiB",
            "bandwidth": [{"from": "08:00", "to": "18:00", "limit": "1MiB/s"}], "time_zone": "Europe/Paris"}}),
        json!({"from": {"connection": DATABASE, "query": "select :a", "params": {"a": 1},
                "split": {"column": "01", "parts": 2}, "since": {"column": "02", "after": 100, "lookback": 5}},
            "cursor": {"name": "1.10", "commit": "step"},
            "to": {"connection": NAME, "path": "out/", "format": written}}),
        json!({"from": {"connection": NAME, "path": "3.10", "format": read},
            "to": {"connection": DATABASE, "table": "1.10", "create": true, "upsert": ["01"],
                "columns": {"a": "02", "b": null}, "bad_rows": "0.10", "max_bad_rows": 3, "allow_inexact": true}}),
        json!({"from": {"connection": NAME, "path": "3.10", "format": {"type": "xlsx", "sheet": "1.10"}},
            "to": {"connection": DATABASE, "table": "1.10"}}),
        json!({"from": {"connection": NAME, "path": "3.10", "format": {"type": "json", "path": "1.10", "ignore_unknown": true}},
            "to": {"connection": DATABASE, "table": "1.10", "add_columns": {"a": "1.10", "b": "007", "c": {"from": "file_name"}}}}),
        json!({"from": {"connection": DATABASE, "table": "2024"},
            "to": {"connection": DATABASE, "table": "2025", "replace": true}}),
        json!({"from": {"connection": DATABASE, "table": "2024"},
            "to": {"connection": DATABASE, "table": "2025", "upsert": ["01"], "deleted": "mark", "allow_empty": true}}),
    ]
}
