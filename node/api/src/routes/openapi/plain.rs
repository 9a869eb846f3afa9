//! Turns the exact description of the API into the plain one, from which the usual generators make working clients.
//!
//! Given a union, a generator writes code that does not compile, or that picks the wrong choice and drops the user's data. So the
//! plain description has one type in each place, and leaves it to the node to refuse a wrong value. Each JSON value that fits an
//! exact schema also fits the plain one.

use serde_json::{Map, Value, json};

const PREFIX: &str = "#/components/schemas/";
const JSON: &str = "application/json";

/// Returns the plain form of the exact description.
pub(super) fn description(exact: &Value) -> Value {
    let schemas = Schemas(&exact["components"]["schemas"]);
    let mut plain = exact.clone();

    let mut models: Map<String, Value> = members(schemas.0)
        .filter(|(_, schema)| is_model(schema))
        .map(|(name, schema)| (name.clone(), schemas.plain(schema)))
        .collect();

    for operation in values_mut(&mut plain["paths"]).flat_map(values_mut) {
        models.extend(schemas.unite_successes(operation));
        schemas.simplify_operation(operation);
    }

    let components = &mut plain["components"];
    components["schemas"] = models.into();
    for header in values_mut(&mut components["headers"]) {
        header["schema"] = schemas.plain(&header["schema"]);
    }
    for problem in values_mut(&mut components["responses"]) {
        problem["content"]["application/problem+json"]["schema"] = reference("Problem");
    }
    plain
}

/// The named schemas of the exact description.
struct Schemas<'a>(&'a Value);

impl Schemas<'_> {
    /// Gives all successes of an operation one type, because a generated function has one type of result. Returns the name and
    /// the schema of that type if it is new.
    fn unite_successes(&self, operation: &mut Value) -> Option<(String, Value)> {
        let (initial, rest) = operation["operationId"].as_str()?.split_at(1);
        let name = format!("{}{rest}Response", initial.to_ascii_uppercase());

        let bodies: Vec<&mut Value> =
            successes(operation).filter_map(|response| response.get_mut("content")?.get_mut(JSON)).collect();
        let mut types: Vec<&Value> = bodies.iter().flat_map(|body| choices(&body["schema"])).collect();
        types.dedup();
        if types.len() < 2 {
            return None;
        }

        let mut united = types.iter().map(|one| self.plain(one)).reduce(|left, right| self.united(&left, &right))?;
        united["description"] =
            "The combined fields of all variants of this response. `/v1/docs` shows each variant.".into();
        for body in bodies {
            body["schema"] = reference(&name);
        }
        Some((name, united))
    }

    fn simplify_operation(&self, operation: &mut Value) {
        for parameter in operation["parameters"].as_array_mut().into_iter().flatten() {
            parameter["schema"] = self.plain(&parameter["schema"]);
        }
        if let Some(body) = operation.get_mut("requestBody") {
            self.simplify_body(body);
        }
        for response in successes(operation) {
            self.simplify_body(response);
        }
    }

    /// Leaves a request or a response with one media type: the one that is used unless the client asks for another.
    fn simplify_body(&self, body: &mut Value) {
        let Some(Value::Object(content)) = body.get_mut("content") else { return };
        if let Some(usual) = ["text/plain", JSON].into_iter().find(|media_type| content.contains_key(*media_type)) {
            content.retain(|media_type, _| media_type == usual);
        }

        for (media_type, described) in content {
            described["schema"] = match media_type.as_str() {
                JSON => self.plain(&described["schema"]),
                "application/octet-stream" => json!({"type": "string", "format": "binary"}),
                _ => json!({"type": "string"}),
            };
        }
    }

    /// Returns the plain form of a schema.
    fn plain(&self, exact: &Value) -> Value {
        let mut plain = self.plain_type(exact);
        if let Some(description) = exact.get("description") {
            plain["description"] = description.clone();
        }

        // A generated client would send the default, even where the node refuses the field or has a better value for it.
        if let Some(default) = exact.get("default") {
            plain["description"] = match plain["description"].as_str() {
                Some(description) => format!("{description} Default: `{default}`.").into(),
                None => format!("Default: `{default}`.").into(),
            };
        }
        plain
    }

    fn plain_type(&self, exact: &Value) -> Value {
        if let Some(name) = referred_name(exact) {
            return match self.0.get(name) {
                Some(target) if !is_model(target) => self.plain(target),
                _ => reference(name),
            };
        }

        if let Some(parts) = exact["allOf"].as_array() {
            return self.joined(parts);
        }

        if let Some(choices) = union_of(exact) {
            let (nulls, others): (Vec<&Value>, Vec<&Value>) = choices.iter().partition(|one| one["type"] == "null");
            return match others[..] {
                [only] if nulls.is_empty() => self.plain(only),
                [only] => or_null(self.plain(only)),
                _ => free_json(),
            };
        }

        match single_type(exact) {
            Some(name) => self.plain_single_type(exact, name),
            None => free_json(),
        }
    }

    fn plain_single_type(&self, exact: &Value, type_name: &str) -> Value {
        // Patterns and limits are left out. Languages differ in their regular expressions, and a client that checks them would
        // refuse what a later release allows.
        let mut plain: Value = members(exact)
            .filter(|(keyword, _)| ["type", "format", "enum", "required", "example"].contains(&keyword.as_str()))
            // An id stays a string, so that it can be passed to a path, which also takes short ids.
            .filter(|(keyword, value)| !(*keyword == "format" && *value == "uuid"))
            .map(|(keyword, value)| (keyword.clone(), value.clone()))
            .collect();

        if let Some(fields) = exact.get("properties") {
            plain["properties"] = members(fields).map(|(name, field)| (name.clone(), self.plain(field))).collect();
        }

        match type_name {
            // Generators take 32 bits with a sign otherwise.
            "integer" => plain["format"] = "int64".into(),
            "array" => plain["items"] = self.plain(&exact["items"]),
            "object" => match &exact["additionalProperties"] {
                // With `true`, a TypeScript client would send `runAt` beside `run_at`, and the node would refuse it.
                Value::Bool(false) => {}
                member @ Value::Object(_) => plain["additionalProperties"] = self.plain(member),
                // Without `true`, clients drop the settings of a connection, or refuse the new fields of a later release.
                _ => plain["additionalProperties"] = true.into(),
            },
            _ => {}
        }
        plain
    }

    /// Returns one plain schema for the parts of an `allOf`.
    fn joined(&self, parts: &[Value]) -> Value {
        if let [only] = parts {
            return self.plain(only);
        }

        let parts: Vec<Value> = parts.iter().map(|part| self.expanded(&self.plain(part))).collect();
        let fields = parts.iter().flat_map(|part| members(&part["properties"]));
        let required = parts.iter().flat_map(|part| items(&part["required"]));
        open_object(fields.map(|(name, field)| (name.clone(), field.clone())).collect(), required.collect())
    }

    /// Returns a plain schema that fits the values of two plain schemas.
    fn united(&self, left: &Value, right: &Value) -> Value {
        if is_same_type(left, right) || is_same_type(left, &or_null(right.clone())) {
            return left.clone();
        }

        let left = self.expanded(left);
        let right = self.expanded(right);
        match (left["type"].as_str(), right["type"].as_str()) {
            (Some("array"), Some("array")) => {
                json!({"type": "array", "items": self.united(&left["items"], &right["items"])})
            }
            (Some("object"), Some("object")) => self.united_objects(&left, &right),
            _ => free_json(),
        }
    }

    /// Returns an object with the fields of both. A field is required only if both require it.
    fn united_objects(&self, left: &Value, right: &Value) -> Value {
        let mut fields = Map::new();
        for (name, field) in members(&left["properties"]).chain(members(&right["properties"])) {
            let united = fields.get(name).map_or_else(|| field.clone(), |earlier| self.united(earlier, field));
            fields.insert(name.clone(), united);
        }

        let required = items(&left["required"]).filter(|name| items(&right["required"]).any(|other| other == *name));
        open_object(fields, required.collect())
    }

    /// Returns the model that a plain schema refers to, or else that schema.
    fn expanded(&self, plain: &Value) -> Value {
        referred_name(plain).map_or_else(|| plain.clone(), |name| self.plain(&self.0[name]))
    }
}

/// Returns whether a schema becomes a class. Others are written out where they are used: free JSON must not become a class,
/// and in Go two named enums can't share a value such as `failed`.
fn is_model(schema: &Value) -> bool {
    schema.get("properties").is_some() || schema.get("allOf").is_some()
}

fn is_same_type(left: &Value, right: &Value) -> bool {
    let is_rule = |(keyword, _): &(&String, &Value)| *keyword != "description";
    members(left).filter(is_rule).eq(members(right).filter(is_rule))
}

/// Returns the name of a schema's type, if it has exactly one beside `null`.
fn single_type(schema: &Value) -> Option<&str> {
    let listed: Vec<&Value> = items(&schema["type"]).filter(|name| *name != "null").collect();
    match listed[..] {
        [only] => only.as_str(),
        _ => schema["type"].as_str(),
    }
}

/// Lets a plain schema allow `null`. This is the only union that all generators know.
fn or_null(mut plain: Value) -> Value {
    if let Some(name) = referred_name(&plain) {
        let mut nullable = json!({"oneOf": [reference(name), {"type": "null"}]});
        if let Some(description) = plain.get("description") {
            nullable["description"] = description.clone();
        }
        return nullable;
    }

    if plain["type"].is_string() {
        plain["type"] = json!([plain["type"], "null"]);
        if let Some(Value::Array(values)) = plain.get_mut("enum") {
            values.push(Value::Null);
        }
    }
    plain
}

fn free_json() -> Value {
    json!({})
}

fn open_object(fields: Map<String, Value>, required: Vec<&Value>) -> Value {
    json!({"type": "object", "properties": fields, "required": required, "additionalProperties": true})
}

fn reference(name: &str) -> Value {
    json!({"$ref": format!("{PREFIX}{name}")})
}

fn referred_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix(PREFIX)
}

fn union_of(schema: &Value) -> Option<&[Value]> {
    schema["anyOf"].as_array().or(schema["oneOf"].as_array()).map(Vec::as_slice)
}

fn choices(schema: &Value) -> &[Value] {
    union_of(schema).unwrap_or(std::slice::from_ref(schema))
}

fn successes(operation: &mut Value) -> impl Iterator<Item = &mut Value> {
    let responses = operation["responses"].as_object_mut().into_iter().flatten();
    responses.filter(|(status, _)| status.starts_with('2')).map(|(_, response)| response)
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn values_mut(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(Map::values_mut)
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests;
