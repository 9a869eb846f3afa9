//! The backend of the API in tests: a node with a single ledger in memory.

use crate::backend::{
    Backend, CertificateStatus, ClusterStatus, ForwardedHead, ForwardedRequest, ForwardedResponse, NodeStatus,
    OutputCopy, OutputQuery, Readiness, RecoveryPlan, RemoveOptions, ResponseMetadata, RotationStatus,
};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use parking_lot::{Mutex, RecursiveRwLock, RecursiveRwLockReadGuard};
use relais_core::ledger::{Event, Ledger};
use relais_core::rows::MemoryRows;
use relais_host::failure::{DispatcherUnavailable, OperationFailed, OutputFailed, ProposeFailed};
use relais_protocol::access::guard::Guard;
use relais_protocol::access::secret::{Plaintext, SEALED_PREFIX};
use relais_protocol::cluster::authority::RotationStep;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, Fence, Incarnation, Index, JobId, NodeId, RaftId};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::jobs::lease::{HeartbeatAnswer, Lease, LeaseGrant, LeaseHeartbeat, LeaseRequest};
use relais_protocol::message::{Call, DrillFault, JournalSummary, LogPosition, NodeCertificates, Reply};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{BATCH_RECORDS_MAX, Batch, Committed, Finish, Outcome, Outcomes, Record};
use relais_protocol::time::UnixMs;
use relais_worker::output::{Chunk, OutputLengths, Start, Stream, View};
use serde_json::json;
use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::broadcast;

const START_MS: u64 = 1_790_000_000_000;

/// The output of each attempt: all bytes in the order in which they were written.
type Outputs = HashMap<u16, Vec<(Stream, u8)>>;

/// A node with a ledger in memory.
pub(crate) struct TestNode {
    ledger: RecursiveRwLock<Ledger>,
    index: AtomicU64,
    now: AtomicU64,
    count: AtomicU64,
    pub(crate) has_dispatcher: AtomicBool,
    pub(crate) has_ledger: AtomicBool,
    pub(crate) has_keys: AtomicBool,
    pub(crate) disk_full: AtomicBool,
    /// Whether each proposal is applied twice, as when the dispatcher dies between its commit and its answer.
    pub(crate) repeats_proposals: AtomicBool,
    /// A request for leases waits while a test holds this lock.
    pub(crate) lease_gate: Arc<tokio::sync::Mutex<()>>,
    /// Records that are applied just after the next grant of leases.
    pub(crate) after_grant: Mutex<Vec<Record>>,
    /// Records that the cluster has committed. This node applies them when it waits until it is current.
    pub(crate) unapplied: Mutex<Vec<Record>>,
    /// Records of other nodes that are committed just before the next proposal.
    pub(crate) before_commit: Mutex<Vec<Record>>,
    is_rotating: AtomicBool,
    events: broadcast::Sender<Arc<(Index, Vec<Event>)>>,
    pub(crate) outputs: Mutex<Outputs>,
    /// Copies on the node `n2`, and when they were made if their attempt was running.
    pub(crate) copies: Mutex<HashMap<u16, (Vec<(Stream, u8)>, Option<UnixMs>)>>,
    pub(crate) asked: Mutex<Vec<ForwardedRequest>>,
    /// The status of every token, as another node sends it.
    pub(crate) remote_token: Mutex<Vec<u8>>,
}

impl TestNode {
    pub(super) fn new(slots: u32) -> Arc<Self> {
        let node = Arc::new(Self {
            ledger: RecursiveRwLock::new(Ledger::new(Arc::new(MemoryRows::default()))),
            index: AtomicU64::new(0),
            now: AtomicU64::new(START_MS),
            count: AtomicU64::new(0),
            has_dispatcher: AtomicBool::new(true),
            has_ledger: AtomicBool::new(true),
            has_keys: AtomicBool::new(true),
            disk_full: AtomicBool::new(false),
            repeats_proposals: AtomicBool::new(false),
            lease_gate: Arc::default(),
            after_grant: Mutex::default(),
            unapplied: Mutex::default(),
            before_commit: Mutex::default(),
            is_rotating: AtomicBool::new(false),
            events: broadcast::channel(64).0,
            outputs: Mutex::default(),
            copies: Mutex::default(),
            asked: Mutex::default(),
            remote_token: Mutex::new(br#"{"any_token":false,"any_admin":false,"shown":null}"#.to_vec()),
        });
        node.apply(vec![Record::Bootstrap { cluster: ClusterId(9), name: "n1".into() }]);
        node.apply(vec![Record::Promote { node: NodeId(1), incarnation: Incarnation(1) }]);
        let facts = NodeFacts {
            name: "n1".into(),
            slots,
            cpu_millis: 2_000,
            memory_bytes: 8 << 30,
            version: env!("CARGO_PKG_VERSION").into(),
            ..NodeFacts::default()
        };
        node.apply(vec![Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) }]);
        node
    }

    /// Applies records as one journal entry and publishes the events.
    pub(crate) fn apply(&self, records: Vec<Record>) -> Committed {
        let mut ledger = self.ledger.write();
        let index = Index(self.index.fetch_add(1, Ordering::SeqCst) + 1);
        let dispatcher_term = ledger.dispatcher_term();
        let stamp = UnixMs(self.now.load(Ordering::SeqCst));
        let batch = Batch {
            rules: RULES,
            generation: dispatcher_term.generation,
            epoch: dispatcher_term.epoch,
            stamp,
            records,
        };
        let effects = ledger.apply_batch(index, batch);
        drop(ledger);
        let _ = self.events.send(Arc::new((index, effects.events)));
        Committed { index, outcomes: effects.outcomes }
    }

    /// Lets the node run a version.
    pub(crate) fn set_version(&self, version: &str) {
        let row = self.ledger.read().node(NodeId(1)).unwrap().clone();
        let facts = NodeFacts { version: version.into(), ..row.facts };
        let (node, incarnation) = (NodeId(1), row.incarnation);
        self.apply(vec![Record::NodeUp { node, incarnation, facts: Box::new(facts) }]);
    }

    /// Lets a node of each of these versions join.
    pub(crate) fn add_nodes_of(&self, versions: &[&str]) {
        let token = json!({"id": 1, "name": "join", "role": "Join", "hash": vec![9; 32], "created_at": 1});
        self.apply(vec![Record::TokenCreated(serde_json::from_value(token).unwrap())]);

        for version in versions {
            let number = self.ledger.read().nodes().count() + 1;
            let name = format!("n{number}");
            let join = json!({"name": name, "secret_hash": vec![9; 32], "key_hash": vec![number; 32]});
            self.apply(vec![Record::Join(serde_json::from_value(join).unwrap())]);

            let node = self.ledger.read().nodes().find(|row| row.name == name).unwrap().id;
            let facts = Box::new(NodeFacts { name, version: (*version).to_owned(), ..NodeFacts::default() });
            self.apply(vec![Record::NodeUp { node, incarnation: Incarnation(1), facts }]);
        }
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        self.ledger.write().stored_bytes()
    }

    /// Advances the clock.
    pub(crate) fn pass(&self, ms: u64) {
        self.now.fetch_add(ms, Ordering::SeqCst);
        self.apply(vec![Record::Tick]);
    }

    /// Ends the running attempt of a job.
    pub(crate) fn finish(&self, id: &str, outcome: AttemptOutcome) {
        self.finish_with(id, outcome, None);
    }

    pub(crate) fn finish_with(&self, id: &str, outcome: AttemptOutcome, result: Option<&str>) {
        let job = self.ledger.read().job(id.parse().unwrap()).unwrap();
        let failed = outcome != AttemptOutcome::Succeeded;
        self.apply(vec![Record::Finish(Box::new(Finish {
            job: job.id,
            fence: job.attempts.last().unwrap().fence,
            node: NodeId(1),
            outcome,
            exit_code: Some(if failed { 3 } else { 0 }),
            signal: None,
            error: failed.then(|| JobError { kind: ErrorKind::Exit, message: "exit code 3".into() }),
            result: result.map(Into::into),
            progress: Some("9 of 10".into()),
            output_tail: if outcome == AttemptOutcome::Lost { Vec::new() } else { b"tail".to_vec() },
            fields: Default::default(),
        }))]);
    }

    /// The number of jobs.
    pub(crate) fn jobs(&self) -> u64 {
        self.ledger.read().counts().iter().sum()
    }

    fn no_dispatcher(&self) -> Option<String> {
        (!self.has_dispatcher.load(Ordering::SeqCst)).then(|| "it was stopped by the test".to_owned())
    }
}

/// Opens what a [`TestNode`] has sealed.
pub(crate) fn opened(sealed: &str) -> Plaintext {
    Plaintext(String::from_utf8(STANDARD.decode(sealed.strip_prefix(SEALED_PREFIX).unwrap()).unwrap()).unwrap())
}

fn part_of(all: &[(Stream, u8)], view: View, start: Start, bytes_max: usize) -> Chunk {
    let length = |stream| all.iter().filter(|(of, _)| *of == stream).count() as u64;
    let (stdout, stderr) = (length(Stream::Stdout), length(Stream::Stderr));
    let mut chunk = Chunk { lengths: OutputLengths { stdout, stderr, ..OutputLengths::default() }, ..Chunk::default() };
    let mut skipped = match start {
        Start::Offset(offset) => offset,
        Start::End(bytes) => chunk.lengths.of(view).saturating_sub(bytes),
        Start::After(_) => 0,
    };
    let mut left = bytes_max;
    for (stream, byte) in all.iter().filter(|(stream, _)| view.streams().contains(stream)) {
        let offset = *chunk.next.of_stream(*stream);
        let is_read = matches!(start, Start::After(next) if offset < next.of(View::Only(*stream)));
        if skipped > 0 || is_read {
            skipped = skipped.saturating_sub(1);
            *chunk.next.of_stream(*stream) += 1;
        } else if left > 0 {
            chunk.push(*stream, 0, offset, &[*byte]);
            left -= 1;
        }
    }
    chunk
}

impl Backend for TestNode {
    fn response_metadata(&self) -> ResponseMetadata {
        let dispatcher = self.has_dispatcher.load(Ordering::SeqCst).then(|| "n1".to_owned());
        ResponseMetadata {
            dispatcher_term: self.ledger.read().dispatcher_term(),
            node: "n1".into(),
            dispatcher,
            staleness_ms: 7,
        }
    }

    fn now(&self) -> UnixMs {
        UnixMs(self.now.load(Ordering::SeqCst))
    }

    fn new_job_id(&self) -> JobId {
        // The ids are some seconds apart, so that their first digits differ.
        let count = self.count.fetch_add(1, Ordering::SeqCst);
        JobId::v7(START_MS + count * 0x1_0000_0000, u128::from(count))
    }

    fn random(&self) -> u128 {
        u128::from(self.count.fetch_add(1, Ordering::SeqCst)) << 64
            | 0x1234_5678_9abc << 8
            | u128::from(self.count.load(Ordering::SeqCst))
    }

    fn ledger(&self) -> RecursiveRwLockReadGuard<'_, Ledger> {
        self.ledger.read()
    }

    fn has_ledger(&self) -> bool {
        self.has_ledger.load(Ordering::SeqCst)
    }

    fn forward_request(
        &self,
        request: ForwardedRequest,
    ) -> BoxFuture<'static, Result<ForwardedResponse, DispatcherUnavailable>> {
        let head = ForwardedHead {
            status: 200,
            content_type: "application/json".to_owned(),
            headers: vec![("location".to_owned(), "/there".to_owned())],
            stale_ms: None,
            whole: !request.target.contains("follow"),
        };
        self.asked.lock().push(request);
        let pieces = [r#"{"passed":"#, r#""on"}"#].map(|piece| Ok(Bytes::from_static(piece.as_bytes())));
        async move { Ok(ForwardedResponse { head, body: stream::iter(pieces).boxed() }) }.boxed()
    }

    fn remote_token_status(&self, _hex: String) -> BoxFuture<'static, Result<Vec<u8>, DispatcherUnavailable>> {
        let status = self.remote_token.lock().clone();
        async move { Ok(status) }.boxed()
    }

    fn lease(
        &self,
        ask: LeaseRequest,
        _: std::time::Duration,
    ) -> BoxFuture<'static, Result<LeaseGrant, ProposeFailed>> {
        let expires_at = self.now().plus(ask.lease_ms);
        let earlier = self.ledger.read().granted_to(ask.id);
        if ask.id.is_repeatable() && !earlier.is_empty() {
            let leases = earlier.into_iter().map(|(job, fence)| Lease { job, fence, expires_at }).collect();
            let granted = LeaseGrant { index: self.ledger.read().applied(), leases };
            return async move { Ok(granted) }.boxed();
        }

        let answer = self.no_dispatcher().map_or_else(
            || {
                let after = std::mem::take(&mut *self.after_grant.lock());
                let committed = self.apply([vec![Record::Lease(Box::new(ask))], after].concat());
                let Some(Outcome::Leased(leases)) = committed.outcomes.each.first() else { panic!("{committed:?}") };
                let leases = leases.iter().map(|(job, fence)| Lease { job: *job, fence: *fence, expires_at });
                Ok(LeaseGrant { index: committed.index, leases: leases.collect() })
            },
            |why| Err(ProposeFailed::NoDispatcher(why)),
        );
        self.lease_gate.clone().lock_owned().map(|_| answer).boxed()
    }

    fn heartbeat(&self, heartbeat: LeaseHeartbeat) -> BoxFuture<'static, Result<HeartbeatAnswer, ProposeFailed>> {
        let held = self
            .ledger
            .read()
            .external_worker(heartbeat.job, heartbeat.fence)
            .map(|(own, cancel)| (own.lease_ms, cancel));
        let held = held.map(|(ms, cancel)| HeartbeatAnswer::Held { expires_at: self.now().plus(ms), cancel });
        async move { Ok(held.unwrap_or(HeartbeatAnswer::Over)) }.boxed()
    }

    fn propose(&self, guard: Guard, records: Vec<Record>) -> BoxFuture<'static, Result<Committed, ProposeFailed>> {
        let answer = match self.no_dispatcher() {
            Some(why) => Err(ProposeFailed::NoDispatcher(why)),
            None if self.disk_full.load(Ordering::SeqCst) => Err(ProposeFailed::DiskFull),
            None => {
                for record in std::mem::take(&mut *self.before_commit.lock()) {
                    self.apply(vec![record]);
                }
                let mut all = Committed { index: Index(0), outcomes: Outcomes::default() };
                let mut records = records.into_iter().peekable();
                while records.peek().is_some() {
                    let mut part: Vec<Record> = records.by_ref().take(BATCH_RECORDS_MAX).collect();
                    part.insert(0, Record::Guard(Box::new(guard.clone()), part.len() as u32));
                    if self.repeats_proposals.load(Ordering::SeqCst) {
                        self.apply(part.clone());
                    }
                    let committed = self.apply(part);
                    all.index = committed.index;
                    all.outcomes.each.extend(committed.outcomes.each.into_iter().skip(1));
                }
                Ok(all)
            }
        };
        async move { answer }.boxed()
    }

    fn durability(&self) -> &'static str {
        "majority"
    }

    fn wait_until_current(&self) -> BoxFuture<'static, Result<(), DispatcherUnavailable>> {
        for record in std::mem::take(&mut *self.unapplied.lock()) {
            self.apply(vec![record]);
        }
        let answer = self.no_dispatcher().map_or(Ok(()), |why| Err(DispatcherUnavailable(why)));
        async move { answer }.boxed()
    }

    fn wait_until_applied(&self, _index: Index) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn events(&self) -> broadcast::Receiver<Arc<(Index, Vec<Event>)>> {
        self.events.subscribe()
    }

    fn cluster_status(&self) -> ClusterStatus {
        ClusterStatus {
            id: "0a".into(),
            status: "running".into(),
            mode: "single".into(),
            dispatcher_term: self.ledger.read().dispatcher_term(),
            dispatcher: Some(NodeId(1)),
            online: 1,
            registered: 1,
            on_one_machine: false,
            survives: "nothing".into(),
            succession: vec![("n1".into(), "is the dispatcher".into())],
            nodes: vec![NodeStatus { id: NodeId(1), dispatcher: true, voter: true, ..NodeStatus::default() }],
            ..ClusterStatus::default()
        }
    }

    fn authority(&self) -> String {
        "-----BEGIN CERTIFICATE-----\n".to_owned()
    }

    fn hand_over(&self, to: Option<NodeId>) -> BoxFuture<'static, Result<NodeId, OperationFailed>> {
        async move { to.ok_or_else(|| OperationFailed::Refused("no other node is ready".to_owned())) }.boxed()
    }

    fn remove_node(
        &self,
        node: NodeId,
        options: RemoveOptions,
    ) -> BoxFuture<'static, Result<Option<PathBuf>, OperationFailed>> {
        let is_online = self.ledger.read().node(node).is_some_and(|row| !row.draining);
        if is_online && !options.force {
            return async { Err(OperationFailed::Refused("it is online; drain it first".to_owned())) }.boxed();
        }
        if options.dry_run {
            return async { Ok(None) }.boxed();
        }
        let committed = self.propose(Guard::default(), vec![Record::NodeRemoved(node)]);
        async move { committed.await.map(|_| None).map_err(|why| OperationFailed::Unavailable(why.to_string())) }
            .boxed()
    }

    fn certificates(&self) -> BoxFuture<'static, CertificateStatus> {
        let expires_at = self.now().plus(90 * 86_400_000);
        let own = NodeCertificates {
            node: (expires_at, [1; 32]),
            http: Some((expires_at, [1; 32])),
            trusted: vec![[1; 32]],
            keys: vec![[1; 32]],
        };
        let is_rotating = self.is_rotating.load(Ordering::SeqCst);
        let rotation =
            is_rotating.then(|| RotationStatus { step: RotationStep::Distribute, waiting_for: vec![NodeId(1)] });
        let status = CertificateStatus {
            authority: "the certificate".to_owned(),
            authority_expires_at: expires_at,
            rotation,
            nodes: vec![(NodeId(1), Some(own)), (NodeId(2), None)],
        };
        async move { status }.boxed()
    }

    fn ask_dispatcher(&self, call: Call) -> BoxFuture<'static, Result<Reply, ProposeFailed>> {
        // This node only encodes values. The tests of keys run on real clusters.
        let reply = match call {
            Call::Seal(_, values) => Ok(Reply::Sealed(
                values.iter().map(|value| SEALED_PREFIX.to_owned() + &STANDARD.encode(&value.0)).collect(),
            )),
            Call::RotateKey => Ok(Reply::KeyRotated(0)),
            Call::Workers => Ok(Reply::Workers(Vec::new())),
            Call::AttemptInput(..) => Ok(Reply::AttemptInput(Ok(Box::default()))),
            _ => Err(ProposeFailed::NoDispatcher("this node does not answer such calls".to_owned())),
        };
        async move { reply }.boxed()
    }

    fn open_sealed(
        &self,
        _: relais_protocol::access::secret::SealedFor,
        sealed: String,
    ) -> BoxFuture<'static, Option<Result<Plaintext, String>>> {
        let opened = self.has_keys.load(Ordering::SeqCst).then(|| Ok(opened(&sealed)));
        async move { opened }.boxed()
    }

    fn rotate_ca(&self) -> BoxFuture<'static, Result<(), OperationFailed>> {
        let begun = self.no_dispatcher().map_or(Ok(()), Err);
        self.is_rotating.store(begun.is_ok(), Ordering::SeqCst);
        async move { Ok(begun?) }.boxed()
    }

    fn drill(&self, _: NodeId, _: DrillFault, _: u64) -> BoxFuture<'static, Result<(), OperationFailed>> {
        async move { Err(OperationFailed::Refused("this cluster does not allow drills".to_owned())) }.boxed()
    }

    fn holdings(&self) -> JournalSummary {
        JournalSummary {
            node: NodeId(1),
            name: "n1".into(),
            journal: RaftId::new(NodeId(1), 1),
            history: None,
            last_log: LogPosition::default(),
            committed: None,
            applied: None,
            voters: vec![NodeId(1)],
            dispatcher: Some(NodeId(1)),
            dispatcher_term: self.ledger.read().dispatcher_term(),
        }
    }

    fn plan_recovery(&self, _: BTreeSet<NodeId>) -> BoxFuture<'static, RecoveryPlan> {
        let refused = Some("there is a dispatcher, `n1`: nothing is to be recovered".to_owned());
        let holdings = vec![self.holdings()];
        async move { RecoveryPlan { holdings, best: Some(NodeId(1)), refused } }.boxed()
    }

    fn recover(&self, _: BTreeSet<NodeId>) -> BoxFuture<'static, Result<NodeId, OperationFailed>> {
        async move { Err(OperationFailed::Refused("there is a dispatcher, `n1`: nothing is to be recovered".to_owned())) }.boxed()
    }

    fn output(&self, node: NodeId, query: OutputQuery) -> BoxFuture<'static, Result<Chunk, OutputFailed>> {
        let OutputQuery { attempt, view, start, bytes_max, .. } = query;
        let outputs = self.outputs.lock();
        let answer = match outputs.get(&attempt) {
            None => Err(OutputFailed::OutOfReach(format!("n{node}"))),
            Some(all) => Ok(part_of(all, view, start, bytes_max.min(5))),
        };
        async move { answer }.boxed()
    }

    fn output_copy(&self, _: NodeId, query: OutputQuery) -> BoxFuture<'static, Option<OutputCopy>> {
        let OutputQuery { attempt, view, start, bytes_max, .. } = query;
        let copies = self.copies.lock();
        let copy = copies.get(&attempt).map(|(all, until)| {
            let chunk = part_of(all, view, start, bytes_max.min(5));
            OutputCopy { chunk, node: "n2".to_owned(), until: *until }
        });
        async move { copy }.boxed()
    }

    fn progress(&self, _: NodeId, attempts: Vec<(JobId, Fence)>) -> BoxFuture<'static, Vec<Option<String>>> {
        let response = attempts.iter().map(|(job, fence)| Some(format!("{job} {fence}"))).collect();
        async move { response }.boxed()
    }

    fn readiness(&self) -> Readiness {
        let ready = self.has_dispatcher.load(Ordering::SeqCst);
        Readiness { ready, parts: vec![("journal".into(), ready, "as the test wants it".into())] }
    }

    fn metrics(&self, page: &mut crate::exposition::Page) {
        page.gauge("relais_of_the_node", "For the test.", 1.0);
    }

    fn create_join_token(&self, _: UnixMs) -> Result<(String, [u8; 32], String), String> {
        Ok(("rl1.secret".into(), [7; 32], "10.0.0.1:7800".into()))
    }
}
