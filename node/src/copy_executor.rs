//! The executor of kind `copy`: runs the engine like an `exec` job, and tells it how many copies share its connections.

use crate::job_inputs::JobInputs;
use crate::node::Node;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_protocol::message::{Call, Reply};
use relais_worker::executor::{AttemptResult, ErrorType, Exec, Executor, Outcome, StopSignal, Task};
use serde_json::Value;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often a copy learns its share of the bandwidth.
const SHARES_INTERVAL: Duration = Duration::from_secs(2);
/// The variables of the node with which a copy reaches servers in the same way as an `http` job.
const INHERITED: [&str; 8] =
    ["SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];

/// The executor of kind `copy`.
pub(crate) struct CopyExecutor {
    /// The node, for its counters.
    pub node: Arc<Node>,
    /// Starts the engine.
    pub exec: Arc<Exec>,
    /// Asks the dispatcher.
    pub inputs: Arc<JobInputs>,
}

impl CopyExecutor {
    /// Keeps the file up to date. While there is no dispatcher, the last shares hold.
    async fn write_shares(&self, file: &Path) -> std::convert::Infallible {
        let mut written = Vec::new();
        loop {
            if let Ok(Reply::ConnectionUsers(users)) = self.inputs.ask(Call::ConnectionUsers).await
                && users != written
                && tokio::fs::write(file, Value::from_iter(users.clone()).to_string()).await.is_ok()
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

/// Returns the error of an engine that has ended with a message. Its lines about files are JSON.
fn engine_error(ended: &AttemptResult) -> Option<(ErrorType, String)> {
    let kind = match (ended.outcome, ended.exit_code) {
        (Outcome::Failed, Some(1)) => ErrorType::Worker,
        (Outcome::Failed, Some(2)) => ErrorType::WorkerFinal,
        _ => return None,
    };
    let tail = String::from_utf8_lossy(&ended.output.tail);
    let message =
        tail.lines().rfind(|line| !line.ends_with('}') && !line.starts_with("relais: ") && !line.is_empty())?;
    Some((kind, message.to_owned()))
}

impl Executor for CopyExecutor {
    fn run(self: Arc<Self>, mut task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        async move {
            let inherited = INHERITED.iter().filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)));
task.extra_env.extend(inherited);
// The engine may run as a user who can't reach the node's folders.
            let shares = tempfile::NamedTempFile::with_prefix("relais-shares-");
            let shares = shares.and_then(|file| file.as_file().set_permissions(Permissions::from_mode(0o644)).map(|()| file));
            let mut ended = match &shares {
                Ok(file) => {
                    task.extra_env.push(("RELAIS_SHARES_FILE".to_owned(), file.path().display().to_string()));
                    tokio::select! {
                        ended = self.exec.clone().run(task, stop) => ended,
                        never = self.write_shares(file.path()) => match never {},
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, job = %task.job, "can't create a temporary file; the copy does not share its bandwidth");
                    self.exec.clone().run(task, stop).await
                }
            };
            ended.error = engine_error(&ended).or(ended.error);
            ended.result.iter().filter(|_| ended.outcome == Outcome::Succeeded).for_each(|result| self.count(result));
            ended
        }
        .boxed()
    }
}
