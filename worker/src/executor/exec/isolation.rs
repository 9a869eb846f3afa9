//! Checks whether a node is isolated: a process of each user of jobs, started like a job, must have no access to its data.

use super::users::{JobUsers, UserError};
use crate::spawner::{ProcessSpec, RunAs, Spawner};
use nix::unistd::{Gid, Group, getgrouplist};
use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::CString;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

/// Their members can usually become root. Those of `relais` read the settings of the package, which can have a join token.
const POWERFUL_GROUPS: [&str; 8] = ["root", "sudo", "wheel", "docker", "lxd", "disk", "shadow", "relais"];
const PROBE_LIMIT: Duration = Duration::from_secs(60);

/// Its arguments are the data directory, and then the paths that the user must not be able to replace.
const PROBE: &str = r#"
if [ -r "$1" ] || [ -x "$1" ]; then exit 10; fi
for path; do
    if [ -O "$path" ] || { [ -w "$path" ] && [ ! -k "$path" ]; }; then exit 11; fi
done"#;
const CAN_READ: i32 = 10;
const CAN_REPLACE: i32 = 11;

/// Why a node is not isolated.
#[derive(Debug, thiserror::Error)]
pub enum NotIsolated {
    /// Jobs can have the rights of the node.
    #[error(
        "jobs can run as the same user as the node; run the node as root, and list only non-root users in `job_users`"
    )]
    NodeUser,
    /// Two names stand for one user.
    #[error("`{0}` and `{1}` have the same user id; remove one of them from `job_users`")]
    SameUser(String, String),
    /// This user is in this powerful group.
    #[error("user `{0}` is in the group `{1}`; remove the user from that group, or from `job_users`")]
    PowerfulGroup(String, String),
    /// This user can enter the data directory.
    #[error("user `{0}` has access to the data directory; make root the directory's owner and set its mode to 700")]
    CanRead(String),
    /// This user could put other files in the place of the node's.
    #[error(
        "user `{0}` can modify the relais executable, one of its parent directories, or a parent of the data \
         directory; make these paths writable only by root"
    )]
    CanReplace(String),
    /// The check for this user has failed in this way.
    #[error("the check could not run as user `{0}`: {1}; it requires /bin/sh")]
    Unchecked(String, String),
    /// Jobs can't run as one of the users.
    #[error(transparent)]
    User(#[from] UserError),
}

/// Checks that no user of jobs can read or replace the node's data.
///
/// # Errors
/// The first reason why that is not certain.
pub async fn check_isolation(users: &JobUsers, spawner: &Spawner, data_dir: &Path) -> Result<(), NotIsolated> {
    let mut names_by_id = BTreeMap::new();
    for name in users.listed() {
        let user = users.of_job(Some(name))?.ok_or(NotIsolated::NodeUser)?.run_as;
        if let Some(other) = names_by_id.insert(user.uid, name)
            && other != name
        {
            return Err(NotIsolated::SameUser(other.to_owned(), name.to_owned()));
        }

        let unchecked =
            |error: Box<dyn Error + Send + Sync>| NotIsolated::Unchecked(name.to_owned(), error.to_string());
        if let Some(group) = powerful_group(&user).map_err(unchecked)? {
            return Err(NotIsolated::PowerfulGroup(name.to_owned(), group));
        }
        match probe(user, spawner, data_dir).await.map_err(unchecked)? {
            Some(0) => {}
            Some(CAN_READ) => return Err(NotIsolated::CanRead(name.to_owned())),
            Some(CAN_REPLACE) => return Err(NotIsolated::CanReplace(name.to_owned())),
            _ => return Err(unchecked("it exited without a result".into())),
        }
    }

    if names_by_id.is_empty() { Err(NotIsolated::NodeUser) } else { Ok(()) }
}

fn powerful_group(user: &RunAs) -> Result<Option<String>, Box<dyn Error + Send + Sync>> {
    for id in getgrouplist(&CString::new(user.name.as_str())?, Gid::from_raw(user.gid))? {
        if let Some(group) = Group::from_gid(id)?
            && POWERFUL_GROUPS.contains(&group.name.as_str())
        {
            return Ok(Some(group.name));
        }
    }
    Ok(None)
}

/// Returns the exit code of [`PROBE`]. The kernel decides, so access lists and groups count, too.
async fn probe(user: RunAs, spawner: &Spawner, data_dir: &Path) -> Result<Option<i32>, Box<dyn Error + Send + Sync>> {
    let mut argv = Vec::from(["sh", "-c", PROBE, "sh"].map(str::to_owned));
    for path in [data_dir.canonicalize()?, std::path::absolute(data_dir)?, std::env::current_exe()?] {
        for part in path.ancestors() {
            argv.push(part.to_str().ok_or("a path is not UTF-8")?.to_owned());
        }
    }

    let nowhere = || File::options().write(true).open("/dev/null");
    let mut process = spawner.run(ProcessSpec {
        program: "/bin/sh".into(),
        argv,
        env: Vec::new(),
        cwd: "/".into(),
        stdin: None,
        stdout: nowhere()?.into(),
        stderr: nowhere()?.into(),
        lease: None,
        group: None,
        user: Some(user),
        umask: None,
        clean_up: None,
    });
    Ok(tokio::time::timeout(PROBE_LIMIT, process.exit()).await??.code)
}
