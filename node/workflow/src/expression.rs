//! The expressions between `${{` and `}}`. They have the syntax of Jinja, and work on JSON values.
//!
//! Jinja's own rules forgive too much for work that nobody watches: `"7" > 50` is true there, and a misspelt field is empty.
//! Here, values of different types don't mix, and a missing field is an error.

pub(crate) mod dates;
pub(crate) mod template;
pub(crate) mod value_type;

mod eval;
mod fuel;
mod functions;
mod operators;
mod parser;
mod step_names;

pub(crate) use eval::Scope;
pub(crate) use fuel::{FUEL_BYTES, Fuel};
pub(crate) use operators::is_equal;
pub(crate) use parser::parse;
pub(crate) use value_type::Type;

use functions::Function;
use relais_spec::json::Json;
use std::borrow::Cow;

/// A parsed expression.
#[derive(Debug)]
pub(crate) enum Expr {
    Const(Json),
    Name(String),
    /// `steps.load.result`. It is no field of a map, since such a map would be a second copy of all results.
    Step(StepField),
    /// `a.b` or `a[b]`.
    Field(Box<Expr>, Box<Expr>),
    Binary(Operator, Box<Expr>, Box<Expr>),
    /// The condition, and the values for true and for false.
    If(Box<[Expr; 3]>),
    /// The second value stands for the first one if that is missing or null.
    Default(Box<Expr>, Box<Expr>),
    IsDefined(Box<Expr>),
    /// The value before a filter is its first argument. Omitted arguments are null.
    Call(&'static Function, Vec<Expr>),
    List(Vec<Expr>),
    Map(Vec<(String, Expr)>),
}

/// The state, the result or the results of a step.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepField {
    pub(crate) step: String,
    pub(crate) field: String,
}

impl Expr {
    /// Returns the name that it begins with and the fields that follow, if it has only those.
    pub(crate) fn path(&self) -> Option<Vec<String>> {
        match self {
            Self::Name(name) => Some(vec![name.clone()]),
            Self::Step(StepField { step, field }) => Some(vec!["steps".to_owned(), step.clone(), field.clone()]),
            Self::Field(of, key) => {
                let key = key.as_string()?;
                Some([of.path()?, vec![key]].concat())
            }
            _ => None,
        }
    }

    /// Returns its value, if it is a string in quotes.
    pub(crate) fn as_string(&self) -> Option<String> {
        match self {
            Self::Const(value) => value.as_str().map(Cow::into_owned),
            _ => None,
        }
    }

    /// Returns whether it, or an expression in it, passes a test.
    pub(crate) fn has(&self, test: impl Fn(&Self) -> bool) -> bool {
        let mut is_found = false;
        self.walk(&mut |inner| is_found |= test(inner));
        is_found
    }

    /// Returns whether it is this name.
    pub(crate) fn is_name(&self, wanted: &str) -> bool {
        matches!(self, Self::Name(name) if name == wanted)
    }

    pub(crate) fn is_date_filter(&self) -> bool {
        matches!(self, Self::Call(function, _) if function.is_for_dates)
    }

    /// Returns whether its value depends on nothing but these names.
    pub(crate) fn reads_only(&self, names: &[&str]) -> bool {
        !self.has(|inner| match inner {
            Self::Name(name) => !names.contains(&name.as_str()),
            Self::Step(_) => true,
            // Such a filter reads the time zone of the run.
            other => other.is_date_filter(),
        })
    }

    /// Calls `visit` for it and for all expressions in it.
    pub(crate) fn walk(&self, visit: &mut dyn FnMut(&Self)) {
        visit(self);
        match self {
            Self::Const(_) | Self::Name(_) | Self::Step(_) => {}
            Self::Field(one, other) | Self::Binary(_, one, other) | Self::Default(one, other) => {
                one.walk(visit);
                other.walk(visit);
            }
            Self::If(parts) => parts.iter().for_each(|part| part.walk(visit)),
            Self::IsDefined(inner) => inner.walk(visit),
            Self::Call(_, items) | Self::List(items) => items.iter().for_each(|item| item.walk(visit)),
            Self::Map(entries) => entries.iter().for_each(|(_, value)| value.walk(visit)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    And,
    Or,
    Add,
    Subtract,
    Multiply,
    Divide,
    FloorDivide,
    Remainder,
    Concat,
}

impl Operator {
    /// Returns the type of its result, or why it can't take values of these types.
    pub(crate) fn result(self, left: Type, right: Type) -> Result<Type, String> {
        use Type::{Boolean, List, Map, Null, Number, String};
        let result = match (self, left, right) {
            (Self::Equal, ..) => (left == right || left == Null || right == Null).then_some(Boolean),
            (Self::Less | Self::LessOrEqual | Self::Greater | Self::GreaterOrEqual, ..) => {
                (left == right && matches!(left, Number | String)).then_some(Boolean)
            }
            (Self::In, _, List) | (Self::In, String, String | Map) | (Self::And | Self::Or, Boolean, Boolean) => {
                Some(Boolean)
            }
            (Self::Concat, ..) => (left != Null && right != Null).then_some(String),
            (Self::Add, String, String) | (Self::Add, List, List) => Some(left),
            (Self::In | Self::And | Self::Or, ..) => None,
            _ => (left == Number && right == Number).then_some(Number),
        };
        let advice = self.advice();
        result
            .ok_or_else(|| format!("the operator can't be applied to {} and {}; {advice}", left.words(), right.words()))
    }

    /// Says what to write if the types of its values don't fit.
    fn advice(self) -> &'static str {
        match self {
            Self::Or => {
                "`or` accepts only true or false; for a fallback, write `a | default(b)` or `a if a != '' else b`"
            }
            Self::And => "`and` accepts only true or false; compare the value, as in `a != ''`",
            _ => "convert one of them with `| int`, `| float` or `| string`",
        }
    }
}

/// Returns a value as it appears in a text. Lists and maps appear as JSON.
pub(crate) fn text_of(value: &Json) -> Result<Cow<'_, str>, String> {
    if value.is_null() {
        return Err("its value is null; provide a fallback with `| default('')`".to_owned());
    }
    Ok(value.as_str().unwrap_or(value.text().into()))
}
