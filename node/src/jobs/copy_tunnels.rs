//! Connects the engine of a copy with its *far end*: a store that only other nodes see.
//!
//! ```text
//! engine ─ socket ─ the job's node ═ tunnel ═ (a voter ═ tunnel ═) far node ─ socket ─ engine ─ store
//! ```
//!
//! The nodes only pass bytes on. The far node gets the connection and its secrets from the dispatcher itself, so the
//! job's node never has them. A voter stands between the two only if they don't reach each other.

mod socket;

pub(crate) use socket::EngineSocket;

use crate::base::node::Node;
use crate::jobs::copy_tasks;
use crate::jobs::inputs::JobInputs;
use relais_formats::{FarEnd, Task as EngineTask};
use relais_host::entropy;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::nodes::node::{ISOLATED_LABEL, NodeRow};
use relais_protocol::queues::confinement::Confinement;
use relais_transport::Tunnel;
use relais_worker::executor::{Exec, InputError, InputSource, ProgressSink, StopReason, Task};
use relais_worker::output::Output;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy_buf, split};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// How long an attempt waits for a node that sees its far end.
const WAIT_LIMIT: Duration = Duration::from_secs(600);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time for the other node to send a request, or to read a refusal.
const MESSAGE_LIMIT: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 128 << 10;
const UNCONFINED: &str = "it doesn't provide the isolation or user account required by the job's queue";

/// The first message in a tunnel. The answer is a `Result<(), Failure>`.
#[derive(Serialize, Deserialize)]
struct Request {
    job: JobId,
    fence: Fence,
    from: NodeId,
    to: NodeId,
}

/// Why an attempt has no far end.
#[derive(Serialize, Deserialize)]
pub(crate) enum Failure {
    /// The job can't use it.
    Refused(String),
    /// A node or the network has failed. The job is not at fault.
    Lost(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Lost(error.to_string())
    }
}

/// Opens, relays and serves tunnels.
pub(crate) struct CopyTunnels {
    node: Arc<Node>,
    inputs: Arc<JobInputs>,
    output: Output,
    /// Starts engines, in this folder. A witness has none.
    pub(crate) exec: OnceLock<(Arc<Exec>, PathBuf)>,
}

impl CopyTunnels {
    /// Creates the service.
    pub(crate) fn new(node: Arc<Node>, inputs: Arc<JobInputs>, output: Output) -> Arc<Self> {
        Arc::new(Self { node, inputs, output, exec: OnceLock::new() })
    }

    /// Connects an engine with its far end until the engine ends.
    pub(crate) async fn connect(
        &self,
        socket: EngineSocket,
        far: FarEnd,
        confinement: Option<&Confinement>,
        (job, fence): (JobId, Fence),
        progress: Option<ProgressSink>,
    ) -> Result<(), Failure> {
        let (engine, deadline) = (socket.accept().await?, Instant::now() + WAIT_LIMIT);
        loop {
            let why = match self.choose(&far, confinement) {
                None if self.choose(&far, None).is_some() => UNCONFINED.to_owned(),
                None => {
                    self.check_limits(&far)?;
                    "no such node is online".to_owned()
                }
                Some(to) => {
                    let about = |why| format!("node `{}`: {why}", self.node.name_of(to));
                    match self.open(&Request { job, fence, from: self.node.id, to }).await {
                        Ok(tunnel) => {
                            let broke = |why| Failure::Lost(format!("lost the connection to {}", about(why)));
                            return self.pass(engine, tunnel, to).await.map_err(broke);
                        }
                        Err(Failure::Refused(why)) => return Err(Failure::Refused(about(why))),
                        Err(Failure::Lost(why)) => about(why),
                    }
                }
            };
            let need = format!("a node with access to the connection `{}` ({why})", far.connection);
            if Instant::now() > deadline {
                return Err(Failure::Refused(format!("waited 10 minutes for {need}; see `relais nodes`, and retry")));
            }
            progress.iter().for_each(|show| show(format!("waiting for {need}")));
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Fails if nodes see the far end, but none may work for this job. Waiting wouldn't change that.
    fn check_limits(&self, far: &FarEnd) -> Result<(), Failure> {
        let ledger = self.node.ledger.read();
        let mut seeing = ledger.nodes().filter(|row| row.has_labels(&far.nodes)).peekable();
        let Some(name) = seeing.peek().map(|row| row.name.clone()) else { return Ok(()) };
        if seeing.any(|row| row.may_serve(&far.queue, &far.nodes)) {
            return Ok(());
        }
        Err(Failure::Refused(format!(
            "node `{name}` has access to the connection `{}`, but its join token doesn't allow work from the queue `{}`; \
             see `relais node show {name}`, and run the copy in a queue that the node accepts",
            far.connection, far.queue
        )))
    }

    /// Chooses a node that sees the far end, at random, so that copies spread and a broken node is passed over.
    fn choose(&self, far: &FarEnd, confinement: Option<&Confinement>) -> Option<NodeId> {
        let can_serve = |row: &&NodeRow| {
            let works = row.accepts_work() && confinement.is_none_or(|confinement| row.can_confine(confinement));
            works && row.id != self.node.id && row.may_serve(&far.queue, &far.nodes)
        };
        self.node.ledger.read().nodes().filter(can_serve).map(|row| row.id).min_by_key(|_| entropy::random_u64())
    }

    async fn dial(&self, node: NodeId) -> io::Result<Tunnel> {
        let (transport, addr) =
            self.node.transport().zip(self.node.address_of(node)).ok_or(io::ErrorKind::NotConnected)?;
        transport.open_tunnel(node, addr).await
    }

    async fn open(&self, request: &Request) -> Result<Tunnel, Failure> {
        let relay = self.node.relay_to(request.to).filter(|_| request.from == self.node.id);
        let mut tunnel = match (self.dial(request.to).await, relay) {
            (Err(_), Some(voter)) => self.dial(voter).await?,
            (dialled, _) => dialled?,
        };
        send(&mut tunnel, request).await?;
        receive::<Result<(), Failure>>(&mut tunnel).await?.map(|()| tunnel)
    }

    /// Passes bytes in both directions until one side ends. It is an error unless `client` ends first.
    async fn pass(
        &self,
        client: impl AsyncRead + AsyncWrite,
        server: impl AsyncRead + AsyncWrite,
        peer: NodeId,
    ) -> Result<(), String> {
        let ((requests, mut to_client), (answers, mut to_server)) = (split(client), split(server));
        let mut requests = BufReader::with_capacity(BUFFER_BYTES, requests);
        let mut answers = BufReader::with_capacity(BUFFER_BYTES, answers);
        let removal = async {
            while !self.node.transport().is_some_and(|transport| transport.is_removed(peer)) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        // A local socket reports the end of its engine with an error of the system; a tunnel has none of those.
        let blame = |error: io::Error| error.raw_os_error().map(drop).ok_or_else(|| error.to_string());
        tokio::select! {
            biased;
            ended = copy_buf(&mut requests, &mut to_server) => ended.map_or_else(blame, |_| Ok(())),
            ended = copy_buf(&mut answers, &mut to_client) => ended.map_or_else(blame, |_| Err("it stopped".to_owned())),
            () = removal => Err("it was removed from the cluster".to_owned()),
        }
    }

    /// Handles a tunnel that `peer` has opened.
    pub(crate) async fn accept(self: Arc<Self>, peer: NodeId, mut tunnel: Tunnel) {
        let Ok(Ok(request)) = timeout(MESSAGE_LIMIT, receive::<Request>(&mut tunnel)).await else { return };
        let is_from_voter = self.node.election.view().voters.contains(&peer);
        let handled = match (request.to == self.node.id, request.from == peer) {
            (true, is_direct) if is_direct || is_from_voter => self.serve(&request, &mut tunnel).await,
            (false, true) => self.relay(&request, &mut tunnel).await,
            _ => Err(Failure::Lost("a tunnel can have only one relay, which must be a voter".to_owned())),
        };
        if handled.is_err() && send(&mut tunnel, &handled).await.is_ok() {
            let _ = timeout(MESSAGE_LIMIT, tunnel.read_u8()).await;
        }
    }

    async fn relay(&self, request: &Request, tunnel: &mut Tunnel) -> Result<(), Failure> {
        tracing::info!(job = %request.job, "relaying a copy between two nodes that can't reach each other");
        self.answer(request, tunnel, self.open(request).await?).await;
        Ok(())
    }

    /// Accepts a request. The job's node reports what goes wrong after that.
    async fn answer(&self, request: &Request, tunnel: &mut Tunnel, server: impl AsyncRead + AsyncWrite) {
        if send(tunnel, &Ok::<(), Failure>(())).await.is_ok() {
            let _ = self.pass(tunnel, server, request.from).await;
        }
    }

    /// Runs an engine for the far end, as long as the tunnel is open.
    async fn serve(&self, request: &Request, tunnel: &mut Tunnel) -> Result<(), Failure> {
        let Request { job, fence, from, .. } = *request;
        let (exec, folder) = self.exec.get().ok_or_else(|| Failure::Lost("it doesn't run jobs".to_owned()))?;
        let input = match self.inputs.input(job, fence).await {
            Ok(input) => input,
            Err(InputError::Refused(why)) => return Err(Failure::Refused(why)),
            Err(InputError::Unavailable(why)) => return Err(Failure::Lost(why)),
        };
        let engine_task = input.payload.unwrap_or_default().0;
        if !matches!(serde_json::from_str(&engine_task), Ok(EngineTask::Serve { node, .. }) if node == from) {
            return Err(Failure::Refused("the attempt is running on another node".to_owned()));
        }

        let needs_isolation = input.fields.confinement().is_some_and(|confinement| confinement.needs_isolation);
        if needs_isolation && !self.node.facts.read().labels.contains_key(ISOLATED_LABEL) {
            return Err(Failure::Lost(UNCONFINED.to_owned()));
        }

        let socket = EngineSocket::new()?;
        let task = Task {
            job,
            fence,
            attempt: fence.number(),
            kind: JobKind::Copy.name().to_owned(),
            payload: String::new(),
            fields: Fields::default()
                .with_optional(input.fields.limits().copied().map(field::Limits))
                .with_optional(input.fields.confinement().cloned().map(field::Confined)),
            timeout_ms: None,
            node_name: self.node.name.clone(),
            extra_env: copy_tasks::engine_env(&self.node).chain([socket.variable()]).collect(),
            work_dir: folder.clone(),
            // The engine acts only on requests of the attempt, which has a lease.
            lease: None,
            // No attempt has this number, so nobody takes it for the job's output.
            output: self.output.capture(job, 0),
            progress: None,
            input: Default::default(),
        };
        let (stop, stopped) = watch::channel(None);
        let mut running = Box::pin(exec.run_process(copy_tasks::engine(engine_task), task, stopped));
        let engine = tokio::select! {
            engine = socket.accept() => engine?,
            ended = &mut running => return Err(Failure::Refused(ended.error.map(|(_, why)| why).unwrap_or_default())),
        };
        tracing::info!(%job, node = self.node.name_of(from), "serving the remote side of a copy");
        let passing = async {
            self.answer(request, tunnel, engine).await;
            stop.send_replace(Some(StopReason::Fenced));
        };
        tokio::join!(running, passing);
        Ok(())
    }
}

async fn send(tunnel: &mut Tunnel, message: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    tunnel.write_u16(json.len().try_into().map_err(io::Error::other)?).await?;
    tunnel.write_all(&json).await
}

async fn receive<T: DeserializeOwned>(tunnel: &mut Tunnel) -> io::Result<T> {
    let mut json = vec![0; tunnel.read_u16().await?.into()];
    tunnel.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}
