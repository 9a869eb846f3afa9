//! `relais schema`: prints a JSON Schema of the documents, made from the description of the API.

use super::kinds::{ABOUT_FORMER_NAME, has_former_name};
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use relais_spec::project::RENAMED_FROM;
use serde_json::{Map, Value, json};

pub(crate) const DESCRIPTION: &str = include_str!("../../../../api/openapi.exact.json");
const PREFIX: &str = "#/components/schemas/";
/// The key of each kind of document, and the schema of its other fields.
const KINDS: [(&str, &str); 6] = [
    ("workflow", "WorkflowSpec"),
    ("service", "ServiceSpec"),
    ("schedule", "ScheduleSpec"),
    ("queue", "QueueSpec"),
    ("connection", "ConnectionSpec"),
    ("channel", "ChannelSpec"),
];

/// Print a JSON Schema for validating YAML files in your editor
#[derive(clap::Args)]
#[command(after_help = "\
To use the schema in an editor that supports the YAML language server, start each file with:
  # yaml-language-server: $schema=relais.schema.json

Example:
  relais schema > relais.schema.json")]
pub(crate) struct Schema {}

impl Schema {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        Printer::new(Format::Json).styled_line(&format!("{:#}", schema())).map(|()| 0)
    }
}

pub(super) fn schema() -> Value {
    let mut known = serde_json::from_str::<Value>(DESCRIPTION).unwrap_or_default()["components"]["schemas"].take();
    // The description leaves out `copy`, so that a tool that makes up requests from it copies nothing.
    known["Kind"]["pattern"] = "^[a-z][a-z0-9._-]{0,63}$".into();
    let path = json!({"type": "string", "description": "A file or directory, relative to this file, or `!PATTERN` to exclude files."});
    let contents = json!({"type": "object", "required": ["contents_of"], "additionalProperties": false, "properties": {
        "contents_of": {"type": "string", "description": "A directory whose contents are placed directly in the job's \
            directory."}}});
    known["FileSpec"] = json!({"anyOf": [path, contents, known["FileSpec"].take()]});
    let document = |(key, name): (&str, &str)| {
        let mut schema = known[name].clone();
        schema["properties"][key] = json!({"type": "string", "description": format!("The name of the {key}.")});
        if has_former_name(key) {
            schema["properties"][RENAMED_FROM] = json!({"type": "string", "description": ABOUT_FORMER_NAME});
        }
        schema["required"] = schema["required"].as_array().into_iter().flatten().cloned().chain([key.into()]).collect();
        schema
    };
    let mut root = json!({"$schema": "https://json-schema.org/draft/2020-12/schema", "title": "A document for relais apply", "anyOf": KINDS.map(document)});
    if let Some(kinds) = root["anyOf"].as_array_mut() {
        kinds.push(project_file());
    }
    let mut used = Map::new();
    link(&mut root, &known, &mut used);
    root["$defs"] = used.into();
    allow_unquoted_text(&mut root);
    allow_expressions(&mut root);
    root
}

pub(crate) fn project_file() -> Value {
    json!({"type": "object", "required": ["project"], "additionalProperties": false, "properties": {
        "project": {"type": "string", "description": "The name of the project. Only valid in relais.yaml."},
        "queues": {"type": "array", "items": {"type": "string"},
            "description": "The queues of the team that owns the project. Use an empty list if a cluster admin owns it."},
        "vars": {"type": "object", "description": "Variables that any document can read as `vars.NAME`."},
        "environments": {"type": "object", "description": "Per-environment overrides, selected with `--env NAME`.",
            "additionalProperties": {"type": ["object", "null"], "properties": {
                "vars": {"type": "object", "description": "The variables that differ in this environment."},
                "cluster": {"type": "string", "description": "The name of the target cluster. This environment can't be \
                 applied to any other cluster."}}}},
        "gitignore": {"type": "boolean", "description": "Whether `files` skips files that match .gitignore; `true` by default."},
        "ignore": {"type": "array", "items": {"type": "string"}, "description": "Files and directories to skip when looking \
            for documents."},
    }})
}

/// An editor takes `3.10` and `true` for a number and a boolean, but Relais reads them as text where a text belongs.
fn allow_unquoted_text(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(allow_unquoted_text),
        Value::Object(keywords) => keywords.values_mut().for_each(allow_unquoted_text),
        _ => {}
    }

    if schema["type"] == "string" {
        schema["type"] = json!(["string", "number", "boolean"]);
    } else if schema["type"] == json!(["string", "null"]) {
        schema["type"] = json!(["string", "number", "boolean", "null"]);
    }
}

/// Lets each field be an expression, since a variable can stand for a number, a duration or a whole map.
fn allow_expressions(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(allow_expressions),
        Value::Object(keywords) => keywords.values_mut().for_each(allow_expressions),
        _ => {}
    }

    let Some(Value::Object(fields)) = schema.get_mut("properties") else { return };
    for field in fields.values_mut() {
        let takes_any_text =
            field["type"][0] == "string" && field.get("enum").is_none() && field.get("pattern").is_none();
        if !takes_any_text {
            *field = json!({"anyOf": [field.take(), {"type": "string", "pattern": r"\$\{\{"}]});
        }
    }
}

/// Points all references to `$defs`, and adds the schemas that they name to `used`.
fn link(value: &mut Value, known: &Value, used: &mut Map<String, Value>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| link(item, known, used)),
        Value::Object(fields) => fields.values_mut().for_each(|field| link(field, known, used)),
        Value::String(text) if text.starts_with(PREFIX) => {
            let name = text.split_off(PREFIX.len());
            *text = format!("#/$defs/{name}");
            if !used.contains_key(&name) {
                used.insert(name.clone(), Value::Null);
                let mut schema = known[&name].clone();
                link(&mut schema, known, used);
                used.insert(name, schema);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reference_has_its_schema() {
        let schema = schema();
        assert!(schema["$defs"]["StepSpec"]["properties"]["for_each"].is_object());
        assert!(schema["$defs"].as_object().expect("schemas").values().all(Value::is_object));
        assert_eq!(schema["anyOf"][0]["required"], json!(["steps", "workflow"]));
    }
}
