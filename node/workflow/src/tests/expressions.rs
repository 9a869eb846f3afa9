//! The values of expressions, and how their places escape them.

use crate::expression::template::{Place, Template};
use crate::expression::{Fuel, Scope};
use relais_spec::json::Json;
use serde_json::{Value, json};
use std::collections::BTreeMap;

fn render(text: &str, place: Place, body: &Value) -> Result<Value, String> {
    let scope =
        Scope { names: &[("body", Json::of(body))], steps: &BTreeMap::new(), item: None, fuel: &Fuel::default() };
    let value = Template::parse(text.into(), &[], &|_| place)?.render(Some(scope))?;
    Ok(serde_json::from_str(value.text()).expect("JSON"))
}

fn value(expression: &str) -> Result<Value, String> {
    let body = json!({"parts": [{"rows": 2}, {"rows": 5}], "seven": "7", "none": null, "big": i64::MAX});
    render(&format!("${{{{ {expression} }}}}"), Place::Json, &body)
}

#[test]
fn expressions_have_the_values_of_json() {
    for (expression, expected) in [
        ("body.parts | map(attribute='rows') | sum", json!(7)),
        ("body.parts[-1].rows // 2 + 1", json!(3)),
        ("body.seven | int > 50", json!(false)),
        ("body.missing | default('x') ~ 1", json!("x1")),
        ("'a' if body.none == none and 2 in [1, 2] else 'b'", json!("a")),
        ("range(5) | batch(2) | last", json!([4])),
        ("{'a': {'b': '}}'}}", json!({"a": {"b": "}}"}})),
        ("body.missing is defined", json!(false)),
        ("[10, 9.5, -1, 10] | unique | sort", json!([-1, 9.5, 10])),
        (r#"['a#', 'a"', 'B'] | sort | join('\\')"#, json!(r#"B\a"\a#"#)),
        ("([1] + [] + [[2]])[1:] == [[2]] and {'b': 1, 'a': 2} in [{'a': 2, 'b': 1}]", json!(true)),
        ("[{'ok': true}, {'ok': false}] | rejectattr('ok') | tojson", json!(r#"[{"ok":false}]"#)),
    ] {
        assert_eq!(value(expression), Ok(expected), "{expression}");
    }
    assert_eq!(render("${{ true }} ${{ ['a'] }} {{ x }}", Place::Text, &json!({})), Ok(json!("true [\"a\"] {{ x }}")));
}

#[test]
fn what_jinja_forgives_is_an_error() {
    for (expression, words) in [
        ("body.seven > 50", "a string and a number"),
        ("7 in [body.seven]", "can't compare a number with a string"),
        ("body.prats", "`parts`"),
        ("body.parts[2]", ""),
        ("body.big * 4", "numeric overflow"),
        ("body.seven or 'x'", "`a | default(b)`"),
        ("1 / 0", "zero"),
        ("body.parts and true", "a list"),
        ("body.parts | lenght", "`length`"),
    ] {
        let said = value(expression).expect_err(expression);
        assert!(said.contains(words), "{expression}: {said}");
    }
    assert!(render("${{ body }}", Place::Text, &Value::Null).expect_err("null").contains("default"));
}

#[test]
fn time_memory_and_depth_are_limited() {
    let grows = format!("'aa'{}", " | replace('a', 'aaaaaaaaaaaaaaaa')".repeat(9));
    let deep = [format!("{}1{}", "(".repeat(5_000), ")".repeat(5_000)), format!("1{}", "+1".repeat(5_000))];
    for expression in [grows, "range(1000000000)".to_owned()].into_iter().chain(deep) {
        assert!(value(&expression).is_err(), "{expression:.60}");
    }
}

#[test]
fn a_value_stays_a_value() {
    let twice = json!("${{ 1 + 1 }}");
    assert_eq!(render("${{ body }}", Place::Text, &twice), Ok(twice));
    assert_eq!(render("${{ body }}", Place::Text, &json!({"secret": "db"})), Ok(json!(r#"{"secret":"db"}"#)));
    let url = |body: &str| render("https://example.org/a/${{ body }}", Place::Url, &body.into());
    assert_eq!(url("@b/../c?d=#"), Ok(json!("https://example.org/a/%40b%2F..%2Fc%3Fd%3D%23")));
    assert!(url("..").is_err());
    for body in ["..", "a/../../b", "/etc", "{date}"] {
        assert!(render("${{ body }}/x", Place::Path, &body.into()).is_err(), "{body}");
    }
}
