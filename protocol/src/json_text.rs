//! JSON that stays text. A tree would take many times the memory, and would round users' numbers.
//!
//! - The functions here and in [`members`] read and change single values. All other bytes stay as their author wrote them.
//! - A [`Json`] is for values that are compared or computed with. Its text is canonical.

pub mod members;

mod canonical;
mod value;

pub use value::Json;

use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;

/// A string that borrows from the text if it has no escapes, also within an `Option`.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl<'a> From<Cow<'a, str>> for Text<'a> {
    fn from(text: Cow<'a, str>) -> Self {
        Self(text)
    }
}

/// Returns the names and the JSON texts of an object's fields, in their order and with duplicates; `None` if `json` is not
/// an object.
#[must_use]
pub fn fields_of(json: &str) -> Option<Vec<(Cow<'_, str>, &str)>> {
    fields_up_to(json, usize::MAX)
}

/// Also returns `None` for an object with more fields.
fn fields_up_to(json: &str, count_max: usize) -> Option<Vec<(Cow<'_, str>, &str)>> {
    struct Fields {
        count_max: usize,
    }

    impl<'de> Visitor<'de> for Fields {
        type Value = Vec<(Cow<'de, str>, &'de str)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
            let mut fields = Vec::new();
            while let Some((Text(name), value)) = map.next_entry::<_, &RawValue>()? {
                if fields.len() == self.count_max {
                    return Err(A::Error::custom("too many fields"));
                }
                fields.push((name, value.get()));
            }
            Ok(fields)
        }
    }

    let mut reader = serde_json::Deserializer::from_str(json);
    let fields = reader.deserialize_map(Fields { count_max }).ok()?;
    reader.end().is_ok().then_some(fields)
}

/// Returns the length of the string at the start of `json`, with its quotes.
fn string_len(json: &[u8]) -> usize {
    let mut at = 1;
    while at < json.len() && json[at] != b'"' {
        at += if json[at] == b'\\' { 2 } else { 1 };
    }
    (at + 1).min(json.len())
}

/// A place in JSON text.
#[derive(Clone, Copy, Debug)]
pub enum Token<'a> {
    /// A string or the name of a field, without quotes and escapes.
    Text(&'a str),
    /// A number, as it is written.
    Number(&'a str),
    /// An object or an array begins. This is all the text from there on.
    Nested(&'a str),
}

/// What becomes of a [`Token`].
#[derive(Clone, Debug)]
pub struct Replacement {
    /// The string that takes its place.
    pub text: String,
    /// For [`Token::Nested`]: the length of the object or array.
    pub nested_len: usize,
}

impl From<String> for Replacement {
    fn from(text: String) -> Self {
        Self { text, nested_len: 0 }
    }
}

/// Returns valid JSON text with the tokens replaced for which `change` returns something; `None` if there are none. It does
/// not recurse, so the text may have any depth.
pub fn replace(json: &str, mut change: impl FnMut(Token<'_>) -> Option<Replacement>) -> Option<String> {
    let (bytes, mut changed, mut copied, mut at) = (json.as_bytes(), String::new(), 0, 0);
    while at < bytes.len() {
        let (len, new) = match bytes[at] {
            b'"' => {
                let len = string_len(&bytes[at..]);
                let quoted = &json[at..at + len];
                // Half of a surrogate pair can't be decoded. The rest of such a string still counts.
                let Text(text) = serde_json::from_str(quoted).unwrap_or_else(|_| Text(quoted.trim_matches('"').into()));
                (len, change(Token::Text(&text)))
            }
            b'-' | b'0'..=b'9' => {
                let len = bytes[at..].iter().take_while(|byte| b"+-.eE0123456789".contains(byte)).count();
                (len, change(Token::Number(&json[at..at + len])))
            }
            b'{' | b'[' => {
                let new = change(Token::Nested(&json[at..]));
                (new.as_ref().map_or(1, |new| new.nested_len), new)
            }
            _ => (1, None),
        };
        if let Some(new) = new {
            changed.push_str(&json[copied..at]);
            changed.push_str(&Value::from(new.text).to_string());
            copied = at + len;
        }
        at += len;
    }
    (copied > 0).then(|| changed + &json[copied..])
}

/// Returns valid JSON text in which the objects and arrays below `depth_max` others are strings of their text; `None` if
/// there are none.
#[must_use]
pub fn flattened(json: &str, depth_max: usize) -> Option<String> {
    let (bytes, mut changed, mut copied, mut at) = (json.as_bytes(), String::new(), 0, 0);
    let (mut depth, mut start) = (0_usize, 0);
    while at < bytes.len() {
        match bytes[at] {
            b'"' => at += string_len(&bytes[at..]) - 1,
            b'{' | b'[' => {
                if depth == depth_max {
                    start = at;
                }
                depth += 1;
            }
            b'}' | b']' => {
                depth = depth.checked_sub(1)?;
                if depth == depth_max {
                    changed.push_str(&json[copied..start]);
                    changed.push_str(&Value::from(&json[start..=at]).to_string());
                    copied = at + 1;
                }
            }
            _ => {}
        }
        at += 1;
    }
    (copied > 0).then(|| changed + &json[copied..])
}

/// Returns `false` if JSON text surely lacks a key of ASCII letters. That is much cheaper than to parse the text.
#[must_use]
pub fn may_have_key(text: &str, key: &str) -> bool {
    // An escape can stand for a letter of the key.
    text.contains(key) || text.contains("\\u00")
}
