//! Stores the output that external workers send, like that of a job which runs here.
//!
//! The node that gets the first output of an attempt keeps all of it, and the others pass theirs on. If that node does not
//! answer, the next one takes its place, and the output says how much is missing.

use crate::base::node::Node;
use crate::jobs::inputs::JobInputs;
use parking_lot::Mutex;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::lease::OutputReport;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::{Call, Reply};
use relais_protocol::nodes::node::NodeState;
use relais_worker::output::{Capture, MISSING_NOTE, Output, Stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The time for another node to store output.
const STORE_LIMIT: Duration = Duration::from_secs(2);
/// The interval between two searches for attempts that have ended.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The output of one attempt. It stays until the attempt has ended, so that a repeated report changes nothing.
#[derive(Default)]
enum Received {
    #[default]
    Nothing,
    /// The capture, and the number of bytes that the worker has sent.
    Open(Capture, u64),
    /// The end of the output.
    Ended(Vec<u8>),
}

/// The output of external attempts that run.
pub(crate) struct ExternalOutput {
    node: Arc<Node>,
    inputs: Arc<JobInputs>,
    store: Output,
    attempts: Mutex<BTreeMap<(JobId, Fence), Arc<tokio::sync::Mutex<Received>>>>,
    has_attempts: Notify,
}

impl ExternalOutput {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, inputs: Arc<JobInputs>, store: Output) -> Arc<Self> {
        Arc::new(Self { node, inputs, store, attempts: Mutex::default(), has_attempts: Notify::new() })
    }

    /// Stores output at the node that has the earlier output, or else here. Returns that node, and the end of the output if
    /// this was the last report.
    pub(crate) async fn store(
        self: Arc<Self>,
        at: Option<NodeId>,
        report: OutputReport,
    ) -> Result<(NodeId, Vec<u8>), String> {
        let is_up = |node: &NodeId| {
            self.node
                .ledger
                .read()
                .node(*node)
                .is_some_and(|row| matches!(row.node_state, NodeState::Online | NodeState::Leaving))
        };
        if let Some(other) = at.filter(|at| *at != self.node.id).filter(is_up) {
            match self.node.call(other, &Call::StoreOutput(Box::new(report.clone())), STORE_LIMIT).await {
                Some(Reply::OutputStored(tail)) => return Ok((other, tail)),
                Some(Reply::Failed(why)) => return Err(why),
                _ => {}
            }
        }
        Ok((self.node.id, self.store_here(report).await?))
    }

    /// Stores output on this node.
    pub(crate) async fn store_here(&self, report: OutputReport) -> Result<Vec<u8>, String> {
        let entry = self.attempts.lock().entry((report.job, report.fence)).or_default().clone();
        self.has_attempts.notify_one();
        let mut received = entry.lock().await;
        if matches!(*received, Received::Nothing) {
            let Some(capture) = self.begin(report.job, report.fence).await? else { return Ok(Vec::new()) };
            *received = Received::Open(capture, 0);
        }
        if let Received::Open(capture, bytes) = &mut *received {
            append(capture, bytes, &report).await;
        }
        if report.is_last {
            received.end();
        }
        Ok(if let Received::Ended(tail) = &*received { tail.clone() } else { Vec::new() })
    }

    /// Returns a capture that masks the secrets of the job; `None` if the attempt has ended.
    async fn begin(&self, job: JobId, fence: Fence) -> Result<Option<Capture>, String> {
        let names_secrets = {
            let ledger = self.node.ledger.read();
            ledger.running_job(job, fence).map(|(job, _)| ledger.names_secrets(&job.spec))
        };
        let mask = match names_secrets {
            Some(false) => None,
            _ => match self.inputs.ask(Call::SecretsOf(job, fence)).await? {
                Reply::AttemptInput(Ok(input)) => self.inputs.secrets.masks.of(&input.secrets).await,
                _ => return Ok(None),
            },
        };
        let capture = self.store.capture(job, fence.number());
        if let Some(log) = self.store.json_log() {
            capture.log_to(log, JobRole::Plain(None));
        }
        mask.into_iter().for_each(|mask| capture.mask(mask));
        Ok(Some(capture))
    }

    /// Sweeps while there is output, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            if self.attempts.lock().is_empty() {
                self.has_attempts.notified().await;
            }
            self.node.next_tick(SWEEP_INTERVAL).await;
            self.sweep().await;
        }
    }

    /// Ends the output of the attempts that have ended, so that it is copied.
    pub(crate) async fn sweep(&self) {
        let ended: Vec<_> = {
            let (mut attempts, ledger) = (self.attempts.lock(), self.node.ledger.read());
            attempts.extract_if(.., |(job, fence), _| ledger.running_job(*job, *fence).is_none()).collect()
        };
        for (_, received) in ended {
            received.lock().await.end();
        }
    }
}

impl Received {
    fn end(&mut self) {
        *self = match std::mem::take(self) {
            Self::Open(capture, _) => Self::Ended(capture.finish().tail),
            other => other,
        };
    }
}

/// Stores those bytes of a report that are new.
async fn append(capture: &Capture, received: &mut u64, report: &OutputReport) {
    let mut offset = report.offset.unwrap_or(*received);
    if offset > *received {
        let note = format!("relais: {}{MISSING_NOTE}", offset - *received);
        capture.write(Stream::Stderr, note.into_bytes()).await;
        *received = offset;
    }
    for (is_stderr, text) in &report.pieces {
        let known = usize::try_from(*received - offset).unwrap_or(usize::MAX);
        if let Some(new) = text.0.as_bytes().get(known..) {
            capture.write(if *is_stderr { Stream::Stderr } else { Stream::Stdout }, new.to_vec()).await;
        }
        offset = offset.saturating_add(text.0.len() as u64);
        *received = offset.max(*received);
    }
}
