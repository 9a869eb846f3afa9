//! What variables and parameters with `choices` may decide, and the mistakes with dates that are found before a run.

use crate::definition::summary;
use crate::{ValidWorkflow, check, possible_jobs};
use serde_json::{Value, json};

fn read(step: &Value, lag: &str) -> Result<ValidWorkflow, String> {
    let vars = json!({"lag": lag, "port": 8080, "schema": "raw", "words": "a; b", "hosts": {"eu": "a.test:81", "us": "b.test"}});
    let params = json!({"free": {}, "region": {"choices": ["eu", "us"]}, "size": {"choices": ["1GiB", "huge"]},
        "cores": {"type": "integer", "choices": [1, 2]}, "scheme": {"choices": ["https:"]}});
    let text = json!({"workflow": "w", "vars": vars, "params": params, "steps": {"a": step}}).to_string();
    check(text.as_bytes(), None).map_err(|error| summary(error.errors_under("")))
}

/// Returns the payloads of all jobs that a step can have.
fn payloads(step: &Value) -> Result<Vec<String>, String> {
    let workflow = read(step, "-1d")?.definition;
    let jobs = possible_jobs(&workflow.steps[0]).map(|job| job.map(|job| job.spec.payload));
    jobs.collect::<Result<_, _>>().map_err(|error| summary(error.errors_under("")))
}

#[test]
fn a_variable_counts_as_written_and_the_stored_text_can_be_applied_again() {
    let step = json!({"command": ["echo", "${{ vars.port }}", "${{vars.schema}}/${{run.date|add(vars.lag)}}"],
        "queue": "${{ vars.schema }}", "priority": "${{ vars.priority | default(7) }}"});
    assert_eq!(payloads(&step).unwrap(), [r#"{"command":["echo","8080","raw/x"]}"#]);

    let first = read(&step, "-1d").unwrap();
    assert_eq!(first.definition.steps[0].queue(), "raw");
    assert_eq!(check(first.text.as_bytes(), None).unwrap().text, first.text);
    assert!(!first.definition.steps[0].does_the_same(&read(&step, "-2d").unwrap().definition.steps[0]));
}

#[test]
fn a_variable_becomes_text_where_a_field_takes_nothing_else() {
    let step = json!({"run": "true", "share": "${{ vars.port }}", "env": {"HOSTS": "${{ vars.hosts }}"},
        "requires": {"labels": "${{ vars.hosts }}"}, "metadata": {"name": "${{ vars.port }}"}});
    let stored: Value = serde_json::from_str(&read(&step, "-1d").unwrap().text).unwrap();

    let hosts = &stored["vars"]["hosts"];
    let expected = json!({"run": "true", "share": "8080", "env": {"HOSTS": hosts.to_string()},
        "requires": {"labels": hosts}, "metadata": {"name": 8080}});
    assert_eq!(stored["steps"]["a"], expected);
}

#[test]
fn each_combination_of_choices_is_a_job() {
    let request = json!({"http": {"url": "http://${{ vars.hosts[params.region] }}/${{ params.free }}"}});
    assert_eq!(payloads(&request).unwrap(), [r#"{"url":"http://a.test:81/x"}"#, r#"{"url":"http://b.test/x"}"#]);

    let process =
        json!({"run": "true", "image": "tool:${{ params.region }}", "requires": {"cpu": "${{ params.cores }}"}});
    assert_eq!(payloads(&process).unwrap().len(), 4);
    assert_eq!(payloads(&json!({"command": ["ssh", "${{ params.region }}", "uptime"]})).map(drop), Ok(()));
}

#[test]
fn free_values_and_wrong_literals_are_refused() {
    let url = |url: &str| json!({"http": {"url": url}});
    let value = |expression: &str| json!({"run": "true", "env": {"A": format!("${{{{ {expression} }}}}")}});
    for (step, words) in [
        (url("http://${{ vars.hosts[params.free] }}/"), "the host"),
        (url("http://${{ params.region }}${{ params.free }}/"), "the host"),
        (url("${{ params.scheme }}//${{ params.free }}/"), "the host"),
        (json!({"run": "true", "image": "${{ params.region ~ params.free }}"}), "unrestricted value"),
        (json!({"run": "true", "image": "${{ params[params.free] }}"}), "unrestricted value"),
        (json!({"run": "true", "requires": {"memory": "${{ params.size }}"}}), "huge"),
        (json!({"run": "true", "queue": "${{ params.region }}"}), "can't contain an expression"),
        (json!({"run": "echo ${{ vars.words }}"}), "`env`"),
        (json!({"sql": {"connection": "db", "query": "select ${{ vars.words }}"}}), "only be an identifier"),
        (json!({"message": {"to": "${{ params.free }}", "text": "a"}}), "unrestricted value"),
        (json!({"message": {"to": "ops", "text": "a", "attach": "a.csv"}}), "produces artifacts"),
        (json!({"wait": {"file": {"connection": "nas", "path": "{date}.csv"}}}), "placeholder"),
        (json!({"wait": {"file": {"connection": "nas", "path": "a"}, "every": "often"}}), "every"),
        (value("vars.shema ~ run.date"), "`schema`"),
        (value("run.date | add(vars.schema)"), "not a valid time offset"),
        (value("run.date | start_of('month') | add('-1m')"), "`mo`"),
        (value("params.free | format('YYYY')"), "not a valid date format"),
        (value("run.time | format('%Y%')"), "not a valid date format"),
        (value("run.time | start_of('moth')"), "`month`"),
        (value("'2026-02-30' | add('1d')"), "neither a date"),
    ] {
        let said = payloads(&step).expect_err(&step.to_string());
        assert!(said.contains(words), "{step}: {said}");
    }
}
