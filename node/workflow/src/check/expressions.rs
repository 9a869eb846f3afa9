//! Finds the mistakes of expressions before anything runs: unknown names, types that don't fit, and forbidden places.

use super::fields::{ERRORS_MAX, member_pointer};
use crate::definition::Hook;
use crate::definition::params::Param;
use crate::expression::template::{self, OPEN, Place, Text};
use crate::expression::{Expr, Fuel, Operator, Type};
use crate::names::unknown;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::Json;

/// The fields of `run`.
const OF_RUN: [&str; 7] = ["id", "workflow", "time", "time_zone", "date", "previous_time", "last_success_time"];
/// The states of a step that has ended.
pub(super) const STATES: [&str; 4] = ["succeeded", "failed", "cancelled", "skipped"];

/// What an expression can see at its place.
#[derive(Clone, Copy)]
pub(super) struct Names<'a> {
    /// The names that it can begin with.
    pub(super) roots: &'a [&'a str],
    pub(super) params: &'a [Param],
    /// Returns whether a step has items, or why it can't be used here.
    pub(super) step: &'a dyn Fn(&str) -> Result<bool, String>,
}

/// Returns the kind of the place with a path, or why it can't have an expression.
pub(super) type Places<'a> = &'a dyn Fn(&[&str]) -> Result<Place, &'static str>;

/// Checks all expressions in a value. `path` leads to it, and the pointers of the errors begin with that.
pub(super) fn check_value(value: &Json, path: &[&str], names: Names<'_>, places: Places<'_>) -> FieldErrors {
    let pointer = |path: &[&str]| path.iter().fold(String::new(), |parent, name| member_pointer(&parent, name));
    let mut errors = Vec::new();
    template::walk(value, path, &mut |path, part| {
        let room = ERRORS_MAX.saturating_sub(errors.len());
        for (name, _) in part.members().filter(|(name, _)| name.contains(OPEN)).take(room) {
            push(&mut errors, &member_pointer(&pointer(path), &name), "a key can't contain an expression");
        }
        if room > 0
            && let Some(string) = part.as_str()
            && let Err(why) = places(path).map_err(str::to_owned).and_then(|place| check_string(&string, place, names))
        {
            push(&mut errors, &pointer(path), &why);
        }
    });
    errors
}

/// Returns the type of a value without mistakes, if that is known before a run.
pub(super) fn known_type(value: &Json, names: Names<'_>) -> Option<Type> {
    match value.as_str() {
        Some(string) if string.contains(OPEN) => check_string(&string, Place::Json, names).ok()?,
        _ => Some(Type::of(value)),
    }
}

/// Returns the type of a string with expressions, if that is known before a run.
fn check_string(string: &str, place: Place, names: Names<'_>) -> Result<Option<Type>, String> {
    let text = Text::parse(string, place)?;
    let mut last_type = None;
    for (expression, source) in text.expressions() {
        last_type = check_expression(expression, names).map_err(|why| template::named(source, &why))?;
    }

    Ok(if text.keeps_type() { last_type } else { Some(Type::String) })
}

/// Returns the type of an expression, if that is known before a run.
pub(super) fn check_expression(expression: &Expr, names: Names<'_>) -> Result<Option<Type>, String> {
    if let Some(path) = expression.path() {
        return check_path(&path.iter().map(String::as_str).collect::<Vec<_>>(), names);
    }
    let check = |inner: &Expr| check_expression(inner, names);
    Ok(match expression {
        Expr::Const(value) => Some(Type::of(value)),
        Expr::Name(_) | Expr::Step(_) => None,
        Expr::Field(of, key) => check(of).and(check(key)).map(|_| None)?,
        Expr::Binary(operator, left, right) => {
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
        Expr::If(parts) => {
            check(&parts[0])?.map_or(Ok(()), |found| found.require(Type::Boolean))?;
            let if_true = check(&parts[1])?;
            let if_false = check(&parts[2])?;
            if if_true == if_false { if_true } else { None }
        }
        Expr::Default(one, other) => check(one).and(check(other)).map(|_| None)?,
        Expr::IsDefined(inner) => check(inner).map(|_| Some(Type::Boolean))?,
        Expr::Call(function, arguments) => {
            let types = arguments.iter().map(check).collect::<Result<Vec<_>, _>>()?;
            types[0].map_or(Ok(()), |found| function.check(found))?;
            expression.try_date_filter(&[], &Fuel::default())?;
            function.gives
        }
        Expr::List(items) => items.iter().try_for_each(|item| check(item).map(drop)).map(|()| Some(Type::List))?,
        Expr::Map(entries) => {
            entries.iter().try_for_each(|(_, value)| check(value).map(drop)).map(|()| Some(Type::Map))?
        }
    })
}

/// A comparison with a state that does not exist would skip its step in silence.
fn check_state(operator: Operator, one: &Expr, other: &Expr) -> Result<(), String> {
    match (operator, one, other.as_string()) {
        (Operator::Equal, Expr::Step(of), Some(state)) if of.field == "state" && !STATES.contains(&state.as_str()) => {
            Err(unknown("state", &state, STATES))
        }
        _ => Ok(()),
    }
}

fn check_path(path: &[&str], names: Names<'_>) -> Result<Option<Type>, String> {
    let (found, rest) = match path {
        [name @ ("item" | "index"), ..] if !names.roots.contains(name) => {
            return Err(format!(
                "`{name}` is only available in a step with `for_each`, and never in `if`, which applies to the whole step. \
                 To filter the items, return a filtered list from an earlier step"
            ));
        }
        // The variables were checked when their values were put in.
        ["vars", ..] => (None, &[][..]),
        ["secrets" | "secret", rest @ ..] => {
            let name = rest.first().unwrap_or(&"NAME");
            return Err(format!("expressions can't read secrets; write `{{secret: {name}}}` as the whole value"));
        }
        [name, ..] if !names.roots.contains(name) => {
            return Err(unknown("name", name, names.roots.iter().copied().chain(["vars"])));
        }
        [name @ ("item" | "index"), rest @ ..] => ((*name == "index").then_some(Type::Number), rest),
        ["params", name, rest @ ..] => {
            let param = names.params.iter().find(|param| param.name == *name);
            let known = || names.params.iter().map(|param| param.name.as_str());
            (Some(param.ok_or_else(|| unknown("parameter", name, known()))?.json_type()), rest)
        }
        ["headers", name, ..] if Hook::PRIVATE_HEADERS.iter().any(|private| private.eq_ignore_ascii_case(name)) => {
            return Err(format!("the header `{name}` contains credentials, so a workflow can't read it"));
        }
        ["headers", _, rest @ ..] => (Some(Type::String), rest),
        ["run"] | ["run", "previous_time" | "last_success_time"] => (None, &[][..]),
        ["run", name, rest @ ..] if OF_RUN.contains(name) => (Some(Type::String), rest),
        ["run", name, ..] => return Err(unknown("`run` field", name, OF_RUN)),
        ["steps", name, field, rest @ ..] => {
            let has_items = (names.step)(name)?;
            match (*field, has_items) {
                ("state" | "error", _) => (Some(Type::String), rest),
                ("result", false) => (None, rest),
                ("results", true) => (Some(Type::List), rest),
                ("result", true) => {
                    return Err(format!("step `{name}` runs once per item; use `steps.{name}.results`"));
                }
                ("results", false) => {
                    return Err(format!("step `{name}` doesn't run per item; use `steps.{name}.result`"));
                }
                _ => return Err(unknown("step field", field, ["state", "result", "results", "error"])),
            }
        }
        ["steps", ..] => return Err("specify a step and a field, such as `steps.load.result`".to_owned()),
        _ => (None, &[][..]),
    };
    match (found, rest) {
        (Some(found), [field, ..]) => Err(format!("{} has no field `{field}`", found.words())),
        _ => Ok(found),
    }
}
