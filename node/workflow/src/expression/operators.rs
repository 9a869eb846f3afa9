//! What operators do with values.

use super::{Operator, Type, text_of};
use crate::names::unknown;
use relais_spec::json::Json;
use serde_json::Number;
use std::cmp::Ordering;

pub(super) const OUT_OF_RANGE: &str = "division by zero or numeric overflow";
/// The error for a missing field looks for a similar name only in a map of up to so many bytes. An expression with
/// `default` can miss a field for each of its items.
const SEARCHED_BYTES_MAX: usize = 64 << 10;

/// Returns a field of a map, or an item of a list. A negative index counts from the end.
pub(super) fn field(of: &Json, key: &Json) -> Result<Json, String> {
    match (Type::of(of), key.as_str()) {
        (Type::Map, Some(name)) => of.member(&name).ok_or_else(|| {
            let searched = if of.text().len() <= SEARCHED_BYTES_MAX { 100 } else { 0 };
            let known: Vec<_> = of.members().take(searched).map(|(known, _)| known).collect();
            unknown("field", &name, known.iter().map(|known| &**known))
        }),
        (Type::List, None) if Type::of(key) == Type::Number => item(of, integer(key)?),
        (found, _) => Err(format!("{} has no field {key:.80}", found.words())),
    }
}

/// Returns an item of a list. A negative index counts from the end.
pub(super) fn item(list: &Json, index: i64) -> Result<Json, String> {
    let count = list.count();
    let position = usize::try_from(if index < 0 { index + count as i64 } else { index }).ok();
    position.and_then(|position| list.item(position)).ok_or_else(|| {
        format!(
            "a list of length {count} has no item at \
        index {index}"
        )
    })
}

pub(super) fn apply(operator: Operator, left: &Json, right: &Json) -> Result<Json, String> {
    operator.result(Type::of(left), Type::of(right))?;
    Ok(match (operator, Type::of(right)) {
        (Operator::Equal, _) => is_equal(left, right).into(),
        (Operator::Less, _) => compare(left, right).is_lt().into(),
        (Operator::LessOrEqual, _) => compare(left, right).is_le().into(),
        (Operator::Greater, _) => compare(left, right).is_gt().into(),
        (Operator::GreaterOrEqual, _) => compare(left, right).is_ge().into(),
        (Operator::In, Type::List) => is_in_list(left, right)?.into(),
        (Operator::In, Type::Map) => right.member(&text_of(left)?).is_some().into(),
        (Operator::In, _) => text_of(right)?.contains(&*text_of(left)?).into(),
        (Operator::Add, Type::List) => Json::list(left.items().chain(right.items())),
        (Operator::Concat, _) | (Operator::Add, Type::String) => [text_of(left)?, text_of(right)?].concat().into(),
        _ => calculate(operator, left, right)?,
    })
}

/// Like `==`, this is an error if the types don't match. Otherwise `1 in ["1"]` would silently be false.
fn is_in_list(value: &Json, list: &Json) -> Result<bool, String> {
    let (mut has_same_type, mut other_type) = (value.is_null(), None);
    for item in list.items() {
        if is_equal(value, &item) {
            return Ok(true);
        }
        match Type::of(&item) {
            Type::Null => {}
            same if same == Type::of(value) => has_same_type = true,
            other => other_type = Some(other),
        }
    }

    match other_type.filter(|_| !has_same_type) {
        None => Ok(false),
        Some(other) => Err(format!(
            "`in` can't compare {} with {} in the list; convert the value with `| int`, `| float` or `| string`",
            Type::of(value).words(),
            other.words()
        )),
    }
}

fn calculate(operator: Operator, left: &Json, right: &Json) -> Result<Json, String> {
    let is_float = |value: &Json| value.as_number().is_some_and(|number| number.is_f64());
    if !is_float(left) && !is_float(right) && operator != Operator::Divide {
        let a = integer(left)?;
        let b = integer(right)?;
        let floor = || Some(a.checked_div(b)? - i64::from(a % b != 0 && (a < 0) != (b < 0)));
        let result = match operator {
            Operator::Add => a.checked_add(b),
            Operator::Subtract => a.checked_sub(b),
            Operator::Multiply => a.checked_mul(b),
            Operator::FloorDivide => floor(),
            _ => floor().and_then(|times| a.checked_sub(times.checked_mul(b)?)),
        };
        return result.map(Json::from).ok_or_else(|| OUT_OF_RANGE.to_owned());
    }

    let [a, b] = [left, right].map(float);
    finite(match operator {
        Operator::Add => a + b,
        Operator::Subtract => a - b,
        Operator::Multiply => a * b,
        Operator::Divide => a / b,
        Operator::FloorDivide => (a / b).floor(),
        _ => a - (a / b).floor() * b,
    })
}

pub(super) fn integer(value: &Json) -> Result<i64, String> {
    value.text().parse().map_err(|_| format!("{value:.40} is not a 64-bit integer"))
}

pub(super) fn float(value: &Json) -> f64 {
    value.as_number().and_then(|number| number.as_f64()).unwrap_or(f64::NAN)
}

pub(super) fn finite(number: f64) -> Result<Json, String> {
    Number::from_f64(number).map(Json::from).ok_or_else(|| OUT_OF_RANGE.to_owned())
}

/// Compares two numbers or two strings.
fn compare(one: &Json, other: &Json) -> Ordering {
    match one.as_number().zip(other.as_number()) {
        Some((one, other)) => compare_numbers(&one, &other),
        None => one.as_str().cmp(&other.as_str()),
    }
}

pub(super) fn compare_numbers(one: &Number, other: &Number) -> Ordering {
    let by_float = one.as_f64().partial_cmp(&other.as_f64()).unwrap_or(Ordering::Equal);
    let exactly = one.as_i128().zip(other.as_i128()).map_or(Ordering::Equal, |(one, other)| one.cmp(&other));
    by_float.then(exactly)
}

pub(crate) fn is_equal(one: &Json, other: &Json) -> bool {
    let are_numbers = Type::of(one) == Type::Number && Type::of(other) == Type::Number;
    if are_numbers { compare(one, other).is_eq() } else { one == other }
}
