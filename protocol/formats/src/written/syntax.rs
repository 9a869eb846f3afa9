//! How a field is written. A syntax pairs the field's description with its reader, so the two can't disagree.

use super::input::{Input, Parsed};
use super::{Member, Record};
use crate::description::{Field, Type, types};
use relais_protocol::json_text::Json;
use relais_protocol::time::parse_duration_ms;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::sync::Arc;

type Reader<T> = Box<dyn Fn(&Input) -> Parsed<T> + Send + Sync>;

/// The syntax of a field whose value is a `T`.
pub struct Syntax<T> {
    field: Field,
    pub(super) read: Reader<T>,
    pub(super) default: Option<T>,
    pub(super) words: Vec<&'static str>,
    /// The fields of a record that are written directly in its parent.
    flattened: Option<&'static [Field]>,
}

impl<T> Syntax<T> {
    /// Gives it the name and the doc comment of its field. Only [`record!`](crate::record) calls this.
    #[must_use]
    pub fn named(self, name: &'static str, help: &'static str) -> Self {
        self.adjusted(|mut field| {
            (field.name, field.about) = (name.trim_start_matches("r#"), help.trim_start());
            field
        })
    }

    /// Returns the fields that it adds to its record.
    #[must_use]
    pub fn fields(&self) -> Vec<Field> {
        let Some(fields) = self.flattened else { return vec![self.field.clone()] };
        let inherit = |mut field: Field| {
            if !self.field.variants.is_empty() {
                field.variants = self.field.variants;
            }
            field.is_hidden |= self.field.is_hidden;
            field
        };
        fields.iter().cloned().map(inherit).collect()
    }

    /// Finds its field in a record, whose position is `pointer`.
    #[must_use]
    pub fn find_in<M: Member<Value = T>>(&'static self, record: &Input, pointer: &Arc<str>) -> M {
        let input = if self.flattened.is_some() { record.clone() } else { record.field(pointer, self.field.name) };
        M::bind(input, self)
    }

    /// Changes its description.
    #[must_use]
    pub fn adjusted(self, change: impl FnOnce(Field) -> Field) -> Self {
        Self { field: change(self.field), ..self }
    }

    /// Describes it as required.
    #[must_use]
    pub fn required(self) -> Self {
        self.adjusted(Field::required)
    }

    /// Sets the value of an absent field.
    #[must_use]
    pub fn or(self, default: T) -> Self {
        Self { default: Some(default), ..self }
    }

    /// Does the same, and shows that value in the schema.
    #[must_use]
    pub fn with_default(self, default: T) -> Self
    where
        T: Clone + Into<Value>,
    {
        self.showing_default(default.clone().into()).or(default)
    }

    fn showing_default(self, default: Value) -> Self {
        let described = self.field.value.clone().with("default", default);
        self.described_as(described)
    }

    /// Replaces its type in the description.
    #[must_use]
    pub fn described_as(self, value: Type) -> Self {
        self.adjusted(|field| field.with_type(value))
    }

    /// Leaves it out of the description, because Relais writes it or something else describes it.
    #[must_use]
    pub fn hidden(mut self) -> Self {
        self.field.is_hidden = true;
        self
    }

    /// Limits it to some variants of its record, such as the types of a connection.
    #[must_use]
    pub fn only_for(mut self, variants: &'static [&'static str]) -> Self {
        self.field.variants = variants;
        self
    }
}

/// A value with its own reader.
pub fn custom<T>(value: Type, read: impl Fn(&Input) -> Parsed<T> + Send + Sync + 'static) -> Syntax<T> {
    Syntax { field: Field::new("", value, ""), read: Box::new(read), default: None, words: Vec::new(), flattened: None }
}

/// A string or a number that `parse` reads.
pub fn parsed<T: 'static>(value: Type, parse: fn(&str) -> Result<T, String>) -> Syntax<T> {
    custom(value, move |input| input.parsed(parse))
}

/// A value that its user checks.
#[must_use]
pub fn unchecked(value: Type) -> Syntax<Json> {
    custom(value, |input| Ok(input.json().clone()))
}

/// Any string.
#[must_use]
pub fn text() -> Syntax<String> {
    custom(types::text(), Input::text)
}

/// A string of letters, digits and `others`.
#[must_use]
pub fn word(others: &'static str) -> Syntax<String> {
    custom(types::text(), move |input| input.word(others))
}

/// The name of a connection, a bucket or the like.
#[must_use]
pub fn name() -> Syntax<String> {
    word("._-")
}

/// The name of something in a database.
#[must_use]
pub fn identifier() -> Syntax<String> {
    custom(types::text(), Input::identifier)
}

/// True or false. It is false if it is absent.
#[must_use]
pub fn flag() -> Syntax<bool> {
    custom(types::flag(), Input::flag).or(false)
}

/// A whole number.
#[must_use]
pub fn number(range: RangeInclusive<u32>) -> Syntax<u32> {
    custom(types::integer(range.clone()), move |input| input.number(range.clone()))
}

/// A whole number without an upper limit worth showing.
#[must_use]
pub fn count(least: u32) -> Syntax<u32> {
    number(least..=u32::MAX).described_as(types::count())
}

/// A duration, in ms. A plain number is in seconds.
#[must_use]
pub fn duration() -> Syntax<u64> {
    parsed(types::duration(), parse_duration_ms)
}

/// One of some words.
#[must_use]
pub fn choice<T: Copy + Send + Sync + 'static>(choices: &[(&'static str, T)]) -> Syntax<T> {
    let words: Vec<&'static str> = choices.iter().map(|(word, _)| *word).collect();
    let (described, choices) = (types::choice(&words), choices.to_vec());
    Syntax { words, ..custom(described, move |input| input.choice(&choices)) }
}

/// One of some words. The first is the default.
#[must_use]
pub fn choice_or_first<T: Copy + Send + Sync + 'static>(choices: &[(&'static str, T)]) -> Syntax<T> {
    let (word, default) = choices[0];
    choice(choices).showing_default(word.into()).or(default)
}

/// A record inside another.
#[must_use]
pub fn nested<R: Record>() -> Syntax<()> {
    custom(R::describe(), |_| Ok(()))
}

/// A record whose fields are written directly in its parent.
#[must_use]
pub fn flattened<R: Record>() -> Syntax<()> {
    Syntax { flattened: Some(R::fields()), ..nested::<R>() }
}
