//! The parameters of a workflow, and the values that a run gets for them.

use crate::expression::value_type::Type;
use crate::names::unknown;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::{Json, escaped};

pub(crate) const TYPES: [&str; 6] = ["string", "integer", "number", "boolean", "date", "list"];
/// So many unknown parameters are named.
const UNKNOWN_MAX: usize = 100;
/// The most bytes in the values of all parameters of a new run, as JSON.
const VALUES_BYTES_MAX: usize = 64 << 10;

/// A parameter.
#[derive(Debug)]
pub struct Param {
    /// Its name.
    pub name: String,
    /// `string`, `integer`, `number`, `boolean`, `date` or `list`.
    pub kind: &'static str,
    /// The list of the values that it may have, unless it may have all.
    pub choices: Option<Json>,
    /// The same for the items of a list.
    pub item_choices: Option<Json>,
    /// Without this, each run must give a value.
    pub default: Option<Json>,
}

impl Param {
    pub(crate) fn read(name: &str, fields: &Json) -> Self {
        let given = fields.get("type");
        let kind = TYPES.into_iter().find(|kind| given.as_str().as_deref() == Some(kind)).unwrap_or("string");
        let listed = fields.member("choices").filter(|choices| choices.item(0).is_some());
        let (choices, item_choices) = if kind == "list" { (None, listed) } else { (listed, None) };
        Self { name: name.to_owned(), kind, choices, item_choices, default: fields.given("default") }
    }

    /// Returns whether the author has written all that it can have.
    pub(crate) fn is_listed(&self) -> bool {
        self.item_choices.is_some() || self.listed_values().is_some()
    }

    /// Returns the list of all values that it can have, unless it is free.
    pub(crate) fn listed_values(&self) -> Option<Json> {
        self.choices.clone().or_else(|| (self.kind == "boolean").then(|| Json::list([false.into(), true.into()])))
    }

    pub(crate) fn json_type(&self) -> Type {
        match self.kind {
            "integer" | "number" => Type::Number,
            "boolean" => Type::Boolean,
            "list" => Type::List,
            _ => Type::String,
        }
    }

    /// Refuses a value of another type.
    pub(crate) fn require_type(&self, value: &Json) -> Result<(), String> {
        let is_date = |text: &str| text.parse::<jiff::civil::Date>().is_ok_and(|date| date.to_string() == text);
        let (fits, needed) = match self.kind {
            "integer" => (value.text().parse::<i64>().is_ok(), "an integer"),
            "date" => (value.as_str().is_some_and(|text| is_date(&text)), "a date like 2026-12-31"),
            _ => (Type::of(value) == self.json_type(), self.json_type().words()),
        };
        if fits { Ok(()) } else { Err(format!("is {value:.80}, but must be {needed}")) }
    }

    /// Refuses a value that it can't have.
    pub(crate) fn require(&self, value: &Json) -> Result<(), String> {
        self.require_type(value)?;
        if let Some(choices) = &self.item_choices
            && let Some(wrong) = value.items().find(|item| choices.items().all(|choice| choice != *item))
        {
            return Err(format!("contains {wrong:.80}, but each item must be one of {choices:.1000}"));
        }

        match &self.choices {
            Some(choices) if choices.items().all(|choice| choice != *value) => {
                Err(format!("is {value:.80}, but must be one of {choices:.1000}"))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the values that a stored run or schedule has for its parameters, as a map.
#[must_use]
pub fn stored(spec: &relais_protocol::jobs::spec::JobSpec) -> Json {
    let text = spec.role().workflow_run().and_then(|run| run.params());
    text.and_then(|text| Json::parse(text).ok()).unwrap_or_else(|| Json::map::<&str>([]))
}

/// Returns the values of all parameters for a new run: those in the map `given`, or else their defaults.
///
/// # Errors
/// For each value that is missing, unknown or wrong, and if they are too long. The pointers begin with `/params`.
pub fn resolve(params: &[Param], given: &Json) -> Result<Json, FieldErrors> {
    let values = complete(params, given)?;
    if values.text().len() > VALUES_BYTES_MAX {
        let mut errors = Vec::new();
        push(&mut errors, "/params", "is larger than 64 KiB; store the data elsewhere and pass its location");
        return Err(errors);
    }
    Ok(values)
}

/// Returns the values of an earlier run in this version of its workflow: a new parameter has its default, and a removed one is
/// left out.
///
/// # Errors
/// Like [`resolve`].
pub fn carried_over(params: &[Param], earlier: &Json) -> Result<Json, FieldErrors> {
    let known = earlier.members().filter(|(name, _)| params.iter().any(|param| param.name == *name));
    resolve(params, &Json::map(known))
}

/// Like [`resolve`], for a run that has begun. It refuses only what contradicts the definition.
pub(crate) fn complete(params: &[Param], given: &Json) -> Result<Json, FieldErrors> {
    let mut errors = Vec::new();
    let names = || params.iter().map(|param| param.name.as_str());
    for (name, _) in given.members().filter(|(name, _)| !names().any(|known| known == name)).take(UNKNOWN_MAX) {
        push(&mut errors, &format!("/params/{}", escaped(&name)), &unknown("parameter", &name, names()));
    }

    let mut values = Vec::new();
    for param in params {
        let value = given.given(&param.name).or_else(|| param.default.clone());
        let value = value.ok_or_else(|| "is missing, and has no default".to_owned());
        match value.and_then(|value| param.require(&value).map(|()| value)) {
            Ok(value) => values.push((param.name.as_str(), value)),
            Err(why) => push(&mut errors, &format!("/params/{}", param.name), &why),
        }
    }
    if errors.is_empty() { Ok(Json::map(values)) } else { Err(errors) }
}
