//! Decides when the alert of a job that no schedule started is resolved. See [`JobsWithoutSuccess`].

use super::causes::cause_of;
use super::timing::DAY_MS;
use super::work::Target;
use crate::ledger::Ledger;
use relais_protocol::alerts::alert::{AlertEvent, to_text};
use relais_protocol::alerts::alert_jobs::JobsWithoutSuccess;
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::{Reason, why};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

/// If a task is succeeding again with other arguments, its alert closes this long after the last failure. That is long enough for
/// a failure on Friday to be listed on Monday.
const EXPIRY_MS: u64 = 3 * DAY_MS;
/// The input hash of a job whose name or command fully identifies its work.
const ANY_INPUT: u64 = 0;

fn hash_arguments(spec: &JobSpec) -> Option<u64> {
    let mut payload: Value = serde_json::from_str(&spec.payload).ok()?;
    if let Some(fields) = payload.as_object_mut().filter(|fields| fields.contains_key("args")) {
        // Celery's headers differ in every call.
        fields.remove("celery");
    }
    // A task in a chain takes further arguments from its parents.
    let parents: Vec<u128> = spec.options().depends_on.iter().map(|parent| parent.job.0).collect();
    Some(xxh3_64(format!("{payload} {parents:?}").as_bytes()))
}

fn hash_variables_and_files(spec: &JobSpec) -> u64 {
    let payload: Value = serde_json::from_str(&spec.payload).unwrap_or_default();
    let (env, stdin, files) = (&payload["env"], &payload["stdin"], spec.fields.files());
    if env.is_null() && stdin.is_null() && files.is_none() {
        return ANY_INPUT;
    }
    xxh3_64(to_text(&(env, stdin, files)).as_bytes())
}

/// Describes the jobs that an alert gives up on when it expires.
pub(super) fn expiry_note(jobs: &JobsWithoutSuccess) -> Reason {
    let listed = jobs.ids().map(|id| id.to_string()).collect::<Vec<_>>().join(", ");
    if jobs.has_unlisted() {
        why::alert_expired_with_unlisted(Some(listed).filter(|listed| !listed.is_empty()))
    } else {
        why::alert_expired(listed)
    }
}

impl Ledger {
    /// Returns whether the alert for this target lists individual jobs. Debounced jobs replace each other, so they aren't listed.
    pub(super) fn lists_jobs(&self, target: &Target, spec: &JobSpec) -> bool {
        target.work.kind == WorkKind::Job && spec.fields.debounce().is_none() && self.entry_has(Feature::MissingWork)
    }

    /// Returns a hash that is equal for jobs that do the same work, or `None` if no other job can be assumed to do so.
    pub(super) fn input_hash(&self, spec: &JobSpec, id: JobId) -> Option<u64> {
        match spec.kind() {
            // The inputs of an array aren't part of its spec.
            JobKind::External | JobKind::Custom if self.group_with_id(id).is_some() => None,
            JobKind::External | JobKind::Custom => hash_arguments(spec),
            _ if !spec.name.is_empty() => Some(ANY_INPUT),
            // Private values are encrypted, so they can't be compared.
            _ if spec.fields.sealed().is_some() => None,
            _ => Some(hash_variables_and_files(spec)),
        }
    }

    /// Fills the list of an alert that 0.8.0 opened. Such an alert only knows its last job.
    pub(super) fn list_last_job(&self, state: &mut AlertState) {
        if let Some(id) = state.facts.whole.filter(|_| state.jobs.is_empty()) {
            let input = self.job(id).map_or(Some(ANY_INPUT), |job| self.input_hash(&job.spec, id));
            state.jobs.add(id, input.filter(|_| state.alert.event == AlertEvent::Failed));
            state.jobs.mark_reported();
        }
    }

    /// Returns whether an alert may have counted this job before, because it was retried or became late.
    fn was_reported(&self, job: &Job) -> bool {
        job.rerun > 0 || (job.late_at().is_none() && self.late_ms_for(None, &job.spec).is_some())
    }

    /// Handles a success. `job` is `None` for a group.
    pub(super) fn resolve_job(&mut self, success: &Target, spec: &JobSpec, id: JobId, job: Option<&Job>) {
        let Some(mut state) = self.open_alert_of(&success.subject, &success.work) else { return };
        self.list_last_job(&mut state);
        let was_reported = job.is_some_and(|job| self.was_reported(job));
        let has_changed = state.jobs.remove(id, self.input_hash(spec, id), was_reported);

        if state.jobs.is_empty() {
            self.close_alert(state, ClosedBy::Recovery(Some(id)), Reason::default());
        } else if has_changed || state.mended_at.is_none() {
            state.mended_at = Some(state.failed_at.plus(EXPIRY_MS));
            self.store_with_remaining_job(state);
        }
    }

    /// Handles a cancellation or a rejection. Nobody is waiting for such a job any more.
    pub(super) fn drop_late_job(&mut self, target: &Target) {
        let Some(mut state) = self.open_alert_of(&target.subject, &target.work) else { return };
        self.list_last_job(&mut state);
        if !target.facts.whole.is_some_and(|id| state.jobs.remove(id, None, false)) {
            return;
        }

        if !state.jobs.is_empty() {
            self.store_with_remaining_job(state);
        } else if state.alert.event == AlertEvent::Late {
            self.close_alert(state, ClosedBy::Lapse, why::cancelled_or_rejected());
        }
    }

    /// Removes the listed jobs that succeeded on the other side of a split.
    pub(super) fn resolve_merged_jobs(&mut self, mut state: AlertState) {
        let has_succeeded = |id: &JobId| self.state_of_work(*id) == Some(StateName::Succeeded);
        let succeeded: Vec<JobId> = state.jobs.ids().filter(has_succeeded).collect();
        let Some(&last) = succeeded.last() else { return };

        for id in succeeded {
            state.jobs.remove(id, None, false);
        }
        if state.jobs.is_empty() {
            self.close_alert(state, ClosedBy::Recovery(Some(last)), Reason::default());
        } else {
            self.store_with_remaining_job(state);
        }
    }

    /// Stores an alert, and makes sure that its error and its suggested command refer to a job that still needs attention.
    fn store_with_remaining_job(&mut self, mut state: AlertState) {
        let is_current = state.jobs.ids().any(|id| Some(id) == state.facts.whole);
        let newest = state.jobs.ids().next_back();
        if !is_current {
            state.facts.whole = newest;
            match newest.and_then(|id| self.job(id)) {
                Some(job) if job.error.is_some() => {
                    state.facts.node = self.node_name_of(&job);
                    state.alert.cause = cause_of(&job);
                }
                _ if newest.is_some() => state.alert.cause.job = newest,
                _ => state.alert.cause = self.alert_cause(why::earlier_jobs_unresolved()),
            }
        }
        self.store_alert(&state);
    }
}
