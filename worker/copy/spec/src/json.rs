//! Reads JSON values and remembers where each one stands, so that errors can point at it.

use serde_json::{Map, Value};
use std::fmt;
use std::ops::RangeInclusive;

/// Why a connection or a payload is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The JSON pointer of the wrong value, from the value that was parsed.
    pub pointer: String,
    /// The cause and the next step.
    pub detail: String,
}

impl Invalid {
    pub(crate) fn new(pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        Self { pointer: pointer.into(), detail: detail.into() }
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.pointer.is_empty() { f.write_str(&self.detail) } else { write!(f, "{}: {}", self.pointer, self.detail) }
    }
}

impl std::error::Error for Invalid {}

pub(crate) type Parsed<T> = Result<T, Invalid>;

/// A value and its place.
pub(crate) struct Field<'a> {
    pub(crate) value: &'a Value,
    pointer: String,
}

impl<'a> Field<'a> {
    pub(crate) fn root(value: &'a Value) -> Self {
        Self { value, pointer: String::new() }
    }

    pub(crate) fn invalid(&self, detail: impl Into<String>) -> Invalid {
        Invalid::new(&self.pointer, detail)
    }

    /// Returns a field of this object. An absent one is null.
    pub(crate) fn get(&self, name: &str) -> Self {
        let pointer = format!("{}/{}", self.pointer, name.replace('~', "~0").replace('/', "~1"));
        Self { value: &self.value[name], pointer }
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.value[name].is_null()
    }

    pub(crate) fn object(&self) -> Parsed<&'a Map<String, Value>> {
        self.value.as_object().ok_or_else(|| self.invalid("expected an object like {\"field\": …}"))
    }

    /// Accepts null, or an object that has no other fields than `known`.
    pub(crate) fn only(&self, known: &[&str]) -> Parsed<()> {
        if self.value.is_null() {
            return Ok(());
        }
        match self.object()?.keys().find(|name| !known.contains(&name.as_str())) {
            Some(name) => {
                Err(self.get(name).invalid(format!("unknown field {name:?}; valid fields are {}", known.join(", "))))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn optional<T>(&self, name: &str, read: impl FnOnce(&Self) -> Parsed<T>) -> Parsed<Option<T>> {
        self.has(name).then(|| read(&self.get(name))).transpose()
    }

    pub(crate) fn required<T>(&self, name: &str, read: impl FnOnce(&Self) -> Parsed<T>) -> Parsed<T> {
        self.optional(name, read)?.ok_or_else(|| self.get(name).invalid(format!("the field `{name}` is required")))
    }

    pub(crate) fn list<T>(&self, read: impl Fn(&Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let items = self.value.as_array().ok_or_else(|| self.invalid("expected a list; put the value in [ ]"))?;
        if items.len() > 1_000 {
            return Err(self.invalid("the list is too long; the maximum is 1000 items"));
        }
        let item = |(index, value)| read(&Self { value, pointer: format!("{}/{index}", self.pointer) });
        items.iter().enumerate().map(item).collect()
    }

    pub(crate) fn text(&self) -> Parsed<String> {
        self.value.as_str().map(str::to_owned).ok_or_else(|| self.invalid("expected a string; put the value in quotes"))
    }

    /// Reads a string of letters, digits and `others`.
    pub(crate) fn word(&self, others: &str) -> Parsed<String> {
        let text = self.text()?;
        let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c));
        if !is_plain || !(1..=255).contains(&text.len()) || text.starts_with(['-', '.']) {
            return Err(self.invalid(format!(
                "this is not a valid name; use 1 to 255 letters, digits and `{others}`, and begin with a letter or digit"
            )));
        }
        Ok(text)
    }

    /// Reads the name or the address of a server. An IPv6 address has several colons.
    pub(crate) fn host(&self) -> Parsed<String> {
        let host = self.word("._-:")?;
        if host.matches(':').count() == 1 {
            return Err(self.invalid("specify only the hostname here, and put the port number in `port`"));
        }
        Ok(host)
    }

    /// Reads the name of something in a database.
    pub(crate) fn identifier(&self) -> Parsed<String> {
        let text = self.text()?;
        if !(1..=255).contains(&text.len()) || text.contains(char::is_control) {
            return Err(self.invalid("this is not a valid name; use 1 to 255 bytes without control characters"));
        }
        Ok(text)
    }

    /// Reads a string or a number with `parse`.
    pub(crate) fn parsed<T>(&self, parse: impl FnOnce(&str) -> Result<T, String>) -> Parsed<T> {
        let text = if self.value.is_number() { self.value.to_string() } else { self.text()? };
        parse(&text).map_err(|detail| self.invalid(detail))
    }

    pub(crate) fn number(&self, range: RangeInclusive<u32>) -> Parsed<u32> {
        let number = self.value.as_str().map_or_else(|| self.value.to_string().parse(), str::parse).ok();
        number
            .filter(|number| range.contains(number))
            .ok_or_else(|| self.invalid(format!("expected a whole number from {} to {}", range.start(), range.end())))
    }

    pub(crate) fn flag(&self) -> Parsed<bool> {
        self.value.as_bool().ok_or_else(|| self.invalid("expected true or false"))
    }

    pub(crate) fn choice<T: Copy>(&self, choices: &[(&str, T)]) -> Parsed<T> {
        let text = self.text()?;
        choices.iter().find(|(name, _)| *name == text).map(|(_, choice)| *choice).ok_or_else(|| {
            let names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
            self.invalid(format!("{text:?} is not supported; use one of {}", names.join(", ")))
        })
    }

    /// Reads a choice whose default is the first one.
    pub(crate) fn choice_or_first<T: Copy>(&self, choices: &[(&str, T)]) -> Parsed<T> {
        if self.value.is_null() { Ok(choices[0].1) } else { self.choice(choices) }
    }
}
