//! Makes JSON schemas of descriptions, for the API and for editors.

use super::model::{Component, Field, Form, Type};
use serde_json::{Map, Value, json};

fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Gives a Rust type the JSON schema of a description that has a name.
#[macro_export]
macro_rules! described {
    ($reader:path, $description:expr) => {
        $crate::schemas!(impl $reader, $description.schema_name(), $description.definition(&mut Default::default()));
    };
}

impl Type {
    /// Returns the name that [`Type::named`] has given it.
    ///
    /// # Panics
    /// If it has none.
    #[must_use]
    pub fn schema_name(&self) -> &'static str {
        let Some(Component::Generated(name)) = self.component else { panic!("the type has no name") };
        name
    }

    /// Returns its JSON schema, or a reference if that has a name. Adds the schemas with names to `components`.
    pub fn schema(&self, components: &mut Map<String, Value>) -> Value {
        let (name, schema) = match self.component {
            None => return self.definition(components),
            Some(Component::Generated(name)) => (name.to_owned(), self.definition(components)),
            Some(Component::Shared(shared)) => shared(),
        };

        let reference = reference(&name);
        components.insert(name, schema);
        reference
    }

    /// Like [`Type::schema`], but never returns a reference to itself.
    pub fn definition(&self, components: &mut Map<String, Value>) -> Value {
        let mut schema = match &self.form {
            Form::Text(_) => json!({"type": "string"}),
            Form::Plain | Form::Json => json!({}),
            Form::List(item) => json!({"type": "array", "items": item.schema(components)}),
            Form::Map(value) => json!({"type": "object", "additionalProperties": value.schema(components)}),
            Form::Record(fields) => of_record(fields, components),
            Form::Either(choices) => {
                json!({"anyOf": choices.iter().map(|choice| choice.schema(components)).collect::<Value>()})
            }
            Form::Job => reference("JobSpec"),
        };

        for (keyword, value) in &self.keywords {
            schema[keyword] = value.clone();
        }
        schema
    }
}

fn of_record(fields: &[Field], components: &mut Map<String, Value>) -> Value {
    let mut schema = json!({"type": "object", "additionalProperties": false, "properties": {}});
    for field in fields {
        let value = field.value.schema(components);
        let mut property = if field.is_required { value } else { or_null(value) };
        property["description"] = field.about.into();
        schema["properties"][field.name] = property;
    }

    let required: Vec<&str> = fields.iter().filter(|field| field.is_required).map(|field| field.name).collect();
    if !required.is_empty() {
        schema["required"] = required.into();
    }
    schema
}

/// `null` is the same as an omitted field.
fn or_null(mut schema: Value) -> Value {
    let omitted = json!({"type": "null"});
    if schema.get("$ref").is_some() {
        return json!({"oneOf": [omitted, schema]});
    }

    if let Some(Value::Array(choices)) = schema.get_mut("anyOf") {
        choices.push(omitted);
    }
    if let Some(Value::Array(words)) = schema.get_mut("enum") {
        words.push(Value::Null);
    }
    if let Some(single) = schema["type"].as_str() {
        schema["type"] = json!([single, "null"]);
    }
    schema
}
