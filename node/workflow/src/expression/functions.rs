//! The filters of expressions, and `range`.

use super::fuel::{Fuel, VALUE_BYTES};
use super::operators::{OUT_OF_RANGE, apply, compare_numbers, field, finite, float, integer, item};
use super::{Operator, Type, text_of};
use crate::expression::dates;
use relais_spec::json::Json;
use std::borrow::Cow;
use std::collections::HashSet;

type Body = fn(&[Json], &Fuel) -> Result<Json, String>;

/// A filter or a function.
#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    /// The types of its first value; empty for all.
    takes: &'static [Type],
    pub(crate) gives: Option<Type>,
    /// The names of the arguments after the first value, and how many of them it needs.
    pub(super) arguments: &'static [&'static str],
    pub(super) required: usize,
    /// Whether it gets the time zone of the run after its arguments.
    pub(crate) is_for_dates: bool,
    body: Body,
}

const fn function(name: &'static str, takes: &'static [Type], gives: Option<Type>, body: Body) -> Function {
    Function { name, takes, gives, arguments: &[], required: 0, is_for_dates: false, body }
}

const fn date_filter(name: &'static str, arguments: &'static [&'static str], body: Body) -> Function {
    Function { name, takes: STRING, gives: TO_STRING, arguments, required: 1, is_for_dates: true, body }
}

impl Function {
    const fn with(self, arguments: &'static [&'static str], required: usize) -> Self {
        Self { arguments, required, ..self }
    }

    pub(crate) fn check(&self, first: Type) -> Result<(), String> {
        let is_taken = self.takes.is_empty() || self.takes.contains(&first);
        is_taken.then_some(()).ok_or_else(|| format!("`{}` can't be applied to {}", self.name, first.words()))
    }

    pub(super) fn call(&self, values: &[Json], fuel: &Fuel) -> Result<Json, String> {
        self.check(Type::of(&values[0]))?;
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
pub(super) static FILTERS: [Function; 26] = [
    date_filter("add", &["amount"], |v, _| of_date(dates::add, v)),
    date_filter("format", &["pattern"], |v, _| of_date(dates::format, v)),
    date_filter("start_of", &["period"], |v, _| of_date(dates::start_of, v)),
    function("length", &[Type::List, Type::String, Type::Map], TO_NUMBER, |v, _| Ok(length(&v[0]).into())),
    function("list", LIST, TO_LIST, |v, _| Ok(v[0].clone())),
    function("first", LIST, None, |v, _| item(&v[0], 0)),
    function("last", LIST, None, |v, _| item(&v[0], -1)),
    function("map", LIST, TO_LIST, |v, _| try_list(v[0].items().map(|item| field(&item, &v[1]))))
        .with(&["attribute"], 1),
    function("selectattr", LIST, TO_LIST, |v, _| select(&v[0], &v[1], true)).with(&["attribute"], 1),
    function("rejectattr", LIST, TO_LIST, |v, _| select(&v[0], &v[1], false)).with(&["attribute"], 1),
    function("sum", LIST, TO_NUMBER, |v, _| {
        v[0].items().try_fold(0_i64.into(), |sum, item| apply(Operator::Add, &sum, &item))
    }),
    function("sort", LIST, TO_LIST, |v, _| sorted(&v[0])),
    function("min", LIST, None, |v, _| item(&sorted(&v[0])?, 0)),
    function("max", LIST, None, |v, _| item(&sorted(&v[0])?, -1)),
    function("unique", LIST, TO_LIST, |v, _| {
        let mut seen = HashSet::new();
        let sorted = v[0].sorted();
        let items = v[0].items().zip(sorted.item_texts());
        Ok(Json::list(items.filter_map(|(item, text)| seen.insert(text).then_some(item))))
    }),
    function("batch", LIST, TO_LIST, batch).with(&["size"], 1),
    function("join", LIST, TO_STRING, join).with(&["separator"], 0),
    function("split", STRING, TO_LIST, |v, fuel| {
        let text = string(&v[0])?;
        let separator = string(&v[1])?;
        fuel.burn(text.matches(&*separator).count() * 2 * VALUE_BYTES)?;
        Ok(Json::list(text.split(&*separator).map(Json::from)))
    })
    .with(&["separator"], 1),
    function("replace", STRING, TO_STRING, |v, fuel| {
        let text = string(&v[0])?;
        let old = string(&v[1])?;
        let new = string(&v[2])?;
        fuel.burn(text.matches(&*old).count().saturating_mul(escaped_bytes(&v[2])))?;
        Ok(text.replace(&*old, &new).into())
    })
    .with(&["old", "new"], 2),
    function("lower", STRING, TO_STRING, |v, _| Ok(string(&v[0])?.to_lowercase().into())),
    function("upper", STRING, TO_STRING, |v, _| Ok(string(&v[0])?.to_uppercase().into())),
    function("trim", STRING, TO_STRING, |v, _| Ok(string(&v[0])?.trim().into())),
    function("string", &[], TO_STRING, |v, _| Ok(Json::from(&*text_of(&v[0])?))),
    function("tojson", &[], TO_STRING, |v, _| Ok(v[0].text().into())),
    function("int", SCALAR, TO_NUMBER, |v, _| whole_part(number(&v[0])?)),
    function("float", SCALAR, TO_NUMBER, |v, _| finite(float(&number(&v[0])?))),
];

/// Returns a list, or the first error. It holds one item at a time.
fn try_list(items: impl Iterator<Item = Result<Json, String>>) -> Result<Json, String> {
    let mut failure = None;
    let list = Json::list(items.map_while(|item| item.map_err(|why| failure = Some(why)).ok()));
    failure.map_or(Ok(list), Err)
}

fn string(value: &Json) -> Result<Cow<'_, str>, String> {
    Type::of(value).require(Type::String).map(|()| value.as_str().unwrap_or_default())
}

/// Returns what a string adds to the JSON text of another one.
fn escaped_bytes(string: &Json) -> usize {
    string.text().len() - r#""""#.len()
}

fn number(value: &Json) -> Result<Json, String> {
    let Some(text) = value.as_str() else { return Ok(value.clone()) };
    let text = text.trim();
    let float = || finite(text.parse().map_err(|_| format!("`{text:.40}` is not a number"))?);
    text.parse::<i64>().map_or_else(|_| float(), |whole| Ok(whole.into()))
}

fn whole_part(number: Json) -> Result<Json, String> {
    if number.as_number().is_some_and(|number| !number.is_f64()) {
        return Ok(number);
    }
    let number = float(&number);
    if number.abs() < 2_f64.powi(53) { Ok((number as i64).into()) } else { Err(OUT_OF_RANGE.to_owned()) }
}

fn length(value: &Json) -> i64 {
    value.as_str().map_or_else(|| value.count(), |text| text.chars().count()) as i64
}

fn sorted(list: &Json) -> Result<Json, String> {
    let Some(first) = list.item(0) else { return Ok(list.clone()) };
    list.items().try_for_each(|item| Operator::Less.result(Type::of(&first), Type::of(&item)).map(drop))?;

    if first.is_string() {
        let mut strings: Vec<Json> = list.items().collect();
        strings.sort_unstable_by(|one, other| one.as_str().cmp(&other.as_str()));
        return Ok(Json::list(strings));
    }

    // A sort needs a total order, also among a float and the integers that round to it.
    let mut numbers: Vec<_> = list.items().filter_map(|item| item.as_number()).collect();
    numbers.sort_by(|one, other| compare_numbers(one, other).then(one.is_f64().cmp(&other.is_f64())));
    Ok(Json::list(numbers.into_iter().map(Json::from)))
}

fn select(list: &Json, attribute: &Json, wanted: bool) -> Result<Json, String> {
    let selected = |item: Json| {
        let value = field(&item, attribute)?;
        Type::of(&value).require(Type::Boolean)?;
        Ok((value.as_bool() == Some(wanted)).then_some(item))
    };
    try_list(list.items().map(selected).filter_map(Result::transpose))
}

fn batch(values: &[Json], _: &Fuel) -> Result<Json, String> {
    let size = usize::try_from(integer(&values[1])?).ok().filter(|size| *size > 0);
    let size = size.ok_or("the size must be at least 1")?;

    let mut items = values[0].items().peekable();
    let next_batch = || items.peek().is_some().then(|| Json::list(items.by_ref().take(size)));
    Ok(Json::list(std::iter::from_fn(next_batch)))
}

fn join(values: &[Json], fuel: &Fuel) -> Result<Json, String> {
    let given = if values[1].is_null() { "".into() } else { values[1].clone() };
    let separator = string(&given)?;
    fuel.burn(escaped_bytes(&given).saturating_mul(values[0].count()))?;

    let mut text = String::new();
    for (position, item) in values[0].items().enumerate() {
        if position > 0 {
            text += &separator;
        }
        text += &text_of(&item)?;
    }
    Ok(text.into())
}

fn range(values: &[Json], fuel: &Fuel) -> Result<Json, String> {
    let first = integer(&values[0])?;
    let numbers = if values[1].is_null() { 0..first } else { first..integer(&values[1])? };

    let count = usize::try_from(numbers.end.saturating_sub(numbers.start)).unwrap_or(0);
    fuel.burn(count.saturating_mul(VALUE_BYTES))?;
    Ok(Json::list(numbers.map(Json::from)))
}

fn slice(values: &[Json], _: &Fuel) -> Result<Json, String> {
    let count = length(&values[0]);
    let position = |given: &Json, default: i64| {
        let at = if given.is_null() { default } else { integer(given)? };
        Ok::<_, String>(if at < 0 { at + count } else { at }.clamp(0, count) as usize)
    };
    let start = position(&values[1], 0)?;
    let end = position(&values[2], count)?;

    Ok(match values[0].as_str() {
        Some(text) => text.chars().take(end).skip(start).collect::<String>().into(),
        None => Json::list(values[0].items().take(end).skip(start)),
    })
}

fn of_date(filter: fn(&str, &str, &str) -> Result<String, String>, values: &[Json]) -> Result<Json, String> {
    filter(&string(&values[0])?, &text_of(&values[1])?, &string(&values[2])?).map(Json::from)
}
