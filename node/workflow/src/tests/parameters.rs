//! In every field of a step, a parameter behaves like the literal value, or is rejected.

use crate::definition::description::WORKFLOW;
use crate::expression::{Fuel, Scope};
use crate::{Step, StepKind, ValidWorkflow, check, sample_job};
use relais_formats::statement::names;
use relais_protocol::feature::RULES;
use relais_spec::description::Type;
use relais_spec::json::Json;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const PARAMETER: &str = "${{ params.value }}";

/// Valid steps. Between them, they can take each field that accepts an expression.
fn steps() -> Vec<Value> {
    let folder = json!({"connection": "lake", "path": "in/"});
    let rows = json!({"connection": "erp", "query": "select 1", "split": {"column": "a"}, "since": {"column": "a"}});
    let table = json!({"connection": "erp", "table": "orders"});
    vec![
        json!({"command": ["echo"], "image": "alpine", "concurrency": {"key": "a", "limit": 1}, "unique": {"key": "a"}}),
        json!({"run": "true"}),
        json!({"http": {"url": "https://example.org/"}}),
        json!({"copy": {"from": folder, "to": {"path": "out/"}}}),
        json!({"copy": {"from": folder, "to": {"path": "out/"}, "cursor": {"name": "files", "commit": "run"}}}),
        json!({"copy": {"from": {"url": "https://example.org/a"}, "to": folder}}),
        json!({"copy": {"from": {"connection": "lake", "path": "a.csv"}, "to": table}}),
        json!({"copy": {"from": table, "to": table}}),
        json!({"copy": {"from": rows, "to": table, "cursor": {"name": "rows"}}}),
        json!({"sql": {"connection": "erp", "query": "select 1"}}),
        json!({"task": "send"}),
        json!({"approval": {"text": "Ship?"}}),
        json!({"message": {"to": "ops", "text": "Done"}}),
        json!({"wait": {"duration": "1m"}}),
        json!({"wait": {"until": "2030-01-01"}}),
        json!({"wait": {"workflow": "other"}}),
        json!({"wait": {"file": folder}}),
        json!({"workflow": {"name": "other"}}),
        json!({"list": folder}),
        json!({"delete": {"connection": "lake", "path": "in/a"}}),
    ]
}

/// Collects the path of each field below a type, and the values to try there.
fn fields(described: &Type, path: &[&'static str], found: &mut BTreeMap<Vec<&'static str>, Vec<Value>>) {
    for field in described.fields() {
        let path = [path, &[field.name]].concat();
        let mut values = vec![
            json!("x"),
            json!("1h"),
            json!("last_success"),
            json!("2026-01-01"),
            json!(2),
            json!(true),
            json!(["x"]),
        ];
        values.extend([json!("any"), json!("1GiB"), json!("https://example.org/x")]);
        values
            .extend(field.value.definition(&mut Default::default())["enum"].as_array().into_iter().flatten().cloned());
        found.insert(path.clone(), values);
        fields(&field.value, &path, found);
    }
}

/// Checks a workflow in which one field of the first step has this value. A second step uses the first one's data.
fn accepted(step: &Value, path: &[&str], value: &Value, param: &Value) -> Option<ValidWorkflow> {
    let mut step = step.clone();
    *path.iter().try_fold(&mut step, |map, key| (map.is_object() || map.is_null()).then(|| &mut map[*key]))? =
        value.clone();
    let steps = json!({"first": step, "second": {"needs": ["first"], "run": "true"}});
    let text = json!({"workflow": "w", "params": {"value": param}, "steps": steps}).to_string();
    check(text.as_bytes(), None).ok().filter(|valid| sample_job(&valid.definition.steps[0]).is_ok())
}

/// Returns the job that a run would submit, unless the run rejects it.
fn job_of(step: &Step, value: &Value) -> Option<Json> {
    let values = [("params", Json::of(&json!({"value": value})))];
    let scope = Scope { names: &values, steps: &BTreeMap::new(), item: None, fuel: &Fuel::default() };
    let template = step.job_template(RULES).ok()?;
    let mut job = template.render_without_payload(Some(scope)).ok()?;
    job.payload = template.payload.render(Some(scope)).ok()?;
    step.copy().map_or(Ok(()), |copy| copy.check_window(job.payload.text())).ok()?;
    // A full copy ignores a cursor without a name.
    let has_no_cursor = relais_formats::increments_identity(job.payload.text()).is_none();
    if step.copy().is_some_and(|copy| copy.has_default_commit() && copy.cursor_name().is_none()) && has_no_cursor {
        job.payload = Json::map(job.payload.members().filter(|(name, _)| name != "cursor"));
    }
    let job = job.into_json();
    step.check_job(&job).ok()?;

    // In a query, a value is marked as a name, which the engine then quotes.
    let name = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    Json::parse(&job.text().replace(&format!("{}{name}{}", names::OPEN, names::CLOSE), &name)).ok()
}

/// What the workflow concludes about a step, whatever its parameters are.
fn facts(step: &Step) -> String {
    let of_copy = step.copy().map(|copy| (copy.write, copy.is_dry_run, copy.reads_rows, copy.is_load()));
    let files = (step.keeps_files(), step.takes_artifacts(), step.has_folder());
    format!("{:?}", (step.kind(), step.has_items, step.tolerates_failure(), step.runs_at_most_once(), files, of_copy))
}

/// The precautions that it takes. If it can't know a value, it may take more of them.
fn precautions(valid: &ValidWorkflow) -> BTreeSet<String> {
    let copy = valid.definition.steps[0].copy();
    let of_copy = copy.iter().flat_map(|copy| {
        [("cursor", copy.cursor.is_some()), ("repeats rows", copy.only_appends()), ("waits", copy.defers_commit())]
    });
    let of_copy = of_copy.filter(|(_, is_taken)| *is_taken).map(|(name, _)| name.to_owned());
    of_copy.chain(valid.warnings.iter().map(|warning| warning.pointer.clone())).collect()
}

fn declarations(value: &Value) -> [Value; 2] {
    let (kind, choices) = match value {
        Value::Number(_) => ("integer", json!([value])),
        Value::Bool(_) => ("boolean", Value::Null),
        Value::Array(_) => ("list", value.clone()),
        _ => ("string", json!([value])),
    };
    [json!({"type": kind, "default": value}), json!({"type": kind, "default": value, "choices": choices})]
}

#[test]
fn a_parameter_behaves_like_its_value_or_is_rejected() {
    let mut all = BTreeMap::new();
    fields(WORKFLOW.at(&["steps", "first"]).unwrap(), &[], &mut all);
    assert!(all.len() > 150, "only {} fields were found", all.len());

    let (steps, mut compared, mut allowed) = (steps(), BTreeSet::new(), BTreeSet::new());
    for (path, values) in &all {
        let is_of_kind = StepKind::named(path[0]).is_some();
        for step in steps.iter().filter(|step| step.get(if is_of_kind { path[0] } else { "command" }).is_some()) {
            for (value, param) in values.iter().flat_map(|value| declarations(value).map(|param| (value, param))) {
                let Some(indirect) = accepted(step, path, &PARAMETER.into(), &param) else { continue };
                let Some(job) = job_of(&indirect.definition.steps[0], value) else { continue };
                allowed.insert(path);

                // In a text, a number or a boolean becomes its digits or its word.
                let as_text = (value.is_number() || value.is_boolean()).then(|| Value::from(value.to_string()));
                let spellings: Vec<Value> = [value.clone()].into_iter().chain(as_text).collect();
                let literals: Vec<_> =
                    spellings.iter().filter_map(|literal| accepted(step, path, literal, &param)).collect();
                if literals.is_empty() {
                    continue;
                }

                let case = format!("{} = {value} in {step}", path.join("."));
                let has_same_job =
                    |literal: &&ValidWorkflow| job_of(&literal.definition.steps[0], value).as_ref() == Some(&job);
                let literal =
                    literals.iter().find(has_same_job).unwrap_or_else(|| panic!("{case} gives the job {job}"));
                assert_eq!(facts(&indirect.definition.steps[0]), facts(&literal.definition.steps[0]), "{case}");
                assert!(
                    precautions(&indirect).is_superset(&precautions(literal)),
                    "{case}: {:?}",
                    precautions(literal)
                );
                compared.insert(path);
            }
        }
    }
    // Only a map is valid here, and no parameter is one.
    allowed.remove(&vec!["workflow", "params"]);
    assert_eq!(allowed, compared, "each field that takes a parameter needs a valid sample value");
    assert!(compared.len() > 40, "only {compared:?} were compared");
}

fn fetch(since: &str, cursor: &Value, param: &Value) -> Option<ValidWorkflow> {
    let step =
        json!({"copy": {"from": {"connection": "lake", "path": "in/"}, "to": {"path": "out/"}, "cursor": cursor}});
    accepted(&step, &["copy", "from", "modified", "since"], &since.into(), param)
}

#[test]
fn a_copy_that_a_parameter_can_make_incremental_waits_for_its_consumer() {
    let param = json!({"default": "last_success"});
    for cursor in [Value::Null, json!({"name": "files", "commit": {"after": "second"}})] {
        let valid = fetch(PARAMETER, &cursor, &param).unwrap();
        assert!(valid.warnings.is_empty() && valid.definition.steps[0].copy().unwrap().defers_commit());
    }
}

#[test]
fn a_window_that_cannot_be_last_success_has_no_cursor() {
    for (since, param) in [
        (PARAMETER, json!({"type": "date"})),
        (PARAMETER, json!({"choices": ["1h", "24h"]})),
        ("${{ params.value }}T00:00:00Z", json!({})),
        ("${{ run.last_success_time }}", json!({})),
    ] {
        let valid = fetch(since, &Value::Null, &param).unwrap();
        assert!(valid.definition.steps[0].copy().unwrap().cursor.is_none(), "{since} {param}");
    }
}

#[test]
fn a_run_rejects_last_success_from_an_expression_that_the_checks_ruled_out() {
    let valid = fetch("last_${{ params.value }}", &Value::Null, &json!({})).unwrap();
    assert_eq!(job_of(&valid.definition.steps[0], &json!("success")), None);
}
