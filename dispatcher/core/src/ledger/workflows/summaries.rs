//! The summaries of runs. That of a stored run is made of its jobs whenever it is read. It becomes a row when retention deletes
//! the run, so it is never out of date, and runs from before an upgrade have one, too.

use super::RunEntry;
use super::steps::single_job_of;
use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupRow};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::retention::{RunSummary, StepOutcome, StepSummary};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::StateName;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::workflow::{CONTESTED, step_ids};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A summary has so many characters of an error, and of a parameter that is cut.
const TEXT_CHARS: usize = 200;
/// If the parameters have more bytes, the long values are cut.
const PARAMS_BYTES: usize = 4 << 10;

/// From when to when something was executing.
type Span = (UnixMs, UnixMs);

/// A step in one round.
struct Execution {
    outcome: StepOutcome,
    is_contested: bool,
    attempts: usize,
    /// From its creation to its end.
    life_ms: u64,
    spans: Vec<Span>,
}

impl Execution {
    fn of_job(job: &Job, now: UnixMs) -> Self {
        let outcome = match job.role() {
            JobRole::Step(step) | JobRole::Approval(step) if step.skip.is_some() => StepOutcome::Skipped,
            JobRole::Approval(_) if !job.state.is_terminal() => StepOutcome::Asking,
            _ if job.is_marked_done() => StepOutcome::MarkedDone,
            _ => StepOutcome::State(job.state.name()),
        };

        let executed = if job.executes() { &job.attempts[..] } else { &[] };
        let spans = executed
            .iter()
            .map(|attempt| (attempt.started_at, attempt.end.as_ref().map_or(now, |end| end.finished_at)));
        Self {
            outcome,
            is_contested: job.body_hash == CONTESTED,
            attempts: job.attempts.len(),
            life_ms: job.finished_at.unwrap_or(now).since(job.created_at),
            spans: spans.collect(),
        }
    }

    /// It executes from the start of its first item to the end of its last one.
    fn of_group(group: &GroupRow, first_item: &Job, now: UnixMs) -> Self {
        let started_at = first_item.attempts.first().map(|attempt| attempt.started_at);
        let open = if started_at.is_some() { StateName::Running } else { StateName::Queued };
        let (ended_at, state) = group.ended.unwrap_or((now, open));
        Self {
            outcome: StepOutcome::State(state),
            is_contested: group.body_hash == CONTESTED,
            attempts: usize::from(started_at.is_some()),
            life_ms: ended_at.since(group.created_at),
            spans: if first_item.executes() { Vec::from_iter(started_at.map(|at| (at, ended_at))) } else { Vec::new() },
        }
    }

    fn summary(&self, run: &Job, attempts: usize) -> StepSummary {
        let duration_ms = covered_ms(&self.spans);
        let is_void = self.is_contested && run.state.name() != StateName::Succeeded;
        StepSummary {
            outcome: if is_void { StepOutcome::State(StateName::Failed) } else { self.outcome },
            attempts: attempts as u32,
            waited_ms: self.life_ms.saturating_sub(duration_ms.unwrap_or(0)),
            duration_ms,
        }
    }
}

/// Returns the time that sorted spans cover, if there are any.
fn covered_ms(spans: &[Span]) -> Option<u64> {
    let mut reached = spans.first()?.0;
    let mut covered = 0;
    for (start, end) in spans {
        covered += end.since(reached.max(*start));
        reached = reached.max(*end);
    }
    Some(covered)
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn short_params(params: &str) -> String {
    if params.len() <= PARAMS_BYTES {
        return params.to_owned();
    }

    let mut values: BTreeMap<String, Box<RawValue>> = serde_json::from_str(params).unwrap_or_default();
    for value in values.values_mut() {
        if let Ok(text) = serde_json::from_str::<String>(value.get())
            && let Ok(short) = serde_json::value::to_raw_value(&cut(&text))
        {
            *value = short;
        }
    }
    serde_json::to_string(&values).unwrap_or_default()
}

impl Ledger {
    /// Returns the runs of which only a summary is left, oldest first.
    pub fn summarized_runs(&self) -> impl Iterator<Item = (JobId, &RunEntry)> {
        let all = self.workflows.summaries.iter().map(|(id, entry)| (*id, entry));
        all.filter(|(id, _)| self.stored_run(*id).is_none())
    }

    /// Returns the summary of a run that retention has deleted.
    #[must_use]
    pub fn stored_summary(&self, id: JobId) -> Option<RunSummary> {
        self.workflows.summaries.get(&id)?;
        let key = tables::key_of_job(tables::RUN_SUMMARY, id);
        tables::decode_row(&key, &self.overlay.read(&key)?).ok()
    }

    /// Returns the summary of a job, if it is a run. What has not ended counts until `now`.
    #[must_use]
    pub fn summarize(&self, job: &Job, now: UnixMs) -> Option<RunSummary> {
        let run = job.role().workflow_run()?;
        let entry = RunEntry::of(job)?;

        let mut attempts: BTreeMap<String, usize> = BTreeMap::new();
        let mut counting = Vec::new();
        for id in self.workflows.steps.of(job.id) {
            let Some((name, execution)) = self.execution(id, now) else { continue };
            *attempts.entry(name.clone()).or_default() += execution.attempts;
            if step_ids(job.id, job.round_of(&name), &name).0 == id {
                counting.push((name, execution));
            }
        }

        let mut spans: Vec<Span> = counting.iter().flat_map(|(_, execution)| &execution.spans).copied().collect();
        spans.sort_unstable();
        let steps = counting.iter().map(|(name, execution)| (name.clone(), execution.summary(job, attempts[name])));

        Some(RunSummary {
            id: job.id,
            workflow: entry.workflow,
            version: run.version.name(),
            is_tried: !entry.is_stored,
            is_backfill: run.is_backfill(),
            queues: job.spec.queues().map(str::to_owned).collect(),
            time: entry.time,
            params: short_params(run.params().unwrap_or("{}")),
            state: entry.state,
            round: job.rerun,
            created_at: job.created_at,
            started_at: spans.first().map(|(start, _)| *start),
            finished_at: job.finished_at,
            duration_ms: covered_ms(&spans),
            error: job.error.as_ref().map(|error| error.message.shortened(&cut)),
            steps: steps.collect(),
            changed: self.stamp(),
        })
    }

    /// Also returns the name of the step.
    fn execution(&self, step: GroupId, now: UnixMs) -> Option<(String, Execution)> {
        let group = self.groups.row(step);
        let id = if group.is_some() { step.member(0) } else { single_job_of(step) };
        let job = self.jobs.read(&self.overlay, id)?;

        let execution = match group {
            Some(group) => Execution::of_group(group, &job, now),
            None => Execution::of_job(&job, now),
        };
        Some((job.role().step()?.name.clone(), execution))
    }

    /// Must be called before retention deletes a job. If that is a run, it gets its summary, and its steps will go.
    pub(in crate::ledger) fn summarize_expired_run(&mut self, job: &Job) {
        if let Some(summary) = self.summarize(job, self.now()) {
            self.store_run_summary(summary);
            self.set_next_step_to_delete(job.id, Some(JobId(0)));
        }
    }

    fn store_run_summary(&mut self, summary: RunSummary) {
        self.overlay
            .write(tables::key_of_job(tables::RUN_SUMMARY, summary.id), Some(codec::encode(codec::FORMAT, &summary)));
        self.workflows.add_summary(summary.id, RunEntry::of_summary(summary));
    }

    pub(in crate::ledger) fn delete_run_summary(&mut self, id: JobId) {
        if self.workflows.change_entry(id, |index| index.summaries.remove(&id)).is_some() {
            self.overlay.write(tables::key_of_job(tables::RUN_SUMMARY, id), None);
        }
    }

    /// As with the runs themselves, the later round wins, and then a success.
    pub(in crate::ledger) fn merge_run_summary(&mut self, other: RunSummary) {
        let rank = |summary: &RunSummary| (summary.round, summary.state == StateName::Succeeded);
        let wins = self.stored_summary(other.id).is_none_or(|own| rank(&other) > rank(&own));
        if wins && !self.tombstones.has_job(other.id, other.round) {
            self.store_run_summary(RunSummary { changed: self.stamp(), ..other });
        }
    }
}
