//! Works out a condition before a run, from assumed values of some parameters and states.

use crate::definition::Step;
use crate::expression::template::{Place, Text};
use crate::expression::{Expr, Fuel, Operator, Scope, StepField};
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// Returns the `if` of a step.
pub(super) fn condition_of(step: &Step) -> Option<Expr> {
    let written = step.own.r#if.given_json()?;
    let Some(string) = written.as_str() else { return Some(Expr::Const(written.clone())) };
    let text = Text::parse(&string, Place::Json).ok()?;
    let (_, source) = text.expressions().next()?;
    crate::expression::parse(source).ok()
}

/// A value of which the definition tells what it can be.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Variable {
    Param(String),
    State(String),
}

impl Variable {
    pub(super) fn of(expression: &Expr) -> Option<Self> {
        match expression {
            Expr::Step(of) if of.field == "state" => Some(Self::State(of.step.clone())),
            Expr::Field(of, key) if is_params(of) => key.as_string().map(Self::Param),
            _ => None,
        }
    }
}

fn is_params(expression: &Expr) -> bool {
    matches!(expression, Expr::Name(name) if name == "params")
}

/// Returns the value of an expression that reads no name.
pub(super) fn constant(expression: &Expr, fuel: &Fuel) -> Option<Json> {
    expression.value(Scope { names: &[], steps: &BTreeMap::new(), item: None, fuel }).ok()
}

/// What is assumed about a run.
#[derive(Default)]
pub(super) struct Facts {
    params: Json,
    steps: BTreeMap<StepField, Json>,
}

impl Facts {
    pub(super) fn set(&mut self, variable: &Variable, value: Json) {
        match variable {
            Variable::Param(name) => self.params = self.params.with(name, value),
            Variable::State(step) => self.set_state(step, value),
        }
    }

    pub(super) fn set_state(&mut self, step: &str, state: Json) {
        self.steps.insert(StepField { step: step.to_owned(), field: "state".to_owned() }, state);
    }

    /// Returns whether a condition holds, unless that depends on more than these facts or the fuel has run out.
    pub(super) fn truth(&self, condition: &Expr, fuel: &Fuel) -> Option<bool> {
        fuel.copy(&self.params).ok()?;
        match condition {
            Expr::Binary(operator @ (Operator::And | Operator::Or), left, right) => {
                let decisive = Some(*operator == Operator::Or);
                let sides = [self.truth(left, fuel), self.truth(right, fuel)];
                if sides.contains(&decisive) { decisive } else { sides[0].and(sides[1]) }
            }
            Expr::If(parts) => self.truth(&parts[if self.truth(&parts[0], fuel)? { 1 } else { 2 }], fuel),
            _ if self.lacks_params_of(condition) => None,
            _ => {
                let names = [("params", self.params.clone())];
                condition.value(Scope { names: &names, steps: &self.steps, item: None, fuel }).ok()?.as_bool()
            }
        }
    }

    /// `default` and `is defined` would take a parameter that is not assumed for one that does not exist.
    fn lacks_params_of(&self, expression: &Expr) -> bool {
        let mut read = 0;
        let mut known = 0;
        expression.walk(&mut |inner| match Variable::of(inner) {
            Some(Variable::Param(name)) if self.params.member(&name).is_some() => known += 1,
            _ if is_params(inner) => read += 1,
            _ => {}
        });
        known < read
    }
}
