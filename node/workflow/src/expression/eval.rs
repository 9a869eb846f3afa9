//! Works out the value of an expression.

use super::fuel::{Fuel, VALUE_BYTES};
use super::operators::{apply, field};
use super::{Expr, Operator, Type};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// The values of names.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) names: &'a Map<String, Value>,
    /// The index and the item.
    pub(crate) item: Option<(usize, &'a Value)>,
    pub(crate) fuel: &'a Fuel,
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
    pub(crate) fn value(&self, scope: Scope<'_>) -> Result<Value, String> {
        self.owned(scope).map_err(|(Fault::Missing(why) | Fault::Other(why))| why)
    }

    fn owned(&self, scope: Scope<'_>) -> Result<Value, Fault> {
        let value = self.eval(scope)?;
        if let Cow::Borrowed(value) = value {
            scope.fuel.read(value)?;
        }
        Ok(value.into_owned())
    }

    fn is_true(&self, scope: Scope<'_>) -> Result<bool, Fault> {
        let value = self.eval(scope)?;
        Type::of(&value).require(Type::Boolean)?;
        Ok(*value == true)
    }

    fn eval<'a>(&'a self, scope: Scope<'a>) -> Result<Cow<'a, Value>, Fault> {
        scope.fuel.burn(VALUE_BYTES)?;
        Ok(Cow::Owned(match self {
            Self::Const(value) => return Ok(Cow::Borrowed(value)),
            Self::Name(name) => match (name.as_str(), scope.item) {
                ("index", Some((index, _))) => index.into(),
                ("item", Some((_, item))) => return Ok(Cow::Borrowed(item)),
                _ => {
                    return scope
                        .names
                        .get(name)
                        .map(Cow::Borrowed)
                        .ok_or_else(|| format!("`{name}` has no value").into());
                }
            },
            Self::Field(of, key) => {
                let key = key.eval(scope)?;
                let missing = |why: &str| {
                    Fault::Missing(of.path().map_or_else(String::new, |path| format!("`{}`: ", path.join("."))) + why)
                };
                match of.eval(scope)? {
                    Cow::Borrowed(value) => return field(value, &key).map(Cow::Borrowed).map_err(|why| missing(&why)),
                    Cow::Owned(value) => field(&value, &key).map_err(|why| missing(&why))?.clone(),
                }
            }
            Self::Binary(Operator::And, left, right) => (left.is_true(scope)? && right.is_true(scope)?).into(),
            Self::Binary(Operator::Or, left, right) => (left.is_true(scope)? || right.is_true(scope)?).into(),
            Self::Binary(operator, left, right) => {
                let (left, right) = (left.eval(scope)?, right.eval(scope)?);
                scope.fuel.read(&left).and(scope.fuel.read(&right))?;
                apply(*operator, &left, &right)?
            }
            Self::If(parts) => return parts[if parts[0].is_true(scope)? { 1 } else { 2 }].eval(scope),
            Self::Default(first, other) => {
                return match first.eval(scope) {
                    Err(Fault::Missing(_)) => other.eval(scope),
                    Ok(value) if value.is_null() => other.eval(scope),
                    result => result,
                };
            }
            Self::IsDefined(inner) => match inner.eval(scope) {
                Err(Fault::Missing(_)) => false.into(),
                result => result.map(|_| true)?.into(),
            },
            Self::Call(function, arguments) => {
                let values = arguments.iter().map(|argument| argument.eval(scope)).collect::<Result<Vec<_>, _>>()?;
                function.call(&values.iter().map(|value| &**value).collect::<Vec<_>>(), scope.fuel)?
            }
            Self::List(items) => items.iter().map(|item| item.owned(scope)).collect::<Result<_, _>>()?,
            Self::Map(entries) => {
                let entry = |(key, value): &(String, Self)| Ok((key.clone(), value.owned(scope)?));
                Value::Object(entries.iter().map(entry).collect::<Result<_, Fault>>()?)
            }
        }))
    }
}
