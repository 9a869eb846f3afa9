//! A value that stays text behaves like its tree.

use super::{INDEXED_BYTES_MIN, Json};
use serde_json::{Value, json};

/// Compares all ways to reach the parts of a value with its tree.
fn assert_same(json: &Json, tree: &Value) {
    assert_eq!(json.text(), tree.to_string());
    assert_eq!(json.as_str().as_deref(), tree.as_str());
    assert_eq!(json.as_number().as_ref(), tree.as_number());
    assert_eq!(json.as_bool(), tree.as_bool());

    let items = tree.as_array().cloned().unwrap_or_default();
    let members = tree.as_object().cloned().unwrap_or_default();
    assert_eq!(json.count(), items.len() + members.len());
    assert_eq!(json.items().count(), items.len());
    assert_eq!(json.members().count(), members.len());
    assert_eq!(json.item(items.len()), None);
    assert_eq!(json.member("absent"), None);

    for (position, item) in json.items().enumerate() {
        assert_same(&item, &items[position]);
        assert_eq!(json.item(position), Some(item));
    }
    for (name, value) in json.members() {
        assert_same(&value, &members[&*name]);
        assert_eq!(json.member(&name), Some(value));
    }
}

#[test]
fn text_and_parts_are_those_of_the_tree() {
    let long: Value = (0..INDEXED_BYTES_MIN).map(|n| (n.to_string(), json!([n, "],\""]))).collect();
    for text in [
        r#" { "b" : [1, -2, 1.50, 1e3, -0, 18446744073709551615, 18446744073709551616], "a": {}, "c": [[], [[]]] } "#,
        r#"{"a": 1, "b": 2, "a": {"z": null, "y": true}}"#,
        r#"{"\u0061\"": "\\", "a#": "\ud83d\ude00\n\u0001/\/", "": ",", "é": ["}", "\\\""]}"#,
        "false",
        &json!([long, long]).to_string(),
    ] {
        assert_same(&Json::parse(text).unwrap(), &serde_json::from_str(text).unwrap());
    }
}

#[test]
fn it_refuses_what_a_tree_refuses() {
    let deep = "[".repeat(128) + &"]".repeat(128);
    for text in ["", "[1,]", "1e999", r#""\ud83d""#, "1 2", &deep] {
        assert!(Json::parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_computed_fraction_keeps_all_its_digits() {
    for divisor in 1..2_000 {
        let number = serde_json::Number::from_f64(1.0 / f64::from(divisor)).unwrap();
        assert_eq!(Json::list([number.clone().into()]).item(0).unwrap().as_number(), Some(number));
    }
}

#[test]
fn parts_can_be_replaced_and_added() {
    let value = Json::parse(r#"{"a": [1, 2], "c": "x"}"#).unwrap();
    let second = value.get("a").item(1).unwrap();
    let text = value.get("c");

    let changed = value.replaced(&[(&second, Json::list([])), (&text, "\"".into())]);
    assert_eq!(changed.with("b", true.into()).text(), r#"{"a":[1,[]],"b":true,"c":"\""}"#);
}

#[test]
fn a_map_can_keep_its_order_and_still_equal_the_sorted_one() {
    let padding = "x".repeat(3_000);
    for value in ["1".to_owned(), format!(r#""{padding}""#)] {
        let text = format!(r#"[{{"name":{value},"id":{{"z":1,"a":2}},"age":3}}]"#);
        let (in_order, sorted) = (Json::parse_in_order(&text).unwrap(), Json::parse(&text).unwrap());
        assert_eq!((in_order.text(), in_order.sorted().text()), (text.as_str(), sorted.text()));
        assert_eq!(in_order, sorted);

        let row = in_order.item(0).unwrap();
        assert_eq!([row.get("name").text(), row.get("id").get("a").text(), row.get("age").text()], [&value, "2", "3"]);
        assert_eq!(row.member("other"), None);
    }
    assert_eq!(Json::parse_in_order(r#"{"b": 1, "a": 2, "b": 3}"#).unwrap().text(), r#"{"a":2,"b":3}"#);
    assert_ne!(Json::parse_in_order(r#"{"b":1,"a":2}"#).unwrap(), Json::parse(r#"{"a":1,"b":2}"#).unwrap());
}
