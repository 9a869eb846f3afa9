//! Turns a step that may start into its job or its group. The job passes the same checks as a submit.

use crate::definition::allowed_names;
use crate::definition::job::WrittenJob;
use crate::definition::{Step, Workflow, data, summary};
use crate::expression::template::{Template, render_all};
use crate::expression::{Expr, FUEL_BYTES, Fuel, Scope, StepField, Type};
use crate::run::artifacts::{self, Artifacts};
use crate::run::filed::FiledFile;
use crate::run::masked::Masked;
use crate::run::state::{
    Progress, Source, each_job_of, each_success, error_of, groups_of, item_in_words, item_of, result_of, results_of,
};
use crate::run::{clock, failure, holders, wait_job};
use relais_core::planted::is_planted;
use relais_formats::{CopyFields, Input, KeepPattern, Record as _};
use relais_protocol::codec;
use relais_protocol::fields::field;
use relais_protocol::jobs::file::{FILES_MAX, JobFile, LIST_BYTES_MAX, list_bytes};
use relais_protocol::jobs::group::{ARRAY_PAYLOAD_BYTES_MAX, GroupSize, GroupSubmit, INPUTS_BYTES_MAX, window_of};
use relais_protocol::jobs::job::{ErrorKind, Job, JobError};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::record::Submit;

use relais_protocol::jobs::spec::{Concurrency, JobSpec, QueueName};
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::run::Run;
use relais_protocol::workflows::workflow::{
    self as stored, APPROVAL, Basis, Mark, RunChange, Skip, Verdict, fill, step_ids,
};
use relais_spec::alert::RawAlert;
use relais_spec::job::{Array, ValidSpec, check_single};
use relais_spec::json::Json;
use relais_spec::{SpecError, access};
use serde_json::json;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use xxhash_rust::xxh3::xxh3_64;

/// The highest priority of a step in a backfill.
const BACKFILL_PRIORITY: u8 = 10;
/// Each item has a copy of `keep`. The items that are queued at one time have about so many bytes in those copies at most.
const QUEUED_KEEP_BYTES_MAX: usize = 4 << 20;

/// A step of a run, with all that its decision depends on.
pub(crate) struct Decision<'a, S> {
    pub(crate) source: &'a S,
    pub(crate) workflow: &'a Workflow,
    pub(crate) run: &'a Job,
    pub(crate) params: &'a Json,
    pub(crate) all: &'a [Progress],
    pub(crate) step: &'a Step,
    pub(crate) basis: Option<Basis>,
    /// Counts the bytes that decisions have read and made.
    pub(crate) effort: &'a Cell<usize>,
}

/// The items of a step as the ledger takes them. See [`fill`].
struct Items {
    pieces: Vec<String>,
    lines: String,
    first_payload: String,
    are_distinct: bool,
}

/// What the expressions of a step need of their run, beside its parameters.
#[derive(Default)]
struct Uses {
    steps: BTreeSet<StepField>,
    run: bool,
}

impl Uses {
    fn of<'a>(expressions: impl Iterator<Item = &'a Expr>) -> Self {
        let mut uses = Self::default();
        for expression in expressions {
            expression.walk(&mut |inner| match inner {
                Expr::Step(field) => drop(uses.steps.insert(field.clone())),
                Expr::Name(name) => uses.run |= name == "run",
                _ => {}
            });
        }
        uses
    }
}

impl<S: Source> Decision<'_, S> {
    /// Returns the change for a step whose needs are met. An error fails the step before it has a job.
    pub(crate) fn start(&self) -> RunChange {
        if self.mark().is_some() {
            return self.no_work(StateName::Succeeded, None, None);
        }

        let fuel = Fuel::default();
        let started = self.try_start(&fuel);
        self.effort.set(self.effort.get() + fuel.used());
        started.unwrap_or_else(|why| self.fail(why))
    }

    pub(crate) fn fail(&self, why: String) -> RunChange {
        self.no_work(StateName::Failed, Some(failure::error(ErrorKind::Spawn, why)), None)
    }

    pub(crate) fn mark(&self) -> Option<&Mark> {
        self.run.marks()?.get(&self.step.name)
    }

    pub(crate) fn skip(&self, skip: Skip, why: &str) -> RunChange {
        let error = JobError { kind: ErrorKind::Dependency, message: format!("skipped, because {why}").into() };
        self.no_work(StateName::Cancelled, Some(error), Some(skip))
    }

    fn no_work(&self, state: StateName, error: Option<JobError>, skip: Option<Skip>) -> RunChange {
        let queue = QueueName::parse(&self.step.queue).unwrap_or_default();
        let mut spec = JobSpec {
            kind: JobKind::Noop.name().to_owned(),
            queue,
            priority: self.run.spec.priority,
            name: String::new(),
            payload: "{}".to_owned(),
            options: None,
            fields: Default::default(),
        };
        if skip.is_none() {
            spec.fields.extend(self.own_alert(&spec.queue));
            spec.fields.extend(self.mark().map(|mark| field::Mark(Box::new(mark.clone()))));
        }
        RunChange::NoWork(self.submit(self.as_step(spec, skip), 0), Verdict { state, error, output_tail: Vec::new() })
    }

    /// Returns the rule of the step, so that its channels also hear of a step that ends without a job.
    fn own_alert(&self, queue: &QueueName) -> Option<field::Alert> {
        let written: RawAlert = serde_json::from_str(self.step.own.job.alert.given_json()?.text()).ok()?;
        let rule = written.check(&mut Vec::new())?;
        access::authorize_alert(&self.source.ledger(), &rule.0, queue, access::Hints::None).ok()?;
        Some(rule)
    }

    fn submit(&self, spec: JobSpec, body_hash: u64) -> Submit {
        let round = self.run.round_of(&self.step.name)
            + u16::from(is_planted("step-decided-twice") && self.source.ledger().applied().0 % 5 == 0) * 1_000;
        Submit {
            id: step_ids(self.run.id, round, &self.step.name).1,
            spec,
            body_hash,
            submitted_by: self.run.submitted_by.clone(),
        }
    }

    fn of_run(&self) -> Run {
        let run = self.run;
        let time = clock::time(run);
        Run { schedule: self.workflow.name.clone(), id: run.id, time, time_zone: clock::time_zone(run, self.workflow) }
    }

    /// Returns the paths that the step keeps, unless they are more than any job can keep.
    fn keep(&self) -> Result<Vec<String>, String> {
        if self.step.delivers() {
            return Ok(vec![KeepPattern::ALL.to_owned()]);
        }

        let paths = &self.step.keep;
        if paths.len() > FILES_MAX || Json::of(paths).text().len() > LIST_BYTES_MAX {
            return Err(format!(
                "keep: the list exceeds {FILES_MAX} paths or 256 KiB; list their parent directory instead"
            ));
        }
        Ok(paths.clone())
    }

    fn as_step(&self, mut spec: JobSpec, skip: Option<Skip>) -> JobSpec {
        if spec.name.is_empty() {
            spec.name = format!("{}.{}", self.workflow.name, self.step.name);
        }
        if clock::is_backfill(self.run) {
            spec.priority = spec.priority.min(BACKFILL_PRIORITY);
        }

        if self.run.spec.fields.trial().is_some() {
            spec.fields.set(field::InTrial(()));
            spec.fields.remove::<field::Alert>();
        }
        if spec.kind().runs_program() {
            spec.fields.extend(self.run.spec.fields.last_success_time().copied().map(field::LastSuccessTime));
        }
        spec.fields.extend(self.basis.clone().map(field::Basis));
        let mut step = stored::Step::new(self.of_run(), self.step.name.clone());
        step.keep = self.keep().unwrap_or_default();
        step.skip = skip;
        spec.make_step(if spec.kind == APPROVAL { step.into_approval() } else { step });
        spec
    }

    /// Reads the states and results of other steps.
    fn step_fields(&self, wanted: BTreeSet<StepField>) -> Result<BTreeMap<StepField, Json>, String> {
        let mut values = BTreeMap::new();
        let mut bytes = 0;
        for wanted in wanted {
            let position = self.workflow.position(&wanted.step)?;
            let other = &self.workflow.steps[position];
            let value = match wanted.field.as_str() {
                "state" => self.all[position].as_str().into(),
                "error" => error_of(self.source, self.run, other),
                "results" => results_of(self.source, self.run, other)?,
                "result" => result_of(self.source, self.run, other)?,
                _ => continue,
            };

            self.effort.set(self.effort.get() + value.text().len());
            bytes += value.text().len();
            if bytes > FUEL_BYTES {
                return Err(
                    "this step reads more than 96 MiB of results from earlier steps; change those steps to store \
                    their data elsewhere"
                        .to_owned(),
                );
            }
            values.insert(wanted, value);
        }
        Ok(values)
    }

    fn names(&self, uses: &Uses) -> [(&'static str, Json); 3] {
        [
            ("params", self.params.clone()),
            ("run", clock::fields(self.run, self.workflow, uses.run)),
            ("vars", self.workflow.vars.clone()),
        ]
    }

    /// Returns a value of the definition with its expressions filled in.
    pub(crate) fn evaluate(&self, value: &Json) -> Result<Json, String> {
        let template = Template::of_json(value.clone())?;
        let uses = Uses::of(template.expressions());
        let names = self.names(&uses);
        let scope = Scope { names: &names, steps: &self.step_fields(uses.steps)?, item: None, fuel: &Fuel::default() };

        Masked::of(self.source, self.workflow, self.run, scope).check(template.expressions(), scope)?;
        template.render(Some(scope))
    }

    fn try_start(&self, fuel: &Fuel) -> Result<RunChange, String> {
        let step = self.step;
        let parse = |field: &Input| {
            field.given_json().map(Template::of_json).transpose().map_err(|why| format!("{}: {why}", field.name()))
        };
        let condition = parse(&step.own.r#if)?;
        let for_each = parse(&step.own.for_each)?;
        let template = step.job_template(self.source.ledger().rules())?;

        let own_expressions = condition.iter().chain(&for_each).flat_map(Template::expressions);
        let uses = Uses::of(own_expressions.chain(template.expressions()));
        let names = self.names(&uses);
        let scope = Scope { names: &names, steps: &self.step_fields(uses.steps)?, item: None, fuel };
        let masked = Masked::of(self.source, self.workflow, self.run, scope);

        if let Some(condition) = condition {
            let of_condition = |why: String| format!("if: {why}");
            masked.check(condition.expressions(), scope).map_err(of_condition)?;
            let value = condition.render(Some(scope)).map_err(of_condition)?;
            Type::of(&value).require(Type::Boolean).map_err(of_condition)?;
            if value.as_bool() == Some(false) {
                return Ok(self.skip(Skip::Condition, "its `if` is false"));
            }
        }

        if !step.kind().is_for_people() {
            masked.check(template.expressions(), scope)?;
        }
        let mut job = template.render_without_payload(Some(scope))?;

        let filed = FiledFile::of(&self.source.ledger(), self.workflow, self.run);
        let mut payload_names = names.clone();
        if let Some(filed) = &filed {
            payload_names[0].1 = filed.params_for(step, self.params);
        }
        let payload_scope = Scope { names: &payload_names, ..scope };

        let Some(for_each) = for_each else {
            job.payload = template.payload.render(Some(payload_scope))?;
            if let Some(filed) = &filed {
                job.payload = filed.redirect(step, self.params, job.payload);
            }
            self.check_values(job.payload.text())?;
            return self.work(job, None);
        };

        let of_list = |why: String| format!("for_each: {why}");
        masked.check(for_each.expressions(), scope).map_err(of_list)?;
        let list = for_each.render(Some(scope)).map_err(of_list)?;
        if !list.is_list() {
            return Err(format!("for_each: its value is {}, but must be a list", Type::of(&list).words()));
        }
        let items = self.items(job.fields().kind.json(), &template.payload, &list, payload_scope, &masked)?;
        if items.lines.is_empty() {
            return Ok(self.no_work(StateName::Succeeded, None, None));
        }
        job.payload = Json::parse(&items.first_payload).map_err(|error| error.to_string())?;
        job.rest =
            job.rest.with("array", Json::of(&json!({"count": 1, "max_failures": step.own.max_failures.literal()})));
        self.work(job, Some(items))
    }

    /// Returns the change that submits a job, or a group of such jobs.
    fn work(&self, job: WrittenJob, items: Option<Items>) -> Result<RunChange, String> {
        let step = self.step;
        let keep_bytes = codec::encoded_len(&self.keep()?);
        let job = job.into_json();
        let text = job.text();
        let ValidSpec { mut spec, array, .. } = step.check_job(&job).map_err(|error| self.describe(error))?;
        let of_artifacts = self.add_artifacts(&mut spec, array.is_some())?;
        self.require_store(&mut spec)?;
        if access::names_any(&spec) {
            let ledger = self.source.ledger();
            access::authorize(&ledger, &mut spec, access::Hints::None).map_err(|error| self.describe(error))?;
        }

        let lines = items.as_ref().map_or("", |items| &items.lines);
        // Neither 0 nor the highest number, which have other meanings.
        let body_hash = (xxh3_64(text.as_bytes()) ^ xxh3_64(lines.as_bytes()) ^ of_artifacts) >> 1 | 1;
        let mut spec = self.as_step(spec, None);
        wait_job::shape(&mut spec, step, self.run, self.source.ledger().now())?;
        let Some(Array { mut size, first, max_failures }) = array else {
            return Ok(RunChange::Job(self.submit(spec, body_hash)));
        };

        if size == GroupSize::EveryNode && !self.limit_to_remaining_nodes(&mut spec) {
            return Ok(self.no_work(StateName::Succeeded, None, None));
        }

        let id = step_ids(self.run.id, self.run.round_of(&step.name), &step.name).0;
        if let Some(Items { pieces, lines, are_distinct, .. }) = items {
            size = GroupSize::Inputs(lines);
            spec.fields.set(field::Pieces(pieces));
            if are_distinct {
                spec.fields.set(field::DistinctItems(()));
            }
        }
        if let Some(limit) = step.own.parallel.literal()
            && spec.role().takes_slot()
        {
            spec.options.get_or_insert_default().concurrency = Some(Concurrency { key: format!("step/{id}"), limit });
        }
        let max_failures = step.own.max_failures.literal().or(max_failures);
        let window = window_of(&spec).min((QUEUED_KEEP_BYTES_MAX / keep_bytes.max(1)) as u32);
        let submitted_by = self.run.submitted_by.clone();
        Ok(RunChange::Group(GroupSubmit { id, spec, size, first, window, max_failures, body_hash, submitted_by }))
    }

    /// A continued run repeats a step for every node only where it has not succeeded. Returns whether any work is left.
    fn limit_to_remaining_nodes(&self, spec: &mut JobSpec) -> bool {
        let earlier = groups_of(self.source, self.run, self.step);
        let Some(last) = earlier.last() else { return true };

        let remaining = self.source.ledger().nodes_without_success(&last.spec);
        if remaining.is_empty() {
            // The nodes that have failed are gone. Without any success, the step begins anew on the present nodes.
            return earlier.iter().all(|group| group.counts[StateName::Succeeded as usize] == 0);
        }

        spec.fields.set(field::RemainingNodes(remaining));
        spec.fields.extend(last.spec.spec.fields.left_out_nodes().cloned().map(field::LeftOutNodes));
        true
    }

    fn check_values(&self, payload: &str) -> Result<(), String> {
        self.step.copy().map_or(Ok(()), |copy| copy.check_window(payload))?;
        allowed_names::check(self.step.own.allowed_names.get().ok().as_deref(), self.step.copy(), payload)
    }

    fn describe(&self, error: SpecError) -> String {
        summary(self.step.locate(error).errors_under(""))
    }

    /// Renders the items that have not succeeded in an earlier round.
    fn items(
        &self,
        kind: &Json,
        payload: &Template,
        list: &Json,
        scope: Scope<'_>,
        masked: &Masked,
    ) -> Result<Items, String> {
        let mut succeeded = HashMap::new();
        for group in groups_of(self.source, self.run, self.step) {
            each_success(self.source, group.row.id, |job| {
                succeeded.extend(item_of(&job).map(|(index, item)| (index as usize, item.to_owned())));
                Ok(())
            })?;
        }

        let (pieces, texts) = payload.render_around_item(scope)?;
        let mut seen = BTreeSet::new();
        let are_distinct = list.items().all(|item| seen.insert(xxh3_64(item.sorted().text().as_bytes())));

        let mut cursors = BTreeSet::new();
        let has_cursor = self.step.copy().is_some_and(|copy| copy.cursor_name().is_some());
        let mut items = Items { pieces, lines: String::new(), first_payload: String::new(), are_distinct };
        for (index, item) in list.items().enumerate() {
            // The stored text identifies the item in receipts, cursors and retries, so it can't depend on the order of keys.
            let stored = item.sorted();
            if succeeded.get(&index).is_some_and(|earlier| earlier == stored.text()) {
                continue;
            }

            let of_item = |why: String| format!("{}: {why}", item_in_words(index, item.text()));
            let scope = Scope { item: Some((index, &item)), ..scope };
            if !self.step.kind().is_for_people() {
                let expressions = texts.iter().flat_map(|text| text.expressions()).map(|(expression, _)| expression);
                masked.check(expressions, scope).map_err(of_item)?;
            }
            let values = render_all(texts.iter().copied(), Some(scope)).map_err(of_item)?;
            let line = Json::list([(index as i64).into(), stored].into_iter().chain(values)).to_string();
            let (.., payload) =
                fill(&items.pieces, &line).ok_or_else(|| of_item("it is nested too deeply".to_owned()))?;
            scope.fuel.burn(payload.len()).map_err(of_item)?;
            self.check_values(&payload).map_err(of_item)?;
            if has_cursor {
                claim_cursor(&mut cursors, &payload).map_err(of_item)?;
            }
            let job = format!(r#"{{"kind":{kind},"payload":{payload},"array":{{"inputs":[{item}]}}}}"#);
            check_single(job.as_bytes(), None).map_err(|error| of_item(self.describe(error)))?;

            if items.lines.is_empty() {
                items.first_payload = payload;
            }
            items.lines.extend([&line, "\n"]);
            if items.lines.len() > INPUTS_BYTES_MAX {
                return Err("for_each: the items and their values exceed 2 MiB; use `| batch(100)`, or shorter items"
                    .to_owned());
            }
        }
        Ok(items)
    }

    /// Returns the files that the steps before this one have kept, by path.
    fn kept_files(&self) -> Result<BTreeMap<String, JobFile>, String> {
        let mut kept = Artifacts::new(self.workflow);
        for &at in &self.workflow.order {
            let earlier = &self.workflow.steps[at];
            if self.step.before[at] && self.all[at] == Progress::Succeeded && earlier.keeps_files() {
                each_job_of(self.source, self.run, earlier, |job| kept.add(at, &job))?;
            }
        }
        kept.into_files()
    }

    /// Gives those files to a job that can use them. Returns a hash of them, which is 0 without any.
    fn add_artifacts(&self, spec: &mut JobSpec, is_group: bool) -> Result<u64, String> {
        let kept = if self.step.takes_artifacts() { self.kept_files()? } else { BTreeMap::new() };
        if kept.is_empty() {
            return Ok(0);
        }

        let files = artifacts::joined(spec.files(), kept)?;
        let room = if is_group { ARRAY_PAYLOAD_BYTES_MAX.saturating_sub(spec.payload.len()) } else { LIST_BYTES_MAX };
        if list_bytes(&files) > room {
            return Err(format!("its file list exceeds {} KiB; put the artifacts in an archive", room >> 10));
        }

        if files.iter().any(JobFile::is_on_node) {
            let held = holders::held_before(self.source, self.workflow, self.run, self.step);
            spec.fields.extend(holders::best_node(&held, &files).map(field::PreferredNode));
        }
        let hash = xxh3_64(&codec::encode(codec::FORMAT, &files));
        spec.fields.set(field::Files(files));
        Ok(hash)
    }

    /// Limits a job with large files to the nodes that see their store.
    fn require_store(&self, spec: &mut JobSpec) -> Result<(), String> {
        let reads = spec.files().iter().any(|file| file.is_outside() && !file.is_on_node());
        if !reads && !self.step.keeps_files() {
            return Ok(());
        }

        let ledger = self.source.ledger();
        // Most steps keep little, so the store of the cluster must not narrow their nodes or queues.
        let of_cluster = if reads { ledger.settings().keep_in.clone() } else { None };
        let Some(store) = data::keep_in(&self.workflow.keep_in)?.or(of_cluster) else { return Ok(()) };
        let access = access::Access { ledger: &ledger, hints: access::Hints::None, planned: &access::Planned::new() };
        access.require_store(spec, &store).map_err(|error| summary(error.errors_under("")))
    }
}

/// Refuses the cursor of an earlier item. That item would move it past the rows of this one.
fn claim_cursor(taken: &mut BTreeSet<String>, payload: &str) -> Result<(), String> {
    let name = CopyFields::of_text(payload).cursor.name.json().clone();
    if taken.insert(name.to_string()) {
        return Ok(());
    }
    Err(format!("an earlier item already uses cursor {name:.100}; make `cursor.name` different for each item"))
}
