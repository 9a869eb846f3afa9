//! Checks that the description has all parameters and equals its copies in the source tree, and that the
//! documentation pages are complete and load nothing.

use crate::http::problem::ProblemKind;
use crate::routes::openapi::{docs, document, plain, text};
use crate::routes::operations;
use crate::tests::harness::TestServer;
use relais_protocol::cluster::settings::Settings;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;

#[test]
fn the_stored_descriptions_are_up_to_date() {
    let exact = document();
    for (file, description) in [("openapi.json", plain::description(&exact)), ("openapi.exact.json", exact)] {
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(file);
        let text = text(&description);
        if std::env::var_os("RELAIS_GOLDEN").is_some() {
            std::fs::write(&path, &text).unwrap();
        }

        assert!(
            std::fs::read_to_string(&path).unwrap() == text,
            "node/api/{file} differs from the code. If the change is intended, run RELAIS_GOLDEN=1 cargo test -p \
             relais-api --lib openapi, and review the difference"
        );
    }
}

/// Sends an unknown parameter to each route. The error lists the known ones.
#[actix_web::test]
async fn the_description_has_all_parameters_of_each_route() {
    let server = TestServer::with_slots(1);
    for operation in operations() {
        let what = format!("{} {}", operation.route.method, operation.route.path);
        let named: BTreeSet<String> = operation.query.iter().map(|one| one.name.to_owned()).collect();
        if ["/", "/livez"].contains(&operation.route.path) {
            assert!(named.is_empty(), "{what} should have no parameters");
            continue;
        }
        let path = format!("{}?no_such=1", operation.sample_path());
        let response = server.send(server.request(operation.route.method, &path)).await;
        let detail = response.problem(400)["detail"].as_str().unwrap().to_owned();
        let taken: BTreeSet<String> = match detail.split_once("; valid parameters: ") {
            Some((_, names)) => names.split(", ").map(str::to_owned).collect(),
            None => {
                assert!(detail.ends_with("this route has no parameters"), "{what}: {detail}");
                BTreeSet::new()
            }
        };
        assert_eq!(named, taken, "{what}");
    }
}

fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("$ref").and_then(Value::as_str));
            fields.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|item| references(item, found)),
        _ => {}
    }
}

#[test]
fn all_references_lead_to_a_schema_that_is_not_empty() {
    let document = document();
    let mut found = Vec::new();
    references(&document, &mut found);
    assert!(found.len() > 500);
    for reference in found {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(document.pointer(pointer).is_some(), "{reference} does not exist");
    }
    for (name, schema) in document.pointer("/components/schemas").unwrap().as_object().unwrap() {
        assert!(schema.as_object().is_some_and(|schema| schema.len() > 1), "{name} could not be parsed: {schema}");
    }
}

#[test]
fn the_description_has_all_settings() {
    let document = document();
    for name in ["Settings", "SettingsPatch"] {
        let fields = document.pointer(&format!("/components/schemas/{name}/properties")).unwrap().as_object().unwrap();
        let names: BTreeSet<&str> = fields.keys().map(String::as_str).collect();
        assert_eq!(names, Settings::KEYS.into_iter().collect());
    }
}

#[test]
fn requests_refuse_unknown_fields_and_responses_have_all_fields() {
    let document = document();
    let schema = |name: &str| document.pointer(&format!("/components/schemas/{name}")).unwrap().clone();
    let job = schema("JobSpec");
    assert_eq!(job["additionalProperties"], Value::Bool(false));
    assert_eq!(job["required"], serde_json::json!(["kind", "payload"]));
    assert_eq!(job["properties"]["priority"]["maximum"], 100);
    let shown = schema("Job");
    let required: Vec<&str> = shown["required"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert!(required.contains(&"finished_at") && required.contains(&"result") && !required.contains(&"deduplicated"));
}

#[test]
fn each_problem_has_an_explanation_with_its_own_anchor() {
    let page = docs::of_problems();
    let html = std::str::from_utf8(&page.text).unwrap();
    let mut slugs = BTreeSet::new();
    for kind in ProblemKind::ALL {
        assert!(html.contains(&format!("<h2 id=\"{}\">", kind.slug())), "{}", kind.slug());
        assert!(kind.cause().len() > 20 && kind.remedy().len() > 20);
        assert!(slugs.insert(kind.slug()), "duplicate slug {}", kind.slug());
    }
    assert!(slugs.len() >= 20);
}

#[actix_web::test]
async fn the_documentation_needs_no_token_and_loads_nothing() {
    let server = TestServer::with_slots(1);
    let made = server.post("/v1/tokens", r#"{"role":"admin"}"#).await;
    assert_eq!(made.status, 201);
    for path in ["/v1/docs", "/v1/problems"] {
        let response = server.get(path).await;
        assert_eq!((response.status, response.header("content-type")), (200, "text/html; charset=utf-8"), "{path}");
        let policy = response.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'; style-src 'sha256-"), "{policy}");
        assert!(!policy.contains("unsafe") && response.headers.get_all("content-security-policy").iter().count() == 1);
        for word in ["<script", "http://", "https://", "src=", " style=", " onclick="] {
            assert!(!response.text.contains(word), "{path} has {word}");
        }
    }
    assert!(server.get("/v1/docs").await.text.contains("/v1/jobs/{id}:cancel"));
    let response = server.get("/v1/openapi.json").await;
    assert_eq!((response.status, response.header("content-type")), (200, "application/json"));
    assert_eq!(response.json()["openapi"], "3.1.0");
    assert!(response.text == text(&plain::description(&document())), "the node must serve the plain description");
    assert_eq!(server.get("/v1/jobs").await.status, 401);
}
