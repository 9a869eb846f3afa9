//! Writes a JSON value in its canonical form while it is read: without white space, with the members of each map in the order
//! of their names, and with one spelling for each string and number. That is the text of a `serde_json::Value`.

use super::Text;
use serde::Deserializer;
use serde::de::{DeserializeSeed, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use std::fmt::{self, Write};
use std::ops::Range;

/// Appends the value that it reads.
pub(super) struct Canonical<'a>(pub(super) &'a mut String, pub(super) KeyOrder);

/// The order in which the members of maps are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyOrder {
    Sorted,
    AsWritten,
}

/// Appends a string with its quotes and escapes.
pub(super) fn push_string(text: &mut String, string: &str) {
    if string.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        text.push_str(&serde_json::to_string(string).unwrap_or_default());
    } else {
        text.push('"');
        text.push_str(string);
        text.push('"');
    }
}

impl Canonical<'_> {
    fn push<E: serde::de::Error>(self, scalar: impl fmt::Display) -> Result<(), E> {
        write!(self.0, "{scalar}").map_err(E::custom)
    }

    /// Replaces the comma after the last entry, if there is one, by a bracket.
    fn close(self, bracket: char) {
        if self.0.ends_with(',') {
            self.0.pop();
        }
        self.0.push(bracket);
    }
}

impl<'de> DeserializeSeed<'de> for Canonical<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Canonical<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        self.push("null")
    }

    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<(), E> {
        self.push(value)
    }

    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<(), E> {
        self.push(number)
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<(), E> {
        self.push(number)
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<(), E> {
        self.push(Value::from(number))
    }

    fn visit_str<E>(self, string: &str) -> Result<(), E> {
        push_string(self.0, string);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        self.0.push('[');
        while items.next_element_seed(Canonical(self.0, self.1))?.is_some() {
            self.0.push(',');
        }
        self.close(']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        self.0.push('{');
        let first = self.0.len();

        // Each name, and the place of its member after `first`, with the comma.
        let mut members: Vec<(Text<'de>, Range<usize>)> = Vec::new();
        let mut is_sorted = true;
        while let Some(name) = map.next_key::<Text<'de>>()? {
            let start = self.0.len() - first;
            push_string(self.0, &name);
            self.0.push(':');
            map.next_value_seed(Canonical(self.0, self.1))?;
            self.0.push(',');

            is_sorted &= members.last().is_none_or(|(last, _)| last.0 < name.0);
            members.push((name, start..self.0.len() - first));
        }

        if !is_sorted {
            // Of two members with one name, the later one counts.
            members.reverse();
            members.sort_by(|(one, _), (other, _)| one.0.cmp(&other.0));
            members.dedup_by(|(one, _), (other, _)| one.0 == other.0);
            if self.1 == KeyOrder::AsWritten {
                members.sort_by_key(|(_, place)| place.start);
            }

            let unsorted = self.0.split_off(first);
            self.0.extend(members.into_iter().map(|(_, place)| &unsorted[place]));
        }
        self.close('}');
        Ok(())
    }
}
