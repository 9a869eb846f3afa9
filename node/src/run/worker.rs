//! Starts the worker: its executors, including those of custom handlers, and its actor.

use crate::base::exit::give_up;
use crate::base::supervisor;
use crate::base::supervisor::Shutdown;
use crate::jobs::copy_executor::CopyExecutor;
use crate::jobs::files::JobFiles;
use crate::jobs::message::MessageExecutor;
use crate::run::StartFailed;
use crate::run::actors::{NodeOfWorker, unreported_ends};
use crate::run::services::Services;
use parking_lot::Mutex;
use relais_host::config::StartConfig;
use relais_protocol::nodes::units::GPU;
use relais_worker::actor::WorkerParts;
use relais_worker::control_groups::ControlGroups;
use relais_worker::core::{Worker, WorkerConfig};
use relais_worker::executor::handler::Handlers;
use relais_worker::executor::kind::Tools;
use relais_worker::executor::{Containers, Exec, Executors, JobUsers};
use relais_worker::output::{JsonLog, Output, Quota};
use relais_worker::spawner::Spawner;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The handlers of custom job kinds.
#[derive(Clone, Copy)]
pub(super) struct CustomHandlers<'a> {
    pub(super) handlers: &'a Handlers,
    /// The runtime that they run on.
    pub(super) runtime: &'a Handle,
}

/// What the processes of jobs may use, which users they may run as, and where they reach this node.
pub(super) struct JobSetup {
    /// The control groups; `None` if this node can't limit jobs.
    pub(super) groups: Option<ControlGroups>,
    pub(super) users: JobUsers,
    /// `None` if it allows no images.
    pub(super) containers: Option<Arc<Containers>>,
    pub(super) api: std::net::SocketAddr,
}

/// Opens the places that get the output of jobs.
pub(super) fn open_output(config: &StartConfig, folder: PathBuf, node: String) -> Result<Output, StartFailed> {
    let output = Output::open(folder).map_err(|e| StartFailed(format!("cannot open the output directory: {e}")))?;
    let json_log = config.output_log.as_ref().map(|path| {
        JsonLog::open(path.clone(), node)
            .map_err(|e| StartFailed(format!("cannot open `{}` for --output-log: {e}", path.display())))
    });

    let quota = Quota { max_bytes: config.max_output, free_bytes: space_to_leave(config) };
    Ok(output.with_quota(quota).with_json_log(json_log.transpose()?))
}

/// Returns 1.5 times the space that the journal needs, so that old output and artifacts are deleted before new work is refused.
pub(super) fn space_to_leave(config: &StartConfig) -> u64 {
    config.min_free.saturating_add(config.min_free / 2)
}

pub(super) fn start_worker(
    services: &Arc<Services>,
    spawner: Option<Spawner>,
    custom: Option<CustomHandlers<'_>>,
    setup: JobSetup,
    dispatcher_term: relais_protocol::ids::DispatcherTerm,
    shutdown: &Shutdown,
) {
    let node = &services.node;
    let work_dir = node.folders.work();
    let clock = node.clock.clone();
    let clock: relais_worker::executor::Clock = Arc::new(move || clock.unix());
    // A witness has no executors: it reports itself, but accepts no orders.
    let executors = match &spawner {
        Some(spawner) => {
            let own = custom.iter().flat_map(|custom| custom.handlers.executors(&clock, custom.runtime));
            let files = Arc::new(JobFiles {
                node: node.clone(),
                inputs: services.inputs.clone(),
                client: services.client.clone(),
                artifacts: services.artifacts.clone(),
            });
            let messages = Arc::new(MessageExecutor::new(clock.clone(), files.clone()));
            let exec = Exec::new(spawner.clone(), Arc::clone(&clock))
                .with_files(files)
                .with_disk_watch(services.shortages.own_disk.subscribe())
                .with_file_cache(node.folders.file_cache())
                .with_spare_folders(node.folders.spare());
            let exec = exec.with_control_groups(setup.groups).with_users(setup.users).with_address(setup.api);
            let counts_gpus = node.facts.read().fields.units().is_some_and(|units| units.contains_key(GPU));
            let exec = exec.with_containers_and_gpus(setup.containers, counts_gpus);
            let exec = Arc::new(exec.with_instances(node.healthy_instances.clone(), node.draining_instances.clone()));
            let copy = Arc::new(CopyExecutor {
                node: node.clone(),
                exec: exec.clone(),
                inputs: services.inputs.clone(),
                client: services.client.clone(),
                tunnels: services.tunnels.clone(),
            });
            let _ = services.tunnels.exec.set((exec.clone(), work_dir.clone()));
            let standard =
                Executors::built_in(&Tools { clock: clock.clone(), exec, copy: Some(copy), message: Some(messages) });
            own.fold(standard.with_input(services.inputs.clone()), |all, (kind, executor)| all.with(kind, executor))
        }
        None => Executors::new(clock),
    };
    let unsettled = unreported_ends(&node.folders);
    let busy_from = std::thread::available_parallelism().map_or(usize::MAX, usize::from);
    let config = WorkerConfig { busy_from, ..WorkerConfig::default() };
    let core = Worker::new(config, node.id, node.incarnation, dispatcher_term, unsettled);
    let parts = WorkerParts {
        core,
        me: node.id,
        name: node.name.clone(),
        executors,
        spawner,
        output: services.output.store.clone(),
        work_dir,
        runtime: node.runtime.clone(),
        context: Arc::new(NodeOfWorker { node: node.clone(), departure: services.departure.clone() }),
    };
    let arbiter = actix_rt::Arbiter::new();
    let worker = node.worker.clone();
    let parts = Mutex::new(Some(parts));
    let start = move |signal| {
        // When the actor has died, it is not known any more which jobs run. So the process must end, and the spawner
        // then kills all jobs.
        let Some(parts) = parts.lock().take() else { give_up("the worker died, and its jobs were killed") };
        let worker = worker.clone();
        arbiter.spawn_fn(move || relais_worker::actor::start(parts, &worker, signal));
    };
    supervisor::supervise("worker", (node.clock.clone(), node.health.clone()), shutdown.clone(), start, || {});
}
