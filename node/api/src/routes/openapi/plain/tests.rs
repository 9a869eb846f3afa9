//! Keeps what breaks generated clients out of the plain description. The phase `clients` of `.ci/long` runs a real generator.

use super::*;

/// Before you add a keyword, try it with `.ci/long clients`.
const SAFE_KEYWORDS: [&str; 11] = [
    "$ref",
    "additionalProperties",
    "description",
    "enum",
    "example",
    "format",
    "items",
    "oneOf",
    "properties",
    "required",
    "type",
];

fn served() -> Value {
    description(&crate::routes::openapi::document())
}

fn assert_plain(schema: &Value, models: &Value, place: &str) {
    for (keyword, _) in members(schema) {
        assert!(SAFE_KEYWORDS.contains(&keyword.as_str()), "{place} has `{keyword}`");
    }
    assert!(schema["type"].is_null() || single_type(schema).is_some(), "{place} has several types");
    assert_ne!(schema["additionalProperties"], false, "{place} is closed");

    if let Some(name) = referred_name(schema) {
        assert!(models[name]["properties"].is_object(), "{place} refers to {name}, which is no class");
    }
    if let Some(choices) = union_of(schema) {
        assert_eq!(choices[1..], [json!({"type": "null"})], "{place} is a union");
        assert_plain(&choices[0], models, place);
    }

    for (name, field) in members(&schema["properties"]) {
        assert_plain(field, models, &format!("{place}.{name}"));
    }
    for member in ["items", "additionalProperties"].into_iter().filter_map(|keyword| schema.get(keyword)) {
        assert_plain(member, models, place);
    }
}

/// Checks the schemas of all parameters, headers and bodies in a part of the description.
fn assert_all_plain(part: &Value, models: &Value, place: &str) {
    for (key, inner) in members(part) {
        match key.as_str() {
            "schema" => assert_plain(inner, models, place),
            _ => assert_all_plain(inner, models, &format!("{place} {key}")),
        }
    }
    for inner in items(part) {
        assert_all_plain(inner, models, place);
    }
}

#[test]
fn no_schema_has_what_breaks_generators() {
    let mut served = served();
    let models = served["components"]["schemas"].take();

    for (name, model) in members(&models) {
        assert_plain(model, &models, name);
    }
    assert_all_plain(&served, &models, "the schema at");
}

#[test]
fn each_operation_has_one_type_of_result() {
    let mut served = served();
    for operation in values_mut(&mut served["paths"]).flat_map(values_mut) {
        let id = operation["operationId"].clone();
        let mut bodies: Vec<_> = successes(operation).flat_map(|response| members(&response["content"])).collect();
        bodies.dedup();
        assert!(bodies.len() <= 1, "{id} has several: {bodies:?}");
    }
}

#[test]
fn a_united_response_has_all_fields_and_requires_only_the_common_ones() {
    let served = served();
    let models = &served["components"]["schemas"];

    for field in ["id", "state", "group", "first_id", "dry_run"] {
        assert!(single_type(&models["SubmitJobResponse"]["properties"][field]).is_some(), "{field} has no type");
    }
    assert_eq!(models["SubmitJobResponse"]["required"], json!([]));
    assert_eq!(models["TriggerScheduleResponse"]["required"], json!(["durability"]));
}

#[test]
fn clients_keep_what_the_description_does_not_name() {
    let served = served();
    let models = &served["components"]["schemas"];

    assert!(is_same_type(&models["JobSpec"]["properties"]["payload"], &free_json()));
    for name in ["Job", "Connection", "ConnectionSpec"] {
        assert_eq!(models[name]["additionalProperties"], true, "{name}");
    }
}
