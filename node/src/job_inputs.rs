//! The calls about secrets and checkpoints: any node makes them, and the dispatcher answers.
//!
//! An order has the payload as it is stored. If that is sealed, or the job has run before, the worker asks for the input
//! of its attempt. So values in clear travel only to the node on which the attempt runs at that moment. Those of
//! the far end of a copy travel only to the node that serves it.

use crate::client::{DispatcherClient, HOLD_LIMIT};
use crate::copy_tasks::{self, Side};
use crate::job_checkpoints::JobCheckpoints;
use crate::node::Node;
use crate::secrets::Secrets;
use futures::FutureExt;
use futures::future::BoxFuture;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::job_checkpoint::JobCheckpoint;
use relais_protocol::message::{AttemptInput, Call, Reply};
use relais_protocol::record::Record;
use relais_protocol::secret::needs_opening;
use relais_protocol::spec::COPY;
use relais_worker::executor::{InputError, InputSource};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time for the dispatcher to answer. It may have to create a key first.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// The pause before a call is repeated.
const PAUSE: Duration = Duration::from_millis(50);
/// How long an attempt waits for its input. A failover ends well within this time.
const INPUT_LIMIT: Duration = Duration::from_secs(60);

/// Makes and answers the calls.
pub(crate) struct JobInputs {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    /// The secrets.
    pub(crate) secrets: Arc<Secrets>,
    /// The checkpoints.
    pub(crate) checkpoints: Arc<JobCheckpoints>,
}

impl JobInputs {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, client: Arc<DispatcherClient>, secrets: Arc<Secrets>) -> Arc<Self> {
        Arc::new(Self { checkpoints: JobCheckpoints::new(node.clone()), node, client, secrets })
    }

    /// Sends a call to the dispatcher, and to the next one if it dies.
    ///
    /// # Errors
    /// Says why none has answered for some seconds.
    pub(crate) async fn ask(&self, call: Call) -> Result<Reply, String> {
        if let Call::Seal(place, values) = &call
            && self.node.election.view().is_voter
            && let Some(sealed) = self.secrets.keys.try_seal(place, values)
        {
            return Ok(Reply::Sealed(sealed));
        }
        let deadline = Instant::now() + HOLD_LIMIT;
        loop {
            let mut changed = self.node.election.changed();
            let reply = tokio::select! {
                reply = self.ask_once(&call) => reply,
                () = changed.dispatcher_changes() => None,
            };
            match reply {
                None | Some(Reply::NotDispatcher(_) | Reply::Failed(_)) if Instant::now() < deadline => {
                    sleep(PAUSE).await
                }
                None | Some(Reply::NotDispatcher(_)) => return Err(self.client.why_no_dispatcher()),
                Some(Reply::Failed(why)) => return Err(why),
                Some(reply) => return Ok(reply),
            }
        }
    }

    async fn ask_once(&self, call: &Call) -> Option<Reply> {
        let dispatcher = self.node.election.view().dispatcher?;
        match dispatcher == self.node.id {
            true => timeout(ANSWER_LIMIT, self.answer(dispatcher, call.clone())).await.ok(),
            false => self.node.call(dispatcher, call, ANSWER_LIMIT).await,
        }
    }

    /// Answers a call of the node `from`.
    pub(crate) async fn answer(&self, from: NodeId, call: Call) -> Reply {
        let (keys, is_dispatcher) = (&self.secrets.keys, self.node.election.view().is_dispatcher);
        let reply = match call {
            Call::ExchangeKeys(theirs) => Ok(keys.exchange_reply(from, theirs).await),
            Call::JobCheckpoints(checkpoints) => {
                checkpoints.into_iter().for_each(|checkpoint| self.checkpoints.hear(checkpoint, false));
                Ok(Reply::Heard)
            }
            _ if !is_dispatcher => Ok(Reply::NotDispatcher(None)),
            Call::Seal(place, values) => keys.seal(&place, &values).await.map(Reply::Sealed),
            Call::RotateKey => keys.rotate().await.map(Reply::KeyRotated),
            Call::AttemptInput(job, fence) => match self.input_here(from, job, fence).await {
                Ok(input) => Ok(Reply::AttemptInput(Ok(Box::new(input)))),
                Err(InputError::Refused(why)) => Ok(Reply::AttemptInput(Err(why))),
                Err(InputError::Unavailable(why)) => Err(why),
            },
            Call::ConnectionUsers => Ok(Reply::ConnectionUsers(copy_tasks::connection_users(&self.node.ledger.read()))),
            Call::Mask(job, text) => {
                let job = self.node.ledger.read().job(job);
                match job {
                    Some(job) => self.secrets.mask(&job, text).await.map(Reply::Masked),
                    None => Ok(Reply::Masked(String::new())),
                }
            }
            _ => Err("the call is not about the input of jobs".to_owned()),
        };
        reply.unwrap_or_else(Reply::Failed)
    }

    async fn input_here(&self, from: NodeId, id: JobId, fence: Fence) -> Result<AttemptInput, InputError> {
        let running = {
            let ledger = self.node.ledger.read();
            let running = ledger
                .running_job(id, fence)
                .filter(|(job, node)| [from, NodeId::EXTERNAL_WORKER].contains(node) || job.spec.kind == COPY);
            running.map(|(job, node)| (job.clone(), node)).zip(ledger.start_order(id, fence))
        };
        let ((job, node), order) =
            running.ok_or_else(|| InputError::Unavailable("the attempt has been given up".to_owned()))?;
        if job.spec.kind == COPY && from != node {
            let mut access = self.secrets.access(&job, Some(from));
            let input = copy_tasks::input(&self.node, &mut access, fence, node, Side::Far).await?;
            return self.node.commit_here(access.records()).await.map(|()| input).map_err(InputError::Unavailable);
        }
        let mut access = self.secrets.access(&job, Some(node));
        let input = if job.spec.kind == COPY {
            copy_tasks::input(&self.node, &mut access, fence, node, Side::Near).await?
        } else if needs_opening(&order.payload) {
            access.open(order.payload).await?
        } else {
            AttemptInput::default()
        };
        let records = [access.records(), self.checkpoints.resume(id, fence)].concat();
        self.node.commit_here(records).await.map_err(InputError::Unavailable)?;
        Ok(AttemptInput { checkpoint: self.node.ledger.read().job_checkpoint(id).and_then(|row| row.text), ..input })
    }
}

impl InputSource for JobInputs {
    fn input(&self, job: JobId, fence: Fence, is_sealed: bool) -> BoxFuture<'_, Result<AttemptInput, InputError>> {
        async move {
            let deadline = Instant::now() + INPUT_LIMIT;
            // Checked each time: a node that has just started does not know the versions of the others yet.
            while is_sealed || self.checkpoints.are_supported() {
                match self.ask(Call::AttemptInput(job, fence)).await {
                    Ok(Reply::AttemptInput(input)) => return input.map(|input| *input).map_err(InputError::Refused),
                    _ if Instant::now() < deadline => sleep(PAUSE).await,
                    failed => {
                        let why = failed.err().unwrap_or_default();
                        return Err(InputError::Unavailable(format!(
                            "the secrets and the checkpoint did not arrive: {why}"
                        )));
                    }
                }
            }
            Ok(AttemptInput::default())
        }
        .boxed()
    }

    fn save(&self, checkpoint: JobCheckpoint) {
        self.checkpoints.hear(checkpoint, true);
    }

    fn save_last(&self, checkpoint: JobCheckpoint) -> BoxFuture<'_, ()> {
        async move {
            // If this fails, the checkpoint is still sent like any other.
            let record = Record::JobCheckpoint(Box::new(checkpoint.clone()));
            if self.checkpoints.are_supported() && self.client.clone().propose(vec![record]).await.is_ok() {
                self.checkpoints.forget(&checkpoint);
            }
        }
        .boxed()
    }
}
