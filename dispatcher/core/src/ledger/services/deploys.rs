//! Keeps the history of a service's deploys, decides how each one ends, and rolls back those that fail.
//!
//! ```text
//!   a change ─► running ─┬─► succeeded    all instances are replaced and proven
//!                        ├─► superseded   the next change has come first
//!                        └─► failed ─► a new deploy, of the last good definition
//! ```
//!
//! A rollback restores the version of that definition, too. So the instances that still have it are not touched.

use super::Open;
use super::queue_limits::counted_slots;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::alerts::alert::Cause;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::why;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::schedules::schedule::{ScheduleName, ScheduleRow};
use relais_protocol::services::deploy::{Deploy, DeployCause, DeployFailure, DeployState, Revision, last_good};
use relais_protocol::services::service::{Instance, Service};
use std::collections::BTreeSet;

/// A service keeps so many deploys, and so many bytes of their definitions.
const DEPLOYS_KEPT: usize = 20;
const BYTES_KEPT: usize = 512 << 10;

/// Forgets the oldest deploys, but never the newest two or the last good one.
fn trim(deploys: &mut Vec<Deploy>) {
    let good = last_good(deploys).map(|deploy| deploy.number);
    let bytes = |deploys: &[Deploy]| deploys.iter().map(|deploy| deploy.revision.bytes()).sum::<usize>();

    while deploys.len() > DEPLOYS_KEPT || bytes(deploys) > BYTES_KEPT {
        let older = &deploys[..deploys.len().saturating_sub(2)];
        let Some(oldest) = older.iter().position(|deploy| Some(deploy.number) != good) else { return };
        deploys.remove(oldest);
    }
}

/// Returns a row whose newest deploy has this state.
fn with_state(row: &ScheduleRow, state: DeployState) -> ScheduleRow {
    let mut deploys = row.deploys().to_vec();
    if let Some(newest) = deploys.last_mut() {
        newest.state = state;
    }

    let mut row = row.clone();
    row.fields.set(field::Deploys(deploys));
    row
}

/// Returns the deploy that takes the place of the running one if that fails.
fn fallback(row: &ScheduleRow) -> Option<&Deploy> {
    let running = row.running_deploy()?;
    if matches!(running.cause, DeployCause::AutomaticRollback(_)) || is_planted("failed-deploy-stays") {
        return None;
    }
    last_good(row.deploys()).filter(|good| good.revision.service.version != running.revision.service.version)
}

impl Ledger {
    /// Adds the definition of a row that is about to be stored to its history. A new version begins a deploy.
    pub(in crate::ledger) fn record_definition(&self, row: &mut ScheduleRow, cause: DeployCause) {
        if !self.entry_has(Feature::Deploys) {
            return;
        }
        let Some(revision) = Revision::of(&row.schedule) else { return };

        let mut deploys = row.deploys().to_vec();
        if deploys.is_empty() {
            deploys.extend(self.existing_deploy(row.schedule.name.as_str()));
        }

        let number = deploys.last().map_or(1, |newest| newest.number + 1);
        match deploys.last_mut() {
            Some(newest) if newest.revision.service.version == revision.service.version => newest.revision = revision,
            newest => {
                if let Some(running) = newest.filter(|newest| newest.state == DeployState::Running) {
                    running.state = DeployState::Superseded;
                }
                deploys.push(Deploy { number, state: DeployState::Running, cause, started_at: self.now(), revision });
            }
        }

        trim(&mut deploys);
        row.fields.set(field::Deploys(deploys));
    }

    /// Describes the definition of a service that 0.6.0 has stored, so that its first change can be rolled back.
    fn existing_deploy(&self, name: &str) -> Option<Deploy> {
        let (row, _) = self.service(name)?;
        let works = self.is_rolled_out(name, &self.wanted_instances(name));
        Some(Deploy {
            number: 1,
            state: if works { DeployState::Succeeded } else { DeployState::Running },
            cause: DeployCause::Existing,
            started_at: row.fields.set_at().copied().unwrap_or(row.created_at),
            revision: Revision::of(&row.schedule)?,
        })
    }

    /// Gives a service a new version, although nothing in it has changed.
    pub(in crate::ledger) fn restart_service(&mut self, name: &ScheduleName) -> Outcome {
        let Some((row, service)) = self.service(name.as_str()) else {
            return Outcome::Refused(Refusal::NoSuchSchedule);
        };

        let mut row = row.clone();
        row.schedule.make_service(Service { version: self.stamp(), ..service.clone() });
        self.record_definition(&mut row, DeployCause::Restart);
        self.redefine_schedule(row);
        Outcome::Done
    }

    pub(in crate::ledger) fn roll_back_service(&mut self, name: &ScheduleName, number: u32) -> Outcome {
        let rolled_back = self.service(name.as_str()).and_then(|(row, _)| {
            let target = row.deploys().iter().find(|deploy| deploy.number == number)?;
            self.rolled_back(row, target, DeployCause::Rollback(number))
        });
        let Some(row) = rolled_back else { return Outcome::Refused(Refusal::NoSuchSchedule) };

        self.redefine_schedule(row);
        Outcome::Done
    }

    fn rolled_back(&self, row: &ScheduleRow, target: &Deploy, cause: DeployCause) -> Option<ScheduleRow> {
        // The service that it ran with may be gone, or may follow this one now. Then no instance would ever start.
        let can_lead = |name: &str| self.service(name).is_some_and(|(_, leader)| leader.with.is_none());
        let mut revision = target.revision.clone();
        revision.service.with.take_if(|leader| !can_lead(leader));

        let mut row = ScheduleRow { schedule: revision.restored_in(&row.schedule)?, ..row.clone() };
        self.record_definition(&mut row, cause);
        Some(row)
    }

    /// Returns the row of an instance's service, if the instance belongs to a deploy that has not ended.
    pub(super) fn deploying(&self, instance: &Instance) -> Option<&ScheduleRow> {
        let (row, service) = self.service(&instance.service)?;
        (row.running_deploy().is_some() && instance.of.version == service.version).then_some(row)
    }

    /// Returns whether the failure of an instance ends its deploy. With nothing to go back to, it gets a second try.
    pub(super) fn fails_its_deploy(&self, instance: &Instance) -> bool {
        self.deploying(instance).is_some_and(|row| fallback(row).is_some() || instance.past.failures > 0)
    }

    /// Returns whether a deploy would wait for ever for this late job. One that is starting has time limits of its own.
    pub(in crate::ledger) fn is_deploy_stuck_at(&self, job: &Job) -> bool {
        let Some(instance) = job.role().instance() else { return false };
        let Some(row) = self.deploying(instance) else { return false };

        let has_lost_its_place = job.state == JobState::Queued && instance.past.node.is_some();
        let finds_no_node = has_lost_its_place && fallback(row).is_some() && !self.settings().paused;
        let is_flapping = job.healthy_at().is_some() && job.cancel.is_none();
        finds_no_node || is_flapping
    }

    /// Fails a deploy that no node could run, before it has stopped a healthy instance.
    pub(super) fn check_that_deploy_fits(&mut self, name: &str) {
        let Some((row, service)) = self.service(name).filter(|(row, _)| fallback(row).is_some()) else { return };
        let is_at_risk = |open: &Open| open.is_healthy && open.instance.of.version != service.version;
        if !self.services.of(name).any(is_at_risk) {
            return;
        }

        let requires = self.needs_of(&row.schedule.job).into_owned();
        let limit = self.service_slots(&row.schedule.job.queue);
        let reason = if limit.is_some_and(|limit| counted_slots(&requires) > limit) {
            why::instance_too_large()
        } else if self.nodes().any(|node| self.suits(node, &requires)) {
            return;
        } else {
            self.why_no_node_fits(&requires).unwrap_or_else(why::no_node_matches)
        };
        self.fail_deploy(name, self.alert_cause(reason));
    }

    /// Ends the running deploy, begins its rollback, and tells of both.
    pub(in crate::ledger) fn fail_deploy(&mut self, name: &str, cause: Cause) {
        let Some((row, _)) = self.service(name) else { return };
        let Some(number) = row.running_deploy().map(|deploy| deploy.number) else { return };

        let failure = DeployFailure { error: cause.text.clone(), output: cause.output.clone(), job: cause.job };
        let mut changed = with_state(row, DeployState::Failed(failure));

        if let Some(good) = fallback(row)
            && let Some(rolled_back) = self.rolled_back(&changed, good, DeployCause::AutomaticRollback(good.number))
        {
            changed = rolled_back;
            let text = self.stored_reason(why::deploy_failed(number, &cause.text, good.number));
            self.alert_on_rollback(name, Cause { text, ..cause });
        } else {
            let text = self.stored_reason(why::deploy_failed(number, &cause.text, None::<u32>));
            self.alert_on_failed_service(name, Cause { text, ..cause });
        }
        self.update_schedule(changed);
        self.services.due.insert(name.to_owned());
    }

    /// Notes the success of the newest deploy. One that has failed without a rollback can still come to work.
    pub(super) fn finish_deploy(&mut self, name: &str, wanted: &BTreeSet<u32>) {
        let Some((row, _)) = self.service(name) else { return };
        let is_open = row.deploys().last().is_some_and(|newest| newest.state != DeployState::Succeeded);

        // An update must end even on a cluster that is too small, or a crash weeks later would roll it back.
        let is_first = row.deploys().len() == 1;
        let is_incomplete = is_first && self.services.of(name).any(|open| !open.is_proven);

        if is_open && !is_incomplete && self.is_rolled_out(name, wanted) {
            let is_rollback =
                row.deploys().last().is_some_and(|newest| matches!(newest.cause, DeployCause::AutomaticRollback(_)));
            self.update_schedule(with_state(row, DeployState::Succeeded));
            if !is_rollback {
                self.alert_on_deploy(name);
            }
        }
    }

    /// Returns whether all instances for which the cluster has room are proven with the current version.
    fn is_rolled_out(&self, name: &str, wanted: &BTreeSet<u32>) -> bool {
        let Some((_, service)) = self.service(name) else { return false };
        let is_done = |open: &Open| open.is_proven && !open.is_stopping && open.instance.of.version == service.version;

        self.has_job_for_each(name, wanted)
            && self.services.of(name).any(is_done)
            && self.services.of(name).all(|open| is_done(open) || self.never_had_room(open))
    }

    /// Returns whether a healthy instance of an earlier version must stay for now, so that only one is missing at a time.
    pub(super) fn waits_for_deploy(&self, open: &Open, service: &Service, wanted: &BTreeSet<u32>) -> bool {
        let goes_first = |other: &Open| {
            if other.is_stopping {
                true
            } else if other.instance.of.version == service.version {
                !other.is_proven && !self.never_had_room(other)
            } else {
                // Of the old instances, the service loses least with the weakest.
                (other.is_healthy, other.is_proven) < (open.is_healthy, open.is_proven)
            }
        };

        let name = &open.instance.service;
        open.is_healthy && (!self.has_job_for_each(name, wanted) || self.services.of(name).any(goes_first))
    }

    /// An instance has no job between a cancel and the next review.
    fn has_job_for_each(&self, name: &str, wanted: &BTreeSet<u32>) -> bool {
        wanted.is_subset(&self.services.of(name).map(|open| open.instance.number).collect())
    }

    /// Returns whether an instance is one too many for the cluster, like the third with a port on two nodes.
    fn never_had_room(&self, open: &Open) -> bool {
        open.is_queued && open.last_node().is_none() && self.node_for(open).is_none()
    }
}
