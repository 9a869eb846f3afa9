//! The documentation pages for operations and problems. They are generated once, have no scripts and load nothing. The
//! content security policy allows their style sheet by its hash.

use crate::http::problem::ProblemKind;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value};
use std::fmt::Write as _;

/// The style sheet. The colours follow the settings of the reader's system.
const STYLE: &str = "\
:root{color-scheme:light dark;--line:color-mix(in srgb,currentColor 20%,transparent);--dim:color-mix(in srgb,currentColor 70%,transparent)}\
body{font:16px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem}\
code{font:.9em ui-monospace,monospace;overflow-wrap:anywhere}\
h2{margin-top:2.5rem;border-bottom:1px solid var(--line)}\
details{border:1px solid var(--line);border-radius:.4rem;margin:.5rem 0;padding:.4rem .8rem}\
summary{cursor:pointer}\
summary b{display:inline-block;min-width:4.5rem}\
table{border-collapse:collapse;width:100%}\
th,td{text-align:left;vertical-align:top;padding:.25rem .8rem .25rem 0;border-top:1px solid var(--line)}\
th{font-weight:600}\
.dim{color:var(--dim)}\
nav{columns:12rem}";

/// A page and its content security policy.
pub(crate) struct Page {
    pub(crate) text: Bytes,
    pub(crate) policy: String,
}

fn page(title: &str, body: &str) -> Page {
    let hash = STANDARD.encode(digest(&SHA256, STYLE.as_bytes()));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{hash}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let text = format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n<meta name=\"viewport\" \
         content=\"width=device-width, initial-scale=1\">\n<title>{title} - Relais</title>\n<style>{STYLE}</style>\n\
         </head>\n<body>\n<main>\n{body}</main>\n</body>\n</html>\n"
    );
    Page { text: text.into(), policy }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Converts text to HTML, with `code` in backticks.
fn prose(text: &str) -> String {
    let mut html = String::new();
    for (place, part) in escaped(text).split('`').enumerate() {
        html += &if place % 2 == 1 { format!("<code>{part}</code>") } else { part.to_owned() };
    }
    html
}

fn text_of<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}

fn fields(value: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    value.and_then(Value::as_object).into_iter().flatten()
}

/// The page with all problems, each with its own anchor.
pub(crate) fn of_problems() -> Page {
    let mut body = String::from(
        "<h1>Problems</h1>\n<p>The API reports errors as <code>application/problem+json</code> (RFC 9457). The \
         <code>type</code> is <code>urn:relais:problem:</code> followed by one of the names below. It never changes. \
         <code>detail</code> is a message for people and may change. <a href=\"docs\">API documentation</a></p>\n",
    );
    for kind in ProblemKind::ALL {
        let slug = kind.slug();
        // Writing to a `String` never fails.
        let _ = write!(
            body,
            "<h2 id=\"{slug}\"><a href=\"#{slug}\">{slug}</a> <span class=\"dim\">{} {}</span></h2>\n<p><b>Cause.</b> \
             {}</p>\n<p><b>What to do.</b> {}</p>\n",
            kind.status(),
            escaped(kind.title()),
            prose(kind.cause()),
            prose(kind.remedy())
        );
    }
    page("Problems", &body)
}

/// The page with all operations and schemas.
pub(crate) fn of_operations(document: &Value) -> Page {
    let description = prose(document["info"]["description"].as_str().unwrap_or_default());
    let version = text_of(&document["info"], "version");
    let mut body = format!(
        "<h1>Relais API <span class=\"dim\">{version}</span></h1>\n<p>{description}</p>\n<p><a \
         href=\"openapi.json\">openapi.json</a> - <a href=\"problems\">Problems</a> - <a \
         href=\"#schemas\">Schemas</a></p>\n"
    );
    let mut by_tag: Map<String, Value> = Map::new();
    for (path, methods) in fields(document.get("paths")) {
        for (method, operation) in fields(Some(methods)) {
            let tag = operation["tags"][0].as_str().unwrap_or_default().to_owned();
            let html = operation_html(&method.to_ascii_uppercase(), path, operation);
            let section = by_tag.entry(tag).or_insert_with(|| Value::String(String::new()));
            *section = Value::String(section.as_str().unwrap_or_default().to_owned() + &html);
        }
    }
    for (tag, section) in &by_tag {
        let _ = write!(body, "<h2 id=\"{tag}\">{tag}</h2>\n{}", section.as_str().unwrap_or_default());
    }
    body += "<h2 id=\"schemas\">Schemas</h2>\n";
    for (name, schema) in fields(document.pointer("/components/schemas")) {
        body += &schema_html(name, schema);
    }
    page("API", &body)
}

fn operation_html(method: &str, path: &str, operation: &Value) -> String {
    let mut html = format!(
        "<details id=\"{}\">\n<summary><b>{method}</b> <code>{}</code> {}</summary>\n",
        text_of(operation, "operationId"),
        escaped(path),
        prose(text_of(operation, "summary"))
    );
    let description = text_of(operation, "description");
    if !description.is_empty() {
        let _ = writeln!(html, "<p>{}</p>", prose(description));
    }
    let parameters = operation.get("parameters").and_then(Value::as_array);
    if let Some(parameters) = parameters {
        html += "<table>\n<tr><th>Parameter</th><th>In</th><th>Value</th><th></th></tr>\n";
        for one in parameters {
            let (name, place) = (text_of(one, "name"), text_of(one, "in"));
            let (value, description) = (schema_summary(&one["schema"]), prose(text_of(one, "description")));
            let _ = writeln!(
                html,
                "<tr><td><code>{name}</code></td><td>{place}</td><td>{value}</td><td>{description}</td></tr>"
            );
        }
        html += "</table>\n";
    }
    for (media_type, content) in fields(operation.pointer("/requestBody/content")) {
        let _ = writeln!(html, "<p>Body: <code>{media_type}</code> {}</p>", schema_summary(&content["schema"]));
    }
    html += "<table>\n<tr><th>Status</th><th></th><th>Body</th></tr>\n";
    for (status, response) in fields(operation.get("responses")) {
        html += &response_html(status, response);
    }
    html + "</table>\n</details>\n"
}

fn response_html(status: &str, response: &Value) -> String {
    if response.get("$ref").is_some() {
        let kinds = ProblemKind::ALL.iter().filter(|kind| kind.status().to_string() == status);
        let links: Vec<String> = kinds.map(|kind| format!("<a href=\"problems#{0}\">{0}</a>", kind.slug())).collect();
        return format!("<tr><td>{status}</td><td>{}</td><td></td></tr>\n", links.join(", "));
    }
    let bodies: Vec<String> = fields(response.get("content"))
        .map(|(media_type, content)| format!("<code>{media_type}</code> {}", schema_summary(&content["schema"])))
        .collect();
    format!(
        "<tr><td>{status}</td><td>{}</td><td>{}</td></tr>\n",
        prose(text_of(response, "description")),
        bodies.join("<br>")
    )
}

fn schema_html(name: &str, schema: &Value) -> String {
    let mut html = format!("<details id=\"{name}\">\n<summary><code>{name}</code></summary>\n");
    let description = text_of(schema, "description");
    if !description.is_empty() {
        let _ = writeln!(html, "<p>{}</p>", prose(description));
    }
    let Some(properties) = schema.get("properties") else {
        return html + "<p>" + &schema_summary(schema) + "</p>\n</details>\n";
    };
    let required = schema.get("required").and_then(Value::as_array);
    html += "<table>\n<tr><th>Field</th><th>Value</th><th></th></tr>\n";
    for (field, schema) in fields(Some(properties)) {
        let always = required.is_some_and(|names| names.iter().any(|name| name == field));
        let may = if always { "" } else { " <span class=\"dim\">optional</span>" };
        let (value, description) = (schema_summary(schema), prose(text_of(schema, "description")));
        let _ = writeln!(html, "<tr><td><code>{field}</code>{may}</td><td>{value}</td><td>{description}</td></tr>");
    }
    html + "</table>\n</details>\n"
}

/// A short description of a schema.
fn schema_summary(schema: &Value) -> String {
    if let Some(name) = text_of(schema, "$ref").rsplit('/').next().filter(|name| !name.is_empty()) {
        return format!("<a href=\"#{name}\">{name}</a>");
    }
    for key in ["oneOf", "anyOf", "allOf"] {
        if let Some(choices) = schema.get(key).and_then(Value::as_array) {
            return choices.iter().map(schema_summary).collect::<Vec<_>>().join(" or ");
        }
    }
    if let Some(values) = schema.get("enum").and_then(Value::as_array) {
        let values: Vec<String> =
            values.iter().map(|value| format!("<code>{}</code>", escaped(&value.to_string()))).collect();
        return values.join(" ");
    }
    let kinds = match schema.get("type") {
        Some(Value::String(kind)) => kind.clone(),
        Some(Value::Array(kinds)) => kinds.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(" or "),
        _ => "anything".to_owned(),
    };
    match schema.get("items") {
        Some(items) => format!("{kinds} of {}", schema_summary(items)),
        None => kinds + &limits(schema),
    }
}

fn limits(schema: &Value) -> String {
    let mut text = String::new();
    for (key, value) in
        [("minimum", "from"), ("maximum", "to"), ("minLength", "at least"), ("maxLength", "at most"), ("format", "as")]
    {
        if let Some(limit) = schema.get(key).filter(|limit| **limit != "int32" && **limit != "int64") {
            let limit = limit.as_str().map_or_else(|| limit.to_string(), str::to_owned);
            let _ = write!(text, " {value} {}", escaped(&limit));
        }
    }
    if let Some(pattern) = schema.get("pattern").and_then(Value::as_str) {
        let _ = write!(text, " <code>{}</code>", escaped(pattern));
    }
    text
}
