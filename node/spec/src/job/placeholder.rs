//! Finds redacted values in a submitted payload. A client that submits a payload it has read from the API would otherwise
//! lose the secret without noticing.

use crate::json::escaped;
use relais_protocol::access::redaction::{HIDDEN, PRIVATE, has_hidden_password};
use relais_protocol::json_text::Text;
use serde::Deserializer;
use serde::de::{DeserializeSeed, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// Returns the JSON pointer of the first redacted value, below the payload. It builds no tree of values, which would take
/// most of the time of a submit with a long payload.
///
/// # Errors
/// If the payload could not be read as a [`serde_json::Value`]: it is too deep, or has an invalid number or string.
pub fn placeholder_in(payload: &str) -> serde_json::Result<Option<String>> {
    Place::Payload.deserialize(&mut serde_json::Deserializer::from_str(payload))
}

/// Where a value stands. Reading that value gives the pointer below it.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    Payload,
    PrivateField,
    PrivateValue,
    Other,
}

impl<'de> DeserializeSeed<'de> for Place {
    type Value = Option<String>;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Self::Value, D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Place {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok((has_hidden_password(text) || (self == Self::PrivateValue && text == HIDDEN)).then(String::new))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let (mut found, mut index) = (None, 0_usize);
        while let Some(below) = items.next_element_seed(Self::Other)? {
            found = found.or_else(|| Some(format!("/{index}{}", below?)));
            index += 1;
        }
        Ok(found)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(Text(name)) = fields.next_key()? {
            let below = fields.next_value_seed(match self {
                Self::Payload if PRIVATE.contains(&&*name) => Self::PrivateField,
                Self::PrivateField => Self::PrivateValue,
                _ => Self::Other,
            })?;
            found = found.or_else(|| below.map(|below| format!("/{}{below}", escaped(&name))));
        }
        Ok(found)
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn redacted_values_are_found() {
        for (payload, pointer) in [
            (r#"{"env": {"A/B": "(left out)"}}"#, Some("/env/A~1B")),
            (r#"{"he\u0061ders": {"A": "x", "B": "(left\u0020out)", "C": "(left out)"}}"#, Some("/headers/B")),
            (r#"{"command": ["curl", "http://ops:(left out)@h", "-v"]}"#, Some("/command/1")),
            (r#""http://ops:(left out)@h""#, Some("")),
            (r#"{"env": {"A": "x"}, "headers": null, "stdin": "(left out)"}"#, None),
            (r#"{"own": {"env": {"A": "(left out)"}}, "env": {"A": ["(left out)"]}}"#, None),
        ] {
            assert_eq!(placeholder_in(payload).unwrap().as_deref(), pointer, "{payload}");
        }
    }

    #[test]
    fn it_refuses_the_same_texts_as_a_tree_of_values() {
        let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
        for (payload, is_valid) in [
            (r#"[null, true, -1, 18446744073709551615, 18446744073709551616, 0.5, "\ud83d\ude00", {}]"#, true),
            (&nested(127), true),
            (&nested(128), false),
            (r#"["a:(left out)@b", 1e999]"#, false),
            (r#"{"a": "\ud83d"}"#, false),
            (r#"{"\ud83d": 1}"#, false),
        ] {
            let error = placeholder_in(payload).err().map(|error| error.to_string());
            assert_eq!(error, serde_json::from_str::<Value>(payload).err().map(|error| error.to_string()));
            assert_eq!(error.is_none(), is_valid, "{payload}");
        }
    }
}
