//! The HTTP API's access to its node.

use crate::base::vital;
use crate::jobs::artifact_transfers;
use crate::operations::drill;
use crate::run::services::Services;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::RecursiveRwLockReadGuard;
use relais_api::backend::{
    ActorState, Backend, CertificateStatus, ClusterStatus, ForwardedRequest, ForwardedResponse, OutputCopy,
    OutputQuery, Readiness, RecoveryPlan, RemoveOptions, ResponseMetadata,
};
use relais_api::exposition::Page;
use relais_api::samples::Sample;
use relais_core::ledger::{Event, Ledger};
use relais_host::encryption::PUBLIC_KEY_BYTES;
use relais_host::entropy;
use relais_host::failure::{BackupFailed, DispatcherUnavailable, OperationFailed, OutputFailed, ProposeFailed};
use relais_journal::Journal;
use relais_protocol::access::guard::Guard;
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::ids::{Fence, Index, JobId, NodeId};
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeaseRequest, OutputReport};
use relais_protocol::jobs::webhook::DeliveryProgress;
use relais_protocol::message::{Call, DrillFault, JournalSummary, Reply};
use relais_protocol::record::{Committed, Record};
use relais_protocol::time::UnixMs;
use relais_worker::executor::InputError;
use relais_worker::output::{Chunk, Search, Searched};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;
use tokio::task::JoinHandle;

const STOPPING: &str = "the node is stopping";

/// The node, as the HTTP API sees it.
pub(crate) struct ApiBackend(pub Arc<Services>);

impl ApiBackend {
    /// Runs a future on the node's runtime, whichever thread calls. If the node stops first, the result is the default.
    fn on_runtime<T: Default + Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> BoxFuture<'static, T> {
        self.0.node.runtime.spawn(work).map(Result::unwrap_or_default).boxed()
    }

    /// Like [`ApiBackend::on_runtime`]. If the node stops first, `stopping` makes the error.
    fn try_on_runtime<T: Send + 'static, E: Send + 'static>(
        &self,
        stopping: fn(String) -> E,
        work: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, E>> {
        self.0
            .node
            .runtime
            .spawn(work)
            .map(move |result| result.unwrap_or_else(|_| Err(stopping(STOPPING.to_owned()))))
            .boxed()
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
    fn spawn_vital(&self, part: &'static str, task: BoxFuture<'static, ()>) {
        vital::spawn(&self.0.node.runtime, part, task);
    }

    fn serve_as_gateway(&self, stream: tokio::io::DuplexStream) {
        if let Some(net) = self.0.node.transport() {
            net.serve_as_gateway(stream);
        }
    }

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

    fn ledger(&self) -> RecursiveRwLockReadGuard<'_, Ledger> {
        self.0.node.ledger.read()
    }

    fn has_ledger(&self) -> bool {
        self.0.replica.has_ledger()
    }

    fn is_worker_only(&self) -> bool {
        self.0.node.is_worker_only
    }

    fn forward_request(
        &self,
        request: ForwardedRequest,
    ) -> BoxFuture<'static, Result<ForwardedResponse, DispatcherUnavailable>> {
        let mut work = AbortOnDrop(self.0.node.runtime.spawn(self.0.forwarding.clone().forward(request)));
        async move { (&mut work.0).await.unwrap_or_else(|_| Err(DispatcherUnavailable(STOPPING.to_owned()))) }.boxed()
    }

    fn remote_token_status(&self, hex: String) -> BoxFuture<'static, Result<Vec<u8>, DispatcherUnavailable>> {
        self.try_on_runtime(DispatcherUnavailable, self.0.forwarding.clone().token_status(hex))
    }

    fn propose(&self, guard: Guard, records: Vec<Record>) -> BoxFuture<'static, Result<Committed, ProposeFailed>> {
        let client = self.0.client.clone();
        match <[Record; 1]>::try_from(records) {
            // A single record needs no task on another thread: it is only passed on and waited for.
            Ok([record]) => client.propose_one(guard, record).boxed(),
            Err(records) => self.try_on_runtime(ProposeFailed::NoDispatcher, client.propose_many(guard, records)),
        }
    }

    fn lease(&self, ask: LeaseRequest, wait: Duration) -> BoxFuture<'static, Result<LeaseGrant, ProposeFailed>> {
        let mut work = AbortOnDrop(self.0.node.runtime.spawn(self.0.client.clone().lease(ask, wait)));
        async move {
            let stopped = |_| Err(ProposeFailed::NoDispatcher(STOPPING.to_owned()));
            (&mut work.0).await.unwrap_or_else(stopped)
        }
        .boxed()
    }

    fn heartbeat(&self, heartbeat: LeaseHeartbeat) -> BoxFuture<'static, Result<HeartbeatAnswer, ProposeFailed>> {
        self.try_on_runtime(ProposeFailed::NoDispatcher, self.0.client.clone().heartbeat(heartbeat))
    }

    fn ask_dispatcher(&self, call: Call) -> BoxFuture<'static, Result<Reply, ProposeFailed>> {
        let inputs = self.0.inputs.clone();
        self.try_on_runtime(ProposeFailed::NoDispatcher, async move {
            inputs.ask(call).await.map_err(ProposeFailed::NoDispatcher)
        })
    }

    fn open_sealed(&self, place: SealedFor, sealed: String) -> BoxFuture<'static, Option<Result<Plaintext, String>>> {
        let (keys, is_voter) = (self.0.inputs.secrets.keys.clone(), self.0.node.election.view().is_voter);
        self.on_runtime(async move {
            if !is_voter {
                return None;
            }
            match keys.open(&place, &sealed).await {
                Ok(opened) => Some(Ok(opened)),
                Err(InputError::Refused(why)) => Some(Err(why)),
                Err(InputError::Unavailable(_)) => None,
            }
        })
    }

    fn large_kept_file(
        &self,
        run: JobId,
        job: Job,
        file: JobFile,
    ) -> BoxFuture<'static, Result<BoxStream<'static, io::Result<Bytes>>, String>> {
        let services = self.0.clone();
        let download = async move {
            if file.is_on_node() {
                return services.artifacts.clone().download(&job, &file).await;
            }
            artifact_transfers::download(&services.node, &services.inputs, run, file).await
        };
        let mut task = AbortOnDrop(self.0.node.runtime.spawn(download));
        async move { (&mut task.0).await.unwrap_or_else(|_| Err(STOPPING.to_owned())) }.boxed()
    }

    fn durability(&self) -> &'static str {
        self.0.replica.durability()
    }

    fn limit(&self, local: Duration) -> Duration {
        self.0.node.network.limit(local)
    }

    fn wait_until_current(&self) -> BoxFuture<'static, Result<(), DispatcherUnavailable>> {
        self.try_on_runtime(DispatcherUnavailable, self.0.client.clone().wait_until_fresh())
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

    fn hand_over(&self, to: Option<NodeId>) -> BoxFuture<'static, Result<NodeId, OperationFailed>> {
        self.try_on_runtime(OperationFailed::Unavailable, self.0.handover.clone().hand_over(to))
    }

    fn remove_node(
        &self,
        node: NodeId,
        options: RemoveOptions,
    ) -> BoxFuture<'static, Result<Option<PathBuf>, OperationFailed>> {
        self.try_on_runtime(OperationFailed::Unavailable, self.0.removal.clone().remove(node, options))
    }

    fn note_expiring_token(&self, id: u64) {
        self.0.checkup.note_expiring_token(id);
    }

    fn certificates(&self) -> BoxFuture<'static, CertificateStatus> {
        let certificates = self.0.certificates.clone();
        self.on_runtime(async move { certificates.status().await })
    }

    fn rotate_ca(&self) -> BoxFuture<'static, Result<(), OperationFailed>> {
        let certificates = self.0.certificates.clone();
        self.try_on_runtime(OperationFailed::Unavailable, async move { certificates.rotate().await })
    }

    fn drill(&self, node: NodeId, fault: DrillFault, for_ms: u64) -> BoxFuture<'static, Result<(), OperationFailed>> {
        self.try_on_runtime(OperationFailed::Unavailable, drill::start_at(self.0.node.clone(), node, fault, for_ms))
    }

    fn holdings(&self) -> JournalSummary {
        self.0.recovery.journal_summary()
    }

    fn plan_recovery(&self, lost: BTreeSet<NodeId>) -> BoxFuture<'static, RecoveryPlan> {
        self.on_runtime(self.0.recovery.clone().plan(lost))
    }

    fn recover(&self, lost: BTreeSet<NodeId>) -> BoxFuture<'static, Result<NodeId, OperationFailed>> {
        self.try_on_runtime(OperationFailed::Unavailable, self.0.recovery.clone().recover(lost))
    }

    fn backup(
        &self,
        public_key: [u8; PUBLIC_KEY_BYTES],
    ) -> BoxFuture<'static, Result<BoxStream<'static, io::Result<Bytes>>, BackupFailed>> {
        self.try_on_runtime(BackupFailed::Local, self.0.backups.clone().download(public_key))
    }

    fn output(&self, node: NodeId, query: OutputQuery) -> BoxFuture<'static, Result<Chunk, OutputFailed>> {
        self.try_on_runtime(OutputFailed::Gone, self.0.output.clone().read(node, query))
    }

    fn store_output(
        &self,
        at: Option<NodeId>,
        report: OutputReport,
    ) -> BoxFuture<'static, Result<(NodeId, Vec<u8>), String>> {
        self.try_on_runtime(std::convert::identity, self.0.external_output.clone().store(at, report))
    }

    fn search_output(&self, node: NodeId, search: Search) -> BoxFuture<'static, Vec<Result<Searched, String>>> {
        self.on_runtime(self.0.output.clone().search(node, search))
    }

    fn output_copy(&self, node: NodeId, query: OutputQuery) -> BoxFuture<'static, Option<OutputCopy>> {
        self.on_runtime(self.0.output.clone().read_copy(node, query))
    }

    fn progress(&self, node: NodeId, attempts: Vec<(JobId, Fence)>) -> BoxFuture<'static, Vec<Option<String>>> {
        self.on_runtime(self.0.progress.clone().of(node, attempts))
    }

    fn deliveries(&self, jobs: Vec<JobId>) -> BoxFuture<'static, Vec<Option<DeliveryProgress>>> {
        self.on_runtime(self.0.progress.clone().of_deliveries(jobs))
    }

    fn probe_service(&self, service: &str) -> bool {
        // With no other instance to take the requests, a pause before the stop would only lengthen the outage.
        let is_single = self.0.node.ledger.read().service(service).is_some_and(|(_, service)| service.count == Some(1));

        let healthy = self.0.node.healthy_instances.borrow();
        let own: Vec<_> = healthy.values().filter(|instance| instance.service == service).collect();
        if !is_single {
            own.iter().for_each(|instance| instance.note_probe());
        }
        !own.is_empty()
    }

    fn readiness(&self) -> Readiness {
        self.0.status.readiness()
    }

    fn actors(&self, node: NodeId) -> BoxFuture<'static, Option<Vec<ActorState>>> {
        self.on_runtime(self.0.status.clone().actors_of(node))
    }

    fn samples(&self, since: UnixMs) -> Vec<Sample> {
        self.0.status.samples(since)
    }

    fn metrics(&self, page: &mut Page) {
        self.0.status.write_metrics(page);
        self.0.certificates.write_metrics(page);
    }

    fn create_join_token(&self, ends_at: UnixMs) -> Result<(String, [u8; 32], String), String> {
        self.0.admission.new_token(ends_at)
    }
}
