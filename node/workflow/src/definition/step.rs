//! The steps of a definition. A step keeps its fields as text, and its job is put together when it is needed.

use super::graph::{self, Need, Sorted};
use super::job::{self, Draft, WrittenJob};
use super::kinds::{StepKind, copy};
use super::links::Wait;
use super::script::Script;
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
    /// Its own fields and the defaults, as they are written.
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
    /// Returns the name of its queue.
    #[must_use]
    pub fn queue(&self) -> String {
        self.own_or_default("queue").unwrap_or_default().as_str().unwrap_or("default".into()).into_owned()
    }

    fn own_or_default(&self, field: &str) -> Option<Json> {
        self.own.given(field).or_else(|| self.defaults.given(field))
    }

    /// Returns the value of the field that says what it does.
    pub(crate) fn work(&self) -> Json {
        self.own.get(self.kind.name())
    }

    /// Returns that value if it is a copy.
    pub(crate) fn copy(&self) -> Option<Json> {
        (self.kind == StepKind::Copy).then(|| self.work())
    }

    /// Returns what it waits for, if it needs no worker for that.
    #[must_use]
    pub fn wait(&self) -> Option<Wait> {
        let name = |value: Json| value.as_str().unwrap_or_default().into_owned();
        match self.kind {
            StepKind::Child => Some(Wait::Child(name(self.work().given("name").unwrap_or_else(|| self.work())))),
            StepKind::Wait => Some(self.work().given("workflow").map(name).map_or(Wait::Time, Wait::Run)),
            _ => None,
        }
    }

    /// Returns whether it needs the step at this position, directly or through others.
    #[must_use]
    pub fn comes_after(&self, position: usize) -> bool {
        self.before[position]
    }

    /// Returns whether it has an `if`.
    pub(crate) fn has_condition(&self) -> bool {
        self.own.given("if").is_some()
    }

    /// Returns whether its job has `on_lost: fail`.
    pub(crate) fn runs_at_most_once(&self) -> bool {
        let on_lost = || self.written_job().rest.get("retry").get("on_lost");
        self.kind.needs_worker() && on_lost().as_str().is_some_and(|value| value == "fail")
    }

    /// Returns whether it has a `for_each`.
    pub(crate) fn has_list(&self) -> bool {
        self.own.given("for_each").is_some()
    }

    /// Returns the value of `parallel` or `max_failures`.
    pub(crate) fn count(&self, field: &str) -> Option<u32> {
        self.own.get(field).as_u64()?.try_into().ok()
    }

    /// Returns the files and folders that it keeps.
    pub(crate) fn keep(&self) -> Vec<String> {
        self.own.get("keep").items().map(|path| path.as_str().unwrap_or_default().into_owned()).collect()
    }

    /// Returns whether later steps get files from it.
    #[must_use]
    pub fn keeps_files(&self) -> bool {
        self.own.get("keep").item(0).is_some() || self.delivers()
    }

    /// Returns whether it is a copy whose files later steps get.
    pub(crate) fn delivers(&self) -> bool {
        self.copy().is_some_and(|written| copy::delivers(&written))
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
        self.allow_failure || self.count("max_failures") > Some(0)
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
            let why =
                "only a single job can continue where the last run has ended; remove `shards`, `array` or `placement`";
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

    /// Parses the expressions in its `if` or `for_each`, if it has that field.
    pub(crate) fn template(&self, field: &str) -> Result<Option<Template>, String> {
        self.own.given(field).map(Template::of_json).transpose().map_err(|why| format!("{field}: {why}"))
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
            push(errors, &pointer(cycle[0]), &format!("makes a cycle: {path}"));
            return (Vec::new(), Vec::new());
        }
    };

    let steps = written.iter().zip(needs).zip(before).map(|(((name, own), needs), before)| Step {
        name: name.clone(),
        // The checks refuse a step without a kind.
        kind: StepKind::of(own).unwrap_or(StepKind::Run),
        needs,
        has_items: has_items(own, defaults),
        allow_failure: own.get("allow_failure").as_bool() == Some(true),
        before,
        own: own.clone(),
        defaults: defaults.clone(),
        vars: Json::default(),
        choices: Json::default(),
    });
    (steps.collect(), order)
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
