//! The steps of a definition, parsed into types. A step's job stays text until the step starts, because it has expressions.

use super::allowed_names;
use super::copy_step::{CopyStep, text_of};
use super::graph::{self, Need, Sorted};
use super::job::{self, Draft, WrittenJob};
use super::kinds::StepKind;
use super::links::{Wait, duration_ms};
use super::script::Script;
use super::sql_step::SqlStep;
use crate::definition::vars;
use crate::expression::template::Template;
use crate::expression::{Expr, Scope};
use relais_copy_spec::Payload;
use relais_spec::description::{Change, Context};
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::{ValidSpec, are_same_lists, check_single, sql};
use relais_spec::json::{Json, escaped};
use relais_spec::{Cause, SpecError};

/// No more needs are read after so many errors.
const ERRORS_MAX: usize = 1_000;

/// A step.
#[derive(Debug)]
pub struct Step {
    /// Its name.
    pub name: String,
    /// What it does.
    pub kind: StepKind,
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
    pub(crate) queue: String,
    /// The values of `if` and `for_each`, with their expressions.
    pub(crate) condition: Option<Json>,
    pub(crate) for_each: Option<Json>,
    pub(crate) parallel: Option<u32>,
    pub(crate) max_failures: Option<u32>,
    /// The files and directories that become its artifacts.
    pub(crate) keep: Vec<String>,
    /// Its own alert rule, which is checked like that of a job.
    pub(crate) alert: Option<Json>,
    pub(crate) allowed_names: Option<Vec<String>>,
    /// What it waits for, if it needs no worker for that, and for how long.
    pub(crate) wait: Option<Wait>,
    pub(crate) wait_timeout_ms: Option<u64>,
    pub(crate) copy: Option<Box<CopyStep>>,
    pub(crate) sql: Option<Box<SqlStep>>,
    /// Its own fields and the defaults, as they are written. Only parsing and checking read them.
    pub(crate) own: Json,
    defaults: Json,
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
    fn read(name: &str, own: &Json, defaults: &Json, needs: Vec<(usize, Need)>, before: Vec<bool>) -> Self {
        // The checks reject a step without a kind.
        let kind = StepKind::of(own).unwrap_or(StepKind::Run);
        let work = own.get(kind.name());
        let count = |field: &str| own.get(field).as_u64()?.try_into().ok();
        let texts = |list: Json| list.items().map(|item| item.as_str().unwrap_or_default().into_owned()).collect();
        let queue = own.given("queue").or_else(|| defaults.given("queue")).unwrap_or_default();
        let wait = match kind {
            StepKind::Child => Some(Wait::Child(text_of(&work.given("name").unwrap_or_else(|| work.clone())))),
            StepKind::Wait => Some(work.given("workflow").map_or(Wait::Time, |other| Wait::Run(text_of(&other)))),
            _ => None,
        };
        let timeout = work.given("timeout").or_else(|| own.given("timeout"));

        Self {
            name: name.to_owned(),
            kind,
            needs,
            has_items: has_items(own, defaults),
            allow_failure: own.get("allow_failure").as_bool() == Some(true),
            before,
            handles_failure: false,
            queue: queue.as_str().unwrap_or("default".into()).into_owned(),
            condition: own.given("if"),
            for_each: own.given("for_each"),
            parallel: count("parallel"),
            max_failures: count("max_failures"),
            keep: texts(own.get("keep")),
            alert: own.given("alert"),
            allowed_names: own.given(allowed_names::FIELD).map(texts),
            wait,
            wait_timeout_ms: timeout.and_then(|timeout| duration_ms(&timeout).ok()),
            copy: (kind == StepKind::Copy).then(|| Box::new(CopyStep::read(&work))),
            sql: (kind == StepKind::Sql).then(|| Box::new(SqlStep::read(&work))),
            own: own.clone(),
            defaults: defaults.clone(),
            vars: Json::default(),
            choices: Json::default(),
        }
    }

    /// Returns the name of its queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        &self.queue
    }

    fn own_or_default(&self, field: &str) -> Option<Json> {
        self.own.given(field).or_else(|| self.defaults.given(field))
    }

    /// Returns the value of the field that says what it does.
    pub(crate) fn work(&self) -> Json {
        self.own.get(self.kind.name())
    }

    /// Returns what it waits for, if it needs no worker for that.
    #[must_use]
    pub fn wait(&self) -> Option<Wait> {
        self.wait.clone()
    }

    /// Returns whether it needs the step at this position, directly or through others.
    #[must_use]
    pub fn comes_after(&self, position: usize) -> bool {
        self.before[position]
    }

    /// Returns whether it has an `if`.
    pub(crate) fn has_condition(&self) -> bool {
        self.condition.is_some()
    }

    /// Returns whether its job has `on_lost: fail`.
    pub(crate) fn runs_at_most_once(&self) -> bool {
        let on_lost = || self.written_job().rest.get("retry").get("on_lost");
        self.kind.needs_worker() && on_lost().as_str().is_some_and(|value| value == "fail")
    }

    /// Returns whether it has a `for_each`.
    pub(crate) fn has_list(&self) -> bool {
        self.for_each.is_some()
    }

    /// Returns whether later steps get files from it.
    #[must_use]
    pub fn keeps_files(&self) -> bool {
        !self.keep.is_empty() || self.delivers()
    }

    /// Returns whether it is a copy whose files later steps get.
    pub(crate) fn delivers(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.target.is_artifact)
    }

    /// Returns whether it gets the files that earlier steps keep.
    pub(crate) fn takes_kept_files(&self) -> bool {
        self.kind.takes_kept_files(&self.work(), self.has_folder())
    }

    /// Returns whether it still runs after the first cancel.
    pub(crate) fn cleans_up(&self) -> bool {
        self.needs.iter().any(|(_, need)| *need == Need::Finished)
    }

    /// Returns whether the run can succeed although this step or one of its items fails.
    pub(crate) fn tolerates_failure(&self) -> bool {
        self.allow_failure || self.max_failures > Some(0)
    }

    /// Returns whether it runs a program in a private folder.
    pub(crate) fn has_folder(&self) -> bool {
        self.kind.runs_program() && self.own_or_default("cwd").is_none()
    }

    /// Returns its script, if it has `run`.
    pub(crate) fn script(&self) -> Option<Script> {
        (self.kind == StepKind::Run).then(|| Script::read(&self.own, &self.defaults))
    }

    /// Returns its job with the defaults, as it is written.
    pub(crate) fn written_job(&self) -> WrittenJob {
        let kind = self.kind.module();
        let mut draft = Draft::new(&self.own, &self.defaults, self.work(), kind.work());
        let payload = kind.payload(&mut draft);
        draft.finish(payload)
    }

    /// Checks its job like a submit, once the expressions have their values.
    pub(crate) fn check_job(&self, job: &Json) -> Result<ValidSpec, SpecError> {
        let mut valid = check_single(job.text().as_bytes(), None)?;

        if self.kind == StepKind::Sql {
            let checked = sql::adopt(&mut valid.spec)?.check_query();
            checked.map_err(|wrong| SpecError::field(Cause::Invalid, "/payload/query", wrong.detail))?;
        }
        if self.kind == StepKind::Copy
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

    /// Parses the expressions in its job.
    pub(crate) fn job_template(&self) -> Result<JobTemplate, String> {
        self.template_of(self.written_job())
    }

    /// Parses the expressions in one of its jobs.
    pub(crate) fn template_of(&self, job: WrittenJob) -> Result<JobTemplate, String> {
        let WrittenJob { payload, files, rest } = job;
        let place = |path: &[&str]| self.kind.expressions(path).place();
        let payload = Template::parse(payload, &["payload"], &place)?;
        Ok(JobTemplate { payload, rest: Template::parse(rest, &[], &place)?, files })
    }

    /// Returns whether another version of it has the same value in this field.
    pub(crate) fn has_same(&self, other: &Self, field: &str) -> bool {
        self.own.get(field) == other.own.get(field)
    }

    /// Returns whether another version of it does the same work. Limits, retries and places don't count.
    pub(crate) fn does_the_same(&self, other: &Self) -> bool {
        let work = |step: &Self| {
            let WrittenJob { payload, files, rest } = step.written_job();
            let own = ["needs", "if", "for_each", "keep"].map(|field| step.own.get(field));
            let vars = vars::read_by(&Json::list(own.iter().chain([&payload]).cloned()), &step.vars);
            ((payload, rest.get("kind"), rest.get("array"), own, vars), files.unwrap_or_default())
        };
        let (own_work, own_files) = work(self);
        let (other_work, other_files) = work(other);

        // A file of the step can replace one in the middle of a folder of the defaults. Only the separate lists then match a set.
        let have_same_list = |one: &Json, other: &Json| are_same_lists(&one.get("files"), &other.get("files"));
        let has_same_files = are_same_lists(&own_files, &other_files)
            || have_same_list(&self.own, &other.own) && have_same_list(&self.defaults, &other.defaults);
        own_work == other_work && has_same_files
    }

    /// Returns the place in the definition for a place in its job.
    #[must_use]
    pub fn pointer(&self, in_job: &str) -> String {
        let in_step = self.kind.pointer(in_job);
        let mut keys = in_step.split('/').skip(1);
        let field = keys.next().unwrap_or_default();

        let described = job::fields_in(Context::Step).find(|known| known.name == field);
        let is_merged_map = described.is_some_and(|known| known.is_merged_by(Change::Step) && known.value.takes_map());
        let is_own = match keys.next() {
            Some(key) if is_merged_map => {
                self.own.get(field).member(&key.replace("~1", "/").replace("~0", "~")).is_some()
            }
            _ => self.own.given(field).is_some(),
        };
        if !is_own && self.defaults.given(field).is_some() {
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
    written: &[(String, Json)],
    defaults: &Json,
    errors: &mut FieldErrors,
) -> (Vec<Step>, Vec<usize>) {
    let names: Vec<&str> = written.iter().map(|(name, _)| name.as_str()).collect();
    let pointer = |at: usize| format!("/steps/{}/needs", escaped(&format!("{:.300}", names[at])));

    let mut needs = Vec::new();
    for (at, (_, own)) in written.iter().enumerate() {
        let written = if errors.len() < ERRORS_MAX { own.get("needs") } else { Json::default() };
        needs.push(graph::read_needs(&written, &pointer(at), &names, errors));
    }

    let Sorted { order, before } = match graph::sort(&needs) {
        Ok(sorted) => sorted,
        Err(cycle) => {
            let path = cycle.iter().map(|at| names[*at]).collect::<Vec<_>>().join(" needs ");
            push(errors, &pointer(cycle[0]), &format!("creates a cycle: {path}"));
            return (Vec::new(), Vec::new());
        }
    };

    let read =
        |(((name, own), needs), before): ((&(String, Json), _), _)| Step::read(name, own, defaults, needs, before);
    let mut steps: Vec<Step> = written.iter().zip(needs).zip(before).map(read).collect();
    for &at in &order {
        let is_for_failure = |(other, need): &(usize, Need)| match need {
            Need::Failed => true,
            Need::Succeeded | Need::Ran => steps[*other].handles_failure,
            Need::Finished | Need::NotFailed => false,
        };
        steps[at].handles_failure = steps[at].needs.iter().any(is_for_failure);
    }
    (steps, order)
}

fn has_items(own: &Json, defaults: &Json) -> bool {
    let has_no_worker = StepKind::of(own).is_some_and(|kind| !kind.needs_worker());
    let default = |name: &str| if has_no_worker { Json::default() } else { defaults.get(name) };
    let field = |name: &str| own.member(name).unwrap_or_else(|| default(name));

    own.given("for_each").is_some()
        || !field("array").is_null()
        || field("placement") == "every".into()
        || field("placement") == "every_or_fail".into()
        || own.get(StepKind::Copy.name()).get("shards").as_u64() > Some(1)
}
