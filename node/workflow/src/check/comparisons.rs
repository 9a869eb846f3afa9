//! Warns of a comparison with a value that the other side can never have. `!=` and `not in` are parsed as negations, so they
//! are found in the same way.

use super::expressions::{Names, STATES, check_expression};
use super::fields::{ERRORS_MAX, member_pointer};
use super::truth::{Variable, constant};
use crate::definition::{StepKind, Workflow, Written};
use crate::expression::template::{self, Place, Text};
use crate::expression::{Expr, Fuel, Operator, Type, is_equal};
use crate::names::unknown;
use relais_spec::Warning;
use relais_spec::json::Json;

/// What other tools call the states of a step.
const FOREIGN_STATES: [&str; 3] = ["success", "failure", "canceled"];

pub(super) fn warnings(workflow: &Workflow, written: &Written) -> Vec<Warning> {
    let fuel = Fuel::default();
    let mut warnings = Vec::new();
    let mut visit = |path: &[&str], part: &Json| {
        let Some(Ok(text)) = part.as_str().map(|string| Text::parse(&string, Place::Json)) else { return };
        for (expression, source) in text.expressions() {
            let mut first = None;
            expression.walk(&mut |inner| first = first.take().or_else(|| mistake(workflow, inner, &fuel)));

            if let Some(why) = first
                && warnings.len() < ERRORS_MAX
            {
                let pointer = path.iter().fold(String::new(), |parent, name| member_pointer(&parent, name));
                warnings.push(Warning::new(&pointer, template::named(source, &why)));
            }
        }
    };

    template::walk(&written.on, &["on"], &mut visit);
    template::walk(&written.defaults, &["defaults"], &mut visit);
    for step in &workflow.steps {
        template::walk(step.own.json(), &["steps", &step.name], &mut visit);
    }
    warnings
}

fn mistake(workflow: &Workflow, expression: &Expr, fuel: &Fuel) -> Option<String> {
    let judge = |subject: &Expr, value: Json| {
        let why = why_never(workflow, subject, &value, fuel)?;
        Some(format!("{value:.80} never matches, because {why}"))
    };
    match expression {
        Expr::Binary(Operator::Equal, left, right) => match constant(right, fuel) {
            Some(value) => judge(left, value),
            None => judge(right, constant(left, fuel)?),
        },
        Expr::Binary(Operator::In, subject, list) if matches!(**list, Expr::List(_)) => {
            constant(list, fuel)?.items().find_map(|value| judge(subject, value))
        }
        _ => None,
    }
}

/// Returns why an expression can't have a value.
fn why_never(workflow: &Workflow, subject: &Expr, value: &Json, fuel: &Fuel) -> Option<String> {
    let has_items = |name: &str| workflow.position(name).map(|at| workflow.steps[at].has_items);
    let roots = ["params", "run", "steps", "item", "index", "body", "headers"];
    let names = Names { roots: &roots, params: &workflow.params, step: &has_items };
    if let Ok(Some(known)) = check_expression(subject, names)
        && known != Type::of(value)
    {
        return Some(format!("the other operand is always {0}; use {0} on both sides", known.words()));
    }

    if let Some(Variable::Param(name)) = Variable::of(subject) {
        let param = workflow.params.iter().find(|param| param.name == name)?;
        let Some(choices) = &param.choices else {
            let is_no_date = param.kind == "date" && param.require_type(value).is_err();
            return is_no_date.then(|| format!("`{name}` is a date like 2026-12-31"));
        };
        fuel.read(choices).ok()?;
        let is_no_choice = !choices.items().any(|choice| is_equal(&choice, value));
        return is_no_choice.then(|| format!("the `choices` of `{name}` are {choices:.300}; use one of them"));
    }

    let text = &*value.as_str()?;
    match subject {
        Expr::Step(of) if of.field == "state" && !STATES.contains(&text) => Some(unknown("state", text, STATES)),
        Expr::Step(of) if of.field == "result" && is_like_state(text) => {
            let step = &workflow.steps[workflow.position(&of.step).ok()?];
            fuel.copy(step.own.json()).ok()?;
            let writes_result = matches!(step.kind(), StepKind::Task | StepKind::Http)
                || step.own.json().text().contains("RELAIS_RESULT_FILE");
            (!writes_result).then(|| {
                let states = STATES.join(", ");
                format!(
                    "`result` only contains what a step writes to $RELAIS_RESULT_FILE; use `steps.{}.state`, which is one \
                     of {states}",
                    of.step
                )
            })
        }
        Expr::Call(function, _) if function.name == "lower" && text != text.to_lowercase() => {
            Some("the other operand is always lowercase".to_owned())
        }
        Expr::Call(function, _) if function.name == "upper" && text != text.to_uppercase() => {
            Some("the other operand is always uppercase".to_owned())
        }
        _ if subject.path()? == ["run", "date"] && text.parse::<jiff::civil::Date>().is_err() => {
            Some("`run.date` is a date like 2026-12-31".to_owned())
        }
        _ => None,
    }
}

fn is_like_state(text: &str) -> bool {
    STATES.iter().chain(&FOREIGN_STATES).any(|state| state.eq_ignore_ascii_case(text))
}
