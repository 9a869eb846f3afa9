//! The names in a definition: their order, and the errors for unknown ones.

use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::escaped;
use relais_spec::spelling::nearest;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use std::collections::HashSet;
use std::fmt;

/// An error lists so many names.
const LISTED_MAX: usize = 12;

/// The members of an object, in the order in which their author has written them.
#[derive(Debug, Default)]
pub(crate) struct Ordered(pub(crate) Vec<(String, Value)>);

impl Serialize for Ordered {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Ordered {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Ordered {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map with names as its keys")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        let mut names = HashSet::new();
        while let Some((name, value)) = map.next_entry::<String, Value>()? {
            if !names.insert(name.clone()) {
                return Err(A::Error::custom(format!("has `{name}` twice")));
            }
            self.0.push((name, value));
        }
        Ok(self)
    }
}

/// Checks the name of a step or a parameter.
pub(crate) fn check_name(name: &str, pointer: &str, errors: &mut FieldErrors) {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    if !(name.starts_with(|c: char| c.is_ascii_lowercase()) && name.len() <= 64 && name.chars().all(fits)) {
        push(errors, pointer, "a name has 1 to 64 characters of a-z 0-9 _ and starts with a letter");
    }
}

/// Says that there is no `what` with this name, and which one may be meant.
pub(crate) fn unknown<'a>(what: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let (known, name): (Vec<&str>, String) = (known.into_iter().collect(), name.chars().take(80).collect());
    match nearest(&name, known.iter().copied()) {
        Some(near) => format!("there is no {what} `{name}`; did you mean `{near}`?"),
        None if known.is_empty() || known.len() > LISTED_MAX => format!("there is no {what} `{name}`"),
        None => format!("there is no {what} `{name}`; use one of {}", known.join(", ")),
    }
}

/// Returns the members of an object that are known and not `null`. Each other one is an error.
pub(crate) fn fields_of(value: &Value, pointer: &str, known: &[&str], errors: &mut FieldErrors) -> Map<String, Value> {
    if !value.is_object() && !value.is_null() {
        push(errors, pointer, "must be a map");
    }
    let mut fields = value.as_object().cloned().unwrap_or_default();
    fields.retain(|name, value| {
        if !known.contains(&name.as_str()) {
            push(errors, &format!("{pointer}/{}", escaped(name)), &unknown("field", name, known.iter().copied()));
        }
        known.contains(&name.as_str()) && !value.is_null()
    });
    fields
}
