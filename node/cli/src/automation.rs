//! The commands for schedules, services and workflows, and for the projects that define them.

mod last_deploy;
pub(crate) mod project;
pub(crate) mod schedules;
pub(crate) mod services;
pub(crate) mod workflows;
