//! JSON objects whose members stay text, so that users' numbers keep their digits.

use super::{Json, Token, fields_up_to, replace};
use serde_json::Value;
use std::collections::BTreeMap;

/// No part of a valid job is longer, and none has more members.
const VALUE_BYTES_MAX: usize = 2 << 20;
const MEMBERS_MAX: usize = 1 << 18;

/// The members of an object, as slices of its text.
pub type Members<'a> = BTreeMap<String, &'a str>;

/// Returns the members of an object; `None` for any other text.
pub fn of(json: &str) -> Option<Members<'_>> {
    let fields = fields_up_to(json, MEMBERS_MAX)?;
    Some(fields.into_iter().map(|(name, value)| (name.into_owned(), value)).collect())
}

/// Returns the value at a path like `requires/labels`, unless it is `null`.
pub fn find<'a>(members: &Members<'a>, path: &str) -> Option<&'a str> {
    let mut names = path.split('/');
    let first = *members.get(names.next()?)?;
    names.try_fold(first, |json, name| of(json)?.get(name).copied()).filter(|json| *json != "null")
}

/// Returns the text of an object with these members.
pub fn write<T: AsRef<str>>(members: &BTreeMap<String, T>) -> String {
    let member = |(name, json): (&String, &T)| format!("{}:{}", Value::from(name.as_str()), json.as_ref());
    format!("{{{}}}", members.iter().map(member).collect::<Vec<_>>().join(","))
}

/// Applies changes to an object. `null` removes a member. The objects for whose paths `is_merged` holds are changed in the same
/// way; all other values are replaced as a whole.
pub fn merged(before: &str, changes: &str, is_merged: &dyn Fn(&[&str]) -> bool) -> String {
    let Some((before, changed)) = of(before).zip(of(changes)) else { return changes.to_owned() };
    let mut all: BTreeMap<String, String> = before.into_iter().map(|(name, json)| (name, json.to_owned())).collect();

    for (name, json) in changed {
        let value = match all.remove(&name) {
            _ if json == "null" => continue,
            Some(before) if is_merged(&[&name]) => {
                merged(&before, json, &|below| is_merged(&[&[name.as_str()], below].concat()))
            }
            _ => json.to_owned(),
        };
        all.insert(name, value);
    }
    write(&all)
}

/// Parses a value that is short enough to be a part of a job.
pub fn value(json: &str) -> Option<Json> {
    (json.len() <= VALUE_BYTES_MAX).then(|| serde_json::from_str(json).ok())?
}

/// Returns whether two texts differ only in white space, escapes and the order of members.
pub fn is_same(one: &str, other: &str) -> bool {
    one == other || (value(one).is_some_and(|one| Some(one) == value(other)) && numbers(one) == numbers(other))
}

/// Returns the numbers as they are written. Parsed ones lose digits.
fn numbers(json: &str) -> Vec<String> {
    let mut numbers = Vec::new();
    replace(json, |token| {
        if let Token::Number(digits) = token {
            numbers.push(digits.to_owned());
        }
        None
    });
    numbers.sort_unstable();
    numbers
}
