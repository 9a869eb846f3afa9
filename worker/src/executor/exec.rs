//! The executor of kind `exec`: runs one process in its own process group, started by the spawner.
//!
//! ```text
//!   prepare (blocking) ─► spawner ─► end or stop ─► remaining output ─► clean up (blocking)
//!                            └────► output, read continuously
//! ```
//!
//! It starts no shell; a job that needs one names it. Of the node's environment, the process gets only PATH, HOME, LANG
//! and TZ, and the variables that choose GPUs.

mod artifacts;
mod blocking;
mod container;
mod diagnosis;
mod files;
mod full_disk;
mod health;
mod isolation;
mod job_files;
mod passing;
mod prepare;
mod program;
mod reach;
mod results;
mod status;
mod users;

pub use artifacts::{Artifacts, Location, hash_of};
pub use container::{ContainerSettings, Containers};
pub use files::clear_work_folder;
pub use full_disk::DiskSpace;
pub use health::{DrainingInstances, HealthyInstance, HealthyInstances};
pub use isolation::{NotIsolated, check_isolation};
pub use job_files::{FetchError, FileStore};
pub use users::{JobUsers, UserError};

use super::wait_for_timeout;
use super::{
    AttemptResult, AttemptStatus, Clock, Executor, Outcome, StopReason, StopSignal, Task, wait_for_stop, write_message,
};
use crate::control_groups::ControlGroups;
use crate::spawner::{Exit, Process, ProcessSpec, SpawnError, Spawner};
use blocking::Unclaimed;
use container::{Container, NeverRan, ReportFile};
use diagnosis::{Command, Failure};
use files::{AttemptFiles, SpareFolders};
use full_disk::DiskWatch;
use futures::future::{BoxFuture, Fuse, FutureExt};
use health::{HealthWatch, Sensors, Surroundings};
use job_files::{FileCache, PlaceError, Target};
use nix::sys::signal::Signal;
use prepare::{AttemptContext, NodeEnv, PreparedProcess, prepare};
use relais_formats::{Background, ExecPayload};
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::role::JobRole;
use results::{add_diagnosis, clean_up, watch_files};
use status::{Cause, TOO_MANY_PROCESSES, ended_by_stop_signal, killed_processes, not_prepared, status_of};
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::sync::watch;

/// How long to wait for remaining output after the process has ended. Only a process that escaped its group could still
/// write.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// When a service, a container or the machine is stopped, all processes get a signal, in any order. The node may notice
/// it this much later than the job.
const STOP_NOTICE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often to check whether the node has noticed it.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// The default grace period of a draining instance. It is finishing tasks, which would otherwise be killed on each deploy.
const DRAINING_GRACE: Duration = Duration::from_hours(1);

/// The time between SIGTERM and SIGKILL, for jobs that set none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grace(pub Duration);

impl Default for Grace {
    /// Five seconds.
    fn default() -> Self {
        Self(Duration::from_secs(5))
    }
}

/// The executor of kind `exec`.
pub struct Exec {
    spawner: Spawner,
    clock: Clock,
    env: Arc<NodeEnv>,
    grace: Grace,
    store: Option<Arc<dyn FileStore>>,
    cache: Option<Arc<FileCache>>,
    groups: Option<ControlGroups>,
    containers: Option<Arc<Containers>>,
    users: Arc<JobUsers>,
    healthy: HealthyInstances,
    draining: DrainingInstances,
    spare: Option<Arc<SpareFolders>>,
    disk_space: Option<watch::Receiver<DiskSpace>>,
}

impl Exec {
    /// Creates an executor with the default grace period. It copies PATH, HOME, LANG and TZ from this process.
    #[must_use]
    pub fn new(spawner: Spawner, clock: Clock) -> Self {
        Self {
            spawner,
            clock,
            env: Arc::new(NodeEnv::of_this_process(None)),
            grace: Grace::default(),
            store: None,
            cache: None,
            groups: None,
            containers: None,
            users: Arc::default(),
            healthy: HealthyInstances::default(),
            draining: DrainingInstances::default(),
            spare: None,
            disk_space: None,
        }
    }

    /// Tells jobs where the API of their node is.
    #[must_use]
    pub fn with_address(self, address: std::net::SocketAddr) -> Self {
        Self { env: Arc::new(NodeEnv::of_this_process(Some(address))), ..self }
    }

    /// Sets the runtime for jobs with an image, and whether the node counts its GPUs. Call it after [`Exec::with_address`].
    #[must_use]
    pub fn with_containers_and_gpus(mut self, containers: Option<Arc<Containers>>, counts_gpus: bool) -> Self {
        self.containers = containers;
        if counts_gpus {
            Arc::make_mut(&mut self.env).hide_gpus();
        }
        self
    }

    /// Sets the list that gets the healthy instances of services.
    #[must_use]
    pub fn with_instances(self, healthy: HealthyInstances, draining: DrainingInstances) -> Self {
        Self { healthy, draining, ..self }
    }

    /// Keeps empty private folders in `place`, to use them again. Deletes what is there.
    #[must_use]
    pub fn with_spare_folders(self, place: std::path::PathBuf) -> Self {
        Self { spare: SpareFolders::open(place).map(Arc::new), ..self }
    }

    /// Tells it when the disk of the work folder is full, so that it can stop the job that fills it.
    #[must_use]
    pub fn with_disk_watch(self, disk_space: watch::Receiver<DiskSpace>) -> Self {
        Self { disk_space: Some(disk_space), ..self }
    }

    /// Changes the grace period.
    #[must_use]
    pub fn with_grace(self, grace: Grace) -> Self {
        Self { grace, ..self }
    }

    /// Sets where the files of jobs come from. Without it, jobs with files can't run.
    #[must_use]
    pub fn with_files(self, store: Arc<dyn FileStore>) -> Self {
        Self { store: Some(store), ..self }
    }

    /// Keeps the files of sets in `place`, for later jobs.
    #[must_use]
    pub fn with_file_cache(self, place: std::path::PathBuf) -> Self {
        Self { cache: Some(Arc::new(FileCache::at(place))), ..self }
    }

    /// Sets the control groups that limit what jobs use. Without them, nothing does.
    #[must_use]
    pub fn with_control_groups(self, groups: Option<ControlGroups>) -> Self {
        Self { groups, ..self }
    }

    /// Sets the users that jobs may run as.
    #[must_use]
    pub fn with_users(self, users: JobUsers) -> Self {
        Self { users: Arc::new(users), ..self }
    }

    /// Creates the private folder of a job with files, and places them there.
    async fn place_files(
        &self,
        task: &Task,
        mut stop: StopSignal,
        list: &[JobFile],
        context: &Arc<AttemptContext>,
    ) -> Result<AttemptFiles, AttemptStatus> {
        let context = Arc::clone(context);
        let subject = context.user_subject();
        let make = move || context.make_files(true).map(|files| Unclaimed::new(files, AttemptFiles::discard));
        let making = blocking::call_about(subject, make);
        let made = blocking::before_start(making, task.timeout_ms, &task.node_name, stop.clone()).await?;
        let files = made.map_err(|error| not_prepared(&error))?.claim();

        let folder = files.folder.clone().unwrap_or_default();
        let target = Target::new(folder.clone());
        let failed = tokio::select! {
            placed = job_files::place(list, self.store.as_deref(), self.cache.clone(), &target, &folder) => match placed {
                Ok(()) => match passing::fetch_large(self.store.as_deref(), task, &folder, stop).await {
                    Ok(()) => return Ok(files),
                    Err(status) => status,
                },
                Err(clash @ PlaceError::Clash(_)) => AttemptStatus::failed(ErrorKind::Worker, clash.to_string()),
                Err(error) => AttemptStatus::node_fault(format!("can't set up the job's files on node \
                    `{}`: {error}", task.node_name)),
            },
            reason = wait_for_stop(&mut stop, None) => AttemptStatus::stopped(reason),
        };
        let remove = move || {
            target.close();
            files.discard();
        };
        // The removal goes on if it takes longer.
        tokio::time::timeout(blocking::PATIENCE, blocking::call(remove)).await.ok();
        Err(failed)
    }

    /// Runs an attempt of another kind as this process.
    pub async fn run_process(&self, process: ExecPayload, task: Task, stop: StopSignal) -> AttemptResult {
        let started_at = (self.clock)();
        let status = match self.container_for(&process, &task, stop.clone()).await {
            Ok(container) => self.attempt(process, container, &task, stop).await,
            Err(status) => status,
        };
        task.output.until_written().await;
        status.with(task.output, started_at, (self.clock)())
    }

    /// Returns the container of a job with an image, once the node has that image.
    async fn container_for(
        &self,
        payload: &ExecPayload,
        task: &Task,
        mut stop: StopSignal,
    ) -> Result<Option<Container>, AttemptStatus> {
        let Some(image) = &payload.image else { return Ok(None) };
        let Some(containers) = &self.containers else {
            let message =
                format!("node `{}` no longer runs container jobs; see `relais start --images`", task.node_name);
            return Err(AttemptStatus::failed(ErrorKind::Spawn, message));
        };

        tokio::select! {
            container = containers.for_attempt(image, payload, task).boxed() => container.map(Some),
            reason = wait_for_stop(&mut stop, None) => Err(AttemptStatus::stopped(reason)),
        }
    }

    async fn attempt(
        &self,
        mut payload: ExecPayload,
        container: Option<Container>,
        task: &Task,
        stop: StopSignal,
    ) -> AttemptStatus {
        let sensors = match Sensors::prepare(task, &mut payload.env, &self.draining).await {
            Ok(sensors) => sensors,
            Err(error) => return AttemptStatus::node_fault(format!("its health check can't be set up: {error}")),
        };

        let list = task.fields.files().map_or(&[][..], Vec::as_slice);
        let limits = task.fields.limits().copied().unwrap_or_default();
        let background = payload.background;
        let context = Arc::new(AttemptContext::of(task, &self.users, &payload, self.spare.clone()));
        let group = self.groups.as_ref().and_then(|all| all.group(context.name(), limits));
        let image = payload.image.clone().unwrap_or_default();
        let inside = container.as_ref().map(Container::inside);
        let placed = if list.is_empty() {
            None
        } else {
            match self.place_files(task, stop.clone(), list, &context).await {
                Ok(files) => Some(Unclaimed::new(files, AttemptFiles::discard)),
                Err(status) => return status,
            }
        };
        let env = Arc::clone(&self.env);
        let subject = context.subject(&payload);
        let preparing = blocking::call_about(subject, move || {
            let prepared = prepare(payload, &env, &context, placed.map(Unclaimed::claim), group, container);
            prepared.map(|prepared| Unclaimed::new(prepared, |late: PreparedProcess| late.files.discard()))
        });
        let prepared =
            match blocking::before_start(preparing.boxed(), task.timeout_ms, &task.node_name, stop.clone()).await {
                Ok(Ok(prepared)) => prepared.claim(),
                Ok(Err(error)) => return not_prepared(&error),
                Err(status) => return status,
            };
        let PreparedProcess { start, stdout, stderr, files, report } = prepared;
        let files = Arc::new(files);
        let command = Command::of(&start);
        let kept_pipes = match background {
            Background::Keep => [&stdout, &stderr].into_iter().flat_map(OwnedFd::try_clone).collect(),
            Background::Kill => Vec::new(),
        };
        let is_contained = inside.is_some();
        let health = self.health_watch(task, &sensors, &start, inside);
        let disk = DiskWatch::begin(self.disk_space.clone());
        let mut process = self.spawner.run(start);
        let (mut exit, cause) = {
            let mut pump = pin!(task.output.pump(stdout, stderr));
            let mut end = pin!(self.watch(&mut process, task, stop.clone(), &files, health, report.as_ref()));
            tokio::select! {
                end = &mut end => {
                    tokio::time::timeout(DRAIN_TIMEOUT, pump).await.ok();
                    end
                }
                pumped = &mut pump => {
                    if let Err(error) = pumped {
                        let text = format!("failed to read the job's output, so the rest is missing: {error}");
                        write_message(&task.output, &text).await;
                    }
                    end.await
                }
            }
        };
        kept_pipes.into_iter().for_each(discard);
        task.output.until_written().await;
        let never_ran = report.zip(exit.as_mut().ok()).and_then(|(report, exit)| report.correct(exit).err());
        if exit.as_ref().is_ok_and(|exit| exit.lacked_processes) {
            write_message(&task.output, TOO_MANY_PROCESSES).await;
        }
        if let Some(text) =
            exit.as_ref().ok().filter(|_| !is_contained).and_then(|exit| killed_processes(&exit.left_running))
        {
            write_message(&task.output, &text).await;
        }
        let failure = match &exit {
            Err(SpawnError::Refused { errno, .. }) => Some(Failure::Refused(*errno)),
            Ok(Exit { code: Some(code), .. }) if *code != 0 && !is_contained => Some(Failure::ExitCode(*code)),
            _ => None,
        };
        // A process that has outlived the command could still write to the folder.
        let is_clean =
            exit.as_ref().is_ok_and(|exit| exit.code == Some(0) && !exit.signalled && exit.left_running.count == 0);
        let spare = self.spare.clone().filter(|_| background == Background::Kill && is_clean);
        let usage = exit.as_ref().ok().and_then(|exit| exit.usage);
        let mut status = if self.ended_with_node(&exit).await {
            let exit = exit.unwrap_or_default();
            AttemptStatus { exit_code: exit.code, signal: exit.signal, ..AttemptStatus::stopped(StopReason::Shutdown) }
        } else if let Some((NeverRan(why), containers)) = never_ran.zip(self.containers.as_ref()) {
            let why = why.or_else(|| container::complaint(&task.output.tail()));
            let why = why.as_deref().unwrap_or("the container engine exited before the command ran");
            containers.not_started(&image, why, task).boxed().await
        } else {
            status_of(exit, cause, &command, &task.node_name)
        };
        disk.explain(task, &mut status).await;
        if matches!(status.outcome, Outcome::Failed | Outcome::TimedOut) {
            passing::keep_after_failure(self.store.as_deref(), task, &files, stop.clone()).boxed().await;
        } else if status.outcome == Outcome::Succeeded
            && let Err(failed) = passing::keep(self.store.as_deref(), task, &files, stop.clone()).await
        {
            status = AttemptStatus { exit_code: status.exit_code, ..failed };
        }
        if let Some(failure) = failure {
            add_diagnosis(command, failure, &mut status).await;
        }
        clean_up(files, spare, task, stop, &mut status).await;
        AttemptStatus { usage, ..status }
    }

    fn health_watch<'a>(
        &'a self,
        task: &'a Task,
        sensors: &'a Sensors,
        start: &ProcessSpec,
        inside: Option<Vec<String>>,
    ) -> Option<HealthWatch<'a>> {
        Some(HealthWatch {
            instance: JobRole::of_order(&task.fields).instance()?,
            attempt: (task.job, task.fence),
            healthy_for: task.fields.healthy_for().copied().map(Duration::from_millis),
            sensors,
            surroundings: Surroundings::of(start, inside.unwrap_or_default()),
            spawner: &self.spawner,
            healthy: &self.healthy,
        })
    }

    /// Returns whether the process ended because the whole node is being stopped, and both got a signal.
    async fn ended_with_node(&self, exit: &Result<Exit, SpawnError>) -> bool {
        match exit {
            Err(SpawnError::Refused { .. }) => return false,
            Ok(exit) if exit.signalled || exit.fenced || exit.code == Some(0) || exit.memory_shortage.is_some() => {
                return false;
            }
            Ok(exit) if !ended_by_stop_signal(exit) => return exit.spawner_signalled && self.spawner.is_stopping(),
            Ok(_) | Err(SpawnError::SpawnerDied) => {}
        }
        let noticed = async {
            while !self.spawner.is_stopping() {
                tokio::time::sleep(STOP_CHECK_INTERVAL).await;
            }
        };
        tokio::time::timeout(STOP_NOTICE_TIMEOUT, noticed).await.is_ok()
    }

    /// Waits for the end of the process, and ends it on a time-out, a stop request, or when it is unhealthy or fills the disk.
    async fn watch(
        &self,
        process: &mut Process,
        task: &Task,
        mut stop: StopSignal,
        files: &Arc<AttemptFiles>,
        health: Option<HealthWatch<'_>>,
        report: Option<&ReportFile>,
    ) -> (Result<Exit, SpawnError>, Option<Cause>) {
        let mut cause: Option<Cause> = None;
        let mut stopping: Option<StopReason> = None;
        let mut next_signal: Option<Signal> = None;
        let mut may_extend_grace = task.fields.grace().is_none();
        let mut timeout = pin!(wait_for_timeout(task.timeout_ms));
        let mut signal_timer = pin!(tokio::time::sleep(Duration::MAX));
        let mut progress = pin!(watch_files(files, task));
        let disk = DiskWatch::begin(self.disk_space.clone());
        let written = self.spawner.write_counter(process);
        let mut fills_disk = pin!(disk.until_filled(written));
        let mut unhealthy = health
            .map_or_else(Fuse::terminated, |health| once_started(report, health.until_unhealthy()).boxed().fuse());
        loop {
            let newly = tokio::select! {
                // If the process has already ended, that takes precedence over any reason to stop it.
                biased;
                exit = process.exit() => return (exit, cause),
                reason = wait_for_stop(&mut stop, stopping) => {
                    stopping = Some(reason);
                    Cause::StopRequest(reason)
                }
                ms = &mut timeout, if cause.is_none() => Cause::Timeout(ms),
                bytes = &mut fills_disk, if cause.is_none() => Cause::FilledDisk(bytes),
                why = &mut unhealthy => Cause::Unhealthy(why),
                () = &mut signal_timer, if next_signal.is_some() => {
                    if next_signal.take() == Some(Signal::SIGTERM) {
                        signal_timer.set(self.terminate(process, task));
                        next_signal = Some(Signal::SIGKILL);
                    } else if may_extend_grace && self.draining.borrow().contains(&(task.job, task.fence)) {
                        may_extend_grace = false;
                        signal_timer.set(tokio::time::sleep(DRAINING_GRACE.saturating_sub(self.grace.0)));
                        next_signal = Some(Signal::SIGKILL);
                    } else {
                        process.signal(Signal::SIGKILL);
                    }
                    continue;
                }
                never = &mut progress => match never {},
            };
            let pause = self
                .healthy
                .borrow()
                .get(&(task.job, task.fence))
                .map_or(Duration::ZERO, HealthyInstance::pause_before_stop);
            // An instance that is told to end is not healthy any more. This takes it out of the load balancer.
            unhealthy = Fuse::terminated();
            // The first reason counts, unless the lease expired: then the result must not count.
            let is_fenced = newly == Cause::StopRequest(StopReason::Fenced);
            if cause.is_none() || is_fenced {
                cause = Some(newly);
            }
            if is_fenced {
                process.signal(Signal::SIGKILL);
            } else if !pause.is_zero() {
                signal_timer.set(tokio::time::sleep(pause));
                next_signal = Some(Signal::SIGTERM);
            } else if next_signal.is_none() {
                signal_timer.set(self.terminate(process, task));
                next_signal = Some(Signal::SIGKILL);
            }
        }
    }

    /// Sends SIGTERM, and returns the timer of the grace period.
    fn terminate(&self, process: &Process, task: &Task) -> tokio::time::Sleep {
        process.signal(Signal::SIGTERM);
        // A suspended process handles SIGTERM only after it continues.
        process.signal(Signal::SIGCONT);
        tokio::time::sleep(task.fields.grace().map_or(self.grace.0, |ms| Duration::from_millis(*ms)))
    }
}

impl Executor for Exec {
    fn run(self: Arc<Self>, task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        async move {
            match ExecPayload::parse(task.payload_json()) {
                Ok(payload) => self.run_process(payload, task, stop).await,
                Err(error) => {
                    let now = (self.clock)();
                    AttemptStatus::failed(ErrorKind::Spawn, error.to_string()).with(task.output, now, now)
                }
            }
        }
        .boxed()
    }
}

/// Begins `work` when the command runs. An engine can take long to start a container.
async fn once_started<T>(report: Option<&ReportFile>, work: impl Future<Output = T>) -> T {
    if let Some(report) = report {
        report.until_started().await;
    }
    work.await
}

/// Reads and drops what the kept processes of a command write after its end. Without a reader they would die of it.
fn discard(pipe: OwnedFd) {
    tokio::spawn(async move {
        if let Ok(mut reader) = pipe::Receiver::from_owned_fd(pipe) {
            // An error ends the reading, like the end of the last process.
            tokio::io::copy(&mut reader, &mut tokio::io::sink()).await.ok();
        }
    });
}
