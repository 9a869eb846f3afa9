//! The steps of a definition, parsed into types. A step's job stays text until the step starts, because it has expressions.

use super::action::Action;
use super::copy_step::{CopyStep, Values};
use super::graph::{self, Need, Sorted};
use super::inbox::Filing;
use super::job::{self, Draft, WrittenJob};
use super::kinds::{StepKind, http};
use super::links::{Wait, duration_ms};
use super::script::Script;
use super::sql_step::SqlStep;
use super::staging;
use super::step_fields::StepFields;
use crate::definition::vars;
use crate::expression::template::Template;
use crate::expression::{Expr, Scope};
use relais_formats::{Input, Payload, Record};
use relais_protocol::access::secret::references;
use relais_protocol::feature::{Feature, RULES};
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::{Change, Context};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::{ValidSpec, are_same_lists, check_single, sql};
use relais_spec::json::{Json, escaped};
use relais_spec::{Cause, SpecError};
use std::sync::Arc;

/// No more needs are read after so many errors.
const ERRORS_MAX: usize = 1_000;

/// A step.
#[derive(Debug)]
pub struct Step {
    /// Its name.
    pub name: String,
    /// What it does.
    pub(crate) action: Action,
    /// The positions of the steps that it needs.
    pub needs: Vec<(usize, Need)>,
    /// Whether it becomes a group.
    pub has_items: bool,
    /// Whether its run succeeds although it fails.
    pub allow_failure: bool,
    /// For each step, whether that comes before this one.
    pub(crate) before: Vec<bool>,
    /// Whether it only runs after another step has failed.
    pub(crate) handles_failure: bool,
    /// Set if a file trigger added it, to move the run's file out of the inbox.
    pub(crate) filing: Option<Filing>,
    pub(crate) queue: String,
    /// The files and directories that become its artifacts.
    pub(crate) keep: Vec<String>,
    /// Its own fields and the defaults, as they are written.
    pub(crate) own: StepFields,
    defaults: Arc<StepFields>,
    /// The variables of its workflow.
    pub(crate) vars: Json,
    /// The lists of values of those parameters that can have no others, by name.
    pub(crate) choices: Json,
}

/// The job of a step, with its expressions parsed.
pub(crate) struct JobTemplate {
    pub(crate) payload: Template,
    rest: Template,
    files: Option<Json>,
}

impl JobTemplate {
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &Expr> {
        self.rest.expressions().chain(self.payload.expressions())
    }

    /// Returns the job, still with null as its payload.
    pub(crate) fn render_without_payload(&self, scope: Option<Scope<'_>>) -> Result<WrittenJob, String> {
        Ok(WrittenJob { payload: Json::default(), files: self.files.clone(), rest: self.rest.render(scope)? })
    }
}

impl Step {
    fn read(
        name: &str,
        own: StepFields,
        defaults: &Arc<StepFields>,
        values: Values<'_>,
        needs: Vec<(usize, Need)>,
        before: Vec<bool>,
    ) -> Self {
        let action = Action::read(&own, defaults, values);
        let queue = if own.job.queue.is_given() { &own.job.queue } else { &defaults.job.queue };
        Self {
            name: name.to_owned(),
            needs,
            has_items: has_items(&action, &own, defaults),
            allow_failure: own.allow_failure.literal() == Some(true),
            before,
            handles_failure: false,
            filing: None,
            queue: queue.get().unwrap_or_else(|_| "default".to_owned()),
            keep: own.keep.get().unwrap_or_default(),
            action,
            own,
            defaults: defaults.clone(),
            vars: values.vars.clone(),
            choices: Json::default(),
        }
    }

    /// Returns its kind.
    #[must_use]
    pub fn kind(&self) -> StepKind {
        self.action.kind()
    }

    pub(crate) fn copy(&self) -> Option<&CopyStep> {
        if let Action::Copy(copy) = &self.action { Some(copy) } else { None }
    }

    pub(crate) fn sql(&self) -> Option<&SqlStep> {
        if let Action::Sql(sql) = &self.action { Some(sql) } else { None }
    }

    /// Returns the name of its queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.queue
    }

    /// Returns what it waits for, if it needs no worker for that.
    #[must_use]
    pub fn wait(&self) -> Option<Wait> {
        match &self.action {
            Action::Child(call) => Some(Wait::Child(call.name.as_written())),
            Action::Wait(wait) if wait.workflow.is_given() => Some(Wait::Run(wait.workflow.as_written())),
            Action::Wait(_) => Some(Wait::Time),
            _ => None,
        }
    }

    /// Returns the parameters of the run that it starts or waits for.
    pub(crate) fn linked_params(&self) -> Json {
        match &self.action {
            Action::Child(call) => call.params.json().clone(),
            Action::Wait(wait) => wait.params.json().clone(),
            _ => Json::default(),
        }
    }

    /// Returns how long it waits at most.
    pub(crate) fn wait_timeout_ms(&self) -> Option<u64> {
        let of_wait = match &self.action {
            Action::Child(call) => call.timeout.given_json(),
            Action::Wait(wait) => wait.timeout.given_json(),
            _ => None,
        };
        duration_ms(&of_wait.or_else(|| self.own.job.timeout.given_json())?).ok()
    }

    /// Returns whether it needs the step at this position, directly or through others.
    #[must_use]
    pub fn comes_after(&self, position: usize) -> bool {
        self.before[position]
    }

    /// Returns whether it has an `if`.
    pub(crate) fn has_condition(&self) -> bool {
        self.own.r#if.is_given()
    }

    /// Returns whether its job has `on_lost: fail`.
    pub(crate) fn runs_at_most_once(&self) -> bool {
        self.kind().needs_worker() && self.written_job().fields().retry.on_lost.get().is_ok_and(|value| value == "fail")
    }

    /// Returns whether it has a `for_each`.
    pub(crate) fn has_list(&self) -> bool {
        self.own.for_each.is_given()
    }

    /// Returns whether later steps get files from it.
    #[must_use]
    pub fn keeps_files(&self) -> bool {
        !self.keep.is_empty() || self.delivers()
    }

    /// Returns whether it is a copy whose files later steps get.
    pub(crate) fn delivers(&self) -> bool {
        self.copy().is_some_and(|copy| copy.target.is_artifact)
    }

    /// Returns whether it gets the files that earlier steps keep.
    pub(crate) fn takes_artifacts(&self) -> bool {
        self.action.takes_artifacts(self.has_folder())
    }

    /// Returns whether it still runs after the first cancel.
    pub(crate) fn cleans_up(&self) -> bool {
        self.needs.iter().any(|(_, need)| *need == Need::Finished)
    }

    /// Returns whether the run can succeed although this step or one of its items fails.
    pub(crate) fn tolerates_failure(&self) -> bool {
        self.allow_failure || self.own.max_failures.literal() > Some(0)
    }

    /// Returns whether it runs a program in a private folder.
    pub(crate) fn has_folder(&self) -> bool {
        self.kind().runs_program() && !self.own.job.cwd.is_given() && !self.defaults.job.cwd.is_given()
    }

    /// Returns its script, if it has `run`.
    pub(crate) fn script(&self) -> Option<&Script> {
        if let Action::Run(script) = &self.action { Some(script) } else { None }
    }

    /// Returns its job with the defaults, as it is written.
    pub(crate) fn written_job(&self) -> WrittenJob {
        self.job_under(RULES)
    }

    fn job_under(&self, rules: u16) -> WrittenJob {
        let mut draft = Draft::new(&self.own, &self.defaults, self.kind().module().work());
        let payload = self.action.payload(&mut draft, rules);
        draft.finish(payload)
    }

    /// Checks its job like a submit, once the expressions have their values.
    pub(crate) fn check_job(&self, job: &Json) -> Result<ValidSpec, SpecError> {
        let mut valid = check_single(job.text().as_bytes(), None)?;

        // An expression can't produce a reference, so the workflow's author wrote each one.
        if valid.spec.kind() == JobKind::External && !references(&valid.spec.kind, &valid.spec.payload).is_empty() {
            valid.spec.options.get_or_insert_default().fields.set(field::NamesSecrets(()));
        }

        if self.kind() == StepKind::Sql {
            let checked = sql::adopt(&mut valid.spec)?.check_query();
            checked.map_err(|wrong| SpecError::field(Cause::Invalid, "/payload/query", wrong.detail))?;
        }
        if self.kind() == StepKind::Copy
            && valid.array.is_some()
            && !self.has_list()
            && let Ok(Payload::Copy(copy)) = Payload::parse(&valid.spec.payload)
            && copy.is_incremental()
        {
            let why = "an incremental copy must be a single job; remove `shards`, `array` or `placement`";
            return Err(SpecError::field(Cause::Invalid, "/payload", why));
        }
        Ok(valid)
    }

    /// Parses the expressions in its job. While a cluster has older `rules`, all its nodes must make the same job.
    pub(crate) fn job_template(&self, rules: u16) -> Result<JobTemplate, String> {
        self.template_of(self.job_under(rules), rules)
    }

    /// Parses the expressions in one of its jobs.
    pub(crate) fn template_of(&self, job: WrittenJob, rules: u16) -> Result<JobTemplate, String> {
        let WrittenJob { payload, files, rest } = job;
        let of_body = if let Action::Http(request) = &self.action { http::place_of_body(request) } else { None };
        let place = |path: &[&str]| match of_body {
            Some(place) if path == ["payload", "body"] && Feature::SafeSteps.is_in(rules) => place,
            _ => self.kind().expressions(path).place(),
        };
        let payload = Template::parse(payload, &["payload"], &place)?;
        Ok(JobTemplate { payload, rest: Template::parse(rest, &[], &place)?, files })
    }

    /// Returns whether another version of it has the same value in this field.
    pub(crate) fn has_same(&self, other: &Self, field: fn(&StepFields) -> &Input) -> bool {
        field(&self.own).json() == field(&other.own).json()
    }

    /// Returns whether another version of it does the same work. Limits, retries and places don't count.
    pub(crate) fn does_the_same(&self, other: &Self) -> bool {
        let work = |step: &Self| {
            let job = step.written_job();
            let (fields, WrittenJob { payload, files, .. }) = (job.fields(), job);
            let own: [&Input; 4] = [&step.own.needs, &step.own.r#if, &step.own.for_each, &step.own.keep];
            let own = own.map(|field| field.json().clone());
            let vars = vars::read_by(&Json::list(own.iter().chain([&payload]).cloned()), &step.vars);
            ((payload, fields.kind.given_json(), fields.array.given_json(), own, vars), files.unwrap_or_default())
        };
        let (own_work, own_files) = work(self);
        let (other_work, other_files) = work(other);

        // A file of the step can replace one in the middle of a folder of the defaults. Only the separate lists then match a set.
        let have_same_list =
            |one: &StepFields, other: &StepFields| are_same_lists(one.job.files.json(), other.job.files.json());
        let has_same_files = are_same_lists(&own_files, &other_files)
            || have_same_list(&self.own, &other.own) && have_same_list(&self.defaults, &other.defaults);
        own_work == other_work && has_same_files
    }

    /// Returns the place in the definition for a place in its job.
    #[must_use]
    pub fn pointer(&self, in_job: &str) -> String {
        if let Some(filing) = self.filing {
            return filing.pointer();
        }
        let in_step = self.kind().pointer(in_job);
        let mut keys = in_step.split('/').skip(1);
        let field = keys.next().unwrap_or_default();

        let described = job::fields_in(Context::Step).find(|known| known.name == field);
        let is_merged_map = described.is_some_and(|known| known.is_merged_by(Change::Step) && known.value.takes_map());
        let is_own = match keys.next() {
            Some(key) if is_merged_map => {
                self.own.json().get(field).member(&key.replace("~1", "/").replace("~0", "~")).is_some()
            }
            _ => self.own.json().given(field).is_some(),
        };
        if !is_own && self.defaults.json().given(field).is_some() {
            format!("/defaults{in_step}")
        } else {
            format!("/steps/{}{in_step}", escaped(&self.name))
        }
    }

    /// Gives the errors of its job their places in the definition.
    #[must_use]
    pub fn locate(&self, error: SpecError) -> SpecError {
        let cause = if let SpecError::Fields(cause, _) = error { cause } else { Cause::Invalid };
        let mut errors = error.errors_under("");
        errors.iter_mut().for_each(|error| error.pointer = self.pointer(&error.pointer));
        SpecError::Fields(cause, errors)
    }
}

/// Reads all steps. Also returns their positions, each after those that it needs. After a cycle, it returns none.
pub(super) fn read_all(
    own: &[(String, Json)],
    filings: &[(Filing, Json)],
    defaults: &Json,
    values: Values<'_>,
    errors: &mut FieldErrors,
) -> (Vec<Step>, Vec<usize>) {
    let added = filings.iter().map(|(filing, step)| (filing.step_name().to_owned(), step.clone()));
    let written: Vec<(String, Json)> = own.iter().cloned().chain(added).collect();
    let names: Vec<&str> = written.iter().map(|(name, _)| name.as_str()).collect();
    let pointer = |at: usize| format!("/steps/{}/needs", escaped(&format!("{:.300}", names[at])));

    let fields: Vec<StepFields> = written.iter().map(|(_, own)| StepFields::of(own.clone())).collect();
    let defaults = Arc::new(StepFields::of(defaults.clone()));

    let mut needs = Vec::new();
    for (at, step) in fields.iter().enumerate() {
        let written = if errors.len() < ERRORS_MAX { step.needs.json().clone() } else { Json::default() };
        needs.push(graph::read_needs(&written, &pointer(at), &names[..own.len()], errors));
    }

    let Sorted { order, before } = match graph::sort(&needs) {
        Ok(sorted) => sorted,
        Err(cycle) => {
            let path = cycle.iter().map(|at| names[*at]).collect::<Vec<_>>().join(" needs ");
            push(errors, &pointer(cycle[0]), &format!("creates a cycle: {path}"));
            return (Vec::new(), Vec::new());
        }
    };

    let parts = names.iter().zip(fields).zip(needs).zip(before);
    let mut steps: Vec<Step> =
        parts.map(|(((name, own), needs), before)| Step::read(name, own, &defaults, values, needs, before)).collect();
    for (step, (filing, _)) in steps[own.len()..].iter_mut().zip(filings) {
        step.filing = Some(*filing);
    }
    for &at in &order {
        let is_for_failure = |(other, need): &(usize, Need)| match need {
            Need::Failed => true,
            Need::Succeeded | Need::Ran => steps[*other].handles_failure,
            Need::Finished | Need::NotFailed => false,
        };
        steps[at].handles_failure = steps[at].needs.iter().any(is_for_failure);
    }
    staging::defer_commits(&mut steps);
    (steps, order)
}

fn has_items(action: &Action, own: &StepFields, defaults: &StepFields) -> bool {
    // Here, even `null` in the step overrides a default.
    let value = |own_field: &Input, default: &Input| {
        let inherited = || if action.kind().needs_worker() { default.json().clone() } else { Json::default() };
        own.json().member(own_field.name()).unwrap_or_else(inherited)
    };
    let placement = value(&own.job.placement, &defaults.job.placement);

    own.for_each.is_given()
        || !value(&own.job.array, &defaults.job.array).is_null()
        || placement == "every".into()
        || placement == "every_or_fail".into()
        || matches!(action, Action::Copy(copy) if copy.fields.shards.json().as_u64() > Some(1))
}
