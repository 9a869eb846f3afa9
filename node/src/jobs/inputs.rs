//! The calls about secrets and checkpoints: any node makes them, and the dispatcher answers.
//!
//! An order has the payload as it is stored. If that is sealed, or the job has run before or is a step with files, the
//! worker asks for the input of its attempt. So values in clear travel only to the node on which the attempt runs at that
//! moment. Those of the far end of a copy travel only to the node that serves it.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::jobs::artifact_directory;
use crate::jobs::artifact_secrets::ArtifactSecrets;
use crate::jobs::artifact_stores::ArtifactStores;
use crate::jobs::checkpoints::JobCheckpoints;
use crate::jobs::copy_tasks::{self, Side};
use crate::jobs::secrets::Secrets;
use crate::jobs::{file_wait, message, sql};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::fields::field;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::message::{AttemptInput, Call, Reply};
use relais_protocol::record::Record;
use relais_protocol::workflows::artifacts::StoreUse;
use relais_worker::executor::{InputError, InputSource, NewCheckpoint};
use relais_workflow::Versions;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// Time for the dispatcher to answer. It may have to create a key first.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// The pause before a call is repeated.
const PAUSE: Duration = Duration::from_millis(50);
/// The least time between two calls that seal the checkpoints of running attempts.
const SEAL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a copy asks whether the one before it has ended.
const TURN_INTERVAL: Duration = Duration::from_millis(500);
/// How long an attempt waits for its input. A failover ends well within this time.
const INPUT_LIMIT: Duration = Duration::from_secs(60);

/// Makes and answers the calls.
pub(crate) struct JobInputs {
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    /// The secrets.
    pub(crate) secrets: Arc<Secrets>,
    artifact_secrets: ArtifactSecrets,
    /// The stores of large kept files.
    pub(crate) artifact_stores: ArtifactStores,
    pub(crate) versions: Versions,
    /// The checkpoints.
    pub(crate) checkpoints: Arc<JobCheckpoints>,
    /// The latest checkpoints of this node's attempts that have a secret, until they are sealed.
    unsealed: Mutex<BTreeMap<JobId, NewCheckpoint>>,
    has_unsealed: Notify,
}

impl JobInputs {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, client: Arc<DispatcherClient>, secrets: Arc<Secrets>) -> Arc<Self> {
        let (checkpoints, unsealed, has_unsealed) =
            (JobCheckpoints::new(node.clone()), Mutex::default(), Notify::new());
        let artifact_secrets = ArtifactSecrets::new(node.clone(), secrets.keys.clone());
        let artifact_stores = ArtifactStores::new(node.clone(), secrets.clone());
        Arc::new(Self {
            node,
            client,
            secrets,
            artifact_secrets,
            artifact_stores,
            versions: Versions::default(),
            checkpoints,
            unsealed,
            has_unsealed,
        })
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
        let deadline = self.client.hold_until();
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

    /// Like [`JobInputs::ask`] for a call that returns an input, but outlasts a failover. A step that has finished and
    /// needs its artifact store outlasts any outage.
    pub(crate) async fn ask_for_input(&self, call: Call) -> Result<AttemptInput, InputError> {
        let mut deadline = Instant::now() + INPUT_LIMIT;
        let has_finished = matches!(call, Call::KeptStore(StoreUse::Write(..)));
        loop {
            match self.ask(call.clone()).await {
                Ok(Reply::AttemptInput(input)) => return input.map(|input| *input).map_err(InputError::Refused),
                _ if has_finished && self.node.election.view().dispatcher.is_none() => {
                    deadline = Instant::now() + INPUT_LIMIT;
                    sleep(PAUSE).await;
                }
                _ if Instant::now() < deadline => sleep(PAUSE).await,
                failed => {
                    let why = failed.err().unwrap_or_default();
                    return Err(InputError::Unavailable(format!(
                        "could not fetch the job's secrets and checkpoint: {why}"
                    )));
                }
            }
        }
    }

    async fn ask_once(&self, call: &Call) -> Option<Reply> {
        let dispatcher = self.node.election.view().dispatcher?;
        if dispatcher != self.node.id {
            return self.node.call(dispatcher, call, ANSWER_LIMIT).await;
        }
        timeout(self.node.network.limit(ANSWER_LIMIT), self.answer(dispatcher, call.clone())).await.ok()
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
            Call::AttemptInput(job, fence) => reply_with(self.input_here(from, job, fence).await),
            Call::KeptStore(purpose) => reply_with(self.artifact_stores.answer(from, purpose, &self.versions).await),
            Call::Artifacts(call) => artifact_directory::answer(&self.node, &self.versions, from, call).await,
            Call::ConnectionUsers => Ok(Reply::ConnectionUsers(copy_tasks::connection_users(&self.node.ledger.read()))),
            Call::Workers => Ok(Reply::Workers(self.client.live_workers())),
            Call::SecretsOf(job, fence) => self.secrets_of(job, fence).await.map(Reply::AttemptInput),
            Call::Mask(job, text) => {
                let job = self.node.ledger.read().job(job);
                match job {
                    Some(job) => self.secrets.mask(&job, text).await.map(Reply::Masked),
                    None => Ok(Reply::Masked(String::new())),
                }
            }
            _ => Err("this is not a request for job input".to_owned()),
        };
        reply.unwrap_or_else(Reply::Failed)
    }

    async fn secrets_of(&self, id: JobId, fence: Fence) -> Result<Result<Box<AttemptInput>, String>, String> {
        let running = self.node.ledger.read().running_job(id, fence).map(|(job, node)| (job.clone(), node));
        let Some((job, NodeId::EXTERNAL_WORKER)) = running else {
            return Ok(Err("the lease is no longer valid".to_owned()));
        };
        Ok(Ok(Box::new(AttemptInput { secrets: self.secrets.values_of(&job).await?, ..AttemptInput::default() })))
    }

    async fn input_here(&self, from: NodeId, id: JobId, fence: Fence) -> Result<AttemptInput, InputError> {
        let running = {
            let ledger = self.node.ledger.read();
            // Any trusted node serves external workers, and any node may be asked to serve the far end of a copy.
            let running = ledger.running_job(id, fence).filter(|(job, node)| {
                let serves_external_worker = *node == NodeId::EXTERNAL_WORKER && !self.node.distrusts(from);
                *node == from || serves_external_worker || job.spec.kind() == JobKind::Copy
            });
            running.map(|(job, node)| (job.clone(), node))
        };
        let (job, node) = running.ok_or_else(|| InputError::Unavailable("the attempt was abandoned".to_owned()))?;
        if job.spec.kind() == JobKind::Copy && from != node {
            let mut access = self.secrets.access(&job, Some(from));
            let input =
                copy_tasks::input(&self.node, &self.versions, &mut access, fence, node, Side::Far(from)).await?;
            self.node.commit_here(access.records()).await.map_err(InputError::Unavailable)?;
            return Ok(input);
        }
        let mut access = self.secrets.access(&job, Some(node));
        let mut input = match job.spec.kind() {
            JobKind::Copy => {
                copy_tasks::input(&self.node, &self.versions, &mut access, fence, node, Side::Near).await?
            }
            JobKind::FileWait => file_wait::input(&mut access).await?,
            JobKind::Sql => sql::input(&self.node, &mut access).await?,
            JobKind::Message => message::input(&self.node, &mut access).await?,
            JobKind::Exec | JobKind::Http | JobKind::Noop | JobKind::External | JobKind::Custom => {
                let names_secrets = self.node.ledger.read().names_secrets(&job.spec);
                if job.spec.fields.sealed().is_some() || names_secrets {
                    access.open().await?
                } else {
                    AttemptInput::default()
                }
            }
        };
        if input.fields.waits_for().is_some() {
            return Ok(input);
        }

        self.artifact_secrets.add_to(&mut input.secrets, &mut access).await?;

        self.seal_checkpoints().await;
        let records = [access.records(), self.checkpoints.resume(id, fence)].concat();
        self.node.commit_here(records).await.map_err(InputError::Unavailable)?;
        let Some(row) = self.node.ledger.read().job_checkpoint(id) else { return Ok(input) };
        let checkpoint = match row.fields.sealed_text() {
            Some(sealed) => Some(self.secrets.keys.open(&SealedFor::Job, sealed).await?.0),
            None => row.text,
        };
        Ok(AttemptInput { checkpoint, ..input })
    }

    /// Seals the checkpoints that wait for it, and passes them on. If that fails, they wait for the next call.
    async fn seal_checkpoints(&self) {
        let waiting: Vec<NewCheckpoint> = self.unsealed.lock().values().cloned().collect();
        let values: Vec<Plaintext> = waiting.iter().filter_map(|new| new.unmasked.clone()).collect();
        let mut sealed = Vec::new();
        if !values.is_empty() {
            let Ok(Reply::Sealed(answer)) = self.seal(values).await else { return };
            sealed = answer;
        }
        let mut sealed = sealed.into_iter();
        for NewCheckpoint { mut shown, .. } in waiting {
            let (job, position) = (shown.job, shown.position());
            if let Some(sealed) = sealed.next() {
                shown.fields.set(field::SealedText(sealed));
                self.checkpoints.hear(shown, true);
            }
            let mut unsealed = self.unsealed.lock();
            if unsealed.get(&job).is_some_and(|new| new.shown.position() == position) {
                unsealed.remove(&job);
            }
        }
    }

    /// The future is boxed, because a call that this node answers itself can lead to another one.
    fn seal(&self, values: Vec<Plaintext>) -> BoxFuture<'_, Result<Reply, String>> {
        self.ask(Call::Seal(SealedFor::Job, values)).boxed()
    }

    /// Seals checkpoints as they come, as long as the node runs.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            if self.unsealed.lock().is_empty() {
                self.has_unsealed.notified().await;
            }
            tokio::join!(self.seal_checkpoints(), sleep(SEAL_INTERVAL));
        }
    }
}

fn reply_with(input: Result<AttemptInput, InputError>) -> Result<Reply, String> {
    match input {
        Ok(input) => Ok(Reply::AttemptInput(Ok(Box::new(input)))),
        Err(InputError::Refused(why)) => Ok(Reply::AttemptInput(Err(why))),
        Err(InputError::Unavailable(why)) => Err(why),
    }
}

impl InputSource for JobInputs {
    fn input(&self, job: JobId, fence: Fence) -> BoxFuture<'_, Result<AttemptInput, InputError>> {
        async move {
            loop {
                let input = self.ask_for_input(Call::AttemptInput(job, fence)).await?;
                if input.fields.waits_for().is_none() {
                    return Ok(input);
                }
                sleep(TURN_INTERVAL).await;
            }
        }
        .boxed()
    }

    fn save(&self, checkpoint: NewCheckpoint) {
        if checkpoint.unmasked.is_none() {
            return self.checkpoints.hear(checkpoint.shown, true);
        }
        self.unsealed.lock().insert(checkpoint.shown.job, checkpoint);
        self.has_unsealed.notify_one();
    }

    fn save_last(&self, checkpoint: NewCheckpoint) -> BoxFuture<'_, ()> {
        async move {
            // The attempt may have written it so long ago that this node has forgotten it.
            let (job, has_secret) = (checkpoint.shown.job, checkpoint.unmasked.is_some());
            self.save(checkpoint);
            if has_secret {
                self.seal_checkpoints().await;
            }
            // If this fails, the checkpoint is still sent like any other.
            let Some(checkpoint) = self.checkpoints.latest_of(job) else { return };
            let record = Record::JobCheckpoint(Box::new(checkpoint.clone()));
            if self.client.clone().propose(vec![record]).await.is_ok() {
                self.checkpoints.forget(&checkpoint);
            }
        }
        .boxed()
    }
}
