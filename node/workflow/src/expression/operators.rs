//! What operators do with values.

use super::{Operator, Type, text_of};
use crate::names::unknown;
use serde_json::Value;
use std::cmp::Ordering;

pub(super) const OUT_OF_RANGE: &str = "it divides by zero, or a number in it is too large";

/// Returns a field of a map, or an item of a list. A negative index counts from the end.
pub(super) fn field<'a>(of: &'a Value, key: &Value) -> Result<&'a Value, String> {
    match (of, key) {
        (Value::Object(map), Value::String(key)) => {
            map.get(key).ok_or_else(|| unknown("field", key, map.keys().take(100).map(String::as_str)))
        }
        (Value::Array(items), Value::Number(_)) => {
            let index = integer(key)?;
            let found = usize::try_from(if index < 0 { index + items.len() as i64 } else { index }).ok();
            found
                .and_then(|index| items.get(index))
                .ok_or_else(|| format!("a list of {} has no item {index}", items.len()))
        }
        _ => Err(format!("{} has no field {key}", Type::of(of).words())),
    }
}

pub(super) fn apply(operator: Operator, left: &Value, right: &Value) -> Result<Value, String> {
    operator.result(Type::of(left), Type::of(right))?;
    Ok(match (operator, left, right) {
        (Operator::Equal, ..) => is_equal(left, right).into(),
        (Operator::Less, ..) => compare(left, right).is_lt().into(),
        (Operator::LessOrEqual, ..) => compare(left, right).is_le().into(),
        (Operator::Greater, ..) => compare(left, right).is_gt().into(),
        (Operator::GreaterOrEqual, ..) => compare(left, right).is_ge().into(),
        (Operator::In, _, Value::Array(items)) => items.iter().any(|item| is_equal(left, item)).into(),
        (Operator::In, Value::String(key), Value::Object(map)) => map.contains_key(key).into(),
        (Operator::In, Value::String(part), Value::String(whole)) => whole.contains(part).into(),
        (Operator::Add, Value::Array(one), Value::Array(other)) => [&one[..], other].concat().into(),
        (Operator::Concat, ..) | (Operator::Add, Value::String(_), _) => (text_of(left)? + &text_of(right)?).into(),
        _ => calculate(operator, left, right)?,
    })
}

fn calculate(operator: Operator, left: &Value, right: &Value) -> Result<Value, String> {
    if !left.is_f64() && !right.is_f64() && operator != Operator::Divide {
        let (a, b) = (integer(left)?, integer(right)?);
        let floor = || Some(a.checked_div(b)? - i64::from(a % b != 0 && (a < 0) != (b < 0)));
        let result = match operator {
            Operator::Add => a.checked_add(b),
            Operator::Subtract => a.checked_sub(b),
            Operator::Multiply => a.checked_mul(b),
            Operator::FloorDivide => floor(),
            _ => floor().and_then(|times| a.checked_sub(times.checked_mul(b)?)),
        };
        return result.map(Value::from).ok_or_else(|| OUT_OF_RANGE.to_owned());
    }
    let [a, b] = [left, right].map(|number| number.as_f64().unwrap_or(f64::NAN));
    finite(match operator {
        Operator::Add => a + b,
        Operator::Subtract => a - b,
        Operator::Multiply => a * b,
        Operator::Divide => a / b,
        Operator::FloorDivide => (a / b).floor(),
        _ => a - (a / b).floor() * b,
    })
}

pub(super) fn integer(value: &Value) -> Result<i64, String> {
    value.as_i64().ok_or_else(|| format!("{:.40} is no integer of 64 bits", value.to_string()))
}

pub(super) fn finite(number: f64) -> Result<Value, String> {
    if number.is_finite() { Ok(number.into()) } else { Err(OUT_OF_RANGE.to_owned()) }
}

/// Compares two numbers or two strings.
pub(super) fn compare(one: &Value, other: &Value) -> Ordering {
    let whole = |value: &Value| value.as_number().and_then(serde_json::Number::as_i128);
    let by_float = one.as_f64().partial_cmp(&other.as_f64()).unwrap_or(Ordering::Equal);
    let exactly = whole(one).zip(whole(other)).map_or(Ordering::Equal, |(one, other)| one.cmp(&other));
    by_float.then(exactly).then(one.as_str().cmp(&other.as_str()))
}

pub(super) fn is_equal(one: &Value, other: &Value) -> bool {
    if one.is_number() && other.is_number() { compare(one, other).is_eq() } else { one == other }
}
