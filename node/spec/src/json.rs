//! Parsing of JSON bodies, with the JSON pointer of the first error. [`Json`] holds the values that users choose.

#![warn(missing_docs)]

mod outline;

pub use relais_protocol::json_text::Json;

pub(crate) use outline::Outline;

use crate::error::{Cause, SpecError};
use crate::spelling::nearest;
use relais_protocol::decode_error;
use serde::de::value::MapAccessDeserializer;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::error::Category;
use serde_json::value::RawValue;
use serde_path_to_error::{Path, Segment};
use std::fmt;
use std::marker::PhantomData;
use utoipa::ToSchema;

/// Parses a body that must be a JSON object.
///
/// # Errors
/// If the JSON is malformed, or a field is invalid.
pub fn read<'a, T: Deserialize<'a>>(text: &'a [u8]) -> Result<T, SpecError> {
    if text.iter().all(u8::is_ascii_whitespace) {
        return Err(SpecError::Malformed("the request body is empty; send a JSON object".to_owned()));
    }
    // Serde would also read a struct from an array of its fields.
    if text.trim_ascii_start().first() == Some(&b'[') {
        return Err(SpecError::field(Cause::Invalid, "", "must be an object"));
    }
    let mut reader = serde_json::Deserializer::from_slice(text);
    let value =
        serde_path_to_error::deserialize(&mut reader).map_err(|error| of_json(text, error.path(), error.inner()))?;
    reader.end().map_err(|error| {
        SpecError::Malformed(format!("unexpected data after the JSON object: {}", why(text, &error)))
    })?;
    Ok(value)
}

/// Parses an optional body; an empty one gives the default.
///
/// # Errors
/// As [`read`].
pub fn read_optional<'a, T: Deserialize<'a> + Default>(text: &'a [u8]) -> Result<T, SpecError> {
    if text.is_empty() { Ok(T::default()) } else { read(text) }
}

/// Returns the first `count` items of a JSON array, as text. The others take no memory, but must be valid JSON.
///
/// # Errors
/// If the text is not a JSON array.
pub fn first_items(text: &[u8], count: usize) -> serde_json::Result<Vec<&RawValue>> {
    struct First(usize);

    impl<'de> Visitor<'de> for First {
        type Value = Vec<&'de RawValue>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut first = Vec::new();
            while first.len() < self.0 {
                let Some(item) = items.next_element()? else { return Ok(first) };
                first.push(item);
            }
            while items.next_element::<IgnoredAny>()?.is_some() {}
            Ok(first)
        }
    }

    let mut reader = serde_json::Deserializer::from_slice(text);
    let items = reader.deserialize_seq(First(count))?;
    reader.end().map(|()| items)
}

fn of_json(text: &[u8], path: &Path, error: &serde_json::Error) -> SpecError {
    match error.classify() {
        Category::Data => {
            let text = error.to_string();
            // The pointer replaces the line and column of the message.
            let message = text.rsplit_once(" at line ").map_or(text.as_str(), |(message, _)| message);
            let detail = misspelt_field(message).unwrap_or_else(|| decode_error::reworded(message));
            SpecError::field(Cause::Invalid, pointer(path), detail)
        }
        _ if error.to_string().starts_with("recursion limit") => {
            SpecError::Malformed("the request body is nested more than 128 levels deep".to_owned())
        }
        _ => SpecError::Malformed(format!("the request body is not valid JSON: {}", why(text, error))),
    }
}

/// Replaces serde's list of all known fields by the one that was probably meant.
fn misspelt_field(message: &str) -> Option<String> {
    let (name, known) = message.strip_prefix("unknown field `")?.rsplit_once("`, expected ")?;
    let meant = nearest(name, known.split('`').skip(1).step_by(2))?;
    Some(format!("unknown field `{name}`; did you mean `{meant}`?"))
}

/// What JSON has instead of the text that other languages allow at the place of an error.
const HINTS: [(&[&str], &str); 5] = [
    (&["'", "\u{201c}", "\u{201d}", "\u{201e}"], "strings need straight double quotes"),
    (&["//", "/*", "#"], "JSON doesn't allow comments"),
    (&["NaN", "nan", "Infinity", "-Infinity", "inf"], "JSON doesn't support NaN or infinity; use null or a string"),
    (&["True", "False", "None", "undefined"], "write true, false or null"),
    (&["+", "."], "write numbers like 0.5, without a plus sign"),
];

/// Describes a syntax error, with its usual cause.
pub fn why(text: &[u8], error: &serde_json::Error) -> String {
    if let Err(invalid) = std::str::from_utf8(text) {
        let byte = text[invalid.valid_up_to()];
        return format!(
            "byte 0x{byte:02X} is not valid UTF-8; convert the text to UTF-8 (it may use a legacy encoding such as Windows-1252)"
        );
    }
    let line = text.split(|byte| *byte == b'\n').nth(error.line().saturating_sub(1)).unwrap_or_default();
    // serde_json names the wrong character or one beside it.
    let places = [1, 0, 2].map(|back| error.column().saturating_sub(back));
    let found = places.into_iter().filter_map(|from| {
        let rest = line.get(from..)?;
        HINTS.iter().find(|(begins, _)| begins.iter().any(|begin| rest.starts_with(begin.as_bytes())))
    });
    let hint = found.map(|(_, hint)| *hint).next();
    let hint = hint.or_else(|| {
        error.is_eof().then_some(
            "the input ends unexpectedly; in NDJSON, each job must be on a \
        single line",
        )
    });
    let hint = hint.or_else(|| {
        error
            .to_string()
            .starts_with("key must be a string")
            .then_some("keys need double quotes; a shell may have removed them")
    });
    hint.map_or_else(|| error.to_string(), |hint| format!("{error}; {hint}"))
}

fn pointer(path: &Path) -> String {
    let mut pointer = String::new();
    for segment in path.iter() {
        pointer.push('/');
        match segment {
            Segment::Seq { index } => pointer += &index.to_string(),
            Segment::Map { key } => pointer += &escaped(key),
            Segment::Enum { variant } => pointer += &escaped(variant),
            Segment::Unknown => pointer.push('?'),
        }
    }
    pointer
}

/// Escapes a key for a JSON pointer.
pub fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// A struct that is only read from a JSON object. Serde alone would also read it from an array of its fields.
#[derive(Debug)]
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = T;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(fields))
            }
        }

        input.deserialize_map(Fields(PhantomData)).map(Self)
    }
}

/// An empty body.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[schema(as = Nothing)]
#[serde(deny_unknown_fields, expecting = "an empty object")]
pub struct EmptyBody {}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn syntax_errors_name_their_usual_cause() {
        let table: [(&[u8], &str); 17] = [
            (b"{'a': 1}", "double quotes"),
            (b"{\"a\": 'b'}", "double quotes"),
            ("{\u{201c}a\u{201d}: 1}".as_bytes(), "straight double quotes"),
            (b"{a: 1}", "a shell may have removed them"),
            (b"{\n  // why\n  \"a\": 1}", "doesn't allow comments"),
            (b"{\"a\": 1 /* why */}", "doesn't allow comments"),
            (b"{\"a\": 1, # why\n \"b\": 2}", "doesn't allow comments"),
            (b"{\"a\": NaN}", "doesn't support NaN or infinity"),
            (b"{\"a\": nan}", "doesn't support NaN or infinity"),
            (b"{\"a\": -Infinity}", "doesn't support NaN or infinity"),
            (b"{\"a\": True}", "true, false or null"),
            (b"{\"a\": None}", "true, false or null"),
            (b"{\"a\": .5}", "like 0.5"),
            (b"{\"a\": 1,}", "trailing comma"),
            (b"{\"a\": 1,000}", "key must be a string"),
            (b"{\"a\": \"f\xFCr\"}", "Windows-1252"),
            (b"{\"a\": 1", "EOF"),
        ];
        for (text, cause) in table {
            let told = read::<Value>(text).expect_err("an error").errors_under("").remove(0).detail;
            assert!(told.contains(cause), "{}: {told}", String::from_utf8_lossy(text));
        }
    }
}
