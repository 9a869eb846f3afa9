//! Turns the definition of a service into the [`Revision`] of a deploy and back, and reads the deploys of its row.

use crate::codec;
use crate::fields::field;
use crate::jobs::spec::JobSpec;
use crate::schedules::schedule::{Schedule, ScheduleRow};
use crate::services::deploy::{Deploy, DeployState, Revision};

impl Revision {
    /// Returns the revision of a schedule that is a service.
    #[must_use]
    pub fn of(schedule: &Schedule) -> Option<Self> {
        Some(Self {
            service: schedule.definition().service()?.clone(),
            healthy_for_ms: schedule.fields.healthy_for().copied(),
            job: codec::encode(codec::FORMAT, &schedule.job),
        })
    }

    /// Returns the job of its instances.
    #[must_use]
    pub fn job(&self) -> Option<JobSpec> {
        codec::decode(codec::FORMAT, &self.job, self.job.len()).ok()
    }

    /// Returns about how many bytes it takes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.job.len()
    }

    /// Returns `current` as it would be after a rollback to this revision.
    #[must_use]
    pub fn restored_in(&self, current: &Schedule) -> Option<Schedule> {
        let mut schedule = Schedule { job: self.job()?, ..current.clone() };
        schedule.make_service(self.service.clone());
        schedule.fields.remove::<field::HealthyFor>();
        schedule.fields.extend(self.healthy_for_ms.map(field::HealthyFor));
        Some(schedule)
    }

    /// Returns whether the instances of the two would be alike, as before and after a restart.
    #[must_use]
    pub fn runs_the_same_as(&self, other: &Self) -> bool {
        self.job == other.job && self.service.port == other.service.port && self.service.health == other.service.health
    }
}

impl ScheduleRow {
    /// Returns the last deploys of a service, oldest first. The newest has the current definition.
    #[must_use]
    pub fn deploys(&self) -> &[Deploy] {
        self.fields.deploys().map_or(&[], Vec::as_slice)
    }

    /// Returns the deploy that has not ended.
    #[must_use]
    pub fn running_deploy(&self) -> Option<&Deploy> {
        self.deploys().last().filter(|deploy| deploy.state == DeployState::Running)
    }

    /// Returns the jobs whose files must stay while this row does: its own, and those of its deploys.
    #[must_use]
    pub fn jobs_with_files(&self) -> Vec<JobSpec> {
        let own = Some(&self.schedule.job).filter(|job| job.needs_files()).cloned();
        let of_deploys = self.deploys().iter().filter_map(|deploy| deploy.revision.job());
        own.into_iter().chain(of_deploys.filter(JobSpec::needs_files)).collect()
    }
}
