//! The steps of a definition.

use super::graph::{self, Need, Sorted};
use super::job::{self, KINDS, OF_JOB, OF_PROCESS};
use crate::expression::{Names, Type, Uses};
use crate::names::{check_name, fields_of, unknown};
use crate::params::Param;
use crate::template::{Compiler, Place, Template};
use relais_protocol::group::MEMBERS_MAX;
use relais_protocol::spec::COPY;
use relais_protocol::workflow::APPROVAL;
use relais_spec::fields::{FieldErrors, push};
use relais_spec::job::{ValidSpec, check_single, path_error};
use relais_spec::json::escaped;
use relais_spec::{Cause, SpecError, Warning};
use serde_json::{Map, Value, json};

/// The fields that only steps have.
const OF_STEP: [&str; 8] =
    ["description", "needs", "if", "for_each", "parallel", "max_failures", "allow_failure", "keep"];
/// The fields of jobs that steps don't have, and what stands in their place.
const REPLACED: [(&str, &str); 4] = [
    ("depends_on", "only `needs` orders the steps"),
    ("on_complete", "add a step with `needs: {NAME: finished}`"),
    ("idempotency_key", "a step is submitted only once anyway; remove it"),
    ("alert", "the workflow reports its steps; put it beside `steps`"),
];
/// A variable with one of these words in its name should be a secret.
const PRIVATE_WORDS: [&str; 5] = ["PASSWORD", "SECRET", "TOKEN", "API_KEY", "AUTHORIZATION"];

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
    pub(crate) condition: Option<Template>,
    pub(crate) for_each: Option<Template>,
    pub(crate) parallel: Option<u32>,
    pub(crate) max_failures: Option<u32>,
    pub(crate) keep: Vec<String>,
    /// Its job without the payload, and the payload.
    pub(crate) job: Template,
    pub(crate) payload: Template,
    pub(crate) uses: Uses,
    /// Its own fields, and its job with the defaults, as they are written.
    own: Value,
    written_job: Value,
    defaults: Vec<String>,
}

impl Step {
    /// Returns the name of its queue.
    #[must_use]
    pub fn queue(&self) -> &str {
        self.written_job["queue"].as_str().unwrap_or("default")
    }

    /// Returns whether it still runs after the first cancel.
    pub(crate) fn cleans_up(&self) -> bool {
        self.needs.iter().any(|(_, need)| *need == Need::Finished)
    }

    /// Returns whether it gets the files that earlier steps keep.
    pub(crate) fn has_folder(&self) -> bool {
        self.written_job["kind"] == "exec" && self.written_job["payload"]["cwd"].is_null()
    }

    /// Returns whether another version of it does the same work. Limits, retries and places don't count.
    pub(crate) fn does_the_same(&self, other: &Self) -> bool {
        ["kind", "payload", "files", "array"].iter().all(|field| self.written_job[field] == other.written_job[field])
            && ["needs", "if", "for_each", "keep"].iter().all(|field| self.own[field] == other.own[field])
    }

    /// Returns the place in the definition for a place in its job.
    #[must_use]
    pub fn pointer(&self, in_job: &str) -> String {
        let in_step = job::pointer_in_step(self.kind, in_job);
        let keys: Vec<&str> = in_step.split('/').skip(1).take(2).collect();
        let is_merged = matches!(keys[..], ["env" | "labels" | "retry" | "requires", _]);
        let is_own =
            self.own.pointer(&format!("/{}", keys[..keys.len().min(1 + usize::from(is_merged))].join("/"))).is_some();
        match keys.first().is_some_and(|field| self.defaults.iter().any(|known| known == field)) && !is_own {
            true => format!("/defaults{in_step}"),
            false => format!("/steps/{}{in_step}", escaped(&self.name)),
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

    /// Returns its job with a harmless value for each expression, checked like a submit.
    ///
    /// # Errors
    /// The places in the job. See [`Step::locate`].
    pub fn sample(&self) -> Result<ValidSpec, SpecError> {
        let render = |template: &Template| {
            template.render(None).map_err(|why| SpecError::field(Cause::Invalid, "/payload", why))
        };
        let mut job = render(&self.job)?;
        job["payload"] = render(&self.payload)?;
        if self.for_each.is_some() {
            job["array"] = json!({"count": 1});
        }
        let valid = check_single(job.to_string().as_bytes(), None)?;
        if self.kind == COPY && relais_copy_spec::increments_identity(&valid.spec.payload).is_some() {
            let why =
                "continues where its last run has ended, which only a schedule remembers; use `run.date` in its path";
            return Err(SpecError::field(Cause::Invalid, "/payload", why));
        }
        Ok(valid)
    }
}

/// Reads all steps. Also returns their positions, each after those that it needs.
pub(super) fn read_all(
    written: &[(String, Value)],
    defaults: &Value,
    params: &[Param],
    errors: &mut FieldErrors,
) -> (Vec<Step>, Vec<usize>) {
    let defaults = known_fields(defaults, "/defaults", &[&OF_PROCESS[..], &OF_JOB].concat(), errors);
    let names: Vec<&str> = written.iter().map(|(name, _)| name.as_str()).collect();
    let pointer = |at: usize| format!("/steps/{}", escaped(names[at]));
    let needs_of =
        |at: usize| graph::read_needs(&written[at].1["needs"], &format!("{}/needs", pointer(at)), &names, errors);
    let needs: Vec<_> = (0..names.len()).map(needs_of).collect();
    let Sorted { order, before } = match graph::sort(&needs) {
        Ok(sorted) => sorted,
        Err(cycle) => {
            let path = cycle.iter().map(|at| names[*at]).collect::<Vec<_>>().join(" needs ");
            push(errors, &format!("{}/needs", pointer(cycle[0])), &format!("makes a cycle: {path}"));
            return (Vec::new(), Vec::new());
        }
    };
    let mut steps = Vec::new();
    for (at, (needs, before)) in needs.into_iter().zip(before).enumerate() {
        let step = |name: &str| match names.iter().position(|known| *known == name) {
            Some(other) if before[other] => Ok((other, has_items(&written[other].1, &defaults))),
            Some(_) => Err(format!("the step `{name}` does not come before this one; add it to `needs`")),
            None => Err(unknown("step", name, names.iter().copied())),
        };
        check_name(names[at], &pointer(at), errors);
        let visible = Names { roots: &["params", "run", "steps"], params, step: &step };
        let read = read(&written[at], &pointer(at), &defaults, visible, errors);
        steps.extend(read.map(|step| Step { needs, before, ..step }));
    }
    (steps, order)
}

fn known_fields(value: &Value, pointer: &str, known: &[&str], errors: &mut FieldErrors) -> Map<String, Value> {
    let mut value = value.clone();
    for (field, advice) in REPLACED {
        if value.as_object_mut().and_then(|fields| fields.remove(field)).is_some() {
            push(errors, &format!("{pointer}/{field}"), &format!("is not for steps: {advice}"));
        }
    }
    fields_of(&value, pointer, known, errors)
}

fn has_items(step: &Value, defaults: &Map<String, Value>) -> bool {
    let field =
        |name: &str| step.get(name).or(defaults.get(name).filter(|_| step[APPROVAL].is_null())).unwrap_or(&Value::Null);
    !step["for_each"].is_null()
        || !field("array").is_null()
        || field("placement") == "every"
        || step[COPY]["shards"].as_u64() > Some(1)
}

fn read(
    (name, value): &(String, Value),
    pointer: &str,
    defaults: &Map<String, Value>,
    names: Names<'_>,
    errors: &mut FieldErrors,
) -> Option<Step> {
    let errors_before = errors.len();
    let own = known_fields(value, pointer, &[&KINDS[..], &OF_STEP, &OF_PROCESS, &OF_JOB].concat(), errors);
    let [kind] = KINDS.into_iter().filter(|kind| own.contains_key(*kind)).collect::<Vec<_>>()[..] else {
        if errors.len() == errors_before {
            push(errors, pointer, &format!("must have exactly one of {}", KINDS.join(", ")));
        }
        return None;
    };
    let written_job = job::assemble(kind, &own, defaults, pointer, errors);
    let (mut uses, mut of_job) = (Uses::default(), Vec::new());
    let mut typed = |field: &str, needed: Type| {
        let mut found = Vec::new();
        let template = Compiler { names, place: &|_| Ok(Place::Json), uses: &mut uses, errors: &mut found }
            .compile(own.get(field)?, &[field]);
        if let Some(Err(why)) = template.known_type().map(|known| known.require(needed)).filter(|_| found.is_empty()) {
            push(&mut found, &format!("/{field}"), &format!("{why}; write the whole value as one `${{{{ … }}}}`"));
        }
        errors.extend(SpecError::Fields(Cause::Invalid, found).errors_under(pointer));
        Some(template)
    };
    let (condition, for_each) = (typed("if", Type::Boolean), typed("for_each", Type::List));
    let mut rest = written_job.clone();
    let payload = rest["payload"].take();
    let mut compiler =
        Compiler { names, place: &|path| job::place(kind, &written_job, path), uses: &mut uses, errors: &mut of_job };
    // The paths of files are names, whatever they look like.
    let files = rest.as_object_mut().and_then(|fields| fields.remove("files"));
    let mut job = compiler.compile(&rest, &[]);
    if let (Template::Map(entries), Some(files)) = (&mut job, files) {
        entries.push(("files".to_owned(), Template::Fixed(files)));
    }
    if for_each.is_some() {
        compiler.names.roots = &["params", "run", "steps", "item", "index"];
    }
    let payload = compiler.compile(&payload, &["payload"]);
    let mut count = |field: &str, least: u64| {
        let given = own.get(field)?;
        let count = given.as_u64().filter(|count| (least..=MEMBERS_MAX.into()).contains(count) && for_each.is_some());
        if count.is_none() {
            push(
                errors,
                &format!("{pointer}/{field}"),
                &format!("must be an integer from {least} to {MEMBERS_MAX}, beside `for_each`"),
            );
        }
        count.map(|count| count as u32)
    };
    let (parallel, max_failures) = (count("parallel", 1), count("max_failures", 0));
    let step = Step {
        name: name.clone(),
        kind,
        needs: Vec::new(),
        has_items: has_items(value, defaults),
        allow_failure: value["allow_failure"] == true,
        before: Vec::new(),
        condition,
        for_each,
        parallel,
        max_failures,
        keep: value["keep"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|path| path.as_str().unwrap_or_default().to_owned())
            .collect(),
        job,
        payload,
        uses,
        own: own.into(),
        written_job,
        defaults: defaults.keys().cloned().collect(),
    };
    errors.extend(step.locate(SpecError::Fields(Cause::Invalid, of_job)).errors_under(""));
    check_together(&step, pointer, errors);
    Some(step)
}

/// Refuses fields that have the wrong type, or that contradict each other.
fn check_together(step: &Step, pointer: &str, errors: &mut FieldErrors) {
    let (own, job, has_list) = (&step.own, &step.written_job, step.for_each.is_some());
    let wrong = [
        (
            !own["allow_failure"].is_null() && !own["allow_failure"].is_boolean(),
            "allow_failure",
            "must be true or false",
        ),
        (!own["keep"].is_null() && !own["keep"].is_array(), "keep", "must be a list of files and folders"),
        (
            !step.keep.is_empty() && !step.has_folder(),
            "keep",
            "is only for a step with `run` or `command`, and without `cwd`",
        ),
        (has_list && step.kind == APPROVAL, "for_each", "is not for an approval"),
        (has_list && !job["array"].is_null(), "for_each", "can't be combined with `array`"),
        (step.parallel.is_some() && !job["concurrency"].is_null(), "parallel", "can't be combined with `concurrency`"),
    ];
    for (_, field, why) in wrong.iter().filter(|(is_wrong, ..)| *is_wrong) {
        push(errors, &format!("{pointer}/{field}"), why);
    }
    for (at, path) in step.keep.iter().enumerate() {
        let is_pattern =
            path.contains(['*', '$']).then_some("must be a plain name; to keep several files, keep their folder");
        if let Some(why) = is_pattern.or(path_error(path.trim_end_matches('/'))) {
            push(errors, &format!("{pointer}/keep/{at}"), why);
        }
    }
}

/// Returns the values that may be mistakes.
pub(super) fn warnings(steps: &[Step]) -> Vec<Warning> {
    let mut warnings = Vec::new();
    for step in steps {
        for (other, _) in
            step.needs.iter().filter(|(other, need)| steps[*other].allow_failure && *need == Need::Succeeded)
        {
            let other = &steps[*other].name;
            let detail = format!(
                "if `{other}` fails, this step is skipped and the run still succeeds; to go on, write `needs: {{{other}: finished}}`"
            );
            warnings.push(Warning::new(&format!("/steps/{}/needs", step.name), detail));
        }
        for field in ["env", "headers"] {
            for (name, value) in step.written_job["payload"][field].as_object().into_iter().flatten() {
                if value.is_string() && PRIVATE_WORDS.iter().any(|word| name.to_uppercase().contains(word)) {
                    let detail = "everybody who may read the workflow sees this value; write `{secret: NAME}`";
                    warnings.push(Warning::new(&step.pointer(&format!("/payload/{field}/{}", escaped(name))), detail));
                }
            }
        }
    }
    warnings.dedup_by(|one, other| one.pointer == other.pointer);
    warnings
}
