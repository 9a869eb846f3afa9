//! JSON objects whose members stay text, so that users' numbers keep their digits.

use relais_protocol::json_text::{self, Token};
use relais_protocol::spec::PAYLOAD_BYTES_MAX;
use relais_spec::json::Json;
use serde::Deserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// No object in a valid job has more members.
const MEMBERS_MAX: usize = PAYLOAD_BYTES_MAX / 4;

/// The members of an object, as slices of its text.
pub(crate) type Members<'a> = BTreeMap<String, &'a str>;

struct Reader;

impl<'de> Visitor<'de> for Reader {
    type Value = Members<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Members::new();
        for _ in 0..MEMBERS_MAX {
            let Some((name, value)) = map.next_entry::<String, &RawValue>()? else { return Ok(members) };
            members.insert(name, value.get());
        }
        Err(A::Error::custom("too many members"))
    }
}

/// Returns the members of an object; `None` for any other text.
pub(crate) fn of(json: &str) -> Option<Members<'_>> {
    serde_json::Deserializer::from_str(json).deserialize_map(Reader).ok()
}

/// Returns the value at a path like `requires/labels`, unless it is `null`.
pub(crate) fn find<'a>(members: &Members<'a>, path: &str) -> Option<&'a str> {
    let mut names = path.split('/');
    let first = *members.get(names.next()?)?;
    names.try_fold(first, |json, name| of(json)?.get(name).copied()).filter(|json| *json != "null")
}

/// Returns the text of an object with these members.
pub(crate) fn write<T: AsRef<str>>(members: &BTreeMap<String, T>) -> String {
    let member = |(name, json): (&String, &T)| format!("{}:{}", Value::from(name.as_str()), json.as_ref());
    format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(","))
}

/// Applies changes to the object at `pointer`. `null` removes a member. The objects for whose pointers `is_merged` holds are
/// changed in the same way; all other values are replaced as a whole.
pub(crate) fn merged(before: &str, changes: &str, pointer: &str, is_merged: &dyn Fn(&str) -> bool) -> String {
    let Some((before, changed)) = of(before).zip(of(changes)) else { return changes.to_owned() };
    let mut all: BTreeMap<String, String> = before.into_iter().map(|(name, json)| (name, json.to_owned())).collect();
    for (name, json) in changed {
        let (pointer, before) = (format!("{pointer}/{}", relais_spec::json::escaped(&name)), all.remove(&name));
        match before {
            _ if json == "null" => {}
            Some(before) if is_merged(&pointer) => drop(all.insert(name, merged(&before, json, &pointer, is_merged))),
            _ => drop(all.insert(name, json.to_owned())),
        }
    }
    write(&all)
}

/// Parses a value that is short enough to be a part of a job.
pub(crate) fn value(json: &str) -> Option<Json> {
    (json.len() <= 2 * PAYLOAD_BYTES_MAX).then(|| serde_json::from_str(json).ok())?
}

/// Returns whether two texts differ only in white space, escapes and the order of members.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    one == other || (value(one).is_some_and(|one| Some(one) == value(other)) && numbers(one) == numbers(other))
}

/// Returns the numbers as they are written. Parsed ones lose digits.
fn numbers(json: &str) -> Vec<String> {
    let mut numbers = Vec::new();
    json_text::replace(json, |token| {
        if let Token::Number(digits) = token {
            numbers.push(digits.to_owned());
        }
        None
    });
    numbers.sort_unstable();
    numbers
}
