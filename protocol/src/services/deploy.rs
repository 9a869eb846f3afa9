//! Deploys: the changes of a [service](crate::services::service) that replace its instances.
//!
//! The row of a service has its last deploys, each with its definition. So a backup or a merge never parts the two, and a
//! rollback needs nothing that retention could have deleted.

use crate::ids::JobId;
use crate::reason::StoredReason;
use crate::services::service::Service;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};

/// One deploy. Of two copies, the one that has come further is the greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Deploy {
    /// Counts the deploys of its service, from 1.
    pub number: u32,
    /// How far it has come.
    pub state: DeployState,
    /// Why it began.
    pub cause: DeployCause,
    /// When it began.
    pub started_at: UnixMs,
    /// The definition that it deploys.
    pub revision: Revision,
}

/// How far a deploy has come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeployState {
    /// Some instances are not replaced or not proven yet.
    Running,
    /// The next deploy began before this one had ended.
    Superseded,
    /// All its instances have stayed healthy.
    Succeeded,
    /// One of its instances has failed.
    Failed(DeployFailure),
}

/// Why a deploy has failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeployFailure {
    /// The error.
    pub error: StoredReason,
    /// The last lines of the instance's output, with its secrets masked.
    pub output: String,
    /// The job of the instance, if it had one.
    pub job: Option<JobId>,
}

/// Why a deploy began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeployCause {
    /// The service had this definition before the cluster kept deploys.
    Existing,
    /// Somebody has created the service.
    Create,
    /// Somebody has changed it.
    Change,
    /// Somebody has restarted it.
    Restart,
    /// Somebody has asked for the definition of the deploy with this number.
    Rollback(u32),
    /// A deploy has failed, so the service goes back to the deploy with this number.
    AutomaticRollback(u32),
}

/// The parts of a service that a rollback restores: all but its alert rule and its project.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Revision {
    /// Its own fields. The version tells which instances belong to it.
    pub service: Service,
    pub(crate) healthy_for_ms: Option<u64>,
    /// The encoded [`JobSpec`](crate::jobs::spec::JobSpec). It is seldom read, and a field can't contain a struct that has fields.
    pub(crate) job: Vec<u8>,
}

/// Returns the deploy to go back to if the newest one fails: the last that has succeeded. If none has, it is the last that
/// was cut short without a failure.
#[must_use]
pub fn last_good(deploys: &[Deploy]) -> Option<&Deploy> {
    let last_in = |state: DeployState| deploys.iter().rfind(|deploy| deploy.state == state);
    last_in(DeployState::Succeeded).or_else(|| last_in(DeployState::Superseded))
}
