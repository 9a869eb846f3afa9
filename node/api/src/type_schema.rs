//! Schemas of Rust types, as values that can be stored in the table of operations.

use serde_json::{Map, Value, json};
use std::borrow::Cow;
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

/// A type with a schema.
#[derive(Clone, Copy)]
pub(crate) struct TypeSchema {
    name: fn() -> Cow<'static, str>,
    all: fn() -> Vec<(String, RefOr<Schema>)>,
}

/// The schema of `T`.
pub(crate) fn schema_of<T: ToSchema>() -> TypeSchema {
    TypeSchema { name: T::name, all: all_of::<T> }
}

fn all_of<T: ToSchema>() -> Vec<(String, RefOr<Schema>)> {
    let mut all = vec![(T::name().into_owned(), T::schema())];
    T::schemas(&mut all);
    all
}

impl TypeSchema {
    /// A reference to the schema.
    pub(crate) fn reference(&self) -> Value {
        json!({"$ref": format!("#/components/schemas/{}", (self.name)())})
    }

    /// Returns the names of the type's fields.
    pub(crate) fn field_names(&self) -> Vec<String> {
        let mut schemas = Map::new();
        self.add_to(&mut schemas);
        schemas[&*(self.name)()]["properties"].as_object().into_iter().flat_map(Map::keys).cloned().collect()
    }

    /// Adds the schema and all schemas that it refers to.
    pub(crate) fn add_to(&self, schemas: &mut Map<String, Value>) {
        for (name, schema) in (self.all)() {
            let schema = serde_json::to_value(schema).unwrap_or_default();
            schemas.entry(name).or_insert_with(|| completed(flattened(schema)));
        }
    }
}

/// Joins the parts of a struct with a flattened member into one object, as it is sent.
fn flattened(mut schema: Value) -> Value {
    let are_objects = |parts: &&Vec<Value>| parts.iter().all(|part| part["properties"].is_object());
    let Some(parts) = schema["allOf"].as_array().filter(are_objects) else { return schema };
    let properties = parts.iter().filter_map(|part| part["properties"].as_object()).flatten();
    let properties: Value = properties.map(|(name, field)| (name.clone(), field.clone())).collect();
    let required: Value = parts.iter().filter_map(|part| part["required"].as_array()).flatten().cloned().collect();
    (schema["type"], schema["properties"], schema["required"]) = ("object".into(), properties, required);
    if let Some(schema) = schema.as_object_mut() {
        schema.remove("allOf");
    }
    schema
}

/// Completes the list of required fields.
///
/// Responses have all fields, with null for missing values, except for fields that can't be null. Schemas of requests
/// don't allow additional properties; their list is complete already.
fn completed(mut schema: Value) -> Value {
    if schema.get("additionalProperties") == Some(&Value::Bool(false)) {
        return schema;
    }
    let Some(fields) = schema.get("properties").and_then(Value::as_object) else { return schema };
    let always = fields.iter().filter(|(_, field)| can_be_null(field)).map(|(name, _)| Value::from(name.as_str()));
    let always: Vec<Value> = always.collect();
    if !always.is_empty() {
        let named = schema.get("required").and_then(Value::as_array).cloned().unwrap_or_default();
        let more = always.into_iter().filter(|name| !named.contains(name));
        schema["required"] = named.iter().cloned().chain(more).collect::<Vec<_>>().into();
    }
    schema
}

fn can_be_null(field: &Value) -> bool {
    let is_null = |kind: &Value| kind == "null";
    let by_type = match field.get("type") {
        Some(Value::Array(kinds)) => kinds.iter().any(is_null),
        Some(kind) => is_null(kind),
        // A field without a type may have any JSON value, including null.
        None => field.get("$ref").is_none() && field.get("oneOf").is_none(),
    };
    let one_of = field.get("oneOf").and_then(Value::as_array);
    by_type || one_of.is_some_and(|choices| choices.iter().any(can_be_null))
}
