//! Creates the runs that other runs start: children, and the runs of followers.

use super::scheduled_runs::NewRun;
use super::why_refused;
use crate::ledger::Ledger;
use relais_protocol::fields::{Fields, field};
use relais_protocol::jobs::job::JobPosition;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::Outcome;
use relais_protocol::schedules::run::WAITING_RUNS_MAX;
use relais_protocol::schedules::schedule::{Firing, FiringOutcome, Overlap, Schedule};
use relais_protocol::workflows::link::LinkedRun;

impl Ledger {
    /// Does nothing if the run exists. The error says why it can't be created.
    pub(in crate::ledger) fn start_linked_run(&mut self, position: JobPosition, run: LinkedRun) -> Result<(), Reason> {
        if self.stored_run(run.id).is_some() {
            return Ok(());
        }

        let name = &run.workflow;
        let stored = self.workflow(name).ok_or_else(|| why::linked_workflow_deleted(name))?;
        let schedule = self.adapted_to(stored.clone(), &run);
        if self.resolve_overlap(&schedule.name, schedule.overlap).is_some() {
            return Err(why::too_many_waiting_runs(WAITING_RUNS_MAX, name));
        }

        let by = match &run.started_by.parent {
            Some(parent) => format!("run/{}", parent.run),
            None => format!("after/{name}"),
        };
        let new = NewRun { id: run.id, time: run.time, by: Some(by), body_hash: 0 };
        if let Outcome::Refused(refusal) = self.create_scheduled_run(position, &schedule, &new) {
            return Err(why_refused(&refusal));
        }

        // A backfill would push all other runs out of the log. But `overlap` finds the open runs there.
        if !run.is_backfill || schedule.overlap != Overlap::Allow {
            let at = self.now();
            let fields = Fields::of(field::Time(run.time));
            let outcome = FiringOutcome::Job(run.id);
            self.log_firing(&schedule.name, Firing { scheduled_at: at, by_hand: new.by, at, outcome, fields });
        }
        Ok(())
    }

    fn adapted_to(&self, mut schedule: Schedule, run: &LinkedRun) -> Schedule {
        let is_child = run.started_by.parent.is_some();
        // The parent of a child is late by the same default.
        let late_ms =
            if is_child { schedule.fields.alert().and_then(|rule| rule.late_ms) } else { self.late_ms_of(&schedule) };

        let job = &mut schedule.job;
        job.set_params(run.params.clone());
        job.fields.set(field::StartedBy(Box::new(run.started_by.clone())));
        let timeout_ms = job.fields.timeout().copied().into_iter().chain(run.timeout_ms).min();
        job.fields.extend(timeout_ms.map(field::Timeout));
        if run.is_backfill {
            job.set_backfill(None);
        } else if let Some(ms) = late_ms {
            job.set_late_at(self.now().plus(ms));
        }

        // Nothing would start this run again, so it waits for its turn instead of being skipped.
        schedule.overlap = match schedule.overlap {
            Overlap::Allow => Overlap::Allow,
            Overlap::Replace if !is_child && !run.is_backfill => Overlap::Replace,
            Overlap::Replace | Overlap::Forbid | Overlap::Queue => Overlap::Queue,
        };
        Schedule { time_zone: run.time_zone.clone(), fields: Fields::default(), ..schedule }
    }
}
