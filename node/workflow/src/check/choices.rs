//! Lets parameters with `choices` decide what a free value must not: an image, a host, a connection or the memory.
//!
//! The author has listed their values. So the job of a step is checked once for each combination of them.

use super::fields::member_pointer;
use super::truth::Variable;
use crate::definition::Step;
use crate::definition::job::{Expressions, WrittenJob};
use crate::definition::vars::VARS;
use crate::expression::template::{self, OPEN, Place, Text, has_host};
use crate::expression::{Expr, Fuel, Scope};
use relais_spec::json::Json;
use relais_spec::{Cause, SpecError};
use std::collections::{BTreeMap, BTreeSet};

/// The most combinations of one step, and the most bytes in the jobs of all combinations of a workflow.
const COMBINATIONS_MAX: usize = 1_000;
const CHECKED_BYTES_MAX: usize = 8 << 20;
/// What a small job counts as, for the time of its check.
const JOB_BYTES_MIN: usize = 1 << 10;

const FREE_HOST: &str = "the host can only come from `vars` or a parameter with `choices`; other expressions must come \
    after the `/` or `?` that follows the host";
const FREE_VALUE: &str = "can't use an unrestricted value, because this field controls what the job runs, where it runs, \
    or its permissions; use `vars` or a parameter with `choices`";

/// Returns the parameters of an expression, if it reads nothing but variables and parameters with listed values.
fn listed_params(expression: &Expr, step: &Step) -> Option<Vec<String>> {
    let mut uses = 0;
    let mut names = Vec::new();
    expression.walk(&mut |inner| match Variable::of(inner) {
        Some(Variable::Param(name)) if step.choices.member(&name).is_some() => names.push(name),
        _ => uses += usize::from(inner.is_name("params")),
    });
    (uses > 0 && names.len() == uses && expression.reads_only(&["params", VARS])).then_some(names)
}

/// Returns whether a string is one expression with listed values.
pub(super) fn is_one_choice(string: &str, step: &Step) -> bool {
    Text::parse(string, Place::Json).is_ok_and(|text| {
        text.keeps_type() && text.expressions().all(|(expression, _)| listed_params(expression, step).is_some())
    })
}

/// Returns whether parameters with listed values decide all expressions in a value.
fn reads_only_choices(value: &Json, step: &Step) -> bool {
    let mut are_listed = true;
    template::each_expression(value, &mut |expression| are_listed &= listed_params(expression, step).is_some());
    are_listed
}

fn has_open_host(url: &str) -> bool {
    url.split_once(OPEN).is_some_and(|(start, _)| !has_host(start))
}

/// A string in a job that only listed values may decide.
struct Choice {
    /// The string as a part of the job.
    part: Json,
    pointer: String,
    text: Text,
    is_url: bool,
}

/// The jobs that a step can have.
pub(super) struct Variants<'a> {
    step: &'a Step,
    job: Json,
    choices: Vec<Choice>,
    params: BTreeSet<String>,
    fuel: Fuel,
}

impl<'a> Variants<'a> {
    pub(super) fn of(step: &'a Step) -> Self {
        let job = step.written_job().into_json();
        let mut choices = Vec::new();
        template::walk(&job, &[], &mut |path, part| {
            let Some(string) = part.as_str() else { return };
            let allowed = step.kind().expressions(path);
            let place = allowed.place();
            let is_url = place == Place::Url && has_open_host(&string);
            let is_chosen_table = place == Place::Table && reads_only_choices(part, step);
            if (is_url || is_chosen_table || matches!(allowed, Expressions::Listed(_)))
                && let Ok(text) = Text::parse(&string, place)
            {
                let pointer = path.iter().fold(String::new(), |parent, name| member_pointer(&parent, name));
                choices.push(Choice { part: part.clone(), pointer, text, is_url });
            }
        });

        let expressions = choices.iter().flat_map(|choice| choice.text.expressions());
        let params = expressions.filter_map(|(expression, _)| listed_params(expression, step)).flatten().collect();
        Self { step, job, choices, params, fuel: Fuel::default() }
    }

    /// Returns the first place in the job that is chosen.
    pub(super) fn first_pointer(&self) -> Option<&str> {
        self.choices.first().map(|choice| choice.pointer.as_str())
    }

    pub(super) fn count(&self) -> usize {
        self.params.iter().map(|name| self.step.choices.get(name).count()).fold(1, usize::saturating_mul)
    }

    /// Refuses free values, and more combinations than can be checked. All steps of a workflow share `checked_bytes`.
    pub(super) fn check(&self, checked_bytes: &mut usize) -> Result<(), SpecError> {
        let Some(pointer) = self.first_pointer() else { return Ok(()) };
        *checked_bytes += self.count().min(COMBINATIONS_MAX) * self.job.text().len().max(JOB_BYTES_MIN);
        if self.count() > COMBINATIONS_MAX || *checked_bytes > CHECKED_BYTES_MAX {
            let why = "the `choices` have too many combinations to validate; define the combinations that you need as a \
                map in `vars`, and select one with a single parameter";
            return Err(SpecError::field(Cause::Invalid, pointer, why));
        }
        (0..self.count()).try_for_each(|number| self.job(number).map(drop))
    }

    /// Returns the values of the parameters in one combination.
    pub(super) fn values(&self, mut number: usize) -> Json {
        Json::map(self.params.iter().map(|name| {
            let listed = self.step.choices.get(name);
            let value = listed.item(number % listed.count()).unwrap_or_default();
            number /= listed.count();
            (name, value)
        }))
    }

    /// Returns the job of one combination. Its other expressions stay.
    pub(super) fn job(&self, number: usize) -> Result<WrittenJob, SpecError> {
        let names = [("params", self.values(number)), (VARS, self.step.vars.clone())];
        let scope = Scope { names: &names, steps: &BTreeMap::new(), item: None, fuel: &self.fuel };

        let mut changes = Vec::new();
        for Choice { part, pointer, text, is_url } in &self.choices {
            let wrong = |why: &str| SpecError::field(Cause::Invalid, pointer, why);
            let is_listed = |expression: &Expr| listed_params(expression, self.step).is_some();
            let value = text.with_known(is_listed, scope).map_err(|why| wrong(&why))?;

            if *is_url && has_open_host(&value.as_str().unwrap_or_default()) {
                return Err(wrong(FREE_HOST));
            }
            if !*is_url && value.text().contains(OPEN) {
                return Err(wrong(FREE_VALUE));
            }
            changes.push((part, value));
        }

        Ok(WrittenJob::from_json(&self.job.replaced(&changes)))
    }
}
