//! The executor of kind `copy`: runs the engine like an `exec` job, and tells it how many copies share its connections.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::jobs::copy_tasks;
use crate::jobs::copy_tunnels::{CopyTunnels, EngineSocket, Failure};
use crate::jobs::inputs::JobInputs;
use crate::jobs::scans;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_formats::{CopyTask, READING_VARIABLE, SEEN_VARIABLE, ScanTask, Task as EngineTask};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::{Call, Reply};
use relais_protocol::record::Record;
use relais_worker::executor::{AttemptResult, Exec, Executor, Outcome, StopReason, StopSignal, Task};
use relais_workflow::cursors;
use serde_json::{Map, Value};
use std::error::Error;
use std::fs::Permissions;
use std::future::pending;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tempfile::{NamedTempFile, TempDir};
use tokio::sync::watch;

/// How often a copy learns its share of the bandwidth.
const SHARES_INTERVAL: Duration = Duration::from_secs(2);

/// The executor of kind `copy`.
pub(crate) struct CopyExecutor {
    /// The node, for its counters.
    pub node: Arc<Node>,
    /// Starts the engine.
    pub exec: Arc<Exec>,
    /// Asks the dispatcher.
    pub inputs: Arc<JobInputs>,
    /// Stores records.
    pub client: Arc<DispatcherClient>,
    /// Reaches the far end.
    pub tunnels: Arc<CopyTunnels>,
}

impl CopyExecutor {
    async fn attempt(&self, mut task: Task, stop: StopSignal) -> AttemptResult {
        task.extra_env.extend(copy_tasks::engine_env(&self.node));
        let shares = self.write_shares(shares_file(&mut task));
        let parsed = serde_json::from_str(&task.payload).ok();
        let is_sql = matches!(parsed, Some(EngineTask::Sql(_)));
        let step = JobRole::of_order(&task.fields).step();
        let delivers = step.is_some_and(|step| !step.keep.is_empty());

        let (copy, scan) = match parsed {
            Some(EngineTask::Copy(copy)) => (Some(copy), None),
            Some(EngineTask::Scan(scan)) => (None, Some((scan, EngineFile::new(&mut task, SEEN_VARIABLE)))),
            _ => (None, None),
        };
        let seen =
            copy.as_ref().is_some_and(|copy| copy.seen.is_some()).then(|| EngineFile::new(&mut task, SEEN_VARIABLE));
        let records_reading = copy.as_ref().is_some_and(|copy| copy.records_reading);
        let reading = records_reading.then(|| EngineFile::new(&mut task, READING_VARIABLE));
        let far = copy.as_ref().and_then(|copy| copy.far.clone());
        let far = far.map(|far| (far, EngineSocket::new().inspect(|socket| task.extra_env.push(socket.variable()))));
        let (attempt, progress, mut failure) = ((task.job, task.fence), task.progress.clone(), None);
        let confinement = task.fields.confinement().cloned();
        let tunnel = async {
            failure = match far {
                Some((far, Ok(socket))) => {
                    self.tunnels.connect(socket, far, confinement.as_deref(), attempt, progress).await.err()
                }
                Some((_, Err(error))) => Some(error.into()),
                None => None,
            };
            pending::<!>().await
        };
        let engine = copy_tasks::engine(std::mem::take(&mut task.payload));
        let (to_engine, engine_stop) = watch::channel(None);
        // SQL has nothing to continue, and must end its statement on the server.
        let engine_stop = if is_sql { stop.clone() } else { engine_stop };
        let mut ended = tokio::select! {
            biased;
            never = pass_on(stop.clone(), to_engine) => match never {},
            ended = self.exec.run_process(engine, task, engine_stop) => ended,
            never = shares => match never {},
            never = tunnel => match never {},
        };
        take_engine_error(&mut ended);
        // The files for later steps are gone with an attempt that has failed.
        let has_lost_files = delivers && ended.outcome != Outcome::Succeeded;
        if let Some(copy) = &copy
            && !has_lost_files
            && let Err(why) = self.move_cursor(copy, &ended, seen).await
            && ended.outcome == Outcome::Succeeded
        {
            let message =
                format!("the data was copied, but the cursor could not be saved: {why}; retry the job or its run");
            (ended.outcome, ended.error) = (Outcome::Failed, Some((ErrorKind::Worker, message)));
        }
        if let Some(file) = reading
            && ended.outcome == Outcome::Succeeded
            && let Err(why) = self.save_reading(attempt.0, file).await
        {
            let message =
                format!("the data was copied, but the list of its files could not be saved: {why}; retry the run");
            (ended.outcome, ended.error) = (Outcome::Failed, Some((ErrorKind::Worker, message)));
        }
        if let Some((scan, file)) = scan
            && ended.outcome == Outcome::Succeeded
            && let Err(why) = self.start_runs(&scan, ended.result.as_deref(), file).await
        {
            let message = format!("the runs for the new files could not be started: {why}");
            (ended.outcome, ended.error) = (Outcome::Failed, Some((ErrorKind::Worker, message)));
        }
        match (ended.outcome, failure) {
            (Outcome::Succeeded, _) => ended.result.iter().for_each(|result| self.count(result)),
            (Outcome::Cancelled, _) if *stop.borrow() == Some(StopReason::Shutdown) => {
                ended.stopped = Some(StopReason::Shutdown);
                ended.error = Some((ErrorKind::Cancelled, "stopped because its node was shutting down".to_owned()));
            }
            (Outcome::Failed, Some(Failure::Refused(why))) => ended.error = Some((ErrorKind::Worker, why)),
            (Outcome::Failed, Some(Failure::Lost(why))) => {
                (ended.outcome, ended.error) = (Outcome::NodeFault, Some((ErrorKind::Worker, why)));
            }
            _ => {}
        }
        ended
    }

    async fn move_cursor(
        &self,
        copy: &CopyTask,
        ended: &AttemptResult,
        file: Option<std::io::Result<EngineFile>>,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let seen = match file.transpose()? {
            Some(file) => Some(tokio::fs::read_to_string(file.file.path()).await?),
            None => None,
        };
        let result = match &ended.result {
            Some(text) if ended.outcome == Outcome::Succeeded => Some(serde_json::from_str(text)?),
            _ => None,
        };

        let records = cursors::after_attempt(copy, result.as_ref(), seen);
        self.client.clone().propose(records).await.map_err(|_| "the journal write failed")?;
        Ok(())
    }

    async fn save_reading(
        &self,
        job: JobId,
        file: std::io::Result<EngineFile>,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let record = tokio::fs::read_to_string(file?.file.path()).await?;
        // An attempt that only finds the receipt of an earlier one doesn't know which files that one loaded.
        if !record.is_empty() {
            let change = Record::DocumentChanged(Box::new(copy_tasks::reading_change(job, record)));
            self.client.clone().propose(vec![change]).await.map_err(|_| "the journal write failed")?;
        }
        Ok(())
    }

    async fn start_runs(
        &self,
        scan: &ScanTask,
        result: Option<&str>,
        file: std::io::Result<EngineFile>,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let seen = tokio::fs::read_to_string(file?.file.path()).await?;
        let found = serde_json::from_str(result.unwrap_or_default())?;
        Ok(scans::start_runs(&self.node, &self.client, scan, &found, seen).await?)
    }

    /// Keeps the file up to date. While there is no dispatcher, the last shares hold.
    async fn write_shares(&self, file: std::io::Result<NamedTempFile>) -> ! {
        let warn = |error| {
            tracing::warn!(%error, "can't create a temporary file; this copy won't share its bandwidth limit \
            with other copies")
        };
        let Ok(file) = file.map_err(warn) else { pending::<!>().await };
        let mut written = Vec::new();
        loop {
            if let Ok(Reply::ConnectionUsers(users)) = self.inputs.ask(Call::ConnectionUsers).await
                && users != written
                && tokio::fs::write(file.path(), Value::from_iter(users.clone()).to_string()).await.is_ok()
            {
                written = users;
            }
            tokio::time::sleep(SHARES_INTERVAL).await;
        }
    }

    fn count(&self, result: &str) {
        let (result, counters) = (serde_json::from_str::<Value>(result).unwrap_or_default(), &self.node.counters);
        if result["dry_run"] != true {
            counters.copied_bytes.fetch_add(result["bytes"].as_u64().unwrap_or(0), Ordering::Relaxed);
            counters.copied_files.fetch_add(result["files"]["copied"].as_u64().unwrap_or(0), Ordering::Relaxed);
        }
    }
}

/// Moves the message of an engine that has failed from its result to the error of the attempt.
fn take_engine_error(ended: &mut AttemptResult) {
    let Some(Ok(mut result)) = ended.result.as_deref().map(serde_json::from_str::<Map<String, Value>>) else { return };
    let Some(Value::String(message)) = result.remove(relais_copy::RESULT_ERROR) else { return };
    ended.result = (!result.is_empty()).then(|| Value::from(result).to_string());
    match (ended.outcome, ended.exit_code) {
        (Outcome::Failed, Some(1)) => ended.error = Some((ErrorKind::Worker, message)),
        (Outcome::Failed, Some(2)) => ended.error = Some((ErrorKind::WorkerFinal, message)),
        _ => {}
    }
}

impl Executor for CopyExecutor {
    fn run(self: Arc<Self>, task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        async move { self.attempt(task, stop).await }.boxed()
    }
}

/// Passes the reasons to stop on to the engine. It removes its partial files when it gets SIGTERM. So it is killed when
/// its node shuts down, and the next attempt continues them.
async fn pass_on(mut stop: StopSignal, to_engine: watch::Sender<Option<StopReason>>) -> ! {
    loop {
        let reason = *stop.borrow_and_update();
        to_engine.send_replace(if reason == Some(StopReason::Shutdown) { Some(StopReason::Fenced) } else { reason });
        if stop.changed().await.is_err() {
            pending::<!>().await;
        }
    }
}

/// Creates the file for the shares. The engine may run as a user who can't reach the node's folders.
fn shares_file(task: &mut Task) -> std::io::Result<NamedTempFile> {
    let file = NamedTempFile::with_prefix("relais-shares-")?;
    file.as_file().set_permissions(Permissions::from_mode(0o644))?;
    task.extra_env.push(("RELAIS_SHARES_FILE".to_owned(), file.path().display().to_string()));
    Ok(file)
}

/// A file in which the engine leaves a list for the node. The engine's user may be any, so all may write it, but only the engine learns its name.
struct EngineFile {
    file: NamedTempFile,
    _folder: TempDir,
}

impl EngineFile {
    fn new(task: &mut Task, variable: &str) -> std::io::Result<Self> {
        let folder =
            tempfile::Builder::new().prefix("relais-seen-").permissions(Permissions::from_mode(0o700)).tempdir()?;
        let file = tempfile::Builder::new().rand_bytes(24).tempfile_in(&folder)?;
        file.as_file().set_permissions(Permissions::from_mode(0o666))?;
        std::fs::set_permissions(&folder, Permissions::from_mode(0o711))?;
        task.extra_env.push((variable.to_owned(), file.path().display().to_string()));
        Ok(Self { file, _folder: folder })
    }
}
