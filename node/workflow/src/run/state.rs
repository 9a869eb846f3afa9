//! How the steps of a run stand, by their jobs and groups in the ledger.

use crate::definition::Step;
use crate::definition::links::Wait;
use crate::run::long_numbers::parse_result;
use relais_core::ledger::{GroupView, JobFilter, Ledger};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::lease::READABLE_RESULT;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::StateName;
use relais_protocol::workflows::workflow::{CONTESTED, Mark, ODD_SIDE, Skip, step_ids};
use relais_spec::json::Json;
use std::ops::Deref;

/// So many jobs are read at a time, because the node can't apply journal entries meanwhile.
pub(crate) const JOBS_PER_READ: usize = 250;
/// The most bytes in the results of all items of a step.
const RESULTS_BYTES_MAX: usize = 16 << 20;
/// An error has so many characters of an item.
const ITEM_CHARS: usize = 120;

/// Locks a ledger for a short read.
pub trait Source {
    /// Returns the lock.
    fn ledger(&self) -> impl Deref<Target = Ledger>;
}

impl<G: Deref<Target = Ledger>, F: Fn() -> G> Source for F {
    fn ledger(&self) -> impl Deref<Target = Ledger> {
        self()
    }
}

/// How far a step has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// It is not decided yet.
    Pending,
    /// Its job or group has not ended.
    Open,
    /// It has succeeded.
    Succeeded,
    /// It has failed.
    Failed,
    /// Its job or group was cancelled.
    Cancelled,
    /// It was skipped.
    Skipped(Skip),
    /// The two sides of a split have given it different work or inputs, or its job is lost. No `allow_failure` covers that.
    Broken,
}

impl Progress {
    /// Returns whether the step has ended.
    #[must_use]
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Pending | Self::Open)
    }

    /// Returns its name in the API and in expressions.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Open => "running",
            Self::Succeeded => "succeeded",
            Self::Failed | Self::Broken => "failed",
            Self::Cancelled => "cancelled",
            Self::Skipped(_) => "skipped",
        }
    }
}

/// What the ledger has of a step.
#[derive(Debug)]
pub struct StepState {
    /// How far it has come.
    pub progress: Progress,
    /// Its job, unless it is a group.
    pub job: Option<Job>,
    /// Its group.
    pub group: Option<GroupView>,
}

impl StepState {
    /// Reads a step of a run.
    #[must_use]
    pub fn read(ledger: &Ledger, run: &Job, step: &Step) -> Self {
        let (owner, round) = run.reused_from(&step.name).unwrap_or((run.id, run.round_of(&step.name)));
        let (group, job) = step_ids(owner, round, &step.name);
        let group = ledger.group(group);
        let job = if group.is_none() { ledger.job(job).filter(|job| !job.is_discarded()) } else { None };
        let body_hash = group.as_ref().map(|group| group.row.body_hash).or(job.as_ref().map(|job| job.body_hash));
        let progress = match (&group, &job) {
            (Some(group), _) => of_group(group),
            (_, Some(job)) => of_job(job),
            _ if round == run.rerun || round ^ ODD_SIDE == run.rerun => Progress::Pending,
            _ => Progress::Broken,
        };
        // If the run has succeeded, one side has done all of its work.
        let is_contested =
            body_hash == Some(CONTESTED) && progress.has_ended() && run.state.name() != StateName::Succeeded;
        // A trial can neither wait for the job of another run nor stop it. Only a merge or a deletion gets here.
        let is_lost = owner != run.id && !progress.has_ended();
        Self { progress: if is_contested || is_lost { Progress::Broken } else { progress }, job, group }
    }

    /// Returns the id of its job or group.
    #[must_use]
    pub fn id(&self) -> Option<JobId> {
        self.group.as_ref().map(|group| group.row.id.as_job()).or(self.job.as_ref().map(|job| job.id))
    }

    /// Returns the mark by which it counts as succeeded, if it has one.
    #[must_use]
    pub fn mark(&self) -> Option<&Mark> {
        let mark: &Mark = self.job.as_ref()?.spec.fields.mark()?;
        (self.progress == Progress::Succeeded).then_some(mark)
    }

    /// Returns whether it is an approval that a person has rejected.
    pub(crate) fn is_rejected(&self) -> bool {
        let error = self.job.as_ref().and_then(|job| job.error.as_ref());
        self.progress == Progress::Failed && error.is_some_and(|error| error.kind == ErrorKind::Rejected)
    }

    /// Returns its job, or one of its items that has failed.
    #[must_use]
    pub fn failed_job(&self, ledger: &Ledger) -> Option<Job> {
        let Some(group) = &self.group else { return self.job.clone() };
        let filter = JobFilter {
            states: vec![StateName::Failed, StateName::Expired],
            group: Some(group.row.id),
            ..JobFilter::default()
        };
        (failed_items(group) > 0).then(|| ledger.list(&filter, None, 1, 20 * JOBS_PER_READ).0.pop())?
    }

    /// Says why it has failed, was skipped, has left nodes out or was marked as done. `job` is its [failed job](Self::failed_job).
    #[must_use]
    pub fn reason(&self, job: Option<&Job>) -> Option<String> {
        let of_job = job.and_then(|job| job.error.as_ref()).map(|error| error.message.to_string());
        match (self.progress, &self.group) {
            (Progress::Broken, _) if self.id().is_none() => Some("its job was deleted".to_owned()),
            (Progress::Broken, _) => {
                Some("its work or inputs differed between the two sides of a cluster split".to_owned())
            }
            (Progress::Failed, Some(group)) => {
                let mut text = format!("{} of {} items failed", failed_items(group), group.row.count);
                if let Some(((index, item), why)) = job.and_then(item_of).zip(of_job) {
                    text += &format!("; {}: {why}", item_in_words(index as usize, item));
                }
                Some(text)
            }
            (Progress::Cancelled, Some(_)) => Some("cancelled".to_owned()),
            (Progress::Failed | Progress::Cancelled | Progress::Skipped(_), None) => of_job,
            (Progress::Succeeded, None) => self.mark().map(Mark::to_string),
            (Progress::Succeeded, Some(group)) => {
                let reasons: Vec<String> =
                    group.spec.spec.fields.left_out_nodes()?.iter().map(|(_, why)| why.to_string()).collect();
                Some(format!("it didn't run on every node: {}", reasons.join(", ")))
            }
            _ => None,
        }
    }
}

fn of_job(job: &Job) -> Progress {
    match (job.state.name(), job.role().step().and_then(|step| step.skip)) {
        (_, Some(skip)) => Progress::Skipped(skip),
        (StateName::Succeeded, _) => Progress::Succeeded,
        (StateName::Failed | StateName::Expired, _) => Progress::Failed,
        (StateName::Cancelled, _) => Progress::Cancelled,
        _ => Progress::Open,
    }
}

fn failed_items(group: &GroupView) -> u64 {
    group.counts[StateName::Failed as usize] + group.counts[StateName::Expired as usize]
}

fn of_group(group: &GroupView) -> Progress {
    let has_ephemeral_nodes = group.spec.spec.fields.ephemeral_nodes().is_some();
    match group.row.ended {
        None => Progress::Open,
        Some(_) if group.row.healing => Progress::Open,
        Some(_) if failed_items(group) > group.row.max_failures.unwrap_or(0).into() => Progress::Failed,
        // The member of an ephemeral node that has gone is cancelled, and only the group knows that it does not count.
        Some((_, StateName::Succeeded)) if has_ephemeral_nodes && group.forgotten == 0 => Progress::Succeeded,
        Some(_) if group.counts[StateName::Cancelled as usize] > 0 => Progress::Cancelled,
        Some(_) if group.forgotten > 0 => Progress::Broken,
        Some(_) => Progress::Succeeded,
    }
}

/// Returns the index of an item's job, and the item as JSON text.
#[must_use]
pub fn item_of(job: &Job) -> Option<(u32, &str)> {
    let Some(Origin::Member { index, input }) = &job.spec.options().origin else { return None };
    Some((*index, input.as_deref().unwrap_or_default()))
}

/// Names an item in an error. `value` is its JSON text, which the jobs of a plain array don't have.
pub(crate) fn item_in_words(index: usize, value: &str) -> String {
    if value.is_empty() {
        return format!("item {index}");
    }

    let cut = if value.chars().nth(ITEM_CHARS).is_some() { "…" } else { "" };
    format!("item {index} ({value:.ITEM_CHARS$}{cut})")
}

/// Returns the groups that a step had in its rounds, oldest first. The first one has all items.
pub fn groups_of(source: &impl Source, run: &Job, step: &Step) -> Vec<GroupView> {
    let ids =
        run.rounds_including_reused(&step.name).into_iter().map(|(owner, round)| step_ids(owner, round, &step.name).0);
    ids.filter_map(|id| source.ledger().group(id)).collect()
}

/// Returns the children of a step that have ended without success, `limit` at most.
pub fn unfinished_children(source: &impl Source, run: &Job, step: &Step, limit: usize) -> Vec<Job> {
    if !matches!(step.wait(), Some(Wait::Child(_))) {
        return Vec::new();
    }

    let ledger = source.ledger();
    let state = StepState::read(&ledger, run, step);
    let mut waits = Vec::from_iter(state.job);
    if let Some(group) = state.group {
        let states = vec![StateName::Failed, StateName::Cancelled];
        let filter = JobFilter { states, group: Some(group.row.id), ..JobFilter::default() };
        waits = ledger.list(&filter, None, limit, 20 * JOBS_PER_READ).0;
    }

    let children = waits.iter().filter_map(|wait| ledger.job(wait.child_id()?));
    children.filter(|child| child.state.is_terminal() && child.state.name() != StateName::Succeeded).collect()
}

/// Calls `visit` for each item of a group that has succeeded.
pub(crate) fn each_success(
    source: &impl Source,
    group: GroupId,
    mut visit: impl FnMut(Job) -> Result<(), String>,
) -> Result<(), String> {
    let filter = JobFilter { states: vec![StateName::Succeeded], group: Some(group), ..JobFilter::default() };
    let mut before = None;
    loop {
        let (jobs, next) = source.ledger().list(&filter, before, JOBS_PER_READ, JOBS_PER_READ);
        jobs.into_iter().try_for_each(&mut visit)?;
        before = next;
        if before.is_none() {
            return Ok(());
        }
    }
}

/// Calls `visit` for the job of a step, or for each of its items that has succeeded in any round.
pub(crate) fn each_job_of(
    source: &impl Source,
    run: &Job,
    step: &Step,
    mut visit: impl FnMut(Job) -> Result<(), String>,
) -> Result<(), String> {
    let single = StepState::read(&source.ledger(), run, step).job;
    single.map_or(Ok(()), &mut visit)?;
    groups_of(source, run, step).iter().try_for_each(|group| each_success(source, group.row.id, &mut visit))
}

/// Returns why a step has not done its work. Without an error the text is empty, since null would fail the step that reports it.
pub(crate) fn error_of(source: &impl Source, run: &Job, step: &Step) -> Json {
    let ledger = source.ledger();
    let state = StepState::read(&ledger, run, step);
    if matches!(state.progress, Progress::Succeeded | Progress::Skipped(Skip::Condition)) {
        return "".into();
    }
    state.reason(state.failed_job(&ledger).as_ref()).unwrap_or_else(|| state.progress.as_str().to_owned()).into()
}

/// Returns the job of a step, or the last job of each of its items, however that has ended.
pub fn last_jobs_of(source: &impl Source, run: &Job, step: &Step) -> impl Iterator<Item = Job> {
    let StepState { job, group: current, .. } = StepState::read(&source.ledger(), run, step);
    let current = current.map(|group| group.row.id);

    let items = groups_of(source, run, step).into_iter().flat_map(move |group| {
        let id = group.row.id;
        let members = (0..group.row.count).filter_map(move |index| source.ledger().job(id.member(index)));
        members.filter(move |item| Some(id) == current || item.state.name() == StateName::Succeeded)
    });
    job.into_iter().chain(items)
}

/// Returns the result of a step without items, or null if it has none.
pub(crate) fn result_of(source: &impl Source, run: &Job, step: &Step) -> Result<Json, String> {
    let job = StepState::read(&source.ledger(), run, step).job;
    let text = job.and_then(|job| job.result);
    parsed(text.as_deref()).map_err(|why| format!("the result of `{}` {why}", step.name))
}

/// Jobs store any text with the syntax of JSON, which is more than expressions can read.
fn parsed(result: Option<&str>) -> Result<Json, String> {
    parse_result(result.unwrap_or("null")).map_err(|error| format!("can't be read: {error}; {READABLE_RESULT}"))
}

/// Returns the list of the results of a step's items, in their order. An item that has not succeeded has null.
///
/// # Errors
/// If they are too long together, or one can't be read.
pub fn results_of(source: &impl Source, run: &Job, step: &Step) -> Result<Json, String> {
    let groups = groups_of(source, run, step);
    let count = groups.iter().map(|group| group.row.count).max().unwrap_or(0) as usize;
    let mut results: Vec<Option<Box<str>>> = vec![None; count];

    let mut bytes = 0;
    for group in groups {
        each_success(source, group.row.id, |mut job| {
            let result = job.result.take();
            bytes += result.as_ref().map_or(0, String::len);
            if bytes > RESULTS_BYTES_MAX {
                let name = &step.name;
                return Err(format!("the results of `{name}` exceed 16 MiB; have each item store its data elsewhere"));
            }

            let position = item_of(&job).and_then(|(index, _)| index.checked_sub(group.spec.first));
            if let Some(place) = position.and_then(|position| results.get_mut(position as usize)) {
                *place = result.map(String::into_boxed_str);
            }
            Ok(())
        })?;
    }

    // Only one parsed item is held at a time.
    let mut failure = None;
    let items = results.into_iter().enumerate().map_while(|(index, text)| match parsed(text.as_deref()) {
        Ok(result) => Some(result),
        Err(why) => {
            failure = Some(format!("the result of item {index} of `{}` {why}", step.name));
            None
        }
    });
    let list = Json::list(items);
    failure.map_or(Ok(list), Err)
}
