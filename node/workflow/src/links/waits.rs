//! The part of the driver that follows the open waits. It looks at a wait only when something has changed for it, so many
//! children cost no more each than a few.

mod look;

use crate::run::state::Source;
use crate::run::versions::Versions;
use look::{Look, WakeOn};
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::record::Record;
use std::collections::{BTreeMap, BTreeSet};

pub use look::describe;
pub(crate) use look::other_workflow;

#[derive(Default)]
pub(crate) struct Waits {
    /// The jobs to look at. Not all of them are waits.
    due: BTreeSet<JobId>,
    changed_runs: BTreeSet<JobId>,
    /// The waits that have had a look, with what they wait for, and the same the other way round.
    asleep: BTreeMap<JobId, WakeOn>,
    by_cause: BTreeSet<(WakeOn, JobId)>,
}

impl Waits {
    pub(crate) fn read(ledger: &Ledger) -> Self {
        Self { due: ledger.open_waits().map(|(_, wait)| wait).collect(), ..Self::default() }
    }

    pub(crate) fn has_work(&self) -> bool {
        !self.due.is_empty() || !self.changed_runs.is_empty()
    }

    /// Notes an [`Event::Run`](relais_core::ledger::Event::Run).
    pub(crate) fn follow(&mut self, run: JobId, step: Option<JobId>) {
        match step {
            Some(step) => self.due.insert(step),
            None => self.changed_runs.insert(run),
        };
    }

    fn wake(&mut self, cause: WakeOn, most: usize) {
        let all = self.by_cause.range((cause.clone(), JobId(0))..=(cause, JobId(u128::MAX)));
        let woken: Vec<JobId> = all.take(most).map(|(_, wait)| *wait).collect();
        for wait in woken {
            self.forget(wait);
            self.due.insert(wait);
        }
    }

    fn forget(&mut self, wait: JobId) {
        if let Some(cause) = self.asleep.remove(&wait) {
            self.by_cause.remove(&(cause, wait));
        }
    }

    /// Returns the next job to look at.
    pub(crate) fn pop_due(&mut self, source: &impl Source) -> Option<JobId> {
        for id in std::mem::take(&mut self.changed_runs) {
            let ledger = source.ledger();
            self.due.extend(ledger.open_waits_of(id, None));
            self.wake(WakeOn::Child(id), usize::MAX);
            if let Some(run) = ledger.run_entry(id).filter(|run| run.state.is_terminal()) {
                self.wake(WakeOn::EndOfRun(ledger.first_name(&run.workflow).to_owned()), usize::MAX);
            }
        }
        self.due.pop_first()
    }

    /// Returns the record that is due for a wait.
    pub(crate) fn decide(&mut self, source: &impl Source, versions: &Versions, id: JobId) -> Option<Record> {
        self.forget(id);
        let open = source.ledger().open_wait(id).cloned();
        let Some(wait) = open else {
            self.follow_end(&source.ledger(), id);
            return None;
        };

        let Look { record, wake_on } = look::at(source, versions, &wait);
        if let Some(cause) = wake_on {
            self.by_cause.insert((cause.clone(), id));
            self.asleep.insert(id, cause);
        }
        record
    }

    /// The end of an item frees a slot for the next one. Only after the last one do the children count as having ended.
    fn follow_end(&mut self, ledger: &Ledger, id: JobId) {
        if self.asleep.is_empty() {
            return;
        }

        self.wake(WakeOn::ItemSlot(GroupId::of(id)), 1);
        if let Some(wait) = ledger.job(id).filter(|job| job.child_id().is_some()) {
            self.wake(WakeOn::EndOfRun(ledger.first_name(&look::other_workflow(&wait)).to_owned()), usize::MAX);
        }
    }
}
