//! Job files in all formats.

use super::*;
use serde_json::{Value, json};

fn jobs(text: &str, extension: &str) -> Vec<Value> {
    let input = Input::parse(text, extension).unwrap_or_else(|error| panic!("{text}: {error}"));
    input.into_jobs().iter().map(|job| serde_json::from_str(job).expect("JSON")).collect()
}

fn job(text: &str, extension: &str) -> Value {
    match Input::parse(text, extension).unwrap_or_else(|error| panic!("{text}: {error}")) {
        Input::One(job) => serde_json::from_str(&job).expect("JSON"),
        Input::Many(jobs) => panic!("several jobs: {jobs:?}"),
    }
}

#[test]
fn objects_arrays_and_lines_are_accepted() {
    let many = |text: &str| match Input::parse(text, "json").unwrap() {
        Input::Many(jobs) => jobs,
        Input::One(job) => panic!("one: {job}"),
    };
    assert!(matches!(Input::parse("{\n \"kind\": \"noop\"\n}\n", "").unwrap(), Input::One(_)));
    assert_eq!(many("{\"a\":1}\n{\"b\":2}\n"), ["{\"a\":1}", "{\"b\":2}"]);
    assert_eq!(many("{\"a\":1}\r\n\r\n{\"b\":2}\r\n"), ["{\"a\":1}", "{\"b\":2}"]);
    assert_eq!(many("[{\"a\":1}, {\"b\":2}]"), ["{\"a\":1}", "{\"b\":2}"]);
    assert_eq!(many("[{\"a\":1}]").len(), 1);
}

#[test]
fn errors_have_the_position_of_the_invalid_job() {
    let table = [
        ("", "", "no job found"),
        ("[]", "", "no job found"),
        ("---\n", "yaml", "no job found"),
        ("{\"a\":1}\n{\"b\":\n", "", "invalid JSON: EOF while parsing"),
        ("{\"a\":1}\n{oops}\n", "", "line 2"),
        ("{\"a\":1,\n\"b\": oops}\n", "json", "invalid JSON: expected value at line 2 column 6"),
        ("{\"a\":1, // x\n\"b\": 2}\n", "json", "line 1 column 9; JSON can't contain comments"),
        ("// all\n[{\"a\":1}]\n", "", "line 1 column 1; JSON can't contain comments"),
        ("[{\"a\":1},]\n", "json", "invalid JSON: trailing comma"),
        ("{\"a\":1}\n17\n", "", "item 1 (counting from 0) is `17`, not a job spec"),
        ("[{\"a\":1}, \"x\"]", "", "item 1 (counting from 0) is `\"x\"`, not a job spec"),
        ("oops", "", "item 0 (counting from 0) is `oops`, not a job spec"),
        ("- kind: noop\n- [a]\n", "yaml", "item 1 (counting from 0) is a list, not a job spec"),
        ("kind: noop\nname: a: b\n", "yaml", "invalid YAML: mapping values are not allowed in this context at line 2"),
        ("command: [echo, >out]\n", "yaml", "the value at line 1 column 17 begins with `>`, so it must be quoted"),
        ("command: [ls, |, wc]\n", "yaml", "begins with `|`, so it must be quoted"),
        ("name: 'a\u{1b}'\n", "yaml", "a control character at line 1 column 9; remove it"),
        ("cron: @daily\n", "yaml", "begins with `@`, so it must be quoted"),
        ("kind: noop\nkind: exec\n", "yaml", "duplicate key `kind` at line 2"),
        ("kind: exec\nlabels: {a: !vault x}\n", "yaml", "the tag `!vault` is not supported"),
        ("a: &a\n  b: [*a]\n", "yaml", "an alias refers to a value that contains it at line 2"),
        ("kind = \"noop\"\nname = x\n", "toml", "at line 2; nothing was submitted"),
        ("jobs = 3\n", "toml", "write [[jobs]] before each job"),
    ];
    for (text, extension, expected) in table {
        let error = Input::parse(text, extension).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn the_yaml_reader_accepts_every_json_string() {
    let name = "a\u{1b}\u{7f}\u{85}\u{9f}\u{fffe}\u{ffff}ü";
    let documents = yaml::read(&json!({"name": name}).to_string()).unwrap();
    assert_eq!(documents[0].get("name").unwrap().as_text(), name);
}

#[test]
fn every_format_gives_the_same_job() {
    let json = r#"{"kind": "exec", "name": "report", "priority": 50, "requires": {"cpu": 1.5, "memory": "1GiB"},
        "labels": {"version": "1.10"}, "metadata": {"rows": 7, "draft": true, "owner": null},
        "payload": {"command": ["python3", "report.py", "--day", "2026-01-01"], "env": {"TZ": "UTC"}}}"#;
    let yaml = "# nightly\nkind: exec\nname: report\npriority: 50\nrequires:\n  cpu: 1.5\n  memory: 1GiB\nlabels:\n  \
                version: 1.10\nmetadata: {rows: 7, draft: true, owner: }\npayload:\n  command:\n    - python3\n    - \
                report.py\n    - --day\n    - 2026-01-01\n  env:\n    TZ: UTC\n";
    let toml = "kind = \"exec\"\nname = \"report\"\npriority = 50\nlabels = {version = 1.10}\n[requires]\ncpu = \
                1.5\nmemory = \"1GiB\"\n[metadata]\nrows = 7\ndraft = true\n[payload]\ncommand = [\"python3\", \
                \"report.py\", \"--day\", 2026-01-01]\nenv.TZ = \"UTC\"\n";
    let expected: Value = serde_json::from_str(json).unwrap();
    assert_eq!(job(json, "json"), expected);
    for extension in ["yaml", "yml", "", "txt"] {
        assert_eq!(job(yaml, extension), expected, "{extension}");
    }
    let mut without_null = expected.clone();
    without_null["metadata"].as_object_mut().unwrap().remove("owner");
    for extension in ["toml", "", "txt"] {
        assert_eq!(job(toml, extension), without_null, "{extension}");
    }
    assert_eq!(job(&yaml.replace('\n', "\r\n"), "yaml"), expected);
}

#[test]
fn text_in_yaml_arrives_as_it_was_written() {
    let values = [
        "no",
        "on",
        "true",
        "True",
        "null",
        "~",
        "1.10",
        "0123",
        "12:30",
        "2026-01-01",
        "1e3",
        "0x1F",
        "1_000",
        "+5",
        ".5",
        "-",
        ".inf",
        "=",
        "2026-01-01T00:00:00Z",
    ];
    for value in values {
        let text = format!(
            "kind: exec\nlabels: {{a: {value}}}\npayload:\n  env:\n    A: {value}\n  command:\n  - x\n  - {value}\n\
             on_complete:\n  kind: exec\n  payload: {{command: [{value}], env: {{B: {value}}}}}\n"
        );
        let text = if value == "-" {
            text.replace("[-]", "['-']")
                .replace(": -}", ": '-'}")
                .replace("- -\n", "- '-'\n")
                .replace("A: -\n", "A: '-'\n")
        } else {
            text
        };
        let job = job(&text, "yaml");
        assert_eq!(
            [&job["labels"]["a"], &job["payload"]["env"]["A"], &job["payload"]["command"][1]],
            [&json!(value); 3],
            "{value}"
        );
        assert_eq!(job["on_complete"]["payload"], json!({"command": [value], "env": {"B": value}}), "{value}");
    }
    let empty = job("kind: exec\nname:\nqueue: ~\npayload:\n  env:\n    A:\n  command: [a, ]\n", "yaml");
    assert_eq!(
        (&empty["name"], &empty["queue"], &empty["payload"]["env"]["A"]),
        (&Value::Null, &Value::Null, &json!(""))
    );
}

#[test]
fn payloads_of_other_kinds_have_numbers() {
    let job = job("kind: resize\npayload: {command: 5, env: {a: 1.5}, code: 0123, ok: false}\n", "yaml");
    assert_eq!(job["payload"], json!({"command": 5, "env": {"a": 1.5}, "code": "0123", "ok": false}));
}

#[test]
fn lists_and_documents_are_batches() {
    let two = [json!({"kind": "noop", "payload": {}}), json!({"kind": "noop", "payload": {"sleep": "1s"}})];
    let table = [
        ("kind: noop\npayload: {}\n---\nkind: noop\npayload: {sleep: 1s}\n---\n", "yaml"),
        ("- kind: noop\n  payload: {}\n- kind: noop\n  payload: {sleep: 1s}\n", "yml"),
        ("[{kind: noop, payload: {}}, {kind: noop, payload: {sleep: 1s}}]", "yaml"),
        ("[[jobs]]\nkind = 'noop'\npayload = {}\n[[jobs]]\nkind = 'noop'\npayload.sleep = '1s'\n", ""),
    ];
    for (text, extension) in table {
        assert_eq!(jobs(text, extension), two, "{text}");
    }
    assert!(matches!(Input::parse("- kind: noop\n", "yaml"), Ok(Input::Many(_))));
}

#[test]
fn anchors_and_merge_keys_repeat_values() {
    let text = "- &base\n  kind: noop\n  name: a\n  payload: {}\n- <<: *base\n  name: b\n- <<: [*base, {queue: q}]\n";
    let payload = json!({});
    assert_eq!(
        jobs(text, "yaml"),
        [
            json!({"kind": "noop", "name": "a", "payload": payload}),
            json!({"kind": "noop", "name": "b", "payload": payload}),
            json!({"kind": "noop", "name": "a", "payload": payload, "queue": "q"}),
        ]
    );
    let mut bomb = format!("a0: &a0 {}\n", "x".repeat(1 << 20));
    for n in 1..20 {
        bomb += &format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 9].join(", "));
    }
    assert!(Input::parse(&bomb, "yaml").unwrap_err().contains("expand to more than 256 MiB at line 4"));
    let one_job: String = bomb.split_inclusive('\n').take(3).collect();
    assert!(Input::parse(&one_job, "yaml").unwrap_err().contains("longer than 64 MiB"));
    let mut deep = "a0: &a0 [x]\n".to_owned();
    for n in 1..200 {
        deep += &format!("a{n}: &a{n} [*a{}]\n", n - 1);
    }
    assert!(Input::parse(&deep, "yaml").unwrap_err().contains("nested more than 127 levels deep at line 127"));
}

#[test]
fn files_that_grow_without_end_are_refused_before_they_do() {
    let mut merged_lists = "a0: &a0 {x: 1}\n".to_owned();
    for n in 1..14 {
        merged_lists += &format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 9].join(", "));
    }
    merged_lists += "z: {<<: *a13}\n";
    let many_jobs = format!("- &job {{payload: {}}}\n{}", "x".repeat(100_000), "- *job\n".repeat(5_000));
    for text in [merged_lists, many_jobs] {
        assert!(Input::parse(&text, "yaml").unwrap_err().contains("expand to more than 256 MiB"));
    }
    let dotted = format!("{} = {{", ["a"; 70].join("."));
    for (text, extension) in [("- ".repeat(100_000), "yaml"), (dotted.repeat(3) + "}}}", "toml")] {
        assert!(
            Input::parse(&text, extension).unwrap_err().contains("nested more than 127 levels deep"),
            "{extension}"
        );
    }
}

/// A search through the earlier keys for each key would take minutes.
#[test]
fn a_wide_map_is_read_and_merged() {
    let keys: String = (0..40_000).map(|n| format!("  key{n}: 1\n")).collect();
    let job = job(&format!("metadata: &wide\n{keys}payload: {{key7: 2, <<: *wide}}\n"), "yaml");
    assert_eq!((job["payload"].as_object().unwrap().len(), &job["payload"]["key7"]), (40_000, &json!(2)));
}
