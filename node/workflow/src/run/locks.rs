//! Keeps runs from emptying or overwriting each other's staging tables.
//!
//! A run takes all its locks at once, before the first step that could touch a table, because that step may be a procedure that
//! empties it. A name that depends on an earlier step is a pattern until that step has succeeded. A sub-workflow inherits the locks of its callers.
//!
//! The merge of a split pair can leave two runs with the same lock. Neither can trust its table then, so both are
//! [interrupted](super::interruption).

mod history;
mod resources;

pub(crate) use history::is_undisturbed;
pub use resources::Locks;

use super::state::{Progress, Source, StepState};
use super::versions::Versions;
use crate::definition::copy_step::CommitPoint;
use crate::definition::{Step, Workflow};
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use resources::Mode;
use std::collections::BTreeMap;

/// Returns the first round since which no other run has touched the data that a run staged.
pub(crate) fn undisturbed_since(run: &Job) -> u16 {
    run.spec.fields.turn_since().copied().unwrap_or(0)
}

/// Returns whether a run has no further use for its locks. A final approval or wait then holds up nobody.
pub(crate) fn can_release(workflow: &Workflow, steps: &[Progress]) -> bool {
    let commits_at_end = workflow.loads().any(|load| match load.copy.commit() {
        Some(CommitPoint::Consumers) => load.consumers().any(|at| steps[at] != Progress::Succeeded),
        commit => commit == Some(&CommitPoint::Run),
    });
    !commits_at_end
        && workflow
            .steps
            .iter()
            .zip(steps)
            .all(|(step, progress)| progress.has_ended() || !workflow.holds_locks_for(step))
}

/// Returns the run whose lock a pending step is waiting for.
#[must_use]
pub fn blocking_run(source: &impl Source, workflow: &Workflow, run: &Job, step: &Step) -> Option<JobId> {
    let progress = |step: &Step| StepState::read(&source.ledger(), run, step).progress;
    let is_due = || step.needs.iter().all(|(need, _)| progress(&workflow.steps[*need]).has_ended());
    if run.state.name() != StateName::Running
        || !workflow.holds_locks_for(step)
        || progress(step) != Progress::Pending
        || !is_due()
    {
        return None;
    }

    let locks = Locks::of(source, &Versions::default(), workflow, run);
    let ledger = source.ledger();
    let family = family_of(&ledger, run);
    let mut uses = history::last_uses(&ledger, &locks).into_iter();
    uses.find(|one| !family.contains(&one.run) && is_running(&ledger, one.run, one.round)).map(|one| one.run)
}

fn is_running(ledger: &Ledger, run: JobId, round: u16) -> bool {
    ledger.job(run).is_some_and(|run| run.state.name() == StateName::Running && run.rerun == round)
}

/// Returns the ids of a run and its callers.
fn family_of(ledger: &Ledger, run: &Job) -> Vec<JobId> {
    ledger.ancestors(run).map(|above| above.id).chain([run.id]).collect()
}

/// The answer to a run that asks for its locks.
pub(crate) enum Admission {
    /// It may continue after these records.
    Granted(Vec<Record>),
    /// It must wait for this run.
    Blocked(JobId),
    /// Its step must fail for this reason.
    Rejected(&'static str),
}

struct Holder {
    round: u16,
    locks: Locks,
    family: Vec<JobId>,
    /// Whether the lock was granted by this driver, or has been checked against the history since.
    is_verified: bool,
    is_interrupted: bool,
}

/// The locks that runs currently hold. A new driver derives them from the steps that have started.
pub(crate) struct LockTable {
    holders: BTreeMap<JobId, Holder>,
}

impl LockTable {
    pub(crate) fn read(source: &impl Source, versions: &Versions) -> Self {
        let is_open =
            |(id, run): (JobId, &relais_core::ledger::RunEntry)| (run.state == StateName::Running).then_some(id);
        let open: Vec<JobId> = source.ledger().runs(None).filter_map(is_open).collect();

        let holder_of = |id: JobId| {
            let run = source.ledger().job(id)?;
            // The driver fails a run whose definition can't be read.
            let workflow = versions.of(source, &run.spec).ok()?;
            let locks = Some(Locks::of(source, versions, &workflow, &run)).filter(|locks| !locks.is_empty())?;

            let ledger = source.ledger();
            let (round, family) = (run.rerun, family_of(&ledger, &run));
            let holder = Holder { round, locks, family, is_verified: false, is_interrupted: false };
            holds_locks(&ledger, &workflow, &run).then_some((id, holder))
        };
        Self { holders: open.into_iter().filter_map(holder_of).collect() }
    }

    fn holder(&self, run: &Job) -> Option<&Holder> {
        self.holders.get(&run.id).filter(|holder| holder.round == run.rerun)
    }

    pub(crate) fn is_interrupted(&self, run: &Job) -> bool {
        self.holder(run).is_some_and(|holder| holder.is_interrupted)
    }

    /// Returns whether the run held any locks.
    pub(crate) fn release(&mut self, run: JobId) -> bool {
        self.holders.remove(&run).is_some()
    }

    /// Replaces a run's locks once it knows the names of its tables. Returns the records that note this.
    pub(crate) fn narrow(&mut self, ledger: &Ledger, locks: &Locks, run: &Job) -> Vec<Record> {
        let Some(holder) = self.holder(run).filter(|holder| holder.is_verified && !holder.is_interrupted) else {
            return Vec::new();
        };
        let own = self.without_inherited(locks, &holder.family, run.id);
        self.holders.entry(run.id).and_modify(|holder| holder.locks = locks.clone());
        history::record_use(ledger, &own, run, false)
    }

    /// Returns an unrelated run that holds a conflicting lock.
    fn rival(&self, ledger: &Ledger, locks: &Locks, family: &[JobId], run: JobId) -> Option<JobId> {
        let conflicts = |(id, holder): &(&JobId, &Holder)| {
            let is_related = family.contains(id) || holder.family.contains(&run);
            !is_related && holder.locks.conflicts_with(locks) && is_running(ledger, **id, holder.round)
        };
        self.holders.iter().find(conflicts).map(|(id, _)| *id)
    }

    /// Leaves out the resources that a run's callers hold, because the history must keep naming the caller.
    fn without_inherited(&self, locks: &Locks, family: &[JobId], run: JobId) -> Locks {
        let mut own = locks.clone();
        for caller in family.iter().filter(|id| **id != run).filter_map(|id| self.holders.get(id)) {
            own.modes.retain(|resource, _| caller.locks.mode_of(resource).is_none());
            own.legacy_names.retain(|name| !caller.locks.legacy_names.contains(name));
        }
        own
    }

    /// Checks that a run which started under another driver has had its tables to itself. Returns the records that note this.
    pub(crate) fn verify(&mut self, ledger: &Ledger, run: &Job) -> Vec<Record> {
        let Some(holder) = self.holder(run).filter(|holder| !holder.is_verified) else { return Vec::new() };
        let own = self.without_inherited(&holder.locks, &holder.family, run.id);
        let uses = history::last_uses(ledger, &own);

        // Without a split, a record that names another run is only stale: an earlier version started this run.
        let was_split = !ledger.lineage().is_empty();
        let is_suspect =
            |one: &history::Use| one.wanted != Mode::Shared && (one.was_interrupted || was_split && one.run != run.id);
        let mut relied_on = holder.locks.clone();
        relied_on.modes.retain(|_, mode| *mode != Mode::Shared);
        let is_interrupted =
            uses.iter().any(is_suspect) || self.rival(ledger, &relied_on, &holder.family, run.id).is_some();

        let needs_record = match is_interrupted {
            true => uses.is_empty() || uses.iter().any(|one| !one.was_interrupted),
            false => own.has_exclusive() && !is_undisturbed(ledger, &own, run),
        };
        if let Some(holder) = self.holders.get_mut(&run.id) {
            (holder.is_verified, holder.is_interrupted) = (true, is_interrupted);
        }
        if needs_record { history::record_use(ledger, &own, run, is_interrupted) } else { Vec::new() }
    }

    /// Gives a run all its locks at once, so that it never holds one while it waits for another.
    pub(crate) fn acquire(&mut self, ledger: &Ledger, locks: &Locks, run: &Job) -> Admission {
        if self.holder(run).is_some() {
            return Admission::Granted(Vec::new());
        }

        let family = family_of(ledger, run);
        if let Some(rival) = self.rival(ledger, locks, &family, run.id) {
            return Admission::Blocked(rival);
        }

        let mut callers = family.iter().filter(|id| **id != run.id).filter_map(|id| self.holders.get(id));
        let shares_cursor =
            |caller: &Holder| caller.locks.common_modes(locks).any(|modes| modes == (Mode::ForCursor, Mode::ForCursor));
        if callers.any(shares_cursor) {
            return Admission::Rejected(
                "the parent workflow stages data with the same cursor or destination; give each workflow its own \
                 cursor and destination",
            );
        }

        let own = self.without_inherited(locks, &family, run.id);
        let keeps_staged_data = undisturbed_since(run) < run.rerun && own.has_exclusive();
        if keeps_staged_data && !is_undisturbed(ledger, &own, run) {
            return Admission::Rejected(
                "another run used the same table or cursor while this retry was waiting; retry the run again to \
                 reload the data",
            );
        }

        let holder =
            Holder { round: run.rerun, locks: locks.clone(), family, is_verified: true, is_interrupted: false };
        self.holders.insert(run.id, holder);
        Admission::Granted(history::record_use(ledger, &own, run, false))
    }
}

/// Returns whether a step of the run's current round has needed its locks, and the run hasn't released them.
fn holds_locks(ledger: &Ledger, workflow: &Workflow, run: &Job) -> bool {
    let states: Vec<StepState> = workflow.steps.iter().map(|step| StepState::read(ledger, run, step)).collect();
    let has_started = |(step, state): (&Step, &StepState)| {
        let is_of_round = run.reused_from(&step.name).is_none() && run.round_of(&step.name) == run.rerun;
        // A step that was skipped, marked as done or denied its locks has a job that does nothing.
        let has_work = state.group.is_some() || state.job.as_ref().is_some_and(|job| job.spec.kind() != JobKind::Noop);
        is_of_round && has_work && workflow.holds_locks_for(step)
    };

    let progress: Vec<Progress> = states.iter().map(|state| state.progress).collect();
    workflow.steps.iter().zip(&states).any(has_started) && !can_release(workflow, &progress)
}
