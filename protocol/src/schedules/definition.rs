//! What a stored schedule defines. Workflows and services are stored as schedules, and optional fields tell them apart.
//!
//! Only this module reads and writes those fields. Other code matches on the [`Definition`].

use crate::fields::field;
use crate::schedules::schedule::{DefinitionKind, Schedule};
use crate::services::service::Service;
use crate::workflows::step::Version;
use crate::workflows::watch::Watch;

/// A schedule, a workflow or a service, with the data that only this kind has.
#[derive(Clone, Copy, Debug)]
pub enum Definition<'a> {
    /// Submits its job at its times.
    Schedule,
    /// Starts runs.
    Workflow {
        /// Its current version.
        version: &'a Version,
        /// The folder whose files start runs.
        watch: Option<&'a Watch>,
    },
    /// Keeps instances of its job running.
    Service(&'a Service),
}

impl<'a> Definition<'a> {
    /// Returns the version of a workflow.
    #[must_use]
    pub fn version(self) -> Option<&'a Version> {
        if let Self::Workflow { version, .. } = self { Some(version) } else { None }
    }

    /// Returns the folder that a workflow watches.
    #[must_use]
    pub fn watch(self) -> Option<&'a Watch> {
        if let Self::Workflow { watch, .. } = self { watch } else { None }
    }

    /// Returns the data of a service.
    #[must_use]
    pub fn service(self) -> Option<&'a Service> {
        if let Self::Service(service) = self { Some(service) } else { None }
    }

    /// Returns whether times and triggers start runs of it.
    #[must_use]
    pub fn has_runs(self) -> bool {
        match self {
            Self::Schedule | Self::Workflow { .. } => true,
            Self::Service(_) => false,
        }
    }
}

impl Schedule {
    /// Returns whether all fields that decide the scheduled times are equal.
    #[must_use]
    pub fn has_same_times(&self, other: &Self) -> bool {
        self.cron == other.cron
            && self.time_zone == other.time_zone
            && self.fields.every() == other.fields.every()
            && self.fields.skip_dates() == other.fields.skip_dates()
            && self.fields.move_skipped() == other.fields.move_skipped()
    }

    /// Returns what it defines.
    #[must_use]
    pub fn definition(&self) -> Definition<'_> {
        if let Some(run) = self.job.role().workflow_run() {
            let watch = self.fields.hidden::<field::Watch>().map(Box::as_ref);
            return Definition::Workflow { version: run.version, watch };
        }
        match self.fields.hidden::<field::Service>() {
            Some(service) => Definition::Service(service),
            None => Definition::Schedule,
        }
    }

    /// Returns what it defines, without the data.
    #[must_use]
    pub fn kind(&self) -> DefinitionKind {
        match self.definition() {
            Definition::Schedule => DefinitionKind::Schedule,
            Definition::Workflow { .. } => DefinitionKind::Workflow,
            Definition::Service(_) => DefinitionKind::Service,
        }
    }

    /// Makes it this service.
    pub fn make_service(&mut self, service: Service) {
        self.fields.set_hidden(field::Service(Box::new(service)));
    }

    /// Lets a workflow watch a folder.
    pub fn set_watch(&mut self, watch: Watch) {
        self.fields.set_hidden(field::Watch(Box::new(watch)));
    }
}
