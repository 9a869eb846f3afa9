//! Names that expressions choose, parameters that are lists, and the fields of other tools.

use super::read;
use crate::check;
use crate::definition::params;
use crate::expression::template::{Place, Text};
use crate::expression::{Fuel, Scope};
use relais_formats::statement::{Dialect, parse};
use relais_spec::json::Json;
use serde_json::json;
use std::collections::BTreeMap;

fn sent_to_postgres(query: &str, item: &str) -> Result<String, String> {
    let scope = Scope { names: &[], steps: &BTreeMap::new(), item: Some((7, &item.into())), fuel: &Fuel::default() };
    let rendered = Text::parse(query, Place::Sql)?.render(Some(scope))?;
    Ok(parse(&rendered.as_str().unwrap(), Dialect::Postgres, &Default::default())?[0].text(|_| String::new()))
}

#[test]
fn a_value_in_sql_becomes_one_quoted_name_or_is_refused() {
    let sent = sent_to_postgres("select ${{ item }}.* from raw.${{ item }}_${{ index }},${{ item }}", "a --b");
    assert_eq!(sent.unwrap(), r#"select "a --b".* from "raw"."a --b_7","a --b""#);

    for value in ["a\"b", "a]", "a`", "a'", "a}", "a*/", "a\nb", "a\\", ""] {
        assert!(
            sent_to_postgres("select 1 from ${{ item }}", value)
                .unwrap_err()
                .contains("is not a valid table or column name"),
            "{value}"
        );
    }
    assert!(sent_to_postgres("do $$ ${{ item }} $$", "$$ x $$").unwrap_err().contains("inside quotes"));
}

#[test]
fn a_free_name_needs_the_list_of_its_author() {
    let free = json!("${{ params.region | split(',') }}");
    for (items, allowed, query, refusal) in [
        (json!(["a"]), None, "delete from ${{ item }}", None),
        (free.clone(), Some(["raw_*"]), "delete from ${{ item }}", None),
        (free, None, "delete from ${{ item }}", Some("allowed_names")),
        (json!(["${{ params.region }}"]), None, "delete from ${{ item }}", Some("allowed_names")),
        (json!(["a"]), None, "delete from ${{ params[item] }}", Some("allowed_names")),
        (json!(["a"]), None, "delete from t where a = ${{ item }}", Some("write `:name`")),
        (json!(["a"]), None, "select '${{ item }}'", Some("inside quotes")),
        (json!(["a"]), Some(["a"]), "select 1", Some("only applies to")),
    ] {
        let sql = json!({"connection": "db", "query": query});
        match (read(&json!({"a": {"for_each": items, "allowed_names": allowed, "sql": sql}})), refusal) {
            (Ok(_), None) => {}
            (Err(errors), Some(words)) => assert!(errors.contains(words), "{errors}"),
            (outcome, _) => panic!("{query} for {items}: {:?}", outcome.map(drop)),
        }
    }
}

#[test]
fn the_choices_of_a_list_hold_for_each_item() {
    let text = json!({"workflow": "w", "params": {"shops": {"type": "list", "choices": ["north", "south"]}},
        "steps": {"a": {"for_each": "${{ params.shops }}", "sql": {"connection": "db", "query": "delete from ${{ item }}"}}}});
    let workflow = check(text.to_string().as_bytes(), None).unwrap().definition;

    let takes = |value| params::resolve(&workflow.params, &Json::of(&json!({"shops": value}))).is_ok();
    assert!(takes(json!(["south", "north"])) && takes(json!([])));
    assert!(!takes(json!(["north", "west"])) && !takes(json!("north")));
}

#[test]
fn the_field_of_another_tool_leads_to_ours() {
    for (theirs, ours) in [("depends", "needs:"), ("retries", "retry: 3"), ("continue-on-error", "allow_failure")] {
        let errors = read(&json!({"a": {"run": ":", theirs: 1}})).unwrap_err();
        assert!(errors.contains(ours), "{errors}");
    }
}

#[test]
fn a_placeholder_of_another_tool_is_rejected() {
    for (word, count) in [("{{ ds }}", 1), ("{{ params.day }}", 1), ("${{ params.day }}", 0), ("{{ .State }}", 0)] {
        let written = json!({"workflow": "w", "params": {"day": {}}, "steps": {"a": {"command": ["echo", word]}}});
        let errors = check(written.to_string().as_bytes(), None).err().map(|error| error.errors_under(""));
        assert_eq!(errors.unwrap_or_default().len(), count, "{word}");
    }
}
