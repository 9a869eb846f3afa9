//! The types that descriptions are written with.

#![warn(missing_docs)]

use super::model::{Component, Field, Form, Spelling, Type};
use crate::schema;
use serde_json::{Map, Value, json};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

impl Type {
    fn of(form: Form) -> Self {
        Self { form, keywords: Map::new(), component: None }
    }

    /// Adds a keyword to its JSON schema.
    #[must_use]
    pub fn with(mut self, keyword: &str, value: impl Into<Value>) -> Self {
        self.keywords.insert(keyword.to_owned(), value.into());
        self
    }

    /// Gives its JSON schema a name and a description.
    #[must_use]
    pub fn named(self, name: &'static str, about: &str) -> Self {
        Self { component: Some(Component::Generated(name)), ..self }.with("description", about)
    }

    /// Gives it the JSON schema of `T`.
    #[must_use]
    pub fn shown_as<T: ToSchema>(self) -> Self {
        Self { component: Some(Component::Shared(|| (T::name().into_owned(), json!(T::schema())))), ..self }
    }
}

/// Any text.
#[must_use]
pub fn text() -> Type {
    Type::of(Form::Text(Spelling::Usual))
}

/// Text with a limited length.
#[must_use]
pub fn text_of_length(length: RangeInclusive<usize>) -> Type {
    text().with("minLength", *length.start()).with("maxLength", *length.end())
}

/// A text that can't be omitted, such as an argument, so that `null` is a word.
#[must_use]
pub fn verbatim() -> Type {
    Type::of(Form::Text(Spelling::Verbatim))
}

/// Octal digits that match a pattern.
#[must_use]
pub fn octal(pattern: &str) -> Type {
    Type::of(Form::Text(Spelling::Octal)).with("pattern", pattern)
}

/// A list of texts.
#[must_use]
pub fn texts() -> Type {
    list(verbatim())
}

/// A list of texts, or a single one.
#[must_use]
pub fn one_or_more() -> Type {
    either(vec![text(), texts()])
}

/// A [plain](Form::Plain) value of a JSON type, such as `number`.
#[must_use]
pub fn plain(json_type: &str) -> Type {
    Type::of(Form::Plain).with("type", json_type)
}

/// A [plain](Form::Plain) value with the JSON schema of `T`.
#[must_use]
pub fn like<T: ToSchema>() -> Type {
    Type::of(Form::Plain).shown_as::<T>()
}

/// True or false.
#[must_use]
pub fn flag() -> Type {
    plain("boolean")
}

/// A whole number.
#[must_use]
pub fn integer(range: RangeInclusive<u32>) -> Type {
    plain("integer").with("minimum", *range.start()).with("maximum", *range.end())
}

/// A whole number that isn't negative.
#[must_use]
pub fn count() -> Type {
    plain("integer").with("minimum", 0)
}

/// One of some words.
#[must_use]
pub fn choice(words: &[&str]) -> Type {
    plain("string").with("enum", words)
}

/// A duration. Its readers take a number as seconds.
#[must_use]
pub fn duration() -> Type {
    like::<schema::Duration>()
}

/// The name of a queue, a schedule, a service or a workflow.
#[must_use]
pub fn name() -> Type {
    text().shown_as::<schema::QueueName>()
}

/// Labels, as a map of texts.
#[must_use]
pub fn labels() -> Type {
    map(verbatim()).shown_as::<schema::Labels>()
}

/// Any JSON value.
#[must_use]
pub fn json() -> Type {
    Type::of(Form::Json).with("type", vec!["string", "number", "boolean", "object", "array", "null"])
}

/// Any JSON object.
#[must_use]
pub fn json_object() -> Type {
    json().with("type", "object")
}

/// A list.
#[must_use]
pub fn list(item: Type) -> Type {
    Type::of(Form::List(Box::new(item)))
}

/// A map whose keys the user chooses.
#[must_use]
pub fn map(value: Type) -> Type {
    Type::of(Form::Map(Box::new(value)))
}

/// A map with these fields.
#[must_use]
pub fn record(fields: Vec<Field>) -> Type {
    Type::of(Form::Record(fields))
}

/// One of some types.
#[must_use]
pub fn either(choices: Vec<Type>) -> Type {
    Type::of(Form::Either(choices.iter().flat_map(Type::choices).cloned().collect()))
}

/// A whole job.
#[must_use]
pub fn job() -> Type {
    Type::of(Form::Job)
}

/// A text of this type, or a named secret that stands for it.
#[must_use]
pub fn or_secret(of_text: Type) -> Type {
    let reference = record(vec![
        Field::new("secret", text().shown_as::<schema::DefinitionName>(), "The name of the secret.").required(),
        Field::new("prefix", text(), "Text to prepend to the value, such as `Bearer `."),
        Field::new("file", flag(), "Sets the variable to the path of an in-memory file that contains the value."),
    ]);
    either(vec![of_text, reference]).shown_as::<schema::TextOrSecret>()
}
