//! Prepares an attempt of an `exec` job: finds the program, creates files and pipes, and explains what is missing.

use super::super::origin::{GPU_ORDER, VISIBLE_GPUS, field_vars, is_trace_var, unit_and_instance_vars};
use super::super::{Task, TaskInput};
use super::container::{Container, MountError, ReportFile};
use super::files::{AttemptFiles, MEMORY_FOLDER, SpareFolders};
use super::program::{ProgramError, find_program};
use super::users::{JobUser, JobUsers, UserError};
use crate::control_groups::GroupSpec;
use crate::lease::AttemptLease;
use crate::spawner::{KEEP_VARIABLE, ProcessSpec};
use nix::unistd::{AccessFlags, User, geteuid};
use relais_formats::{Background, ExecPayload, string_bytes_max};
use relais_protocol::queues::confinement::UserRule;
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The search path for programs if the node itself has no PATH.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The reasons why an attempt can't be started on this node.
#[derive(Debug, thiserror::Error)]
pub(super) enum PrepareError {
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(
        "the variable {name} would be {bytes} bytes, but Linux on node `{node}` allows only {} per variable; pass the \
         data in a file",
        string_bytes_max()
    )]
    VariableTooLong { name: String, bytes: usize, node: String },
    #[error(
        "working directory `{cwd}` does not exist on node `{node}`; create it there, or omit `cwd` to use a private directory"
    )]
    FolderNotFound { cwd: String, node: String },
    #[error(
        "working directory `{cwd}` on node `{node}` is not a directory; correct `cwd`, or omit it to use a private directory"
    )]
    NotAFolder { cwd: String, node: String },
    #[error(
        "the user account that runs node `{node}` can't access the working directory `{cwd}`; change its permissions, \
         or omit `cwd`"
    )]
    NoAccess { cwd: String, node: String },
    #[error("node `{node}`: {source}")]
    Mount { node: String, source: MountError },
    #[error("node `{node}`: {source}")]
    User { node: String, source: UserError },
    #[error("node `{node}` can't create files for the job in {}: {source}; check the directory's permissions and the \
        free disk space", work.display())]
    CreateFiles { work: PathBuf, node: String, source: io::Error },
    #[error("node `{node}` can't open pipes for the job: {source}; raise its limit on open files (`ulimit -n`)")]
    CreatePipes { node: String, source: io::Error },
}

impl PrepareError {
    /// Returns whether the cause is a missing resource of the node. Then another node may be able to run the job.
    pub(super) fn is_node_fault(&self) -> bool {
        matches!(self, Self::CreateFiles { .. } | Self::CreatePipes { .. })
    }
}

/// Returns whether a program could not be started because the node lacks a resource.
pub(super) fn is_resource_shortage(errno: i32) -> bool {
    use nix::errno::Errno;
    let lacks = [Errno::EAGAIN, Errno::ENOMEM, Errno::EMFILE, Errno::ENFILE, Errno::ENOSPC, Errno::EDQUOT, Errno::EIO];
    lacks.contains(&Errno::from_raw(errno))
}

/// The part of the node's own environment that jobs get.
#[derive(Clone)]
pub(super) struct NodeEnv {
    env_vars: Vec<(String, String)>,
}

impl NodeEnv {
    /// Copies PATH, HOME, LANG and TZ from this process, if they are set. PATH has a default. USER and LOGNAME have the
    /// user of this process, and RELAIS_ADDR the `address` of the node.
    pub(super) fn of_this_process(address: Option<SocketAddr>) -> Self {
        let set = |key: &str| std::env::var(key).ok().filter(|value| !value.is_empty());
        let path = set("PATH").unwrap_or_else(|| DEFAULT_PATH.to_owned());
        let mut env_vars = vec![("PATH".to_owned(), path)];
        env_vars
            .extend(["HOME", "LANG", "TZ", GPU_ORDER].iter().filter_map(|key| Some(((*key).to_owned(), set(key)?))));
        // An empty value hides all GPUs.
        env_vars.extend(std::env::var(VISIBLE_GPUS).ok().map(|gpus| (VISIBLE_GPUS.to_owned(), gpus)));
        // A container can run with a number that has no name.
        let user = User::from_uid(geteuid()).ok().flatten().map(|user| user.name).or_else(|| set("USER"));
        env_vars.extend(user.iter().flat_map(|user| ["USER", "LOGNAME"].map(|key| (key.to_owned(), user.clone()))));
        env_vars.extend(address.map(|address| ("RELAIS_ADDR".to_owned(), address.to_string())));
        Self { env_vars }
    }

    /// Hides all GPUs from the jobs that have not asked for one.
    pub(super) fn hide_gpus(&mut self) {
        self.env_vars.push((VISIBLE_GPUS.to_owned(), String::new()));
        // As `nvidia-smi` numbers them. By default, CUDA puts the fastest first.
        self.env_vars.push((GPU_ORDER.to_owned(), "PCI_BUS_ID".to_owned()));
    }
}

/// The properties of an attempt that its process needs.
pub(super) struct AttemptContext {
    name: String,
    node: String,
    work: PathBuf,
    lease: Option<AttemptLease>,
    own_env: Vec<(String, String)>,
    users: Arc<JobUsers>,
    /// The user that the job names.
    user: Option<String>,
    /// The users that its queue allows.
    user_rule: Option<UserRule>,
    image: Option<String>,
    input: TaskInput,
    spare: Option<Arc<SpareFolders>>,
}

impl AttemptContext {
    pub(super) fn of(
        task: &Task,
        users: &Arc<JobUsers>,
        payload: &ExecPayload,
        spare: Option<Arc<SpareFolders>>,
    ) -> Self {
        let mut own_env = task.extra_env.clone();
        own_env.extend(field_vars(&task.fields).chain(unit_and_instance_vars(&task.fields)));
        own_env.extend([
            ("RELAIS_JOB_ID".to_owned(), task.job.to_string()),
            ("RELAIS_ATTEMPT".to_owned(), task.attempt.to_string()),
            ("RELAIS_FENCE".to_owned(), task.fence.to_string()),
            ("RELAIS_NODE".to_owned(), task.node_name.clone()),
        ]);
        Self {
            name: format!("{}-{}", task.job, task.fence),
            node: task.node_name.clone(),
            // The process runs in another folder, so these paths must be absolute.
            work: std::path::absolute(&task.work_dir).unwrap_or_else(|_| task.work_dir.clone()),
            lease: task.lease,
            own_env,
            users: Arc::clone(users),
            user: payload.user.clone(),
            user_rule: task.fields.confinement().map(|confinement| confinement.users.clone()),
            image: payload.image.clone(),
            input: task.input.clone(),
            spare,
        }
    }

    /// Returns the name of the attempt. It is unique.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Names what [`AttemptContext::make_files`] looks up.
    pub(super) fn user_subject(&self) -> String {
        format!("{:?} {:?}", self.user, self.user_rule)
    }

    /// Names what [`prepare`] looks up. If that hangs for one attempt, it hangs for all with the same subject.
    pub(super) fn subject(&self, payload: &ExecPayload) -> String {
        let program = payload.command.first();
        let path = payload.env.iter().find(|(name, _)| name == "PATH");
        format!("{} {program:?} {path:?} {:?} {:?}", self.user_subject(), payload.cwd, payload.container.mounts)
    }

    /// Creates the files of the attempt, with a private folder if `private` is set. This call blocks.
    pub(super) fn make_files(&self, private: bool) -> Result<AttemptFiles, PrepareError> {
        let user = match &self.user_rule {
            Some(rule) => self.users.of_confined_job(self.user.as_deref(), rule),
            None => self.users.of_job(self.user.as_deref()),
        };
        let user = user.map_err(|source| PrepareError::User { node: self.node.clone(), source })?;
        let made = match user.or_else(|| self.image.as_ref().map(|_| JobUser::of_node())) {
            None => AttemptFiles::make(&self.work, &self.name, private, self.spare.as_deref()),
            Some(user) => AttemptFiles::make_outside(&self.work, &self.name, private, user),
        };
        made.map_err(|source| self.no_files(source))
    }

    /// Writes the files with the checkpoint and with secrets.
    fn write_input(&self, files: &mut AttemptFiles, env: &mut [(String, String)]) -> Result<(), PrepareError> {
        if let Some(text) = &self.input.checkpoint {
            files.write_checkpoint(text).map_err(|source| self.no_files(source))?;
        }
        if self.input.file_variables.is_empty() {
            return Ok(());
        }
        let values =
            env.iter_mut().filter(|(name, _)| self.input.file_variables.contains(name)).map(|(_, value)| value);
        let failed = |source| PrepareError::CreateFiles { work: MEMORY_FOLDER.into(), node: self.node.clone(), source };
        files.write_secrets(&self.work, &self.name, values.collect()).map_err(failed)
    }

    /// Puts the process into its container.
    fn contain(
        &self,
        container: &Container,
        start: &mut ProcessSpec,
        files: &mut AttemptFiles,
    ) -> Result<ReportFile, PrepareError> {
        let mounts =
            container.mounts(start).map_err(|source| PrepareError::Mount { node: self.node.clone(), source })?;
        container.wrap(start, mounts, files, &self.work).map_err(|source| self.no_files(source))
    }

    fn no_files(&self, source: io::Error) -> PrepareError {
        PrepareError::CreateFiles { work: self.work.clone(), node: self.node.clone(), source }
    }
}

/// A process that is ready to be started.
pub(super) struct PreparedProcess {
    pub(super) start: ProcessSpec,
    /// The read ends of the pipes.
    pub(super) stdout: OwnedFd,
    pub(super) stderr: OwnedFd,
    pub(super) files: AttemptFiles,
    /// Set if it runs in a container.
    pub(super) report: Option<ReportFile>,
}

/// Finds the working folder and the program, and creates files and pipes. `placed` is the private folder if it exists
/// already, with the files of the job. This call blocks.
///
/// # Errors
/// Says what is missing, on which node, and what to do.
pub(super) fn prepare(
    mut payload: ExecPayload,
    node_env: &NodeEnv,
    context: &AttemptContext,
    placed: Option<AttemptFiles>,
    group: Option<GroupSpec>,
    container: Option<Container>,
) -> Result<PreparedProcess, PrepareError> {
    if let Some(cwd) = payload.cwd.as_ref().filter(|_| payload.image.is_none()) {
        check_folder(cwd, &context.node)?;
    }
    let mut files = placed.map_or_else(|| context.make_files(payload.cwd.is_none()), Ok)?;
    let started =
        context.write_input(&mut files, &mut payload.env).and_then(|()| open(payload, node_env, context, &files));
    let started = started.and_then(|(mut start, stdout, stderr)| {
        start.group = group;
        let report = container.map(|container| context.contain(&container, &mut start, &mut files)).transpose()?;
        Ok((start, stdout, stderr, report))
    });
    match started {
        Ok((start, stdout, stderr, report)) => Ok(PreparedProcess { start, stdout, stderr, files, report }),
        Err(error) => {
            files.discard();
            Err(error)
        }
    }
}

fn open(
    payload: ExecPayload,
    node_env: &NodeEnv,
    context: &AttemptContext,
    files: &AttemptFiles,
) -> Result<(ProcessSpec, OwnedFd, OwnedFd), PrepareError> {
    let cwd = match (&payload.cwd, &files.folder) {
        (Some(cwd), _) => PathBuf::from(cwd),
        (None, Some(folder)) => folder.clone(),
        (None, None) => context.work.clone(),
    };
    let mut env = environment(payload.env, node_env, context, files);
    let is_too_long = |(name, value): &&(String, String)| name.len() + 1 + value.len() > string_bytes_max();
    if let Some((name, value)) = env.iter().find(is_too_long) {
        let (name, bytes) = (name.clone(), name.len() + 1 + value.len());
        return Err(PrepareError::VariableTooLong { name, bytes, node: context.node.clone() });
    }
    if payload.background == Background::Keep {
        env.push((KEEP_VARIABLE.0.to_owned(), KEEP_VARIABLE.1.to_owned()));
    }
    let path = env.iter().find(|(key, _)| key == "PATH").map_or("", |(_, value)| value);
    let name = payload.command.first().map_or("", String::as_str);
    let program = if payload.image.is_some() { name.into() } else { find_program(name, path, &cwd, &context.node)? };
    let pipes = |source| PrepareError::CreatePipes { node: context.node.clone(), source };
    let (stdout, stdout_end) = io::pipe().map_err(pipes)?;
    let (stderr, stderr_end) = io::pipe().map_err(pipes)?;
    let stdin = payload.stdin.map(|text| stdin_file(text.as_bytes())).transpose().map_err(pipes)?;
    let user = files.user().map(|user| user.run_as.clone());
    if let Some(user) = &user {
        files.give_to_user().map_err(|source| context.no_files(source))?;
        // So that the command can open /dev/stdout and /dev/stderr.
        for pipe in [&stdout, &stderr] {
            std::os::unix::fs::fchown(pipe, Some(user.uid), Some(user.gid)).map_err(pipes)?;
        }
    }
    let start = ProcessSpec {
        program,
        argv: payload.command,
        env,
        cwd,
        stdin,
        stdout: stdout_end.into(),
        stderr: stderr_end.into(),
        lease: context.lease,
        group: None,
        user,
        umask: payload.umask,
        clean_up: None,
    };
    Ok((start, stdout.into(), stderr.into()))
}

/// Returns the environment of the process. Variables of the job override those of the node, and Relais' own variables
/// override both. Exception: a trace context that the job sets itself is kept.
fn environment(
    named: Vec<(String, String)>,
    node_env: &NodeEnv,
    context: &AttemptContext,
    files: &AttemptFiles,
) -> Vec<(String, String)> {
    let file = |key: &str, path: &Path| (key.to_owned(), path.to_string_lossy().into_owned());
    let has_trace = named.iter().any(|(key, _)| is_trace_var(key));
    let own = context.own_env.iter().filter(|(key, _)| !(has_trace && is_trace_var(key)));
    // An image has its own PATH, HOME and so on.
    let is_passed = |(key, _): &(String, String)| {
        context.image.is_none() || ["RELAIS_ADDR", VISIBLE_GPUS, GPU_ORDER].contains(&key.as_str())
    };
    let of_node = node_env.env_vars.iter().cloned().chain(files.user().into_iter().flat_map(user_variables));
    // Python holds back its output to a pipe, and loses that when it is killed.
    let defaults = [("PYTHONUNBUFFERED".to_owned(), "1".to_owned())];
    let all = of_node.filter(is_passed).chain(defaults).chain(named).chain(own.cloned()).chain([
        file("RELAIS_PROGRESS_FILE", &files.progress),
        file("RELAIS_RESULT_FILE", &files.result),
        file("RELAIS_CHECKPOINT_FILE", &files.checkpoint),
    ]);
    let by_key: std::collections::BTreeMap<String, String> = all.collect();
    by_key.into_iter().collect()
}

/// Returns the variables that a login of the user would set.
fn user_variables(user: &JobUser) -> [(String, String); 3] {
    let name = &user.run_as.name;
    [("HOME", &user.home), ("USER", name), ("LOGNAME", name)].map(|(key, value)| (key.to_owned(), value.clone()))
}

fn check_folder(cwd: &str, node: &str) -> Result<(), PrepareError> {
    let (cwd, node) = (cwd.to_owned(), node.to_owned());
    match std::fs::metadata(&cwd) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(PrepareError::NoAccess { cwd, node }),
        Err(_) => Err(PrepareError::FolderNotFound { cwd, node }),
        Ok(metadata) if !metadata.is_dir() => Err(PrepareError::NotAFolder { cwd, node }),
        Ok(_) if nix::unistd::access(cwd.as_str(), AccessFlags::X_OK).is_err() => {
            Err(PrepareError::NoAccess { cwd, node })
        }
        Ok(_) => Ok(()),
    }
}

/// Returns the standard input as a file in memory, so that nothing has to write to a pipe.
fn stdin_file(bytes: &[u8]) -> io::Result<OwnedFd> {
    let mut file = File::from(rustix::fs::memfd_create("stdin", rustix::fs::MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    file.seek(SeekFrom::Start(0))?;
    Ok(file.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_resources_are_the_fault_of_the_node() {
        let full = || io::Error::from_raw_os_error(nix::errno::Errno::ENOSPC as i32);
        assert!(PrepareError::CreateFiles { work: "/w".into(), node: "n1".into(), source: full() }.is_node_fault());
        assert!(PrepareError::CreatePipes { node: "n1".into(), source: full() }.is_node_fault());
        assert!(!PrepareError::FolderNotFound { cwd: "/x".into(), node: "n1".into() }.is_node_fault());
        assert!(
            is_resource_shortage(nix::errno::Errno::EAGAIN as i32)
                && !is_resource_shortage(nix::errno::Errno::ENOENT as i32)
        );
    }

    #[test]
    fn working_folders_are_checked() {
        assert!(check_folder("/", "n1").is_ok());
        assert!(matches!(check_folder("/no/such/folder", "n1"), Err(PrepareError::FolderNotFound { .. })));
        assert!(matches!(check_folder("/dev/null", "n1"), Err(PrepareError::NotAFolder { .. })));
    }
}
