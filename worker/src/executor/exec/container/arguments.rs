//! Turns the process of an attempt into the call of an engine that runs it.
//!
//! The container has the network of the node. The files of the attempt are mounted at the paths that they have outside.

use super::engine::Engine;
use super::image::Image;
use super::mounts::{self, MountError};
use super::report::ReportFile;
use crate::control_groups::GroupSpec;
use crate::executor::exec::files::AttemptFiles;
use crate::spawner::{CleanUp, ProcessSpec, RunAs, init};
use relais_formats::ContainerOptions;
use relais_protocol::jobs::limits::Limits;
use relais_protocol::jobs::mount::Mount;
use relais_protocol::size::cores_text;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The variables by which the spawner knows the processes of an attempt.
const TAG: [&str; 2] = ["RELAIS_JOB_ID", "RELAIS_FENCE"];
/// The variables that NVIDIA's runtime reads before the container starts.
const FOR_RUNTIME: [&str; 3] = ["NVIDIA_VISIBLE_DEVICES", "NVIDIA_DRIVER_CAPABILITIES", "NVIDIA_DISABLE_REQUIRE"];

/// An image can bring programs that are setuid root. And an engine enters the working folder as root, so init does that instead.
const WITHOUT_PRIVILEGES: [&str; 3] = ["--security-opt=no-new-privileges", "--cap-drop=all", "--workdir=/"];

/// The container of one attempt.
pub(in crate::executor::exec) struct Container {
    pub(super) engine: Arc<Engine>,
    pub(super) name: String,
    pub(super) image: Image,
    pub(super) cwd: Option<PathBuf>,
    pub(super) options: ContainerOptions,
    pub(super) limits: Limits,
    /// Whether the job's queue has a confinement.
    pub(super) is_confined: bool,
}

impl Container {
    /// Returns the words that run another command in the container.
    pub(in crate::executor::exec) fn inside(&self) -> Vec<String> {
        let mut words = vec![self.engine.program.to_string_lossy().into_owned(), "exec".to_owned(), self.name.clone()];
        words.extend(self.engine.init.command.iter().cloned());
        words.extend(init::ENTER.map(str::to_owned));
        words
    }

    /// Returns the mounts that the job has asked for, with its `cwd`. This call blocks.
    pub(in crate::executor::exec) fn mounts(&self, start: &ProcessSpec) -> Result<Vec<Mount>, MountError> {
        let allowed = self.options.mounts.iter().map(|wanted| mounts::allowed(wanted, &self.engine.settings.mounts));
        let mut all = allowed.collect::<Result<Vec<_>, _>>()?;

        if let Some(cwd) = &self.cwd
            && !all.iter().any(|mount| cwd.starts_with(&mount.target))
            && !self.is_mounted_by_node(cwd)
        {
            all.extend(mounts::working_folder(cwd, &self.image.folder)?);
        }

        let all = mounts::protect(all, &self.engine.settings.mounts);
        let Some(user) = self.confined_user(start) else { return Ok(all) };
        all.into_iter().map(|mount| mounts::within_reach(mount, user)).collect()
    }

    /// Returns the user of a job that must gain nothing from an engine that runs as root.
    fn confined_user<'a>(&self, start: &'a ProcessSpec) -> Option<&'a RunAs> {
        start.user.as_ref().filter(|user| self.is_confined && user.uid != nix::unistd::geteuid().as_raw())
    }

    /// Returns the working folder, or `None` for that of the image.
    fn working_folder<'a>(&self, start: &'a ProcessSpec) -> Option<&'a PathBuf> {
        (self.cwd.is_some() || !start.argv.is_empty()).then_some(&start.cwd)
    }

    /// Returns whether a path in the container lies in a volume from the node's options.
    fn is_mounted_by_node(&self, path: &Path) -> bool {
        let volumes = [self.engine.option("--volume"), self.engine.option("-v")].concat();
        let of_volumes = volumes.into_iter().filter_map(|volume| volume.split(':').nth(1));
        let parts = self.engine.option("--mount").into_iter().flat_map(|mount| mount.split(','));
        let of_mounts =
            parts.filter_map(|part| ["target=", "dst=", "destination="].iter().find_map(|key| part.strip_prefix(key)));
        of_volumes.chain(of_mounts).any(|target| path.starts_with(target))
    }

    /// Changes a process so that it runs in the container. This call blocks.
    pub(in crate::executor::exec) fn wrap(
        &self,
        start: &mut ProcessSpec,
        mut mounts: Vec<Mount>,
        files: &mut AttemptFiles,
        work: &Path,
    ) -> io::Result<ReportFile> {
        let engine = &self.engine;
        let in_place = |(path, may_change): (PathBuf, bool)| Mount {
            source: path.clone(),
            target: path,
            is_read_only: !may_change,
        };
        mounts.extend(files.mounts().map(in_place));
        mounts.extend(engine.init.mounts.iter().cloned());

        let [request, report] = self.write_files_of_init(start, files, work)?;
        mounts.push(Mount { source: request.clone(), target: init::REQUEST_FILE.into(), is_read_only: true });
        mounts.push(Mount { source: report.clone(), target: init::REPORT_FILE.into(), is_read_only: false });

        // The daemon of docker starts a container in a group of its own choice.
        if !engine.is_podman() || !engine.option("--cgroups").is_empty() || !engine.option("--cgroup-parent").is_empty()
        {
            start.group = None;
        }
        start.argv = self.command_line(start, &mounts);
        // The limits are for the container alone, and not for the processes of the engine beside it.
        start.group = start.group.take().map(|group| GroupSpec { limits: Limits::default(), processes: None, ..group });

        start.program = engine.program.clone();
        start.env.retain(|(name, _)| TAG.contains(&name.as_str()));
        start.env.extend(engine.env.iter().cloned());
        start.cwd = PathBuf::from("/");
        start.user = None;
        start.umask = None;
        start.clean_up = Some(CleanUp {
            lifeline: request,
            program: engine.program.clone(),
            arguments: engine.removal(&self.name).into_iter().map(str::to_owned).collect(),
            env: engine.env.clone(),
        });
        ReportFile::open(&report, self.limits.memory_bytes)
    }

    /// Writes the request and an empty report into memory, and returns their paths.
    fn write_files_of_init(
        &self,
        start: &ProcessSpec,
        files: &mut AttemptFiles,
        work: &Path,
    ) -> io::Result<[PathBuf; 2]> {
        let preload = self.image.preload.iter().map(|libraries| ("LD_PRELOAD".to_owned(), libraries.clone()));
        let folder = files.folder.iter().map(|path| ("RELAIS_JOB_FOLDER".to_owned(), path.display().to_string()));
        let cwd = self.working_folder(start).unwrap_or(&self.image.folder);
        let request = init::Request {
            cwd: self.confined_user(start).is_some().then(|| Path::new("/").join(cwd)),
            argv: if start.argv.is_empty() { self.image.command.clone() } else { start.argv.clone() },
            env: preload.chain(folder).chain(start.env.iter().cloned()).collect(),
            umask: start.umask.unwrap_or(0o077),
            stop_signal: self.image.stop_signal_for(&start.argv),
        };

        let mut texts = [serde_json::to_string(&request)?, String::new()];
        files.write_secrets(work, &self.name, texts.iter_mut().collect())?;
        let paths = texts.map(PathBuf::from);
        if let Some(user) = &start.user {
            paths.iter().try_for_each(|path| std::os::unix::fs::lchown(path, Some(user.uid), Some(user.gid)))?;
        }
        Ok(paths)
    }

    fn command_line(&self, start: &ProcessSpec, mounts: &[Mount]) -> Vec<String> {
        let engine = &self.engine;
        let mut argv = vec![engine.program.to_string_lossy().into_owned()];
        argv.extend(["run", "--rm", "--network=host", "--entrypoint=", "--log-driver=none"].map(str::to_owned));
        argv.extend([format!("--name={}", self.name), format!("--label={}", engine.label())]);
        argv.extend(start.stdin.is_some().then(|| "--interactive".to_owned()));
        argv.extend(mounts.iter().map(|mount| format!("--volume={mount}")));
        if self.confined_user(start).is_some() {
            argv.extend(WITHOUT_PRIVILEGES.map(str::to_owned));
        } else {
            argv.extend(self.working_folder(start).map(|folder| format!("--workdir={}", folder.display())));
        }

        argv.extend(start.user.iter().map(|user| format!("--user={}:{}", user.uid, user.gid)));
        if engine.is_podman() && !nix::unistd::geteuid().is_root() {
            argv.push("--userns=keep-id".to_owned());
            // Such a container sees the node's `/sys`. Init and runtimes such as Java find their group there only by its full path.
            argv.extend(start.group.is_some().then(|| "--cgroupns=host".to_owned()));
        }
        argv.extend(self.limit_arguments(start.group.as_ref()));

        let is_public = |name: &str| TAG.contains(&name) || FOR_RUNTIME.contains(&name);
        argv.extend(
            start.env.iter().filter(|(name, _)| is_public(name)).map(|(name, value)| format!("--env={name}={value}")),
        );
        // The libraries of the image don't fit those of init, which sets the variable again for the command.
        argv.extend(self.image.preload.is_some().then(|| "--env=LD_PRELOAD=".to_owned()));

        argv.extend(engine.settings.options.iter().cloned());
        argv.extend(self.options.shm_bytes.map(|bytes| format!("--shm-size={bytes}")));
        argv.extend(["--pull=never".to_owned(), self.image.name.clone()]);
        argv.extend(engine.init.command.iter().cloned());
        argv.extend(init::RUN.map(str::to_owned));
        argv
    }

    fn limit_arguments(&self, group: Option<&GroupSpec>) -> Vec<String> {
        let mut argv = Vec::new();
        let Limits { cpu_millis, memory_bytes } = group.map_or(self.limits, |group| group.limits);
        if cpu_millis > 0 {
            argv.push(format!("--cpus={}", cores_text(cpu_millis)));
        }
        if memory_bytes > 0 {
            argv.extend([format!("--memory={memory_bytes}"), format!("--memory-swap={memory_bytes}")]);
        }

        // The container stays below the group of its attempt. Only there can a user without a session limit it.
        if let Some(group) = group {
            argv.extend(
                ["--cgroup-manager=cgroupfs", "--cgroups=split", "--cgroup-conf=memory.oom.group=1"].map(str::to_owned),
            );
            argv.extend(group.processes.map(|most| format!("--pids-limit={most}")));
        }
        argv
    }
}
