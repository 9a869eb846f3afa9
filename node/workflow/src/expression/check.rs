//! Finds the mistakes of an expression before anything runs: unknown names, and types that don't fit.

use super::{Expr, Operator, Type};
use crate::names::unknown;
use crate::params::Param;
use serde_json::Value;
use std::collections::BTreeSet;

/// The fields of `run`.
const OF_RUN: [&str; 5] = ["id", "workflow", "time", "date", "previous_time"];
/// The states of a step that has ended.
const STATES: [&str; 4] = ["succeeded", "failed", "cancelled", "skipped"];

/// What an expression can see at its place.
#[derive(Clone, Copy)]
pub(crate) struct Names<'a> {
    /// The names that it can begin with.
    pub(crate) roots: &'a [&'a str],
    pub(crate) params: &'a [Param],
    /// Returns the position of a step and whether it has items, or why it can't be used here.
    pub(crate) step: &'a dyn Fn(&str) -> Result<(usize, bool), String>,
}

/// What expressions need of their run.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    /// The steps, by position.
    pub(crate) steps: BTreeSet<usize>,
    /// The steps whose results they read.
    pub(crate) results: BTreeSet<usize>,
    /// How often they name `item` or `index`.
    pub(crate) item: usize,
    pub(crate) previous_time: bool,
}

impl Expr {
    /// Returns the name that it begins with and the fields that follow, if it has only those.
    pub(super) fn path(&self) -> Option<Vec<&str>> {
        match self {
            Self::Name(name) => Some(vec![name]),
            Self::Field(of, key) => match &**key {
                Self::Const(Value::String(key)) => Some([of.path()?, vec![key]].concat()),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns its type, if that is known before a run.
    pub(crate) fn check(&self, names: Names<'_>, uses: &mut Uses) -> Result<Option<Type>, String> {
        if let Some(path) = self.path() {
            return check_path(&path, names, uses);
        }
        let mut check = |inner: &Self| inner.check(names, uses);
        Ok(match self {
            Self::Const(value) => Some(Type::of(value)),
            Self::Name(_) => None,
            Self::Field(of, key) => check(of).and(check(key)).map(|_| None)?,
            Self::Binary(operator, left, right) => {
                check_state(*operator, left, right).and(check_state(*operator, right, left))?;
                match (check(left)?, check(right)?) {
                    (Some(left), Some(right)) => Some(operator.result(left, right)?),
                    // The other value may be of any type that the operator takes.
                    _ if *operator == Operator::Add => None,
                    _ => [Type::Number, Type::String, Type::Boolean]
                        .into_iter()
                        .find_map(|one| operator.result(one, one).ok()),
                }
            }
            Self::If(parts) => {
                check(&parts[0])?.map_or(Ok(()), |found| found.require(Type::Boolean))?;
                let (one, other) = (check(&parts[1])?, check(&parts[2])?);
                one.filter(|_| one == other)
            }
            Self::Default(one, other) => check(one).and(check(other)).map(|_| None)?,
            Self::IsDefined(inner) => check(inner).map(|_| Some(Type::Boolean))?,
            Self::Call(function, arguments) => {
                let types = arguments.iter().map(check).collect::<Result<Vec<_>, _>>()?;
                types[0].map_or(Ok(()), |found| function.check(found))?;
                function.gives
            }
            Self::List(items) => items.iter().try_for_each(|item| check(item).map(drop)).map(|()| Some(Type::List))?,
            Self::Map(entries) => {
                entries.iter().try_for_each(|(_, value)| check(value).map(drop)).map(|()| Some(Type::Map))?
            }
        })
    }
}

/// A comparison with a state that does not exist would skip its step in silence.
fn check_state(operator: Operator, one: &Expr, other: &Expr) -> Result<(), String> {
    match (operator, one.path().as_deref(), other) {
        (Operator::Equal, Some(["steps", _, "state"]), Expr::Const(Value::String(state)))
            if !STATES.contains(&state.as_str()) =>
        {
            Err(unknown("state", state, STATES))
        }
        _ => Ok(()),
    }
}

fn check_path(path: &[&str], names: Names<'_>, uses: &mut Uses) -> Result<Option<Type>, String> {
    let (found, rest) = match path {
        [name @ ("item" | "index"), ..] if !names.roots.contains(name) => {
            return Err(format!("`{name}` only exists in the work of a step with `for_each`"));
        }
        [name, ..] if !names.roots.contains(name) => return Err(unknown("name", name, names.roots.iter().copied())),
        [name @ ("item" | "index"), rest @ ..] => {
            uses.item += 1;
            ((*name == "index").then_some(Type::Number), rest)
        }
        ["params", name, rest @ ..] => {
            let param = names.params.iter().find(|param| param.name == *name);
            let known = || names.params.iter().map(|param| param.name.as_str());
            (Some(param.ok_or_else(|| unknown("parameter", name, known()))?.json_type()), rest)
        }
        ["run"] | ["run", "previous_time"] => {
            uses.previous_time = true;
            (None, &[][..])
        }
        ["run", name, rest @ ..] if OF_RUN.contains(name) => (Some(Type::String), rest),
        ["run", name, ..] => return Err(unknown("field of `run`", name, OF_RUN)),
        ["steps", name, field, rest @ ..] => {
            let (position, has_items) = (names.step)(name)?;
            uses.steps.insert(position);
            uses.results.extend((*field != "state").then_some(position));
            match (*field, has_items) {
                ("state", _) => (Some(Type::String), rest),
                ("result", false) => (None, rest),
                ("results", true) => (Some(Type::List), rest),
                ("result", true) => return Err(format!("the step `{name}` has items; use `steps.{name}.results`")),
                ("results", false) => return Err(format!("the step `{name}` has no items; use `steps.{name}.result`")),
                _ => return Err(unknown("field of a step", field, ["state", "result", "results"])),
            }
        }
        ["steps", ..] => return Err("name the step and its field, like `steps.load.result`".to_owned()),
        _ => (None, &[][..]),
    };
    match (found, rest) {
        (Some(found), [field, ..]) => Err(format!("{} has no field `{field}`", found.words())),
        _ => Ok(found),
    }
}
