//! The node's side of the spawner: starts the spawner process, sends it the processes to run, and restarts it if it
//! dies.
//!
//! If the spawner dies, its jobs have no supervisor. The node then kills their processes, which it finds by process
//! group and by [`AttemptTag`]. Their attempts fail with [`SpawnError::SpawnerDied`].

use super::messages::{Event, Exit, FrameBuffer, Request, RunAs, StartRequest, encode};
use super::node_socket::DESCRIPTORS_MAX;
use super::processes::{self, AttemptTag};
use crate::control_groups::GroupSpec;
use crate::lease::{AttemptLease, NodeLease};
use parking_lot::Mutex;
use relais_protocol::time::Mono;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};
use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

/// The highest number of requests in a batch. Each request may need three descriptors, and a limit of 256 open files
/// must suffice.
const BATCH_MAX: usize = DESCRIPTORS_MAX / 6;
/// The pause before a spawner that died is restarted.
const RESTART_AFTER: Duration = Duration::from_millis(200);

/// Everything that is needed to start a process.
#[derive(Debug)]
pub struct ProcessSpec {
    /// The program's path. PATH is not searched.
    pub program: PathBuf,
    /// The arguments, including the program's name.
    pub argv: Vec<String>,
    /// The complete environment. The variables with the job id and the fencing token help to find orphaned processes.
    pub env: Vec<(String, String)>,
    /// The working folder.
    pub cwd: PathBuf,
    /// The standard input. `None` means empty.
    pub stdin: Option<OwnedFd>,
    /// The standard output.
    pub stdout: OwnedFd,
    /// The standard error.
    pub stderr: OwnedFd,
    /// The process is killed when this lease ends, unless [`Spawner::set_lease`] renews it.
    pub lease: Option<AttemptLease>,
    /// The control group for the process and its descendants, if they have limits.
    pub group: Option<GroupSpec>,
    /// The user that it runs as, which only root can choose; `None` for the user of the node.
    pub user: Option<RunAs>,
    /// Its umask; `None` for 077.
    pub umask: Option<u32>,
    /// The command that runs when it has ended, before that is reported.
    pub clean_up: Option<super::CleanUp>,
}

/// The reasons why the end of a process is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpawnError {
    /// The process was never started.
    #[error("{message}")]
    Refused {
        /// The error number, if the operating system returned one.
        errno: Option<i32>,
        /// The reason.
        message: String,
    },
    /// The spawner died while the process was starting or running. The process was killed.
    #[error("this node's spawner process died, so the job's processes were killed; see the node's log for details")]
    SpawnerDied,
}

enum QueuedRequest {
    Start(u64, Box<ProcessSpec>),
    /// A request without descriptors.
    Plain(Box<Request>),
}

struct PendingProcess {
    pid: Option<i32>,
    tag: Option<AttemptTag>,
    exit: oneshot::Sender<Result<Exit, SpawnError>>,
}

#[derive(Default)]
struct Shared {
    pending: Mutex<HashMap<u64, PendingProcess>>,
    next_token: AtomicU64,
    pid: AtomicU32,
    stopping: Arc<AtomicBool>,
}

/// A handle to the node's spawner process. Cheap to clone. When the last clone and the last [`Process`] are dropped,
/// the spawner kills all remaining processes and exits.
#[derive(Clone)]
pub struct Spawner {
    queue: mpsc::UnboundedSender<QueuedRequest>,
    shared: Arc<Shared>,
}

/// A running process of a job. Dropping it before [`Process::exit`] has returned kills its process group.
pub struct Process {
    token: u64,
    exit: oneshot::Receiver<Result<Exit, SpawnError>>,
    ended: bool,
    queue: mpsc::UnboundedSender<QueuedRequest>,
}

impl Spawner {
    /// Starts the spawner process by running `program` with `args`. That program must call [`super::main`]. Call this
    /// within a tokio runtime.
    ///
    /// # Errors
    /// If the process can't be started.
    pub fn start(program: PathBuf, args: Vec<String>) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let (queue, receiver) = mpsc::unbounded_channel();
        let first = Child::start(&program, &args)?;
        shared.pid.store(first.pid, Ordering::Relaxed);
        tokio::spawn(run_spawner(program, args, first, receiver, Arc::clone(&shared)));
        Ok(Self { queue, shared })
    }

    /// Starts a process. If that fails, [`Process::exit`] returns the error.
    #[must_use]
    pub fn run(&self, start: ProcessSpec) -> Process {
        let token = self.shared.next_token.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, exit) = oneshot::channel();
        let tag = AttemptTag::of(start.env.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        self.shared.pending.lock().insert(token, PendingProcess { pid: None, tag, exit: sender });
        if self.queue.send(QueuedRequest::Start(token, Box::new(start))).is_err() {
            self.shared.pending.lock().remove(&token);
        }
        Process { token, exit, ended: false, queue: self.queue.clone() }
    }

    /// Returns a function that counts the bytes that a running process and its descendants have written. That function can block.
    pub(crate) fn write_counter(&self, process: &Process) -> impl Fn() -> Option<u64> + Send + use<> {
        let (shared, token) = (Arc::clone(&self.shared), process.token);
        move || {
            let pid = shared.pending.lock().get(&token)?.pid?;
            Some(processes::bytes_written(pid))
        }
    }

    /// Passes on the node's lease. The spawner keeps the time itself, so it also kills attempts if the node hangs. `now` and
    /// [`boot_ms`](super::boot_ms) are the same moment on the two clocks.
    pub fn set_lease(&self, lease: Option<NodeLease>, now: Mono, boot_ms: u64) {
        self.send(Request::Lease { lease, clock_offset_ms: boot_ms.wrapping_sub(now.0) });
    }

    /// Sets the text that [`main`](super::main) passes on if this process dies.
    pub fn set_death_notice(&self, notice: Option<String>) {
        self.send(Request::DeathNotice(notice));
    }

    fn send(&self, request: Request) {
        // The channel is closed only when the runtime shuts down. Then the spawner ends, too.
        self.queue.send(QueuedRequest::Plain(Box::new(request))).ok();
    }

    /// From now on SIGTERM and SIGINT do not end this process. They only set a flag, see [`Spawner::is_stopping`]. Jobs
    /// that end because of such a signal have not failed.
    ///
    /// # Errors
    /// If a signal handler can't be installed.
    pub fn await_stop(&self) -> io::Result<()> {
        use signal_hook::consts::{SIGINT, SIGTERM};
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&self.shared.stopping))?;
        }
        Ok(())
    }

    /// Returns whether the node was told to stop by a signal.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.shared.stopping.load(Ordering::Relaxed)
    }

    /// Checks that this node can start processes now. It runs no program and touches no user's file, so it is cheap
    /// enough for every few seconds. It waits for as long as the spawner is silent: the caller sets the time limit.
    ///
    /// # Errors
    /// Says why no process can be started.
    pub async fn check(&self) -> Result<(), String> {
        let (reader, writer) = io::pipe().map_err(|error| format!("can't open a pipe: {error}"))?;
        let mut process = self.run(ProcessSpec {
            program: "/".into(),
            argv: vec!["check".to_owned()],
            env: Vec::new(),
            cwd: "/".into(),
            stdin: None,
            stdout: writer.into(),
            stderr: reader.into(),
            lease: None,
            group: None,
            user: None,
            umask: None,
            clean_up: None,
        });

        match process.exit().await {
            // Only a process that was created can find out that a folder is no program.
            Ok(_) | Err(SpawnError::Refused { errno: Some(nix::libc::EACCES), .. }) => Ok(()),
            Err(SpawnError::Refused { message, .. }) => Err(message),
            Err(SpawnError::SpawnerDied) => Err("the spawner process died".to_owned()),
        }
    }

    /// Returns the process id of the spawner.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.shared.pid.load(Ordering::Relaxed)
    }
}

impl Process {
    /// Sends a signal to the process group. It is fine if the process has already ended.
    pub fn signal(&self, signal: nix::sys::signal::Signal) {
        // As in [`Spawner::send`]: without a runtime there is no process to signal.
        self.queue
            .send(QueuedRequest::Plain(Box::new(Request::Signal { token: self.token, signal: signal as i32 })))
            .ok();
    }

    /// Waits for the end of the process. Cancel safe. Don't call it again after it has returned.
    ///
    /// # Errors
    /// If the process was never started, or the spawner died.
    pub async fn exit(&mut self) -> Result<Exit, SpawnError> {
        let exit = (&mut self.exit).await.unwrap_or(Err(SpawnError::SpawnerDied));
        self.ended = true;
        exit
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.ended {
            self.signal(nix::sys::signal::Signal::SIGKILL);
        }
    }
}

/// A spawner process and the node's end of its socket.
struct Child {
    process: tokio::process::Child,
    pid: u32,
    socket: UnixStream,
}

impl Child {
    fn start(program: &PathBuf, args: &[String]) -> io::Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let socket = UnixStream::from_std(ours)?;
        let process = tokio::process::Command::new(program)
            .args(args)
            .stdin(Stdio::from(OwnedFd::from(theirs)))
            .stdout(Stdio::null())
            .process_group(0)
            .spawn()?;
        let pid = process.id().ok_or_else(|| io::Error::other("the spawner process has no id"))?;
        Ok(Self { process, pid, socket })
    }
}

async fn run_spawner(
    program: PathBuf,
    args: Vec<String>,
    first: Child,
    mut queue: mpsc::UnboundedReceiver<QueuedRequest>,
    shared: Arc<Shared>,
) {
    let mut next = Some(first);
    loop {
        let Some(mut child) = next.take() else {
            tokio::time::sleep(RESTART_AFTER).await;
            match Child::start(&program, &args) {
                Ok(child) => next = Some(child),
                Err(error) => {
                    tracing::error!(%error, program = %program.display(), "failed to restart the spawner process");
                    fail_pending(&mut queue, &shared).await;
                }
            }
            continue;
        };
        shared.pid.store(child.pid, Ordering::Relaxed);
        let is_done = tokio::select! {
            biased;
            is_done = serve(&child.socket, &mut queue, &shared) => is_done,
            // A process whose start hangs keeps the socket of a dead spawner open.
            Ok(_) = child.process.wait() => false,
        };
        // Closing the socket tells a healthy spawner to exit.
        drop(child.socket);
        if is_done {
            child.process.wait().await.ok();
            return;
        }
        child.process.kill().await.ok();
        tracing::error!("the spawner process died; its jobs are lost, and it will be restarted");
        fail_pending(&mut queue, &shared).await;
    }
}

/// Communicates with one spawner process. Returns `true` if it is no longer needed, `false` if it died.
async fn serve(socket: &UnixStream, queue: &mut mpsc::UnboundedReceiver<QueuedRequest>, shared: &Shared) -> bool {
    tokio::select! {
        sent = send_requests(socket, queue, shared) => match sent {
            Ok(()) => true,
            Err(error) => { tracing::error!(%error, "failed to write to the spawner process"); false }
        },
        error = receive_events(socket, shared) => {
            tracing::error!(%error, "failed to read from the spawner process");
            false
        }
    }
}

async fn send_requests(
    socket: &UnixStream,
    queue: &mut mpsc::UnboundedReceiver<QueuedRequest>,
    shared: &Shared,
) -> io::Result<()> {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let mut descriptors = Vec::new();
        let is_pending = |request: &QueuedRequest| match request {
            // Skip processes that have already failed because the previous spawner died.
            QueuedRequest::Start(token, _) => shared.pending.lock().contains_key(token),
            QueuedRequest::Plain(_) => true,
        };
        let requests: Vec<Request> =
            batch.drain(..).filter(is_pending).map(|request| into_request(request, &mut descriptors)).collect();
        if requests.is_empty() {
            continue;
        }
        match encode(&requests) {
            Ok(frame) => send(socket, &frame, &descriptors).await?,
            Err(_) => send_singly(socket, requests, descriptors, shared).await?,
        }
    }
    Ok(())
}

/// Sends the requests one by one if the batch can't be encoded. Then only the invalid request fails.
async fn send_singly(
    socket: &UnixStream,
    requests: Vec<Request>,
    descriptors: Vec<OwnedFd>,
    shared: &Shared,
) -> io::Result<()> {
    let mut descriptors = descriptors.into_iter();
    for request in requests {
        let (token, count) = match &request {
            Request::Start(command) => (Some(command.token), 2 + usize::from(command.stdin)),
            _ => (None, 0),
        };
        let own: Vec<OwnedFd> = descriptors.by_ref().take(count).collect();
        match encode(&[request]) {
            Ok(frame) => send(socket, &frame, &own).await?,
            Err(error) => {
                let pending = token.and_then(|token| shared.pending.lock().remove(&token));
                if let Some(pending) = pending {
                    pending.exit.send(Err(SpawnError::Refused { errno: None, message: error.to_string() })).ok();
                }
            }
        }
    }
    Ok(())
}

fn into_request(request: QueuedRequest, descriptors: &mut Vec<OwnedFd>) -> Request {
    match request {
        QueuedRequest::Start(token, start) => {
            let stdin = start.stdin.is_some();
            descriptors.extend([start.stdout, start.stderr].into_iter().chain(start.stdin));
            Request::Start(StartRequest {
                token,
                program: start.program,
                argv: start.argv,
                env: start.env,
                cwd: start.cwd,
                stdin,
                lease: start.lease,
                group: start.group,
                user: start.user,
                umask: start.umask,
                clean_up: start.clean_up,
            })
        }
        QueuedRequest::Plain(request) => *request,
    }
}

/// Writes one frame. Its descriptors are sent with its first byte.
async fn send(socket: &UnixStream, frame: &[u8], descriptors: &[OwnedFd]) -> io::Result<()> {
    let mut sent = 0;
    while sent < frame.len() {
        sent += socket
            .async_io(Interest::WRITABLE, || {
                let borrowed: Vec<BorrowedFd<'_>> = match sent {
                    0 => descriptors.iter().map(AsFd::as_fd).collect(),
                    _ => Vec::new(),
                };
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
                let mut control = SendAncillaryBuffer::new(&mut space);
                if !borrowed.is_empty() && !control.push(SendAncillaryMessage::ScmRights(&borrowed)) {
                    return Err(io::Error::other("too many descriptors for one message"));
                }
                let parts = [IoSlice::new(&frame[sent..])];
                let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
                Ok(rustix::net::sendmsg(socket, &parts, &mut control, flags)?)
            })
            .await?;
    }
    Ok(())
}

/// Reads events until an error occurs, and returns the error.
async fn receive_events(socket: &UnixStream, shared: &Shared) -> io::Error {
    let mut frames = FrameBuffer::default();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let read = socket.async_io(Interest::READABLE, || socket.try_read(&mut buffer)).await;
        match read {
            Ok(0) => return io::ErrorKind::UnexpectedEof.into(),
            Ok(count) => frames.push(&buffer[..count]),
            Err(error) => return error,
        }
        loop {
            match frames.next() {
                Ok(Some(batch)) => batch.into_iter().for_each(|event| take_event(event, shared)),
                Ok(None) => break,
                Err(error) => return error,
            }
        }
    }
}

fn take_event(event: Event, shared: &Shared) {
    let (token, end) = match event {
        Event::Started { token, pid } => {
            if let Some(pending) = shared.pending.lock().get_mut(&token) {
                pending.pid = Some(pid);
            }
            return;
        }
        Event::SpawnFailed { token, errno, message } => (token, Err(SpawnError::Refused { errno, message })),
        Event::Exited { token, exit } => (token, Ok(exit)),
    };
    let pending = shared.pending.lock().remove(&token);
    if let Some(pending) = pending {
        // The receiver may be gone. The processes have ended in any case.
        pending.exit.send(end).ok();
    }
}

/// Fails all pending processes after the spawner died, and kills those that are still running.
async fn fail_pending(queue: &mut mpsc::UnboundedReceiver<QueuedRequest>, shared: &Shared) {
    // Requests that were not sent yet fail, too: the next spawner does not know their tokens.
    while queue.try_recv().is_ok() {}
    let left: Vec<PendingProcess> = shared.pending.lock().drain().map(|(_, pending)| pending).collect();
    let (pids, tags): (Vec<_>, Vec<_>) = left.iter().map(|w| (w.pid, w.tag.clone())).unzip();
    let killed = tokio::task::spawn_blocking(move || {
        pids.into_iter().flatten().for_each(processes::kill_group);
        let tags: Vec<AttemptTag> = tags.into_iter().flatten().collect();
        if tags.is_empty() {
            return;
        }
        for pid in processes::all() {
            if AttemptTag::of_process(pid).is_some_and(|tag| tags.contains(&tag)) {
                processes::kill_process(pid);
            }
        }
    });
    killed.await.ok();
    for pending in left {
        pending.exit.send(Err(SpawnError::SpawnerDied)).ok();
    }
}
