//! The parameters of a workflow, and the values that a run gets for them.

use crate::names::{Ordered, check_name, fields_of, unknown};
use crate::value_type::Type;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::escaped;
use serde_json::{Map, Value};

const TYPES: [&str; 5] = ["string", "integer", "number", "boolean", "date"];
/// The most parameters, and the most bytes in all their values as JSON.
const PARAMS_MAX: usize = 100;
const VALUES_BYTES_MAX: usize = 64 << 10;

/// A parameter.
#[derive(Debug)]
pub struct Param {
    /// Its name.
    pub name: String,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: &'static str,
    /// What it is for.
    pub description: String,
    /// The values that it may have; empty for all.
    pub choices: Vec<Value>,
    /// Without this, each run must give a value.
    pub default: Option<Value>,
}

impl Param {
    pub(crate) fn json_type(&self) -> Type {
        match self.kind {
            "integer" | "number" => Type::Number,
            "boolean" => Type::Boolean,
            _ => Type::String,
        }
    }

    fn check(&self, value: &Value) -> Result<(), String> {
        let is_date = |text: &str| text.parse::<jiff::civil::Date>().is_ok_and(|date| date.to_string() == text);
        let (fits, needed) = match self.kind {
            "integer" => (value.is_i64(), "an integer"),
            "date" => (value.as_str().is_some_and(is_date), "a date like 2026-12-31"),
            _ => (Type::of(value) == self.json_type(), self.json_type().words()),
        };
        let shown = || format!("{:.80}", value.to_string());
        if !fits {
            return Err(format!("is {}, but must be {needed}", shown()));
        }
        if !self.choices.is_empty() && !self.choices.contains(value) {
            return Err(format!("is {}, but must be one of {}", shown(), Value::from(self.choices.clone())));
        }
        Ok(())
    }
}

/// Reads the field `params` of a definition.
pub(crate) fn read(all: &Ordered, errors: &mut FieldErrors) -> Vec<Param> {
    if all.0.len() > PARAMS_MAX {
        push(errors, "/params", &format!("has more than {PARAMS_MAX} parameters"));
    }
    let read_one = |(name, value): &(String, Value)| {
        let pointer = format!("/params/{}", escaped(name));
        check_name(name, &pointer, errors);
        let fields = Value::from(fields_of(value, &pointer, &["type", "description", "choices", "default"], errors));
        let given = if fields["type"].is_null() { "string" } else { fields["type"].as_str().unwrap_or_default() };
        let kind = TYPES.into_iter().find(|kind| *kind == given).unwrap_or_else(|| {
            push(errors, &format!("{pointer}/type"), &unknown("type", given, TYPES));
            "string"
        });
        let description = fields["description"].as_str().unwrap_or_default().to_owned();
        let mut param = Param { name: name.clone(), kind, description, choices: Vec::new(), default: None };
        let choices = fields["choices"].as_array().cloned().unwrap_or_default();
        if choices.is_empty() && !fields["choices"].is_null() {
            push(errors, &format!("{pointer}/choices"), "must be a list of values");
        }
        for (at, why) in choices.iter().enumerate().filter_map(|(at, choice)| Some((at, param.check(choice).err()?))) {
            push(errors, &format!("{pointer}/choices/{at}"), &why);
        }
        param.choices = choices;
        param.default = fields.get("default").cloned();
        if let Some(Err(why)) = param.default.as_ref().map(|default| param.check(default)).filter(|_| kind == given) {
            push(errors, &format!("{pointer}/default"), &why);
        }
        param
    };
    all.0.iter().take(PARAMS_MAX).map(read_one).collect()
}

/// Returns the values of all parameters: those that are given, or else their defaults.
///
/// # Errors
/// For each value that is missing, unknown or wrong. The pointers begin with `/params`.
pub fn resolve(params: &[Param], given: &Map<String, Value>) -> Result<Value, FieldErrors> {
    let (mut values, mut errors) = (Map::new(), Vec::new());
    let names = || params.iter().map(|param| param.name.as_str());
    for name in given.keys().filter(|name| !names().any(|known| known == *name)).take(PARAMS_MAX) {
        push(&mut errors, &format!("/params/{}", escaped(name)), &unknown("parameter", name, names()));
    }
    for param in params {
        let value = given.get(&param.name).filter(|value| !value.is_null()).or(param.default.as_ref());
        let checked =
            value.map_or_else(|| Err("is missing, and has no default".to_owned()), |value| param.check(value));
        if let Err(why) = checked {
            push(&mut errors, &format!("/params/{}", param.name), &why);
        }
        values.insert(param.name.clone(), value.cloned().unwrap_or_default());
    }
    let values = Value::from(values);
    if values.to_string().len() > VALUES_BYTES_MAX {
        push(&mut errors, "/params", "is longer than 64 KiB; store the data elsewhere and pass its location");
    }
    if errors.is_empty() { Ok(values) } else { Err(errors) }
}
