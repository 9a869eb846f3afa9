//! The steps of a definition. A step keeps its fields as text, and its job is put together when it is needed.

use super::file_wait;
use super::graph::{self, Need, Sorted};
use super::job::{self, KINDS, WrittenJob};
use super::links::Wait;
use super::script::Script;
use crate::expression::{Expr, Scope};
use crate::template::Template;
use crate::vars;
use relais_protocol::spec::COPY;
use relais_protocol::workflow::APPROVAL;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::json::{Json, escaped};
use relais_spec::{Cause, SpecError};

/// No more needs are read after so many errors.
const ERRORS_MAX: usize = 1_000;

/// A step.
#[derive(Debug)]
pub struct Step {
    /// Its name.
    pub name: String,
    /// The field that says what it does.
    pub kind: &'static str,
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

    /// Returns whether it waits for a file. Each attempt of its job is one look.
    #[must_use]
    pub fn waits_for_file(&self) -> bool {
        file_wait::is_one(&self.own)
    }

    /// Returns what it waits for, if it needs no worker for that.
    #[must_use]
    pub fn wait(&self) -> Option<Wait> {
        Wait::of(&self.own)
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
    pub(crate) fn keeps_files(&self) -> bool {
        self.own.get("keep").item(0).is_some() || super::data::delivers(&self.own)
    }

    /// Returns whether it still runs after the first cancel.
    pub(crate) fn cleans_up(&self) -> bool {
        self.needs.iter().any(|(_, need)| *need == Need::Finished)
    }

    /// Returns whether it gets the files that earlier steps keep.
    pub(crate) fn has_folder(&self) -> bool {
        ["run", "command"].contains(&self.kind) && self.own_or_default("cwd").is_none()
    }

    /// Returns its script, if it has `run`.
    pub(crate) fn script(&self) -> Option<Script> {
        (self.kind == "run").then(|| Script::read(&self.own, &self.defaults))
    }

    /// Returns its job with the defaults, as it is written.
    pub(crate) fn written_job(&self) -> WrittenJob {
        WrittenJob::assemble(self.kind, &self.own, &self.defaults)
    }

    /// Parses the expressions in its job.
    pub(crate) fn job_template(&self) -> Result<JobTemplate, String> {
        self.template_of(self.written_job())
    }

    /// Parses the expressions in one of its jobs.
    pub(crate) fn template_of(&self, job: WrittenJob) -> Result<JobTemplate, String> {
        let WrittenJob { payload, files, rest } = job;
        let place = |path: &[&str]| job::place_at_run(self.kind, path);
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
            (payload, files, rest.get("kind"), rest.get("array"), own, vars)
        };
        work(self) == work(other)
    }

    /// Returns the place in the definition for a place in its job.
    #[must_use]
    pub fn pointer(&self, in_job: &str) -> String {
        let in_step = job::pointer_in_step(self.kind, in_job);
        let mut keys = in_step.split('/').skip(1);
        let field = keys.next().unwrap_or_default();

        let is_own = match (field, keys.next()) {
            ("env" | "labels" | "retry" | "requires", Some(key)) => {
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
        kind: KINDS.into_iter().find(|kind| own.given(kind).is_some()).unwrap_or("run"),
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
    let has_no_worker = own.given(APPROVAL).is_some() || Wait::of(own).is_some();
    let default = |name: &str| if has_no_worker { Json::default() } else { defaults.get(name) };
    let field = |name: &str| own.member(name).unwrap_or_else(|| default(name));

    own.given("for_each").is_some()
        || !field("array").is_null()
        || field("placement") == "every".into()
        || own.get(COPY).get("shards").as_u64() > Some(1)
}
