//! Numbers in request bodies. Spreadsheets, templates and shell scripts often write them as text: `"50"`. Where a text
//! is expected, such as a duration, they write plain numbers.
//!
//! The functions are for fields with `#[serde(default, deserialize_with = "…")]`.

use serde::Deserializer;
use serde::de::{Error, Unexpected, Visitor};
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

/// A type of numbers.
pub trait Number: FromStr {
    /// What an error message calls it.
    const NAME: &'static str;
    /// Converts a number without a fraction.
    fn of_integer(number: i64) -> Self;
    /// Converts a number that is written with a fraction or an exponent.
    fn of_float(number: f64) -> Option<Self>;
}

impl Number for i64 {
    const NAME: &'static str = "a whole number, such as 1000";

    fn of_integer(number: i64) -> Self {
        number
    }

    fn of_float(_: f64) -> Option<Self> {
        None
    }
}

impl Number for f64 {
    const NAME: &'static str = "a number, such as 1.5";

    fn of_integer(number: i64) -> Self {
        number as Self
    }

    fn of_float(number: f64) -> Option<Self> {
        Some(number)
    }
}

struct NumberVisitor<T>(PhantomData<T>);

impl<T: Number> Visitor<'_> for NumberVisitor<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(T::NAME)
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Some(T::of_integer(number)))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        match i64::try_from(number) {
            Ok(number) => self.visit_i64(number),
            Err(_) => Err(E::invalid_value(Unexpected::Unsigned(number), &self)),
        }
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        T::of_float(number).map(Some).ok_or_else(|| E::invalid_type(Unexpected::Float(number), &self))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        // Rust would also read `inf` and `1e3`.
        let plain = text.trim().bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'-'));
        let number = text.trim().parse().ok().filter(|_| plain);
        number.map(Some).ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// Reads an optional number, also from text.
pub fn number<'de, D: Deserializer<'de>, T: Number>(input: D) -> Result<Option<T>, D::Error> {
    input.deserialize_any(NumberVisitor(PhantomData))
}

struct TextVisitor<T>(PhantomData<T>);

impl<'de, T: From<Cow<'de, str>>> Visitor<'de> for TextVisitor<T> {
    type Value = Option<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a number")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Some(Cow::Borrowed(text).into()))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(Cow::<str>::Owned(text.to_owned()).into()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Self::Value, E> {
        self.visit_str(&number.to_string())
    }
}

/// Reads an optional text, also from a number.
pub fn text<'de, D: Deserializer<'de>, T: From<Cow<'de, str>>>(input: D) -> Result<Option<T>, D::Error> {
    input.deserialize_any(TextVisitor(PhantomData))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Body {
        #[serde(deserialize_with = "number")]
        whole: Option<i64>,
        #[serde(deserialize_with = "number")]
        decimal: Option<f64>,
        #[serde(deserialize_with = "text")]
        text: Option<String>,
    }

    #[test]
    fn numbers_and_texts_stand_for_each_other() {
        let read = |field: &str, value: &str| {
            let body: Result<Body, _> = serde_json::from_str(&format!(r#"{{"{field}":{value}}}"#));
            body.map_err(|error| error.to_string())
        };
        for (value, whole) in [("50", 50), ("\"50\"", 50), ("\" -7 \"", -7)] {
            assert_eq!(read("whole", value), Ok(Body { whole: Some(whole), ..Body::default() }), "{value}");
        }
        for (value, decimal) in [("2", 2.0), ("0.5", 0.5), ("\"0.5\"", 0.5), ("1e3", 1_000.0)] {
            assert_eq!(read("decimal", value), Ok(Body { decimal: Some(decimal), ..Body::default() }), "{value}");
        }
        for (value, text) in [("\"1h\"", "1h"), ("60", "60"), ("1.5", "1.5"), ("-5", "-5"), ("\"\\u0031m\"", "1m")] {
            assert_eq!(read("text", value), Ok(Body { text: Some(text.to_owned()), ..Body::default() }), "{value}");
        }
        for field in ["whole", "decimal", "text"] {
            assert_eq!(read(field, "null"), Ok(Body::default()));
            assert!(read(field, "true").unwrap_err().contains("boolean `true`, expected a"));
            assert!(read(field, "[]").is_err() && read(field, "{}").is_err());
        }
        for value in ["1.0", "\"1.0\"", "\"1,000\"", "\"\"", "\"ten\"", "18446744073709551615", "1e3"] {
            assert!(read("whole", value).unwrap_err().contains("expected a whole number"), "{value}");
        }
        for value in ["\"inf\"", "\"NaN\"", "\"1e3\"", "\"0,5\"", "\"\""] {
            assert!(read("decimal", value).is_err(), "{value}");
        }
    }
}
