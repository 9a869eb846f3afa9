//! Writes a struct for each object that a response of the API can contain, from the API's description.

use serde_json::Value;
use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;

const DESCRIPTION: &str = "../../node/api/openapi.exact.json";
/// The names of fields that are keywords of Rust.
const KEYWORDS: [&str; 3] = ["for", "ref", "type"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={DESCRIPTION}");
    let description: Value = serde_json::from_slice(&std::fs::read(DESCRIPTION)?)?;
    let schemas = Schemas(&description["components"]["schemas"]);
    let mut names = BTreeSet::new();
    schemas.collect(&description["components"]["responses"], &mut names);
    for operation in values(&description["paths"]).flat_map(values) {
        schemas.collect(&operation["responses"], &mut names);
    }
    let code: String = names.into_iter().filter_map(|name| schemas.definition(name)).collect();
    Ok(std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("types.rs"), code)?)
}

/// Returns the members of an object, or the items of an array.
fn values(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_object().into_iter().flat_map(|object| object.values()).chain(value.as_array().into_iter().flatten())
}

fn referred_name(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix("#/components/schemas/")
}

/// Returns the names of a schema's types. `null` is one of them.
fn type_names(schema: &Value) -> impl Iterator<Item = &str> {
    std::iter::once(&schema["type"]).chain(values(&schema["type"])).filter_map(Value::as_str)
}

fn is_nullable(schema: &Value) -> bool {
    type_names(schema).any(|name| name == "null") || values(&schema["oneOf"]).any(is_nullable)
}

/// The named schemas of the description.
struct Schemas<'a>(&'a Value);

impl<'a> Schemas<'a> {
    /// Adds the names of all schemas that `value` leads to.
    fn collect(&self, value: &'a Value, names: &mut BTreeSet<&'a str>) {
        if let Some(name) = referred_name(value).filter(|name| names.insert(name)) {
            self.collect(&self.0[name], names);
        }
        values(value).for_each(|inner| self.collect(inner, names));
    }

    /// Returns the struct of a schema, if it has fields.
    fn definition(&self, name: &str) -> Option<String> {
        let schema = &self.0[name];
        let field = |(field, of_field): (&String, &Value)| {
            let is_required = values(&schema["required"]).any(|required| required == field);
            let inner = self.rust_type(of_field, name);
            // For these types, a missing field means the same as the default.
            let has_default = ["bool", "Value"].contains(&inner.as_str()) || inner.starts_with("Vec<");
            let is_optional = if is_nullable(of_field) { inner != "Value" } else { !is_required && !has_default };
            let (whole, reader) = match is_optional {
                true => (format!("Option<{inner}>"), ""),
                false => (inner, r#"#[serde(deserialize_with = "null_as_default")]"#),
            };
            let raw = if KEYWORDS.contains(&field.as_str()) { "r#" } else { "" };
            format!("    {} {reader} pub {raw}{field}: {whole},\n", documentation(of_field, field))
        };
        let fields: String = schema["properties"].as_object()?.iter().map(field).collect();
        let derives = "#[derive(Clone, Debug, Default, Deserialize)] #[serde(default)]";
        Some(format!("{} {derives}\npub struct {name} {{\n{fields}}}\n", documentation(schema, name)))
    }

    /// Returns the type of a schema's values other than `null`, for a field of the struct `outer`.
    fn rust_type(&self, schema: &Value, outer: &str) -> String {
        match referred_name(schema) {
            Some(name) if name == outer => return format!("Box<{name}>"),
            Some(name) if self.0[name]["properties"].is_object() => return name.to_owned(),
            Some(name) => return self.rust_type(&self.0[name], outer),
            None => {}
        }
        if let [only] = values(&schema["oneOf"]).filter(|choice| !is_nullable(choice)).collect::<Vec<_>>()[..] {
            return self.rust_type(only, outer);
        }
        let members = &schema["additionalProperties"];
        match type_names(schema).filter(|name| *name != "null").collect::<Vec<_>>()[..] {
            ["string"] => "String".to_owned(),
            ["boolean"] => "bool".to_owned(),
            ["number"] => "f64".to_owned(),
            ["integer"] if schema["minimum"].as_f64() >= Some(0.0) => "u64".to_owned(),
            ["integer"] => "i64".to_owned(),
            ["array"] => format!("Vec<{}>", self.rust_type(&schema["items"], outer)),
            ["object"] if members.is_object() => {
                let member = self.rust_type(members, outer);
                format!("BTreeMap<String, {}>", if is_nullable(members) { format!("Option<{member}>") } else { member })
            }
            _ => "Value".to_owned(),
        }
    }
}

fn documentation(schema: &Value, name: &str) -> String {
    let described = std::iter::once(schema).chain(values(&schema["oneOf"])).find_map(|one| one["description"].as_str());
    format!("#[doc = {:?}]", described.map_or_else(|| format!("`{name}` in the API."), str::to_owned))
}
