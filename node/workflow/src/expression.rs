//! The expressions between `${{` and `}}`. They have the syntax of Jinja, and work on JSON values.
//!
//! Jinja's own rules forgive too much for work that nobody watches: `"7" > 50` is true there, and a misspelt field is empty.
//! Here, values of different types don't mix, and a missing field is an error.

mod check;
mod eval;
mod fuel;
mod functions;
mod operators;
mod parser;

pub(crate) use crate::value_type::Type;
pub(crate) use check::{Names, Uses};
pub(crate) use eval::Scope;
pub(crate) use fuel::Fuel;
pub(crate) use parser::parse;

use functions::Function;
use serde_json::Value;

/// A parsed expression.
#[derive(Debug)]
pub(crate) enum Expr {
    Const(Value),
    Name(String),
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
    fn result(self, left: Type, right: Type) -> Result<Type, String> {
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
        let advice = "convert one with `| int`, `| float` or `| string`";
        result.ok_or_else(|| format!("an operator can't take {} and {}; {advice}", left.words(), right.words()))
    }
}

/// Returns a value as it appears in a text. Lists and maps appear as JSON.
pub(crate) fn text_of(value: &Value) -> Result<String, String> {
    match value {
        Value::Null => Err("its value is null; give it another one with `| default('')`".to_owned()),
        Value::String(text) => Ok(text.clone()),
        other => Ok(other.to_string()),
    }
}
