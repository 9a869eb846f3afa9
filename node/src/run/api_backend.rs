//! The HTTP API's access to its node.

use crate::run::services::Services;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::RwLockReadGuard;
use relais_api::backend::{
    ActorState, Backend, CertificateStatus, ClusterStatus, ForwardedRequest, ForwardedResponse, OutputCopy, Readiness,
    RecoveryPlan, RemoveOptions, ResponseMetadata,
};
use relais_api::exposition::Page;
use relais_api::samples::Sample;
use relais_core::ledger::{Event, Ledger};
use relais_host::encryption::PUBLIC_KEY_BYTES;
use relais_host::entropy;
use relais_host::failure::{BackupFailed, DispatcherUnavailable, OutputFailed, ProposeFailed, RemoveFailed};
use relais_journal::Journal;
use relais_protocol::ids::{Fence, Index, JobId, NodeId};
use relais_protocol::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeaseRequest};
use relais_protocol::message::{Call, DrillFault, JournalSummary, Reply};
use relais_protocol::record::{Committed, Record};
use relais_protocol::secret::{Plaintext, SealedFor};
use relais_protocol::time::UnixMs;
use relais_protocol::webhook::DeliveryProgress;
use relais_worker::executor::InputError;
use relais_worker::output::{Chunk, Start, View};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;

/// The node, as the HTTP API sees it.
pub(crate) struct ApiBackend(pub Arc<Services>);

impl ApiBackend {
    /// Runs a future on the node's runtime, whichever thread calls.
    fn on_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, Option<T>> {
        let task = self.0.node.runtime.spawn(work);
        async move { task.await.ok() }.boxed()
    }
}

/// A task that is aborted when its caller stops waiting for it.
struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Backend for ApiBackend {
    fn response_metadata(&self) -> ResponseMetadata {
        let view = self.0.node.election.view();
        let staleness_ms = if view.is_dispatcher { 0 } else { self.0.node.clock.mono().since(view.fresh_at) };
        ResponseMetadata {
            dispatcher_term: view.dispatcher_term,
            node: self.0.node.name.clone(),
            dispatcher: view.dispatcher.and_then(|node| self.0.node.known_name_of(node)),
            staleness_ms,
        }
    }

    fn now(&self) -> UnixMs {
        self.0.node.clock.unix()
    }

    fn new_job_id(&self) -> JobId {
        entropy::new_job_id(&self.0.node.clock)
    }

    fn random(&self) -> u128 {
        entropy::random_u128()
    }

    fn ledger(&self) -> RwLockReadGuard<'_, Ledger> {
        self.0.node.ledger.read()
    }

    fn has_ledger(&self) -> bool {
        self.0.replica.has_ledger()
    }

    fn forward_request(
        &self,
        request: ForwardedRequest,
    ) -> BoxFuture<'static, Result<ForwardedResponse, DispatcherUnavailable>> {
        let mut work = AbortOnDrop(self.0.node.runtime.spawn(self.0.forwarding.clone().forward(request)));
        async move { (&mut work.0).await.unwrap_or_else(|_| Err(DispatcherUnavailable("the node is stopping".to_owned()))) }.boxed()
    }

    fn remote_token_status(&self, hex: String) -> BoxFuture<'static, Result<Vec<u8>, DispatcherUnavailable>> {
        let work = self.on_runtime(self.0.forwarding.clone().token_status(hex));
        async move { work.await.unwrap_or_else(|| Err(DispatcherUnavailable("the node is stopping".to_owned()))) }
            .boxed()
    }

    fn propose(&self, records: Vec<Record>) -> BoxFuture<'static, Result<Committed, ProposeFailed>> {
        let client = self.0.client.clone();
        if records.len() == 1 {
            // A single record needs no task on another thread: it is only passed on and waited for.
            return client.propose(records).boxed();
        }
        let work = self.on_runtime(client.propose(records));
        async move { work.await.unwrap_or_else(|| Err(ProposeFailed::NoDispatcher("the node is stopping".to_owned()))) }
            .boxed()
    }

    fn lease(&self, ask: LeaseRequest, wait: Duration) -> BoxFuture<'static, Result<LeaseGrant, ProposeFailed>> {
        let mut work = AbortOnDrop(self.0.node.runtime.spawn(self.0.client.clone().lease(ask, wait)));
        async move {
            let stopped = |_| Err(ProposeFailed::NoDispatcher("the node is stopping".to_owned()));
            (&mut work.0).await.unwrap_or_else(stopped)
        }
        .boxed()
    }

    fn heartbeat(&self, heartbeat: LeaseHeartbeat) -> BoxFuture<'static, Result<HeartbeatAnswer, ProposeFailed>> {
        let work = self.on_runtime(self.0.client.clone().heartbeat(heartbeat));
        async move { work.await.unwrap_or_else(|| Err(ProposeFailed::NoDispatcher("the node is stopping".to_owned()))) }
            .boxed()
    }

    fn ask_dispatcher(&self, call: Call) -> BoxFuture<'static, Result<Reply, ProposeFailed>> {
        let inputs = self.0.inputs.clone();
        let work = self.on_runtime(async move { inputs.ask(call).await });
        async move {
            work.await.unwrap_or_else(|| Err("the node is stopping".to_owned())).map_err(ProposeFailed::NoDispatcher)
        }
        .boxed()
    }

    fn open_sealed(&self, sealed: String) -> BoxFuture<'static, Option<Result<Plaintext, String>>> {
        let (keys, is_voter) = (self.0.inputs.secrets.keys.clone(), self.0.node.election.view().is_voter);
        let work = self.on_runtime(async move {
            if !is_voter {
                return None;
            }
            match keys.open(&SealedFor::Job, &sealed).await {
                Ok(opened) => Some(Ok(opened)),
                Err(InputError::Refused(why)) => Some(Err(why)),
                Err(InputError::Unavailable(_)) => None,
            }
        });
        work.map(Option::flatten).boxed()
    }

    fn durability(&self) -> &'static str {
        self.0.replica.durability()
    }

    fn wait_until_current(&self) -> BoxFuture<'static, Result<(), DispatcherUnavailable>> {
        let work = self.on_runtime(self.0.client.clone().wait_until_fresh());
        async move { work.await.unwrap_or_else(|| Err(DispatcherUnavailable("the node is stopping".to_owned()))) }
            .boxed()
    }

    fn wait_until_applied(&self, index: Index) -> BoxFuture<'static, ()> {
        let journal = self.0.node.journal();
        async move {
            if let Some(journal) = journal {
                // If the journal has stopped, there is nothing to wait for.
                let _ = journal.wait_applied(index).await;
            }
        }
        .boxed()
    }

    fn events(&self) -> broadcast::Receiver<Arc<(Index, Vec<Event>)>> {
        self.0.node.events.subscribe()
    }

    fn cluster_status(&self) -> ClusterStatus {
        self.0.status.cluster()
    }

    fn authority(&self) -> String {
        self.0.node.identity.read().ca.certificate_pem()
    }

    fn hand_over(&self, to: Option<NodeId>) -> BoxFuture<'static, Result<NodeId, String>> {
        let work = self.on_runtime(self.0.handover.clone().hand_over(to));
        async move { work.await.unwrap_or_else(|| Err("the node is stopping".to_owned())) }.boxed()
    }

    fn remove_node(
        &self,
        node: NodeId,
        options: RemoveOptions,
    ) -> BoxFuture<'static, Result<Option<PathBuf>, RemoveFailed>> {
        let work = self.on_runtime(self.0.removal.clone().remove(node, options));
        async move { work.await.unwrap_or_else(|| Err(RemoveFailed::Unavailable("the node is stopping".to_owned()))) }
            .boxed()
    }

    fn certificates(&self) -> BoxFuture<'static, CertificateStatus> {
        let certificates = self.0.certificates.clone();
        let work = self.on_runtime(async move { certificates.status().await });
        async move { work.await.unwrap_or_default() }.boxed()
    }

    fn rotate_ca(&self) -> BoxFuture<'static, Result<(), String>> {
        let certificates = self.0.certificates.clone();
        let work = self.on_runtime(async move { certificates.rotate().await });
        async move { work.await.unwrap_or_else(|| Err("the node is stopping".to_owned())) }.boxed()
    }

    fn drill(&self, node: NodeId, fault: DrillFault, for_ms: u64) -> BoxFuture<'static, Result<(), String>> {
        let work = self.on_runtime(self.0.drills.clone().start_at(node, fault, for_ms));
        async move { work.await.unwrap_or_else(|| Err("the node is stopping".to_owned())) }.boxed()
    }

    fn holdings(&self) -> JournalSummary {
        self.0.recovery.journal_summary()
    }

    fn plan_recovery(&self, lost: BTreeSet<NodeId>) -> BoxFuture<'static, RecoveryPlan> {
        let work = self.on_runtime(self.0.recovery.clone().plan(lost));
        async move { work.await.unwrap_or_default() }.boxed()
    }

    fn recover(&self, lost: BTreeSet<NodeId>) -> BoxFuture<'static, Result<NodeId, String>> {
        let work = self.on_runtime(self.0.recovery.clone().recover(lost));
        async move { work.await.unwrap_or_else(|| Err("the node is stopping".to_owned())) }.boxed()
    }

    fn backup(
        &self,
        public_key: [u8; PUBLIC_KEY_BYTES],
    ) -> BoxFuture<'static, Result<BoxStream<'static, io::Result<Bytes>>, BackupFailed>> {
        let work = self.on_runtime(self.0.backups.clone().download(public_key));
        async move { work.await.unwrap_or_else(|| Err(BackupFailed::Local("the node is stopping".to_owned()))) }.boxed()
    }

    fn output(
        &self,
        node: NodeId,
        job: JobId,
        attempt: u16,
        view: View,
        start: Start,
        bytes_max: usize,
    ) -> BoxFuture<'static, Result<Chunk, OutputFailed>> {
        let work = self.on_runtime(self.0.output.clone().read(node, job, attempt, view, start, bytes_max));
        async move { work.await.unwrap_or_else(|| Err(OutputFailed::Gone("the node is stopping".to_owned()))) }.boxed()
    }

    fn output_copy(
        &self,
        node: NodeId,
        job: JobId,
        attempt: u16,
        view: View,
        start: Start,
        bytes_max: usize,
    ) -> BoxFuture<'static, Option<OutputCopy>> {
        let work = self.on_runtime(self.0.output.clone().read_copy(node, job, attempt, view, start, bytes_max));
        async move { work.await.flatten() }.boxed()
    }

    fn progress(&self, node: NodeId, attempts: Vec<(JobId, Fence)>) -> BoxFuture<'static, Vec<Option<String>>> {
        let work = self.on_runtime(self.0.progress.clone().of(node, attempts));
        async move { work.await.unwrap_or_default() }.boxed()
    }

    fn deliveries(&self, jobs: Vec<JobId>) -> BoxFuture<'static, Vec<Option<DeliveryProgress>>> {
        self.on_runtime(self.0.progress.clone().of_deliveries(jobs)).map(Option::unwrap_or_default).boxed()
    }

    fn readiness(&self) -> Readiness {
        self.0.status.readiness()
    }

    fn actors(&self, node: NodeId) -> BoxFuture<'static, Option<Vec<ActorState>>> {
        let work = self.on_runtime(self.0.status.clone().actors_of(node));
        async move { work.await.flatten() }.boxed()
    }

    fn history(&self, since: UnixMs) -> Vec<Sample> {
        self.0.status.history(since)
    }

    fn metrics(&self, page: &mut Page) {
        self.0.status.write_metrics(page);
        self.0.certificates.write_metrics(page);
    }

    fn create_join_token(&self, ends_at: UnixMs) -> Result<(String, [u8; 32], String), String> {
        self.0.admission.new_token(ends_at)
    }
}
