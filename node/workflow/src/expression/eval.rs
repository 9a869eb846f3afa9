//! Works out the value of an expression.

use super::fuel::{Fuel, VALUE_BYTES};
use super::operators::{apply, field};
use super::{Expr, Operator, StepField, Type};
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// The values of names.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) names: &'a [(&'a str, Json)],
    pub(crate) steps: &'a BTreeMap<StepField, Json>,
    /// The index and the item.
    pub(crate) item: Option<(usize, &'a Json)>,
    pub(crate) fuel: &'a Fuel,
}

impl Scope<'_> {
    fn time_zone(&self) -> Json {
        self.get("run").and_then(|run| run.given("time_zone")).unwrap_or_else(|| "UTC".into())
    }

    fn get(&self, name: &str) -> Option<Json> {
        match (name, self.item) {
            ("index", Some((index, _))) => Some((index as i64).into()),
            ("item", Some((_, item))) => Some(item.clone()),
            _ => self.names.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone()),
        }
    }
}

enum Fault {
    /// A field or an item is not there.
    Missing(String),
    Other(String),
}

impl From<String> for Fault {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

impl Expr {
    /// Returns its value, or says what is wrong.
    pub(crate) fn value(&self, scope: Scope<'_>) -> Result<Json, String> {
        self.copied(scope).map_err(|(Fault::Missing(why) | Fault::Other(why))| why)
    }

    /// Returns its value, if it has one, without paying for a copy.
    pub(crate) fn peek(&self, scope: Scope<'_>) -> Option<Json> {
        self.eval(scope).ok()
    }

    /// If it is a filter for dates, tries the filter with the arguments that are known before a run.
    pub(crate) fn try_date_filter(&self, names: &[(&str, Json)], fuel: &Fuel) -> Result<(), String> {
        let Self::Call(function, arguments) = self else { return Ok(()) };
        if !function.is_for_dates {
            return Ok(());
        }

        let scope = Scope { names, steps: &BTreeMap::new(), item: None, fuel };
        let Ok(argument) = arguments[1].value(scope) else { return Ok(()) };
        let run = Json::map([("date", "2026-12-31".into())]);
        let names = [names, &[("run", run)]].concat();
        let value =
            arguments[0].value(Scope { names: &names, ..scope }).unwrap_or_else(|_| "2026-12-31T12:00:00Z".into());
        function.call(&[value, argument, scope.time_zone()], fuel).map(drop)
    }

    /// Returns a value that becomes a part of another one.
    fn copied(&self, scope: Scope<'_>) -> Result<Json, Fault> {
        let value = self.eval(scope)?;
        // Most other values were made by an operation that has paid for them.
        if !matches!(self, Self::Binary(..) | Self::Call(..) | Self::List(_) | Self::Map(_)) {
            scope.fuel.copy(&value)?;
        }
        Ok(value)
    }

    fn is_true(&self, scope: Scope<'_>) -> Result<bool, Fault> {
        let value = self.eval(scope)?;
        Type::of(&value).require(Type::Boolean)?;
        Ok(value.as_bool() == Some(true))
    }

    fn is_true_for(&self, operator: Operator, scope: Scope<'_>) -> Result<bool, Fault> {
        let value = self.eval(scope)?;
        Type::of(&value).require(Type::Boolean).map_err(|why| format!("{why}; {}", operator.advice()))?;
        Ok(value.as_bool() == Some(true))
    }

    fn eval(&self, scope: Scope<'_>) -> Result<Json, Fault> {
        scope.fuel.burn(VALUE_BYTES)?;
        Ok(match self {
            Self::Const(value) => value.clone(),
            Self::Name(name) => scope.get(name).ok_or_else(|| format!("`{name}` has no value"))?,
            Self::Step(wanted) => {
                let missing = || format!("`steps.{}.{}` has no value", wanted.step, wanted.field);
                scope.steps.get(wanted).cloned().ok_or_else(missing)?
            }
            Self::Field(of, key) => {
                let key = key.eval(scope)?;
                let missing = |why: String| match of.path() {
                    Some(path) => Fault::Missing(format!("`{}`: {why}", path.join("."))),
                    None => Fault::Missing(why),
                };
                scope.fuel.copy(&key)?;
                field(&of.eval(scope)?, &key).map_err(missing)?
            }
            Self::Binary(Operator::And, left, right) => {
                (left.is_true_for(Operator::And, scope)? && right.is_true_for(Operator::And, scope)?).into()
            }
            Self::Binary(Operator::Or, left, right) => {
                (left.is_true_for(Operator::Or, scope)? || right.is_true_for(Operator::Or, scope)?).into()
            }
            Self::Binary(operator, left, right) => {
                let left = left.eval(scope)?;
                let right = right.eval(scope)?;
                scope.fuel.read(&left)?;
                scope.fuel.read(&right)?;
                apply(*operator, &left, &right)?
            }
            Self::If(parts) => parts[if parts[0].is_true(scope)? { 1 } else { 2 }].eval(scope)?,
            Self::Default(first, other) => match first.eval(scope) {
                Err(Fault::Missing(_)) => other.eval(scope)?,
                Ok(value) if value.is_null() => other.eval(scope)?,
                result => result?,
            },
            Self::IsDefined(inner) => match inner.eval(scope) {
                Err(Fault::Missing(_)) => false.into(),
                result => result.map(|_| true)?.into(),
            },
            Self::Call(function, arguments) => {
                let mut values =
                    arguments.iter().map(|argument| argument.eval(scope)).collect::<Result<Vec<_>, _>>()?;
                if function.is_for_dates {
                    values.push(scope.time_zone());
                }
                function.call(&values, scope.fuel)?
            }
            Self::List(items) => {
                Json::list(items.iter().map(|item| item.copied(scope)).collect::<Result<Vec<_>, _>>()?)
            }
            Self::Map(entries) => {
                let entry = |(key, value): &(String, Self)| Ok((key.clone(), value.copied(scope)?));
                Json::map(entries.iter().map(entry).collect::<Result<Vec<_>, Fault>>()?)
            }
        })
    }
}
