//! Keeps a masked result from deciding what runs.
//!
//! If a secret is `warehouse`, the result `warehouse_orders` is stored as `***_orders`. An `if` that compares it would skip its
//! step, and a `for_each` would work on the wrong item, both in a run that succeeds.

use crate::expression::{Expr, Scope, StepField};
use crate::template::Template;
use relais_spec::json::Json;

const MASK: &str = "***";

fn is_masked(value: &Json) -> bool {
    let is_masked_text = |value: &Json| value.is_string() && value.text().contains(MASK);
    is_masked_text(value) || value.items().any(|item| is_masked_text(&item))
}

/// Returns the step and the value for an expression like `steps.list.result.tables`.
fn value_read_by(expression: &Expr, scope: Scope<'_>) -> Option<(String, Json)> {
    let path = expression.path()?;
    let [root, step, field, members @ ..] = &path[..] else { return None };
    if root != "steps" {
        return None;
    }

    let whole = scope.steps.get(&StepField { step: step.clone(), field: field.clone() })?;
    Some((step.clone(), members.iter().fold(whole.clone(), |value, member| value.get(member))))
}

/// Refuses an `if` or a `for_each` that reads a masked text, or a list with one, from a step that has secrets.
pub(crate) fn check(template: &Template, scope: Scope<'_>, has_secrets: impl Fn(&str) -> bool) -> Result<(), String> {
    if !scope.steps.iter().any(|(of, value)| value.text().contains(MASK) && has_secrets(&of.step)) {
        return Ok(());
    }

    let mut outcome = Ok(());
    for expression in template.expressions() {
        expression.walk(&mut |inner| {
            if outcome.is_ok() && let Some((step, value)) = value_read_by(inner, scope) {
                outcome = scope.fuel.burn(value.text().len());
                if is_masked(&value) && has_secrets(&step) {
                    outcome = Err(format!(
                        "it reads {value:.80}, in which a secret of `{step}` is masked; give that secret a value that is not part of the result"
                    ));
                }
            }
        });
    }
    outcome
}
