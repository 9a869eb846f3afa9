//! The processes with which this node reads outboxes. A database that hangs then costs only a process, which can be killed.

use crate::base::node::Node;
use crate::jobs::copy_tasks::engine_env;
use parking_lot::Mutex;
use relais_protocol::access::secret::Plaintext;
use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::{Instant, timeout};

/// The argument with which this program serves an outbox.
pub(crate) const COMMAND: &str = "__outbox";
/// How long a task may take, including the login.
pub(super) const TASK_LIMIT: Duration = Duration::from_secs(20);
const IDLE_LIMIT: Duration = Duration::from_secs(10);

struct Engine {
    _process: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    used_at: Instant,
}

impl Engine {
    fn start(node: &Node) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.arg(COMMAND).env_clear().envs(engine_env(node)).kill_on_drop(true);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let (input, output) = process.stdin.take().zip(process.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { _process: process, input, output: BufReader::new(output), used_at: Instant::now() })
    }

    async fn exchange(&mut self, task: &str) -> io::Result<String> {
        self.input.write_all(format!("{task}\n").as_bytes()).await?;
        let mut answer = String::new();
        if self.output.read_line(&mut answer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.used_at = Instant::now();
        Ok(answer)
    }
}

pub(crate) struct Engines {
    node: Arc<Node>,
    /// By connection. A busy engine isn't here, so it is killed if its task is cancelled.
    idle: Mutex<BTreeMap<String, Engine>>,
}

impl Engines {
    pub(super) fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, idle: Mutex::default() })
    }

    /// Returns the engine's answer to a task.
    pub(crate) async fn run(&self, connection: &str, task: Plaintext) -> Result<Plaintext, String> {
        let failed = |error: io::Error| format!("the process that reads the outbox failed: {error}");
        let idle = self.idle.lock().remove(connection);
        let mut engine = idle.map_or_else(|| Engine::start(&self.node), Ok).map_err(failed)?;

        let late = |_| format!("the database didn't answer within {} seconds", TASK_LIMIT.as_secs());
        let answer = timeout(TASK_LIMIT, engine.exchange(&task.0)).await.map_err(late)?.map_err(failed)?;
        self.idle.lock().insert(connection.to_owned(), engine);
        Ok(Plaintext(answer))
    }

    pub(crate) async fn stop_idle(self: Arc<Self>) {
        loop {
            self.node.next_tick(IDLE_LIMIT).await;
            self.idle.lock().retain(|_, engine| engine.used_at.elapsed() < IDLE_LIMIT);
        }
    }
}
