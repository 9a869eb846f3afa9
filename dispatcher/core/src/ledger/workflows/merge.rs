//! Lets a run follow its merged steps, and takes back the steps that were decided by a failure which no longer counts.

use super::steps::single_job_of;
use crate::ledger::Ledger;
use crate::ledger::merge::join::end_superseded_attempts;
use crate::ledger::merge::{Affected, Findings, Rank};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::why;
use relais_protocol::workflows::workflow::{DISCARDED, step_ids};

impl Ledger {
    pub(in crate::ledger) fn review_run(&mut self, id: JobId, findings: Findings, since: Stamp) {
        let Some(run) = self.job(id).filter(|job| job.role().workflow_run().is_some()) else { return };
        let steps: Vec<GroupId> = self.workflows.steps.of(id).collect();

        // Each side may have failed at another step. The dispatcher's node then judges the run again.
        let is_reopened = findings.has_overruled_failure && Rank::of(&run) == Rank::Failed && run.cancel.is_none();
        // A late result can arrive days later, while another run of the schedule is in progress.
        let is_reopened = is_reopened && (run.late_steps().is_empty() || self.line_up_again(&run.spec).is_ok());
        if is_reopened {
            self.reopen_job(id);
        } else if run.state.is_terminal() {
            steps.into_iter().for_each(|step| self.stop_step(step));
        } else if findings.is_open_on_one_side && run.cancel.is_none() {
            steps.into_iter().for_each(|step| self.reopen_step(&run, step, since));
        }

        if !run.state.is_terminal() && run.cancel.is_none() {
            self.reopen_children(&run, since);
        }
        if findings.has_overruled_failure && (is_reopened || !Rank::of(&run).is_failure()) {
            self.reopen_wait_for(&run);
        }
    }

    fn stop_step(&mut self, step: GroupId) {
        let reason = why::run_ended_during_split();
        self.cancel_group(step, reason.clone());
        self.cancel(single_job_of(step), reason);
    }

    /// Opens a step again that one side has failed before the other side got to it.
    fn reopen_step(&mut self, run: &Job, step: GroupId, since: Stamp) {
        let single = single_job_of(step);
        let Some(job) = self.job(step.member(0)).or_else(|| self.job(single)) else { return };
        let Some(name) = job.role().step().map(|step| &step.name) else { return };
        if step_ids(run.id, run.rerun, name).0 != step {
            return;
        }

        if job.id != single {
            self.reopen_new_group(step, since);
        } else if !job.attempts.is_empty() {
            self.reopen_if_one_sided(single, since);
        }
    }

    /// Opens the children again that one side has failed while they waited for their turn on the other side.
    fn reopen_children(&mut self, run: &Job, since: Stamp) {
        let waits = self.open_waits_of(run.id, None).filter_map(|wait| self.open_wait(wait));
        let children: Vec<Job> = waits.filter_map(|wait| self.job(wait.child_id()?)).collect();

        for child in children {
            let is_of_this_round = child.parent().is_some_and(|parent| parent.round >= run.rerun);
            if is_of_this_round && child.cancel.is_none() && self.reopen_if_one_sided(child.id, since) {
                self.note_for_review(Affected::Job(child.id), |findings| {
                    findings.has_overruled_failure = true;
                    findings.is_open_on_one_side = true;
                });
            }
        }
    }

    fn reopen_wait_for(&mut self, child: &Job) {
        let Some(wait) = child.parent().and_then(|parent| self.job(parent.wait)) else { return };
        if Rank::of(&wait) == Rank::Failed && wait.cancel.is_none() {
            self.reopen_job(wait.id);
            self.note_changed_part(&wait, true);
        }
    }

    /// Makes a step undecided again. Its row stays, because it shows what has run.
    pub(super) fn discard_step(&mut self, id: JobId, rerun: u16) {
        let Some(mut job) = self.take_job(id) else { return };
        if job.rerun != rerun {
            return self.jobs.put_back(job);
        }
        self.unindex(&job);
        self.queues.count_out(&job);

        job.endings.extend(job.ending());
        job.rerun = rerun.saturating_add(1);
        job.body_hash = DISCARDED;
        job.state = JobState::Cancelled;
        job.ended_by = None;
        job.error = Some(self.job_error(ErrorKind::Cancelled, why::earlier_step_changed()));

        end_superseded_attempts(&mut job, self.now(), self.rules_in_force());
        self.enter_state(job, JobState::Cancelled);
    }

    /// Lets the new job of a step take the place of a discarded one, if there is one.
    pub(in crate::ledger) fn replace_discarded(&mut self, job: Job) -> Job {
        let Some(mut old) = self.take_job(job.id) else { return job };
        self.unindex(&old);
        self.queues.count_out(&old);
        self.release_files(&old.spec);
        self.delete_job_checkpoint(old.id);

        old.endings.extend(old.ending());
        let Job { attempts, endings, place, created_at, rerun, .. } = old;
        Job { attempts, endings, place, created_at, rerun: rerun.saturating_add(1), ..job }
    }
}
