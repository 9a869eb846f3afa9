//! Keeps a masked result from being taken for data.
//!
//! If a secret is `warehouse`, the result `warehouse_orders` is stored as `***_orders`. An `if` that compares it would skip its
//! step, and a command would work on the wrong table, both in a run that succeeds.

use crate::definition::{Step, Workflow};
use crate::expression::{Expr, Operator, Scope};
use crate::run::state::{Source, StepState, groups_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use relais_spec::access;
use std::collections::BTreeSet;

const MASK: &str = "***";
/// These filters choose or count the items of a list, whatever text the items have.
const SELECTING_FILTERS: [&str; 9] =
    ["length", "list", "first", "last", "map", "selectattr", "rejectattr", "batch", "[:]"];

/// The steps whose results have a mask. Nothing stored tells a mask from real stars, so all stars of a step with secrets count.
pub(crate) struct Masked(BTreeSet<String>);

/// How much of a value an expression needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Whole,
    /// As `result` in `result.rows`. Its other parts may be masked.
    Part,
}

impl Masked {
    /// Finds those steps among the steps of a scope.
    pub(crate) fn of(source: &impl Source, workflow: &Workflow, run: &Job, scope: Scope<'_>) -> Self {
        let with_stars = scope.steps.iter().filter(|(_, value)| value.text().contains(MASK));
        let steps = with_stars.filter_map(|(of, _)| workflow.steps.iter().find(|step| step.name == of.step));
        Self(steps.filter(|step| has_mask(source, workflow, run, step)).map(|step| step.name.clone()).collect())
    }

    /// Refuses expressions that use a masked value. Parts without a value pass: rendering reports them. So an expression
    /// that reads `item` or `index` must be checked again for each item.
    pub(crate) fn check<'a>(
        &self,
        expressions: impl IntoIterator<Item = &'a Expr>,
        scope: Scope<'_>,
    ) -> Result<(), String> {
        if self.0.is_empty() {
            return Ok(());
        }
        expressions.into_iter().try_for_each(|expression| self.visit(expression, Use::Whole, scope))
    }

    fn step_read_by(&self, expression: &Expr) -> Option<&String> {
        // An error is a text for people, and the step that reports it must not fail, too.
        let reads =
            |inner: &Expr, step: &str| matches!(inner, Expr::Step(of) if of.step == step && of.field != "error");
        self.0.iter().find(|step| expression.has(|inner| reads(inner, step)))
    }

    fn visit(&self, expression: &Expr, usage: Use, scope: Scope<'_>) -> Result<(), String> {
        let Some(step) = self.step_read_by(expression) else { return Ok(()) };
        let value_of = |inner: &Expr| inner.peek(scope);
        let whole = |inner: &Expr| self.visit(inner, Use::Whole, scope);
        let part = |inner: &Expr| self.visit(inner, Use::Part, scope);
        let check_own_value = || match usage {
            Use::Whole => value_of(expression).map_or(Ok(()), |value| refuse_mask(value.text(), step)),
            Use::Part => Ok(()),
        };

        match expression {
            Expr::Const(_) | Expr::Name(_) => Ok(()),
            Expr::Step(_) => check_own_value(),
            Expr::Field(of, key) => {
                whole(key)?;
                part(of)?;
                check_lookup(of, key, step, scope)?;
                check_own_value()
            }
            Expr::Call(function, arguments) => {
                let Some((first, others)) = arguments.split_first() else { return Ok(()) };
                others.iter().try_for_each(whole)?;

                // An author who replaces the stars knows of them.
                if function.name == "replace" && others.first().and_then(Expr::as_string).as_deref() == Some(MASK) {
                    return part(first);
                }
                if !SELECTING_FILTERS.contains(&function.name) || first.peek(scope).is_some_and(|of| of.is_string()) {
                    return whole(first);
                }
                part(first)?;
                check_own_value()
            }
            Expr::Binary(Operator::Equal, left, right) if is_null(right) => part(left),
            Expr::Binary(Operator::In, name, map) if value_of(map).is_some_and(|map| map.is_map()) => {
                whole(name)?;
                part(map)?;
                check_lookup(map, name, step, scope)
            }
            Expr::Binary(_, left, right) => whole(left).and_then(|()| whole(right)),
            Expr::If(parts) => {
                let [condition, if_true, if_false] = &**parts;
                whole(condition)?;
                match value_of(condition).and_then(|value| value.as_bool()) {
                    Some(true) => self.visit(if_true, usage, scope),
                    Some(false) => self.visit(if_false, usage, scope),
                    None => Ok(()),
                }
            }
            Expr::Default(first, other) => {
                self.visit(first, usage, scope)?;
                self.visit(other, usage, scope)
            }
            Expr::IsDefined(inner) => part(inner),
            Expr::List(items) => items.iter().try_for_each(whole),
            Expr::Map(entries) => entries.iter().try_for_each(|(_, value)| whole(value)),
        }
    }
}

fn is_null(expression: &Expr) -> bool {
    matches!(expression, Expr::Const(value) if value.is_null())
}

/// A member may be missing only because its name is masked, and `default` would hide that.
fn check_lookup(map: &Expr, name: &Expr, step: &str, scope: Scope<'_>) -> Result<(), String> {
    let (Some(map), Some(name)) = (map.peek(scope), name.peek(scope)) else { return Ok(()) };
    if name.as_str().is_none_or(|name| map.member(&name).is_some()) {
        return Ok(());
    }

    scope.fuel.read(&map)?;
    map.members().try_for_each(|(known, _)| refuse_mask(&known, step))
}

fn refuse_mask(text: &str, step: &str) -> Result<(), String> {
    if !text.contains(MASK) {
        return Ok(());
    }
    Err(format!(
        "the expression reads {text:.80}, which contains a masked secret from `{step}`; change the secret so that its value \
         doesn't appear in that step's result. If the asterisks are real data, read the text with `| replace('***', '***')`"
    ))
}

/// Returns whether anything is masked for a step: its own secrets, those in kept files, or those of the run that it waits for.
fn has_mask(source: &impl Source, workflow: &Workflow, run: &Job, step: &Step) -> bool {
    let passes_secrets_on = |(position, earlier): (usize, &Step)| {
        step.comes_after(position) && earlier.keeps_files() && has_secrets(source, run, earlier)
    };
    step.wait().is_some() || has_secrets(source, run, step) || workflow.steps.iter().enumerate().any(passes_secrets_on)
}

fn has_secrets(source: &impl Source, run: &Job, step: &Step) -> bool {
    let gets_secrets = |spec: &JobSpec| access::gets_secrets(&source.ledger(), spec);
    let job = StepState::read(&source.ledger(), run, step).job;
    job.is_some_and(|job| gets_secrets(&job.spec))
        || groups_of(source, run, step).iter().any(|group| gets_secrets(&group.spec.spec))
}
