//! Shows the steps of a trial with the values that are known before it starts, and finds the cursors that it would move.

use super::reuse::{Earlier, TrialPlan};
use crate::definition::links::Wait;
use crate::definition::{Step, Workflow};
use crate::expression::template::{Place, Text, walk};
use crate::expression::{Expr, Fuel, Scope, StepField};
use crate::run::state::{Source, StepState, error_of, result_of, results_of};
use relais_formats::{ProgramFields, Record as _};
use relais_protocol::access::redaction::redacted;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// An expression with a longer value stays as it is written.
const VALUE_BYTES_MAX: usize = 2_000;
/// No further results are read after so many bytes.
const RESULTS_BYTES_MAX: usize = 8 << 20;

/// The values that expressions can read before a trial starts.
pub struct Known {
    names: [(&'static str, Json); 3],
    steps: BTreeMap<StepField, Json>,
    fuel: Fuel,
}

impl Known {
    /// Reads them for a trial with these parameters and this time.
    #[must_use]
    pub fn read(
        source: &impl Source,
        workflow: &Workflow,
        plan: &TrialPlan,
        earlier: Option<Earlier<'_>>,
        params: Json,
        time: UnixMs,
    ) -> Self {
        let time_zone = plan.trial.time_zone.clone().unwrap_or_else(|| workflow.times.time_zone());
        let previous_time = plan.trial.previous_time.or_else(|| workflow.times.last_before(time));
        let last_success_time = earlier.and_then(|earlier| earlier.run.spec.fields.last_success_time().copied());
        let run = json!({
            "workflow": workflow.name,
            "time": time.rfc3339(),
            "time_zone": time_zone,
            "date": time.in_zone(&time_zone).date().to_string(),
            "previous_time": previous_time.map(UnixMs::rfc3339),
            "last_success_time": last_success_time.map(UnixMs::rfc3339),
        });

        Self {
            names: [("params", params), ("run", Json::of(&run)), ("vars", workflow.vars.clone())],
            steps: earlier.map_or_else(BTreeMap::new, |earlier| borrowed_values(source, plan, earlier)),
            fuel: Fuel::default(),
        }
    }

    fn lacks(&self, part: &Expr) -> bool {
        match part {
            Expr::Name(name) => name == "item" || name == "index",
            Expr::Step(field) => !self.steps.contains_key(field),
            other => other.path().is_some_and(|path| path == ["run", "id"]),
        }
    }

    /// Adds an error for each expression that fails although all its values are known.
    fn fill(&self, value: &Json, errors: &mut Vec<String>) -> Json {
        let scope = Scope { names: &self.names, steps: &self.steps, item: None, fuel: &self.fuel };
        let is_known = |expression: &Expr| !expression.has(|part| self.lacks(part));

        let mut filled: Vec<(Json, Json)> = Vec::new();
        walk(value, &[], &mut |_, part| {
            let Some(written) = part.as_str() else { return };
            match Text::parse(&written, Place::Json).and_then(|text| text.with_known(is_known, scope)) {
                Ok(new) if new.text().len() > written.len() + VALUE_BYTES_MAX => {}
                Ok(new) => filled.push((part.clone(), new)),
                Err(why) => errors.push(why),
            }
        });
        value.replaced(&filled.iter().map(|(part, new)| (part, new.clone())).collect::<Vec<_>>())
    }

    /// Returns the payload, the queue and the conditions of a step, with the errors of its expressions.
    ///
    /// It hides what the view of a job hides. But a value in `env` is no secret if it is one expression or one of the `vars`.
    #[must_use]
    pub fn show(&self, step: &Step, vars: &Json) -> (Json, Vec<String>) {
        let payload = step.written_job().payload;
        let mut written = if payload.is_map() { payload } else { Json::map([("payload", payload)]) };
        for (field, value) in [("if", &step.own.r#if.given_json()), ("for_each", &step.own.for_each.given_json())] {
            if let Some(value) = value {
                written = written.with(field, value.clone());
            }
        }

        let mut errors = Vec::new();
        let filled = self.fill(&written, &mut errors).with("queue", step.queue().into());
        let shown = without_secrets(&written, &filled, vars).unwrap_or_else(|error| {
            errors.push(format!("its values can't be shown: {error}"));
            Json::default()
        });
        (shown, errors)
    }

    /// Names the cursors that a trial would move. `children` are the workflows that it can call.
    #[must_use]
    pub fn moved_cursors(&self, workflow: &Workflow, plan: &TrialPlan, children: &[&Workflow]) -> Vec<String> {
        let own = workflow.steps.iter().filter(|step| plan.runs(step));
        let mut open: Vec<(&Workflow, &Step)> = own.map(|step| (workflow, step)).collect();
        let mut called = BTreeSet::new();
        let mut cursors = BTreeSet::new();

        while let Some((owner, step)) = open.pop() {
            if let Some(Wait::Child(name)) = step.wait()
                && let Some(&child) = children.iter().find(|child| child.name == name)
                && called.insert(name)
            {
                open.extend(child.steps.iter().map(|step| (child, step)));
            }

            let Some(copy) = step.copy().filter(|copy| copy.cursor.is_some()) else { continue };
            if plan.trial.leaves_cursors || copy.defers_commit() || step.delivers() {
                continue;
            }

            let place = format!("of step `{}.{}`", owner.name, step.name);
            cursors.insert(match copy.cursor_name() {
                // The parameters of a child are not known yet.
                Some(name) if owner.name != workflow.name => format!("`{name}` {place}"),
                Some(name) => {
                    let filled = self.fill(&name.into(), &mut Vec::new());
                    format!("`{}` {place}", filled.text().trim_matches('"'))
                }
                None => place,
            });
        }
        cursors.into_iter().collect()
    }
}

fn borrowed_values(source: &impl Source, plan: &TrialPlan, earlier: Earlier<'_>) -> BTreeMap<StepField, Json> {
    let mut values = BTreeMap::new();
    let mut bytes = 0;
    for step in earlier.workflow.steps.iter().filter(|step| plan.reuses(step)) {
        let key = |field: &str| StepField { step: step.name.clone(), field: field.to_owned() };
        let progress = StepState::read(&source.ledger(), earlier.run, step).progress;
        values.insert(key("state"), Json::from(progress.as_str()));
        values.insert(key("error"), error_of(source, earlier.run, step));
        if bytes > RESULTS_BYTES_MAX {
            continue;
        }

        let (field, value) = match step.has_items {
            true => ("results", results_of(source, earlier.run, step)),
            false => ("result", result_of(source, earlier.run, step)),
        };
        // A result that can't be read stays unknown. The step that reads it says why.
        if let Ok(value) = value {
            bytes += value.text().len();
            values.insert(key(field), value);
        }
    }
    values
}

fn without_secrets(written: &Json, filled: &Json, vars: &Json) -> serde_json::Result<Json> {
    let is_public = |value: &Json| {
        let is_expression = |text: &str| Text::parse(text, Place::Json).is_ok_and(|text| text.keeps_type());
        value.as_str().is_some_and(|text| is_expression(&text)) || vars.members().any(|(_, known)| known == *value)
    };

    let shown = Json::parse(&redacted(filled.text()))?;
    let [shown_env, written_env, filled_env] =
        [&shown, written, filled].map(|payload| ProgramFields::of(payload.clone()).env);
    let Some(mut env) = shown_env.given_json() else { return Ok(shown) };
    for (name, _) in written_env.json().members().filter(|(_, value)| is_public(value)) {
        // This still hides the password of a URL.
        let value = filled_env.json().get(&name);
        env = env.with(&name, Json::parse(&redacted(value.text()))?);
    }
    Ok(shown_env.replaced_in(&shown, env))
}
