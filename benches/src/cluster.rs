//! A cluster of real processes on loopback. The processes end with their value.

use crate::Failed;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_test_support::http::{Answer, Http, request};
use relais_test_support::ports::free_address;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::Instant;

/// The nodes that a cluster starts with. They vote.
pub const VOTERS: usize = 3;
/// The number of nodes that join at the same time.
const JOIN_AT_ONCE: usize = 10;
/// The time in which all nodes must be online and agree on a dispatcher.
const WHOLE_LIMIT: Duration = Duration::from_secs(120);
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Node {
    /// The name, such as `n1`.
    pub name: String,
    pub http: SocketAddr,
    quic: SocketAddr,
    slots: u32,
    folder: PathBuf,
    join: Option<(String, String)>,
    child: Option<Child>,
}

/// The state of the cluster on which all nodes agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// The dispatcher's index in [`Cluster::nodes`].
    pub dispatcher: usize,
    /// The epoch, which increases with each election.
    pub epoch: u64,
}

#[derive(Debug)]
pub struct Cluster {
    /// The nodes. This field is before the folder, so that it is dropped first.
    pub nodes: Vec<Node>,
    program: PathBuf,
    folder: TempDir,
}

/// Returns the program to measure: the one in `RELAIS_BIN`, or the one next to the benchmark.
///
/// # Errors
/// When it is not there, with what to do.
pub fn program() -> Result<PathBuf, Failed> {
    if let Some(named) = std::env::var_os("RELAIS_BIN") {
        return Ok(PathBuf::from(named));
    }
    let program = relais_test_support::built::profile_directory()?.join("relais");
    if !program.is_file() {
        return Err(Failed::NoProgram(format!(
            "{} is missing: build it with `cargo build --release`, or name another program in RELAIS_BIN",
            program.display()
        )));
    }
    Ok(program)
}

/// Calls `look` every 2 ms until it returns a value.
///
/// # Errors
/// When `limit` is over before that.
pub fn until<T>(what: &str, limit: Duration, mut look: impl FnMut() -> Option<T>) -> Result<T, Failed> {
    let end = Instant::now() + limit;
    loop {
        if let Some(seen) = look() {
            return Ok(seen);
        }
        if Instant::now() >= end {
            return Err(Failed::Late(what.to_owned()));
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

impl Cluster {
    /// Starts three nodes with their data in `folder`, and waits until they are one cluster with three voters.
    ///
    /// # Errors
    /// When that does not come about.
    pub fn start(program: &Path, folder: &Path, slots: u32) -> Result<Self, Failed> {
        let mut cluster = Self::start_alone(program, folder, slots)?;
        cluster.grow(VOTERS - 1, slots)?;
        Ok(cluster)
    }

    /// Starts a cluster of one node.
    ///
    /// # Errors
    /// When it does not serve.
    pub fn start_alone(program: &Path, folder: &Path, slots: u32) -> Result<Self, Failed> {
        let folder = tempfile::Builder::new().prefix("cluster-").tempdir_in(folder)?;
        let mut cluster = Self { nodes: Vec::new(), program: program.to_owned(), folder };
        cluster.grow(1, slots)?;
        Ok(cluster)
    }

    /// Adds nodes in small groups, and waits until all are online.
    ///
    /// # Errors
    /// When that does not come about.
    pub fn grow(&mut self, nodes: usize, slots: u32) -> Result<(), Failed> {
        for from in (0..nodes).step_by(JOIN_AT_ONCE) {
            (from..nodes.min(from + JOIN_AT_ONCE)).try_for_each(|_| self.add(slots))?;
            self.await_whole()?;
        }
        Ok(())
    }

    fn add(&mut self, slots: u32) -> Result<(), Failed> {
        let (name, folder) = (format!("n{}", self.nodes.len() + 1), self.folder.path().to_owned());
        let join = match self.nodes.first() {
            Some(first) => Some(until("the first node's join line", WHOLE_LIMIT, || first.join_line())?),
            None => None,
        };
        let (http, quic) = (free_address(), free_address());
        let mut node = Node { name, http, quic, slots, folder, join, child: None };
        node.start(&self.program)?;
        self.nodes.push(node);
        Ok(())
    }

    /// Returns the nodes that the cluster started with.
    #[must_use]
    pub fn voters(&self) -> &[Node] {
        &self.nodes[..VOTERS.min(self.nodes.len())]
    }

    /// Sets the number of slots of some nodes.
    ///
    /// # Errors
    /// When it is refused.
    pub fn set_slots(&self, nodes: std::ops::Range<usize>, slots: u32) -> Result<(), Failed> {
        let set = |node: &Node| {
            self.nodes[0].change("PATCH", &format!("/v1/nodes/{}", node.name), &format!("{{\"slots\":{slots}}}"))
        };
        self.nodes[nodes].iter().try_for_each(set)
    }

    /// Changes cluster settings, given as JSON.
    ///
    /// # Errors
    /// When they are refused.
    pub fn set(&self, settings: &str) -> Result<(), Failed> {
        self.nodes[0].change("PATCH", "/v1/cluster/settings", settings)
    }

    /// Kills all nodes at the same time, like a power failure.
    ///
    /// # Errors
    /// When one does not run.
    pub fn kill_all(&mut self) -> Result<(), Failed> {
        self.nodes.iter().try_for_each(|node| node.signal(Signal::SIGKILL))?;
        Ok(self.nodes.iter_mut().try_for_each(Node::reap)?)
    }

    /// Waits until all nodes are online, and the voters are ready and agree on a dispatcher.
    ///
    /// # Errors
    /// When that takes too long, with the ends of the logs.
    pub fn await_whole(&self) -> Result<ClusterView, Failed> {
        let whole = until("a whole cluster", WHOLE_LIMIT, || self.agreed());
        whole.map_err(|_| {
            let logs: Vec<String> = self.voters().iter().map(Node::log_end).collect();
            Failed::Late(format!("a whole cluster; the logs end so:\n{}", logs.join("\n")))
        })
    }

    fn agreed(&self) -> Option<ClusterView> {
        let first = self.view(&self.nodes[0])?;
        self.voters()[1..].iter().all(|node| self.view(node) == Some(first)).then_some(first)
    }

    /// Returns the state of the cluster as a node sees it, if the cluster is complete.
    fn view(&self, node: &Node) -> Option<ClusterView> {
        let cluster = node.read("/v1/cluster").ok()?;
        let name = cluster["dispatcher"].as_str()?;
        let dispatcher = self.nodes.iter().position(|node| node.name == name)?;
        let whole = cluster["status"] == "running"
            && cluster["nodes"]["online"] == self.nodes.len()
            && node.figure("relais_journal_voters").ok()? == self.voters().len() as f64;
        whole.then_some(ClusterView { dispatcher, epoch: cluster["epoch"].as_u64()? })
    }

    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(|node| node.child.as_ref()).map(Child::id).collect()
    }

    /// Returns the sum of a metric over all nodes.
    ///
    /// # Errors
    /// When a node does not answer, or has no such figure.
    pub fn sum(&self, figure: &str) -> Result<f64, Failed> {
        self.nodes.iter().map(|node| node.figure(figure)).sum()
    }

    /// Restarts a node that was killed.
    ///
    /// # Errors
    /// When it can't be started.
    pub fn restart(&mut self, number: usize) -> Result<(), Failed> {
        Ok(self.nodes[number].start(&self.program)?)
    }
}

impl Node {
    fn start(&mut self, program: &Path) -> io::Result<()> {
        let data = self.folder.join(&self.name);
        let mut command = Command::new(program);
        command.args(["start", "--exit-with-stdin", "--name", &self.name]).arg("--data-dir").arg(&data);
        command.args(["--http", &self.http.to_string(), "--listen", &self.quic.to_string()]);
        command.args(["--slots", &self.slots.to_string()]);
        if let Some((at, token)) = self.join.as_ref().filter(|_| !data.exists()) {
            command.args(["--join", at]).env("RELAIS_JOIN_TOKEN", token);
        }
        command.stdin(Stdio::piped()).stdout(self.file("out")?).stderr(self.file("log")?).env("NO_COLOR", "1");
        self.child = Some(command.spawn()?);
        Ok(())
    }

    fn path(&self, kind: &str) -> PathBuf {
        self.folder.join(format!("{}.{kind}", self.name))
    }

    fn file(&self, kind: &str) -> io::Result<File> {
        OpenOptions::new().create(true).append(true).open(self.path(kind))
    }

    fn join_line(&self) -> Option<(String, String)> {
        let output = std::fs::read_to_string(self.path("out")).ok()?;
        // An incomplete line could contain half a token.
        let lines = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let words: Vec<&str> = lines.flat_map(str::split_whitespace).collect();
        let after = |flag| Some((*words.get(words.iter().position(|word| *word == flag)? + 1)?).to_owned());
        Some((after("--join")?, after("--token")?))
    }

    fn log_end(&self) -> String {
        let log = std::fs::read_to_string(self.path("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        format!("{}:\n{}", self.name, lines[lines.len().saturating_sub(8)..].join("\n"))
    }

    /// Sends a signal to the node's process.
    ///
    /// # Errors
    /// When it does not run.
    pub fn signal(&self, signal: Signal) -> Result<(), Failed> {
        let child = self.child.as_ref().ok_or_else(|| Failed::Answer(format!("{} does not run", self.name)))?;
        let pid = Pid::from_raw(child.id().cast_signed());
        kill(pid, signal).map_err(|error| Failed::Io(error.into()))
    }

    /// Waits for the exit of the process after a kill.
    ///
    /// # Errors
    /// When it can't be waited for.
    pub fn reap(&mut self) -> io::Result<()> {
        self.child.take().map_or(Ok(()), |mut child| child.wait().map(drop))
    }

    /// Opens a connection to the node's API.
    ///
    /// # Errors
    /// When it does not listen.
    pub fn connect(&self) -> io::Result<Http> {
        Http::open(self.http, REQUEST_LIMIT)
    }

    /// Sends one request to the node's API.
    ///
    /// # Errors
    /// When no answer comes.
    pub fn ask(&self, method: &str, target: &str, body: &str) -> Result<Answer, Failed> {
        let headers = if body.is_empty() { "" } else { "Content-Type: application/json\r\n" };
        Ok(self.connect()?.send_built(&request(method, target, headers, body.as_bytes()))?)
    }

    /// Sends one request for a change, which must succeed.
    fn change(&self, method: &str, target: &str, body: &str) -> Result<(), Failed> {
        let answer = self.ask(method, target, body)?;
        if answer.status < 300 {
            return Ok(());
        }
        Err(Failed::Answer(format!("{method} {target} {body} was answered {}: {}", answer.status, answer.text())))
    }

    /// Returns the disk space that the node's data uses, in bytes.
    ///
    /// # Errors
    /// When they can't be read.
    pub fn disk_bytes(&self) -> io::Result<u64> {
        used(&self.folder.join(&self.name))
    }

    /// Reads a JSON document from the API.
    ///
    /// # Errors
    /// When the answer is not 200.
    pub fn read(&self, target: &str) -> Result<Value, Failed> {
        let answer = self.ask("GET", target, "")?;
        if answer.status == 200 {
            return Ok(answer.json());
        }
        Err(Failed::Answer(format!("{} answered GET {target} with {}: {}", self.name, answer.status, answer.text())))
    }

    /// Returns the value of a metric.
    ///
    /// # Errors
    /// When it does not answer, or has no such figure.
    pub fn figure(&self, name: &str) -> Result<f64, Failed> {
        let page = self.ask("GET", "/metrics", "")?.text();
        let value = page.lines().filter_map(|line| line.split_once(' ')).find(|(known, _)| *known == name);
        let value = value.and_then(|(_, value)| value.parse().ok());
        value.ok_or_else(|| Failed::Answer(format!("{} has no figure {name}", self.name)))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns the disk space that a folder uses, in bytes.
fn used(folder: &Path) -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut sum = 0;
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        // A running node may have removed the file.
        let Ok(meta) = path.symlink_metadata() else { continue };
        sum += if meta.is_dir() { used(&path)? } else { meta.blocks() * 512 };
    }
    Ok(sum)
}
