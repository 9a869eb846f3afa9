//! Finds the steps that can never start, because their needs and conditions contradict each other.

use super::truth::{Facts, Variable, constant};
use crate::definition::params::Param;
use crate::definition::{Need, Workflow};
use crate::expression::{Expr, Fuel, Operator, Type};
use relais_spec::Warning;
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// The limits of the search for one step. Beyond them, the step gets no warning.
const COMBINATIONS_MAX: usize = 256;
const CONDITIONS_MAX: usize = 16;

/// A set of the ways in which a step can end.
type Ends = u8;
const SUCCEEDED: Ends = 1;
const FAILED: Ends = 2;
const CANCELLED: Ends = 4;
const SKIPPED_BY_FAILURE: Ends = 8;
const SKIPPED_BY_CONDITION: Ends = 16;
const SKIPPED: Ends = SKIPPED_BY_FAILURE | SKIPPED_BY_CONDITION;
const STATES: [(Ends, &str); 4] =
    [(SUCCEEDED, "succeeded"), (FAILED, "failed"), (CANCELLED, "cancelled"), (SKIPPED, "skipped")];

fn allowed_by(need: Need) -> Ends {
    match need {
        Need::Succeeded => SUCCEEDED,
        Need::Failed => FAILED | CANCELLED | SKIPPED_BY_FAILURE,
        Need::Finished => SUCCEEDED | FAILED | CANCELLED | SKIPPED,
        Need::NotFailed => SUCCEEDED | SKIPPED_BY_CONDITION,
        Need::Ran => SUCCEEDED | FAILED,
    }
}

pub(super) fn warnings(workflow: &Workflow, conditions: &[Option<Expr>]) -> Vec<Warning> {
    let fuel = Fuel::default();
    let mut warnings = Vec::new();
    let mut unreachable: Vec<usize> = Vec::new();

    for &at in &workflow.order {
        let search = Search { workflow, conditions, ends: ends_before(workflow, at), fuel: &fuel };
        // One mistake gets one warning.
        if unreachable.iter().any(|other| search.has_started(*other)) {
            continue;
        }

        let pointer = |field: &str| format!("/steps/{}/{field}", workflow.steps[at].name);
        if let Some((field, why)) = search.contradiction(at) {
            unreachable.push(at);
            warnings.push(Warning::new(&pointer(field), format!("this step can never start: {why}")));
        } else if search.is_needless_or(at) {
            warnings.push(Warning::new(
                &pointer("if"),
                "this condition is always true; did you mean `and` instead of `or`?",
            ));
        }
    }
    warnings
}

/// Returns how each step can have ended if the step at `start` starts.
fn ends_before(workflow: &Workflow, start: usize) -> Vec<Ends> {
    let mut ends = vec![allowed_by(Need::Finished); workflow.steps.len()];
    ends[start] &= !SKIPPED;

    for &at in workflow.order.iter().rev() {
        let own = ends[at];
        if own & SKIPPED_BY_FAILURE != 0 {
            continue;
        }
        for &(other, need) in &workflow.steps[at].needs {
            if own & SKIPPED == 0 {
                ends[other] &= allowed_by(need);
            } else if matches!(need, Need::Succeeded | Need::NotFailed) {
                ends[other] &= allowed_by(Need::NotFailed);
            }
        }
    }
    ends
}

/// Looks for a run in which one step starts.
struct Search<'a> {
    workflow: &'a Workflow,
    conditions: &'a [Option<Expr>],
    ends: Vec<Ends>,
    fuel: &'a Fuel,
}

impl Search<'_> {
    fn has_started(&self, at: usize) -> bool {
        self.ends[at] & SKIPPED == 0
    }

    /// Leaves out `if: false`, which switches a step off on purpose.
    fn condition(&self, at: usize) -> Option<&Expr> {
        self.conditions[at].as_ref().filter(|condition| !matches!(condition, Expr::Const(_)))
    }

    /// Returns the field that keeps a step from ever starting, and the reason.
    fn contradiction(&self, at: usize) -> Option<(&'static str, String)> {
        let name = |other: usize| self.workflow.steps[other].name.as_str();
        if let Some(other) = self.ends.iter().position(|ends| *ends == 0) {
            let why = format!(
                "its `needs` require `{}` both to fail and not to fail; remove one of the two requirements, or use `finished`",
                name(other)
            );
            return Some(("needs", why));
        }

        if self.condition(at).is_some_and(|own| !self.can_all_be(true, &[own])) {
            let why = "its `if` can't be true when its `needs` are met, whatever the parameter values; fix the \
                `if` or the `needs`";
            return Some(("if", why.to_owned()));
        }

        let started = self.workflow.order.iter().rev().filter(|other| self.has_started(**other));
        let with_condition = started.filter_map(|other| Some((name(*other), self.condition(*other)?)));
        let (names, conditions): (Vec<_>, Vec<_>) = with_condition.take(CONDITIONS_MAX).unzip();
        if self.can_all_be(true, &conditions) {
            return None;
        }
        let names = names.join("`, `");
        Some((
            "needs",
            format!(
                "the conditions of `{names}` can't all be true at once; to continue after whichever branch runs, use \
                `not_failed`"
            ),
        ))
    }

    /// Finds `a != 1 or a != 2`. Other conditions that always hold may just list all choices.
    fn is_needless_or(&self, at: usize) -> bool {
        let Some(own @ Expr::Binary(Operator::Or, _, right)) = self.condition(at) else { return false };
        let is_negation = matches!(**right, Expr::If(_));
        is_negation && !self.can_all_be(false, &[own])
    }

    /// Returns false only if no run gives all these conditions the value `wanted`.
    fn can_all_be(&self, wanted: bool, conditions: &[&Expr]) -> bool {
        let mut variables = Vec::new();
        let mut combinations = 1;
        for (variable, uses) in uses_in(conditions, self.fuel) {
            let values = self.values_of(&variable, &uses).unwrap_or_default();
            if (1..=COMBINATIONS_MAX).contains(&(combinations * values.len())) {
                combinations *= values.len();
                variables.push((variable, values));
            }
        }

        (0..combinations).any(|mut number| {
            let mut facts = Facts::default();
            for (variable, values) in &variables {
                facts.set(variable, values[number % values.len()].clone());
                number /= values.len();
            }
            conditions.iter().all(|condition| facts.truth(condition, self.fuel) != Some(!wanted))
        })
    }

    /// Returns values that stand for all that a variable can have.
    fn values_of(&self, variable: &Variable, uses: &Uses) -> Option<Vec<Json>> {
        match variable {
            Variable::State(step) => {
                let ends = self.ends[self.workflow.position(step).ok()?];
                Some(STATES.into_iter().filter(|(end, _)| ends & end != 0).map(|(_, state)| state.into()).collect())
            }
            Variable::Param(name) => {
                let param = self.workflow.params.iter().find(|param| param.name == *name)?;
                match &param.choices {
                    Some(choices) => {
                        self.fuel.read(choices).ok()?;
                        Some(choices.items().take(COMBINATIONS_MAX + 1).collect())
                    }
                    None if param.json_type() == Type::Boolean => Some(vec![true.into(), false.into()]),
                    None => (uses.comparisons == uses.count).then(|| values_around(param, &uses.constants)),
                }
            }
        }
    }
}

/// How conditions use a variable.
#[derive(Default)]
struct Uses {
    count: usize,
    /// How many of the uses only compare it with `constants`.
    comparisons: usize,
    constants: Vec<Json>,
}

fn uses_in(conditions: &[&Expr], fuel: &Fuel) -> BTreeMap<Variable, Uses> {
    let mut all = BTreeMap::<Variable, Uses>::new();
    for condition in conditions {
        condition.walk(&mut |inner| {
            if let Some(variable) = Variable::of(inner) {
                all.entry(variable).or_default().count += 1;
            } else if let Some((variable, constants)) = comparison(inner, fuel) {
                let uses = all.entry(variable).or_default();
                uses.comparisons += 1;
                uses.constants.extend(constants);
            }
        });
    }
    all
}

/// Takes apart the comparison of a variable with constants.
fn comparison(expression: &Expr, fuel: &Fuel) -> Option<(Variable, Vec<Json>)> {
    use Operator::{Equal, Greater, GreaterOrEqual, In, Less, LessOrEqual};
    let Expr::Binary(operator, left, right) = expression else { return None };
    let variable = Variable::of(left)?;
    let value = constant(right, fuel)?;

    match (operator, Type::of(&value)) {
        (Equal, _) | (Less | LessOrEqual | Greater | GreaterOrEqual, Type::Number) => Some((variable, vec![value])),
        (In, Type::List) if value.count() < COMBINATIONS_MAX => Some((variable, value.items().collect())),
        _ => None,
    }
}

/// Returns the constants, their neighbours, and a value that is none of them, as far as they fit a parameter.
fn values_around(param: &Param, constants: &[Json]) -> Vec<Json> {
    // The text is both a string and a date.
    let mut values = vec![Json::from("0001-02-03"), Json::from(0_i64)];
    values.extend_from_slice(constants);

    for number in constants.iter().filter_map(Json::as_number) {
        let float = number.as_f64().unwrap_or_default();
        let whole = number.as_i64().unwrap_or(float as i64);
        values.extend([whole.saturating_sub(1), whole, whole.saturating_add(1)].map(Json::from));
        values.extend([Json::of(&float.next_down()), Json::of(&float.next_up())]);
    }
    values.retain(|value| param.require_type(value).is_ok());
    values
}
