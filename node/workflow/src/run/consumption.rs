//! Finds out which steps have processed the data of a load. A run can succeed although its merge was skipped or allowed to fail.

use super::state::{Progress, Source, StepState, item_of, last_jobs_of};
use super::versions::Versions;
use crate::definition::staging::Load;
use crate::definition::{Step, Workflow};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;
use std::collections::BTreeMap;

/// How far some steps got with the data.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    /// A step that has processed it, or may have.
    pub(crate) used_by: Option<String>,
    /// Says which step hasn't, as in "`merge` was skipped".
    pub(crate) missing: Option<String>,
}

impl Tally {
    fn add(&mut self, other: &Self) {
        self.used_by = self.used_by.take().or_else(|| other.used_by.clone());
        self.missing = self.missing.take().or_else(|| other.missing.clone());
    }
}

/// One of the steps that must process the data.
struct Merge {
    name: String,
    whole: Tally,
    /// By the JSON text of the item.
    items: BTreeMap<String, Tally>,
}

/// What the merges of a load have done in a run.
pub(crate) struct Consumption {
    merges: Vec<Merge>,
    /// Whether the workflow names its merge, and that step shares items with the load.
    pairs_all_items: bool,
}

impl Consumption {
    /// `named_merge` is the position of the step in `commit: {after: STEP}`.
    pub(crate) fn read(
        source: &impl Source,
        versions: &Versions,
        run: &Job,
        load: Load<'_>,
        named_merge: Option<usize>,
    ) -> Result<Self, String> {
        let reader = Reader { source, versions, load, trusts_success: named_merge.is_some() };
        let positions = named_merge.map_or_else(|| load.consumers().collect(), |merge| vec![merge]);
        let merges = positions.into_iter().map(|at| reader.step(run, &load.workflow.steps[at]));
        let merges = merges.collect::<Result<Vec<Merge>, String>>()?;

        let is_paired = |job: Job| item_of(&job).is_some_and(|(_, item)| merges[0].items.contains_key(item));
        let pairs_all_items = named_merge.is_some() && last_jobs_of(source, run, load.step).any(is_paired);
        Ok(Self { merges, pairs_all_items })
    }

    /// Returns the tally for one job of the load. If a merge has the same item, only that item of the merge counts.
    pub(crate) fn of(&self, item: Option<&str>) -> Tally {
        let mut tally = Tally::default();
        for merge in &self.merges {
            match item.and_then(|item| merge.items.get(item)) {
                Some(paired) => tally.add(paired),
                None if self.pairs_all_items => {
                    tally.missing = Some(format!("`{}` didn't run for this item", merge.name))
                }
                None => tally.add(&merge.whole),
            }
        }
        tally
    }
}

struct Reader<'a, S> {
    source: &'a S,
    versions: &'a Versions,
    load: Load<'a>,
    /// Whether a sub-workflow that succeeded is treated as done, whichever of its steps ran.
    trusts_success: bool,
}

impl<S: Source> Reader<'_, S> {
    fn step(&self, run: &Job, step: &Step) -> Result<Merge, String> {
        let name = &step.name;
        let state = StepState::read(&self.source.ledger(), run, step);
        let missing = match state.progress {
            // An empty list of items can't be the merge that the workflow names.
            Progress::Succeeded
                if self.trusts_success && step.has_list() && state.mark().is_none() && self.has_no_items(run, step) =>
            {
                Some("had no items")
            }
            Progress::Succeeded => None,
            Progress::Skipped(_) => Some("was skipped"),
            Progress::Pending | Progress::Open => Some("hasn't finished"),
            Progress::Failed | Progress::Broken | Progress::Cancelled => Some("failed"),
        };
        let whole = Tally { used_by: None, missing: missing.map(|what| format!("`{name}` {what}")) };
        let mut merge = Merge { name: name.clone(), whole, items: BTreeMap::new() };

        for job in last_jobs_of(self.source, run, step) {
            let tally = self.job(name, &job)?;
            merge.whole.add(&tally);
            if let Some((_, item)) = item_of(&job).filter(|_| state.progress != Progress::Broken) {
                merge.items.entry(item.to_owned()).or_default().add(&tally);
            }
        }
        Ok(merge)
    }

    fn has_no_items(&self, run: &Job, step: &Step) -> bool {
        last_jobs_of(self.source, run, step).all(|job| item_of(&job).is_none())
    }

    fn job(&self, name: &str, job: &Job) -> Result<Tally, String> {
        let has_succeeded = job.state == JobState::Succeeded;
        let mut tally = Tally { used_by: None, missing: (!has_succeeded).then(|| format!("`{name}` failed")) };

        let child = job.child_id().and_then(|id| self.source.ledger().job(id));
        match child {
            Some(child) if !(has_succeeded && self.trusts_success) => {
                let workflow: &Workflow = &*self.versions.of(self.source, &child.spec)?;
                for step in workflow.steps.iter().filter(|step| step.could_consume(self.load.copy)) {
                    tally.add(&self.step(&child, step)?.whole);
                }
            }
            _ => {
                let did_work = has_succeeded && (job.spec.kind() != JobKind::Noop || job.is_marked_done());
                let is_unknown = self.source.ledger().unknown_outcome_in(job.id).is_some();
                tally.used_by = (did_work || is_unknown).then(|| name.to_owned());
            }
        }
        Ok(tally)
    }
}
