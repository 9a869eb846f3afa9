//! Runs the command of a job in a container, by the command line of podman or docker.
//!
//! An attempt gets its [image], and then the spawner starts the [engine] with the [arguments] for it. In the container,
//! [init](crate::spawner::init) starts the command and leaves a [report]. This module knows whether the engine works.

mod arguments;
mod engine;
mod image;
mod mounts;
mod own_program;
mod report;

pub(super) use arguments::Container;
pub(super) use mounts::MountError;
pub(super) use report::{NeverRan, ReportFile};

use crate::executor::{AttemptStatus, Task};
use engine::Engine;
use relais_formats::ExecPayload;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::mount::Mount;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OnceCell, watch};

/// The exit code of a container that has not started, as with podman and docker.
const NOT_STARTED: i32 = 125;

/// The settings of a node for containers.
#[derive(Clone, Debug, Default)]
pub struct ContainerSettings {
    /// The engine; `None` for podman, or else docker.
    pub program: Option<String>,
    /// More arguments for its command `run`.
    pub options: Vec<String>,
    /// The folders from which jobs may mount.
    pub mounts: Vec<Mount>,
    /// The time limit of a pull.
    pub pull_timeout_ms: u64,
    /// What tells this node from others on the machine.
    pub node: String,
}

/// The containers of a node.
pub struct Containers {
    settings: ContainerSettings,
    /// The engine, or why it does not work. `None` until the first check has ended.
    engine: watch::Sender<Option<Result<Arc<Engine>, String>>>,
    leftovers_removed: OnceCell<()>,
}

impl Containers {
    /// The pause between two checks of an engine that does not work.
    pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);

    /// Attempts wait for the first call of [`Containers::check`].
    #[must_use]
    pub fn new(settings: ContainerSettings) -> Self {
        Self { settings, engine: watch::Sender::new(None), leftovers_removed: OnceCell::new() }
    }

    /// Finds and tries the engine. The first time that it works, this removes the containers of the node's last run.
    ///
    /// # Errors
    /// Says why the engine does not work.
    pub async fn check(&self) -> Result<(), String> {
        let found = self.working_engine().await;
        self.engine.send_replace(Some(found.clone()));
        found.map(drop)
    }

    async fn working_engine(&self) -> Result<Arc<Engine>, String> {
        let engine = Engine::find(self.settings.clone()).await?;
        let listed = engine.own_containers().await?;
        let remove_leftovers = || async {
            for id in listed.split_whitespace() {
                engine.remove(id).await;
            }
        };
        self.leftovers_removed.get_or_init(remove_leftovers).await;
        Ok(Arc::new(engine))
    }

    /// Waits until an attempt has found that the engine does not work. Returns the reason.
    pub async fn until_broken(&self) -> String {
        let mut states = self.engine.subscribe();
        // The channel can't close, since `self` has its sender.
        let state = states.wait_for(|engine| matches!(engine, Some(Err(_)))).await.ok();
        state.and_then(|engine| engine.clone()?.err()).unwrap_or_default()
    }

    /// Gets the image of an attempt, and returns its container, which has not started.
    pub(super) async fn for_attempt(
        &self,
        image: &str,
        payload: &ExecPayload,
        task: &Task,
    ) -> Result<Container, AttemptStatus> {
        let checked = self.engine.subscribe().wait_for(Option::is_some).await.ok().and_then(|engine| engine.clone());
        let engine = match checked.unwrap_or_else(|| Err("it has not been checked".to_owned())) {
            Ok(engine) => engine,
            Err(why) => return Err(broken(task, &why).await),
        };
        let name = format!("relais-{}-{}-{}", self.settings.node, task.job, task.fence);

        let found = match image::get(&engine, image, &name, task).await {
            Ok(found) => found,
            Err(why) => return Err(self.not_started(image, &why, task).await),
        };
        if payload.command.is_empty() && found.command.is_empty() {
            let message = format!("the image {image} has no default command; give the job a `command`");
            return Err(AttemptStatus::failed(ErrorKind::Spawn, message));
        }

        Ok(Container {
            engine,
            name,
            image: found,
            is_confined: task.fields.confinement().is_some(),
            cwd: payload.cwd.as_ref().map(Into::into),
            options: payload.container.clone(),
            limits: task.fields.limits().copied().unwrap_or_default(),
        })
    }

    /// Returns the end of an attempt whose container has not started. If the engine is broken, the job is not at fault.
    pub(super) async fn not_started(&self, image: &str, why: &str, task: &Task) -> AttemptStatus {
        if let Err(why) = self.check().await {
            return broken(task, &why).await;
        }
        let message = format!("node `{}` can't start a container from the image {image}: {why}", task.node_name);
        AttemptStatus { exit_code: Some(NOT_STARTED), ..AttemptStatus::failed(ErrorKind::Spawn, message) }
    }
}

async fn broken(task: &Task, why: &str) -> AttemptStatus {
    // Until the dispatcher knows, it would send the job here again at once, and use up all of its attempts.
    tokio::time::sleep(Containers::CHECK_INTERVAL).await;
    AttemptStatus::node_fault(format!("the container engine on node `{}` isn't working: {why}", task.node_name))
}

/// Returns the line of an engine's output that says what went wrong.
pub(super) fn complaint(output: &[u8]) -> Option<String> {
    let output = String::from_utf8_lossy(output);
    let mut lines =
        output.lines().rev().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("relais: pulling "));
    let marked = lines.clone().find_map(|line| line.strip_prefix("Error: ").or(line.strip_prefix("docker: ")));
    marked.or(lines.next()).map(str::to_owned)
}
