//! The targets for workflows and their expressions. They are read and decided, but no job runs.

use super::{Outcome, Seeds};
use crate::runs_in_memory::RunsInMemory;
use relais_protocol::codec::encoded_len;
use relais_protocol::record::Record;
use relais_protocol::workflows::workflow::RunChange;
use relais_spec::json::Json;
use relais_workflow::{Workflow, check, sample_job};
use serde_json::{Value, json};

/// A run gets so many turns, in each of which its steps are decided and its running jobs succeed.
const TURNS: usize = 6;
/// The results that its jobs return in turn.
const RESULTS: [&str; 3] = [r#"{"rows": 2, "ok": true, "parts": ["a", "b"]}"#, r#"{"rows": 0.5, "ok": false}"#, "[1]"];
/// The most bytes in an error of an expression, and in a record that has no work.
const ERROR_BYTES_MAX: usize = 4 << 10;
const FAILURE_BYTES_MAX: usize = 256 << 10;

pub(super) const WORKFLOW_WORDS: &[&str] = &[
    "null",
    "true",
    "0",
    "-1",
    "1.5",
    "1000000",
    "[]",
    "{}",
    "\"\"",
    "\"a\"",
    "\"b\"",
    "[\"a\"]",
    "{\"secret\":\"s\"}",
    "\"run\"",
    "\"command\"",
    "\"http\"",
    "\"copy\"",
    "\"task\"",
    "\"approval\"",
    "\"needs\"",
    "\"if\"",
    "\"for_each\"",
    "\"parallel\"",
    "\"max_failures\"",
    "\"keep\"",
    "\"env\"",
    "\"cwd\"",
    "\"stdin\"",
    "\"files\"",
    "\"array\"",
    "\"placement\"",
    "\"every\"",
    "\"unique\"",
    "\"requires\"",
    "\"metadata\"",
    "\"queue\"",
    "\"finished\"",
    "\"failed\"",
    "\"defaults\"",
    "\"${{ item }}\"",
    "\"${{ index }}\"",
    "\"${{ range(3) }}\"",
    "\"${{ steps.a.result }}\"",
    "\"${{ steps.a.results }}\"",
    "\"${{ run }}\"",
    "\"${{ params }}\"",
    "${{",
    "}}",
];

pub(super) const EXPRESSION_WORDS: &[&str] = &[
    "body",
    "body.rows",
    "body.text",
    "none",
    "true",
    "0",
    "-1",
    "2",
    "0.1",
    "1e308",
    "9223372036854775807",
    "''",
    "'é'",
    "'id'",
    "[]",
    "{}",
    "[0]",
    "[-1]",
    "[1:]",
    "[:-1]",
    "(",
    ")",
    " + ",
    " - ",
    " * ",
    " / ",
    " // ",
    " % ",
    " ~ ",
    " == ",
    " < ",
    " in ",
    " and ",
    " not ",
    " is defined",
    " if true else ",
    "range(99)",
    "|default(1)",
    "|length",
    "|list",
    "|first",
    "|last",
    "|map(attribute='id')",
    "|map(attribute=0)",
    "|selectattr('ok')",
    "|rejectattr('ok')",
    "|sum",
    "|sort",
    "|min",
    "|max",
    "|unique",
    "|batch(2)",
    "|join(',')",
    "|split('')",
    "|replace('', 'ab')",
    "|lower",
    "|upper",
    "|trim",
    "|string",
    "|tojson",
    "|int",
    "|float",
];

/// Reads a definition as a stored one and as a new one, and decides the steps of its run.
pub(super) fn workflow(bytes: &[u8]) -> Outcome {
    // It may refuse anything, but must not panic.
    drop(Workflow::load(bytes));
    let Ok(valid) = check(bytes, None) else { return Outcome::Refused };

    let stored = Workflow::load(valid.text.as_bytes()).expect("a valid definition can be read from the ledger");
    assert_eq!(stored.order, valid.definition.order);
    let exported = check(valid.text.as_bytes(), None).expect("an exported definition can be applied");
    assert_eq!(exported.definition.order, stored.order);
    if stored.steps.iter().any(|step| sample_job(step).is_err()) {
        return Outcome::Refused;
    }

    let mut cluster = RunsInMemory::default();
    let mut results = RESULTS.into_iter().cycle();
    cluster.start(&valid.text);
    for _ in 0..TURNS {
        for record in cluster.decide() {
            let has_work =
                matches!(&record, Record::Run(run) if matches!(run.change, RunChange::Job(_) | RunChange::Group(_)));
            assert!(has_work || encoded_len(&record) <= FAILURE_BYTES_MAX, "a failure is too long");
        }
        cluster.finish_running(|_| results.next().unwrap_or_default().to_owned());
    }
    cluster.ledger.check_invariants().expect("the ledger is sound");
    Outcome::Taken
}

/// Evaluates the first line as an expression. The rest is the JSON value of its name `body`.
pub(super) fn expression(bytes: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(bytes);
    let (expression, body) = text.split_once('\n').unwrap_or((&text, "null"));

    let tree = serde_json::from_str::<Value>(body).ok();
    let body = Json::parse(body).ok();
    assert_eq!(body.as_ref().map(Json::to_string), tree.map(|tree| tree.to_string()), "the text differs from the tree");

    // The expressions of a stored version are evaluated without the checks, so they get those that fail them, too.
    let hook = json!({"secret": {"secret": "s"}, "params": {"value": format!("${{{{ {expression} }}}}")}});
    let definition =
        json!({"workflow": "w", "params": {"value": {}}, "on": {"webhook": hook}, "steps": {"a": {"run": ":"}}});
    let definition = definition.to_string();
    drop(check(definition.as_bytes(), None));

    let hook = Workflow::load(definition.as_bytes()).expect("a definition").hook.expect("a webhook");
    match hook.params(&body.unwrap_or_default(), &Json::default()) {
        Ok(values) => {
            serde_json::from_str::<serde::de::IgnoredAny>(values.text()).expect("a value is JSON");
            assert_eq!(Json::map(values.members()), values);
            Outcome::Taken
        }
        Err(why) => {
            assert!(why.len() <= ERROR_BYTES_MAX, "an error has {} bytes", why.len());
            Outcome::Refused
        }
    }
}

pub(super) fn workflow_seeds() -> Seeds {
    let with_items = json!({"workflow": "w", "params": {"n": {"type": "integer", "default": 3, "choices": [3, 4]}}, "steps": {
        "a": {"for_each": "${{ range(params.n) }}", "parallel": 2, "max_failures": 1, "run": ":", "env": {"N": "${{ item }}"}},
        "b": {"needs": ["a"], "if": "${{ steps.a.results[0].ok }}", "command": ["echo", "${{ steps.a.results | length }}"]},
        "c": {"needs": {"b": "failed"}, "allow_failure": true, "run": ":"},
    }});
    let kinds = json!({"workflow": "w", "steps": {
        "a": {"http": {"method": "POST", "url": "http://localhost/${{ run.id }}", "body": {"day": "${{ run.date }}"}}},
        "b": {"needs": "a", "task": {"name": "t", "args": ["${{ steps.a.result }}"]}, "metadata": {"m": ["${{ 1 }}"]}},
        "c": {"approval": {"text": "${{ run.workflow }}?", "by": ["x"], "timeout": "1d"}},
        "d": {"copy": {"from": {"connection": "x", "path": "${{ run.date }}/", "include": ["${{ 'a*' }}"]},
                       "to": {"connection": "y", "path": "in/"}}},
    }});
    let defaults = json!({"workflow": "w",
        "defaults": {"queue": "q", "env": {"A": "b"}, "retry": {"max_attempts": 2}, "labels": {"day": "${{ run.date }}"}},
        "steps": {
            "a": {"run": ":", "keep": ["out"], "array": {"count": 2}, "env": {"B": "c"}},
            "b": {"needs": {"a": "finished"}, "run": ":", "files": [{"path": "f", "content": "x"}], "timeout": "1m"},
        },
    });
    let starts = json!({"workflow": "w", "description": "d", "params": {"file": {"default": "f"}}, "alert": {"late": "1h"},
        "on": {
            "schedule": {"cron": "30 2 * * *", "time_zone": "Europe/Paris", "skip_dates": ["12-24"], "overlap": "queue"},
            "webhook": {"secret": {"secret": "s"}, "params": {"file": "${{ body.name }}"}},
            "files": {"connection": "x", "path": "in/", "include": ["*.csv"], "every": "5m"},
        },
        "steps": {"a": {"command": ["echo", "${{ run.previous_time }}", "${{ params.file }}"]}},
    });
    let cycle = json!({"workflow": "w", "steps": {"a": {"run": ":", "needs": "b"}, "b": {"run": ":", "needs": "a"}}});

    let all = [("items", with_items), ("kinds", kinds), ("defaults", defaults), ("starts", starts), ("cycle", cycle)];
    all.map(|(name, definition)| (name, definition.to_string().into_bytes())).into()
}

pub(super) fn expression_seeds() -> Seeds {
    let body = r#"{"text":"a,\"é\"", "rows":[{"id":2,"ok":true},{"ok":false,"id":-1.5e3}],"n":18446744073709551615}"#;
    let all = [
        ("lists", "body.rows|selectattr('ok')|map(attribute='id')|sum + range(9)[2:]|batch(2)|last|first"),
        ("sorting", "(body.rows|map(attribute='id') + [2.0, body.n])|unique|sort"),
        ("strings", "body.text|split(',')|join('-')|replace('a', 'b')|upper ~ body.rows|tojson"),
        ("numbers", "-7 // 2 * 3 % 5 / '4'|int - '0.5'|float"),
        ("choices", "{'a': [body.x|default(1)]} if body.y is defined or 'id' in body.rows[0] else none"),
        ("missing", "body.rows[0][body.rows]"),
    ];
    all.map(|(name, expression)| (name, format!("{expression}\n{body}").into_bytes())).into()
}
