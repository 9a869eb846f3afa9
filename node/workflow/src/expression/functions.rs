//! The filters of expressions, and `range`.

use super::fuel::{Fuel, VALUE_BYTES};
use super::operators::{OUT_OF_RANGE, apply, compare, field, finite, integer};
use super::{Operator, Type, text_of};
use serde_json::Value;
use std::collections::HashSet;

type Body = fn(&[&Value], &Fuel) -> Result<Value, String>;

/// A filter or a function.
#[derive(Debug)]
pub(crate) struct Function {
    pub(super) name: &'static str,
    /// The types of its first value; empty for all.
    takes: &'static [Type],
    pub(super) gives: Option<Type>,
    /// The names of the arguments after the first value, and how many of them it needs.
    pub(super) arguments: &'static [&'static str],
    pub(super) required: usize,
    body: Body,
}

const fn function(name: &'static str, takes: &'static [Type], gives: Option<Type>, body: Body) -> Function {
    Function { name, takes, gives, arguments: &[], required: 0, body }
}

impl Function {
    const fn with(self, arguments: &'static [&'static str], required: usize) -> Self {
        Self { arguments, required, ..self }
    }

    pub(super) fn check(&self, first: Type) -> Result<(), String> {
        let is_taken = self.takes.is_empty() || self.takes.contains(&first);
        is_taken.then_some(()).ok_or_else(|| format!("`{}` can't take {}", self.name, first.words()))
    }

    pub(super) fn call(&self, values: &[&Value], fuel: &Fuel) -> Result<Value, String> {
        self.check(Type::of(values[0]))?;
        // Each item of a step may ask for the length of the same long list.
        if self.name != "length" || values[0].is_string() {
            values.iter().try_for_each(|value| fuel.read(value))?;
        }
        (self.body)(values, fuel).map_err(|why| format!("`{}`: {why}", self.name))
    }
}

const LIST: &[Type] = &[Type::List];
const STRING: &[Type] = &[Type::String];
const SCALAR: &[Type] = &[Type::Number, Type::String];
const TO_LIST: Option<Type> = Some(Type::List);
const TO_STRING: Option<Type> = Some(Type::String);
const TO_NUMBER: Option<Type> = Some(Type::Number);

pub(super) static RANGE: Function = function("range", &[Type::Number], TO_LIST, range).with(&["end"], 0);
pub(super) static SLICE: Function = function("[:]", &[Type::List, Type::String], None, slice);
pub(super) static FILTERS: [Function; 23] = [
    function("length", &[Type::List, Type::String, Type::Map], TO_NUMBER, |v, _| Ok(length(v[0]).into())),
    function("list", LIST, TO_LIST, |v, _| Ok(v[0].clone())),
    function("first", LIST, None, |v, _| field(v[0], &0.into()).cloned()),
    function("last", LIST, None, |v, _| field(v[0], &(-1).into()).cloned()),
    function("map", LIST, TO_LIST, |v, _| items(v[0]).iter().map(|item| field(item, v[1]).cloned()).collect())
        .with(&["attribute"], 1),
    function("selectattr", LIST, TO_LIST, |v, _| select(v[0], v[1], true)).with(&["attribute"], 1),
    function("rejectattr", LIST, TO_LIST, |v, _| select(v[0], v[1], false)).with(&["attribute"], 1),
    function("sum", LIST, TO_NUMBER, |v, _| {
        items(v[0]).iter().try_fold(0.into(), |sum, item| apply(Operator::Add, &sum, item))
    }),
    function("sort", LIST, TO_LIST, |v, _| sorted(v[0])),
    function("min", LIST, None, |v, _| field(&sorted(v[0])?, &0.into()).cloned()),
    function("max", LIST, None, |v, _| field(&sorted(v[0])?, &(-1).into()).cloned()),
    function("unique", LIST, TO_LIST, |v, _| {
        let mut seen = HashSet::new();
        Ok(items(v[0]).iter().filter(|item| seen.insert(item.to_string())).cloned().collect())
    }),
    function("batch", LIST, TO_LIST, |v, _| {
        let size = usize::try_from(integer(v[1])?).ok().filter(|size| *size > 0).ok_or("the size must be 1 or more")?;
        Ok(items(v[0]).chunks(size).collect())
    })
    .with(&["size"], 1),
    function("join", LIST, TO_STRING, |v, fuel| {
        let between = if v[1].is_null() { "" } else { string(v[1])? };
        fuel.burn(between.len().saturating_mul(length(v[0])))?;
        Ok(items(v[0]).iter().map(text_of).collect::<Result<Vec<_>, _>>()?.join(between).into())
    })
    .with(&["separator"], 0),
    function("split", STRING, TO_LIST, |v, fuel| {
        let (text, at) = (string(v[0])?, string(v[1])?);
        fuel.burn(text.matches(at).count() * 2 * VALUE_BYTES)?;
        Ok(text.split(at).collect())
    })
    .with(&["separator"], 1),
    function("replace", STRING, TO_STRING, |v, fuel| {
        let (text, old, new) = (string(v[0])?, string(v[1])?, string(v[2])?);
        fuel.burn(text.matches(old).count().saturating_mul(new.len()))?;
        Ok(text.replace(old, new).into())
    })
    .with(&["old", "new"], 2),
    function("lower", STRING, TO_STRING, |v, _| Ok(string(v[0])?.to_lowercase().into())),
    function("upper", STRING, TO_STRING, |v, _| Ok(string(v[0])?.to_uppercase().into())),
    function("trim", STRING, TO_STRING, |v, _| Ok(string(v[0])?.trim().into())),
    function("string", &[], TO_STRING, |v, _| text_of(v[0]).map(Value::from)),
    function("tojson", &[], TO_STRING, |v, _| Ok(v[0].to_string().into())),
    function("int", SCALAR, TO_NUMBER, |v, _| match number(v[0])? {
        whole if !whole.is_f64() => Ok(whole),
        other => Ok(other.as_f64().filter(|n| n.abs() < 2_f64.powi(53)).map(|n| n as i64).ok_or(OUT_OF_RANGE)?.into()),
    }),
    function("float", SCALAR, TO_NUMBER, |v, _| finite(number(v[0])?.as_f64().unwrap_or(f64::NAN))),
];

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn string(value: &Value) -> Result<&str, String> {
    Type::of(value).require(Type::String).map(|()| value.as_str().unwrap_or_default())
}

fn number(value: &Value) -> Result<Value, String> {
    let Some(text) = value.as_str().map(str::trim) else { return Ok(value.clone()) };
    let float = || finite(text.parse().map_err(|_| format!("`{text:.40}` is no number"))?);
    text.parse::<i64>().map_or_else(|_| float(), |whole| Ok(whole.into()))
}

fn length(value: &Value) -> usize {
    match value {
        Value::String(text) => text.chars().count(),
        Value::Object(map) => map.len(),
        list => items(list).len(),
    }
}

fn sorted(list: &Value) -> Result<Value, String> {
    let mut all = items(list).to_vec();
    all.iter().try_for_each(|item| Operator::Less.result(Type::of(&all[0]), Type::of(item)).map(drop))?;
    // A sort needs a total order, also among a float and the integers that round to it.
    all.sort_by(|one, other| {
        if one.is_f64() == other.is_f64() {
            compare(one, other)
        } else {
            compare(one, other).then(one.is_f64().cmp(&other.is_f64()))
        }
    });
    Ok(all.into())
}

fn select(list: &Value, attribute: &Value, wanted: bool) -> Result<Value, String> {
    let mut selected = Vec::new();
    for item in items(list) {
        let value = field(item, attribute)?;
        Type::of(value).require(Type::Boolean)?;
        selected.extend((*value == wanted).then(|| item.clone()));
    }
    Ok(selected.into())
}

fn range(values: &[&Value], fuel: &Fuel) -> Result<Value, String> {
    let (start, end) =
        if values[1].is_null() { (0, integer(values[0])?) } else { (integer(values[0])?, integer(values[1])?) };
    fuel.burn(usize::try_from(end.saturating_sub(start)).unwrap_or(0).saturating_mul(VALUE_BYTES))?;
    Ok((start..end).collect())
}

fn slice(values: &[&Value], _: &Fuel) -> Result<Value, String> {
    let count = length(values[0]) as i64;
    let position = |given: &Value, default: i64| {
        let at = if given.is_null() { default } else { integer(given)? };
        Ok::<_, String>(if at < 0 { at + count } else { at }.clamp(0, count) as usize)
    };
    let (start, end) = (position(values[1], 0)?, position(values[2], count)?);
    Ok(match values[0] {
        Value::String(text) => text.chars().take(end).skip(start).collect::<String>().into(),
        list => items(list).iter().take(end).skip(start).cloned().collect(),
    })
}
