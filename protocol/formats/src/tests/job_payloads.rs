//! Tables of valid and invalid payloads.

use crate::kind;
use crate::{Body, HttpPayload, Invalid, check_array_input, parse_url, string_bytes_max};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::json_text::Json;
use serde_json::{Value, json};

fn check(kind: &str, payload: &Value) -> Result<(), Invalid> {
    kind::check(JobKind::named(kind), payload, &payload.to_string())
}

#[test]
fn valid_payloads_are_accepted() {
    let right = [
        ("exec", json!({"command": ["true"]})),
        ("exec", json!({"command": ["sh", "-c", "exit 1"], "env": {"A": "b"}, "cwd": "/srv", "stdin": "x"})),
        ("exec", json!({"command": ["true"], "env": null, "cwd": null, "stdin": null})),
        ("exec", json!({"command": ["true"], "background": "keep"})),
        ("exec", json!({"command": ["true"], "background": null})),
        ("http", json!({"url": "http://127.0.0.1:1/x"})),
        ("http", json!({"method": "POST", "url": "https://a.example", "headers": {"X-A": "b"}, "body": {"a": 1}})),
        ("noop", json!({})),
        ("noop", Value::Null),
        ("noop", json!({"sleep": "1s", "fail_times": 2})),
    ];
    for (kind, payload) in right {
        assert_eq!(check(kind, &payload), Ok(()), "{kind} {payload}");
    }
}

#[test]
fn errors_point_to_the_invalid_field() {
    let invalid = [
        ("exec", json!(null), "/payload"),
        ("exec", json!([]), "/payload"),
        ("exec", json!({}), "/payload/command"),
        ("exec", json!({"command": "true"}), "/payload/command"),
        ("exec", json!({"command": []}), "/payload/command"),
        ("exec", json!({"command": [""]}), "/payload/command/0"),
        ("exec", json!({"command": [1]}), "/payload/command/0"),
        ("exec", json!({"command": ["a", null]}), "/payload/command/1"),
        ("exec", json!({"command": ["a\u{0}"]}), "/payload/command/0"),
        ("exec", json!({"command": ["a"], "shell": true}), "/payload/shell"),
        ("exec", json!({"command": ["a"], "a/b~c": 1}), "/payload/a~1b~0c"),
        ("exec", json!({"command": ["a"], "env": ["A=b"]}), "/payload/env"),
        ("exec", json!({"command": ["a"], "env": {"A": 1}}), "/payload/env/A"),
        ("exec", json!({"command": ["a"], "env": {"A=": "1"}}), "/payload/env/A="),
        ("exec", json!({"command": ["a"], "env": {"": "1"}}), "/payload/env/"),
        ("exec", json!({"command": ["a"], "env": {"RELAIS_FENCE": "1"}}), "/payload/env/RELAIS_FENCE"),
        ("exec", json!({"command": ["a"], "cwd": 1}), "/payload/cwd"),
        ("exec", json!({"command": ["a"], "cwd": "srv"}), "/payload/cwd"),
        ("exec", json!({"command": ["a"], "cwd": ""}), "/payload/cwd"),
        ("exec", json!({"command": ["a"], "stdin": {}}), "/payload/stdin"),
        ("exec", json!({"command": ["a"], "background": true}), "/payload/background"),
        ("exec", json!({"command": ["a"], "background": "stop"}), "/payload/background"),
        ("http", json!({}), "/payload/url"),
        ("http", json!({"url": 1}), "/payload/url"),
        ("http", json!({"url": "ftp://a"}), "/payload/url"),
        ("http", json!({"url": "/x"}), "/payload/url"),
        ("http", json!({"url": "http://a", "method": "BREW"}), "/payload/method"),
        ("http", json!({"url": "http://a", "method": 1}), "/payload/method"),
        ("http", json!({"url": "http://a", "headers": {"a b": "c"}}), "/payload/headers/a b"),
        ("http", json!({"url": "http://a", "headers": {"a": "c\nd"}}), "/payload/headers/a"),
        ("http", json!({"url": "http://a", "headers": {"a": 1}}), "/payload/headers/a"),
        ("http", json!({"url": "http://a", "timeout": 1}), "/payload/timeout"),
        ("noop", json!(1), "/payload"),
        ("noop", json!({"sleep": 1}), "/payload/sleep"),
        ("noop", json!({"sleep": "soon"}), "/payload/sleep"),
        ("noop", json!({"fail_times": -1}), "/payload/fail_times"),
        ("noop", json!({"fail_times": "1"}), "/payload/fail_times"),
        ("noop", json!({"fail_times": 65536}), "/payload/fail_times"),
        ("noop", json!({"nap": "1s"}), "/payload/nap"),
    ];
    for (kind, payload, pointer) in invalid {
        let refused = check(kind, &payload).expect_err(&format!("{kind} {payload}"));
        assert_eq!(refused.pointer, pointer, "{kind} {payload}: {}", refused.detail);
        assert!(!refused.detail.is_empty());
    }
}

#[test]
fn the_body_is_a_string_or_json() {
    let body = |body: Value| HttpPayload::parse(Json::of(&json!({"url": "http://a", "body": body}))).unwrap().body;
    assert_eq!(body(json!("a=b")), Some(Body::Text("a=b".to_owned())));
    assert_eq!(body(json!([1])), Some(Body::Json("[1]".to_owned())));
    assert_eq!(body(Value::Null), None);
}

#[test]
fn a_json_body_is_sent_as_it_is_written() {
    let body = r#"{"z": 12345678901234567890.12345678901234567890,  "a": [9223372036854775807]}"#;
    let payload = |body: &str| HttpPayload::parse_text(&format!(r#"{{"url":"http://127.0.0.1:1/","body":{body}}}"#));
    assert_eq!(payload(body).unwrap().body, Some(Body::Json(body.to_owned())));
    assert_eq!(payload("\"a\\n\"").unwrap().body, Some(Body::Text("a\n".to_owned())));
    assert_eq!(payload("null").unwrap().body, None);
    assert!(HttpPayload::parse_text("nonsense").is_err());
}

#[test]
fn a_map_is_sent_as_a_form_if_its_content_type_says_so() {
    let request = |body: &str| {
        format!(r#"{{"url":"http://a","headers":{{"content-type":"{}; charset=utf-8"}},"body":{body}}}"#, crate::FORM)
    };
    let sent = HttpPayload::parse_text(&request(r#"{"name":"Smith & Sons","tag":["a+b",2],"none":null,"sum":10.50}"#));
    assert_eq!(sent.unwrap().body, Some(Body::Text("name=Smith+%26+Sons&tag=a%2Bb&tag=2&sum=10.50".to_owned())));
    assert_eq!(HttpPayload::parse_text(&request(r#""a=b c""#)).unwrap().body, Some(Body::Text("a=b c".to_owned())));

    for nested in [r#"{"a":{"b":1}}"#, r#"{"a":[[1]]}"#, "[1]"] {
        assert_eq!(
            check("http", &serde_json::from_str(&request(nested)).unwrap()).unwrap_err().pointer,
            "/payload/body"
        );
    }
}

#[test]
fn one_string_that_linux_does_not_take_is_refused() {
    let max = string_bytes_max();
    let text = |length: usize| "x".repeat(length);
    let pointer = |payload: Value| check("exec", &payload).err().map(|error| error.pointer);
    assert_eq!(pointer(json!({"command": ["a", text(max)]})), None);
    assert_eq!(pointer(json!({"command": ["a", text(max + 1)]})).as_deref(), Some("/payload/command/1"));
    assert_eq!(pointer(json!({"command": ["a"], "env": {"AB": text(max - 3)}})), None);
    assert_eq!(pointer(json!({"command": ["a"], "env": {"AB": text(max - 2)}})).as_deref(), Some("/payload/env/AB"));
    let room = max - "RELAIS_ARRAY_INPUT=".len();
    let is_valid = |kind: &str, input: String| check_array_input(JobKind::named(kind), &input).is_ok();
    assert!(is_valid("exec", format!("\"{}\"", text(room))) && is_valid("exec", format!("\"\\n{}\"", text(room - 1))));
    assert!(
        !is_valid("exec", format!("\"{}\"", text(room + 1))) && is_valid("http", format!("\"{}\"", text(room + 1)))
    );
}

#[test]
fn only_the_parts_of_a_host_name_have_a_short_limit() {
    let (part, long) = ("a".repeat(63), "x".repeat(500));
    assert!(parse_url(&format!("https://{long}:{long}@{part}.{part}:8443/{long}?{long}")).is_ok());
    for url in [format!("http://{part}a/"), format!("http:{}", "ü".repeat(64)), format!("http:/\t/u@a.{long}")] {
        assert!(parse_url(&url).unwrap_err().contains("longer than 63 characters"), "{url}");
    }
}
