//! Prepares to run the processes of jobs.

use crate::run::StartFailed;
use relais_host::config::StartConfig;
use relais_worker::control_groups::ControlGroups;
use relais_worker::executor::JobUsers;
use relais_worker::spawner::Spawner;

/// A witness runs no jobs, so it has neither control groups nor a spawner.
pub(super) struct Processes {
    pub(super) users: JobUsers,
    pub(super) groups: Option<ControlGroups>,
    pub(super) spawner: Option<Spawner>,
}

pub(super) fn prepare(config: &StartConfig) -> Result<Processes, StartFailed> {
    let users =
        JobUsers::only(config.job_users.clone()).map_err(|error| StartFailed(format!("--job-users: {error}")))?;
    if config.witness {
        return Ok(Processes { users, groups: None, spawner: None });
    }
    // This moves the node into its own control group, which the spawner must inherit.
    let groups = control_groups(config.job_processes);
    Ok(Processes { users, groups, spawner: Some(spawner()?) })
}

/// Returns the control groups that limit what jobs use. Says once if there are none.
fn control_groups(job_processes: Option<u32>) -> Option<ControlGroups> {
    match ControlGroups::open() {
        Ok(groups) => Some(match job_processes {
            Some(most) => groups.with_processes(most),
            None => groups,
        }),
        Err(reason) => {
            tracing::info!(
                reason,
                "jobs can use more memory and cores than they reserve; to enforce limits, run this node as a systemd \
                 service with `Delegate=yes`"
            );
            None
        }
    }
}

fn spawner() -> Result<Spawner, StartFailed> {
    let program =
        std::env::current_exe().map_err(|e| StartFailed(format!("cannot find the path of this program: {e}")))?;
    Spawner::start(program, vec!["__spawner".to_owned()])
        .map_err(|e| StartFailed(format!("cannot start the job spawner process: {e}")))
}
