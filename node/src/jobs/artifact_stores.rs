//! Knows on the dispatcher which stores have large files of which run, and hands out their connections.
//!
//! A document names the store before the first byte is written. It is deleted after the files, so any later dispatcher finds
//! what is left of a deleted run.

use crate::base::node::Node;
use crate::jobs::secrets::{Secrets, read_connection};
use parking_lot::Mutex;
use relais_core::ledger::Ledger;
use relais_formats::{ArtifactStore, TestTask};
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::file::FileHash;
use relais_protocol::message::AttemptInput;
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::nodes::worker_limits::WorkerLimits;
use relais_protocol::queues::queue::covers;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;
use relais_protocol::workflows::artifacts::{KeepIn, StoreUse};
use relais_spec::access::labels_for;
use relais_worker::executor::InputError;
use relais_workflow::Versions;
use relais_workflow::files::store;
use std::collections::BTreeMap;
use std::sync::Arc;

/// After so many ms, a deletion is tried again.
const RETRY_MS: u64 = 600_000;

/// The text of the document for a store that a run used as the cluster's.
const CLUSTER_STORE: &str = "cluster";

const NO_STORE: &str = "the artifacts exceed 16 MiB, so they need an artifact store until the upgrade is finished; \
    add `keep_in: CONNECTION` to the \
    workflow, or set `keep_in` in the cluster's settings";

/// A store with files of a run. The name of its document has both.
struct Used {
    run: JobId,
    store: KeepIn,
}

impl Used {
    fn all(ledger: &Ledger) -> impl Iterator<Item = Self> {
        ledger.documents(DocumentKind::KeptStore).filter_map(|(row, _)| {
            let (run, store) = row.id.name.split_once(' ')?;
            Some(Self { run: run.parse().ok()?, store: KeepIn::parse(store).ok()? })
        })
    }

    fn name(&self) -> String {
        format!("{} {}", self.run, self.store)
    }

    /// A run can still read its files after the cluster has switched to another store.
    fn is_cluster_store(&self, ledger: &Ledger) -> bool {
        let was_cluster_store =
            || ledger.own_document(&DocumentKind::KeptStore.named(&self.name())) == Some(CLUSTER_STORE);
        ledger.settings().keep_in.as_ref() == Some(&self.store) || was_cluster_store()
    }

    fn folder(&self) -> String {
        format!("{}/relais-kept/{}/", self.store.path, self.run).trim_start_matches('/').to_owned()
    }

    fn opened(self, TestTask { connection, secrets }: TestTask) -> ArtifactStore {
        let folder = self.folder();
        ArtifactStore { document: self.name(), name: self.store.connection, connection, secrets, folder }
    }
}

/// Answers the calls about those stores.
pub(crate) struct ArtifactStores {
    node: Arc<Node>,
    secrets: Arc<Secrets>,
    /// Since when the deletion of a run's files waits, by document.
    waiting: Mutex<BTreeMap<String, Mono>>,
}

impl ArtifactStores {
    pub(crate) fn new(node: Arc<Node>, secrets: Arc<Secrets>) -> Self {
        Self { node, secrets, waiting: Mutex::default() }
    }

    /// The payload of the answer is a list of [`ArtifactStore`].
    pub(crate) async fn answer(
        &self,
        from: NodeId,
        purpose: StoreUse,
        versions: &Versions,
    ) -> Result<AttemptInput, InputError> {
        let stores = match purpose {
            StoreUse::Write(job, fence) => {
                self.of_attempt(from, (job, fence), |run| self.to_write(run, versions)).await?
            }
            StoreUse::Read(job, fence) => self.of_attempt(from, (job, fence), |run| self.to_read(run)).await?,
            StoreUse::CleanUp => match self.next_to_delete(from) {
                Some(used) => vec![self.open_for_node(used).await?],
                None => Vec::new(),
            },
        };
        Ok(AttemptInput { payload: serde_json::to_string(&stores).ok().map(Plaintext), ..AttemptInput::default() })
    }

    /// A trial also reads the files of the runs whose steps it borrows.
    fn to_read(&self, id: JobId) -> Result<Vec<Used>, String> {
        let ledger = self.node.ledger.read();
        let run = ledger.job(id).ok_or("its run was deleted")?;
        let reused_runs = run.spec.fields.trial().map(|trial| trial.reused_runs()).unwrap_or_default();
        Ok(Used::all(&ledger).filter(|used| used.run == id || reused_runs.contains(&used.run)).collect())
    }

    /// Returns no store if the files stay on their node.
    fn to_write(&self, id: JobId, versions: &Versions) -> Result<Vec<Used>, String> {
        let run = self.node.ledger.read().job(id).ok_or("its run was deleted")?;
        let workflow = versions.of(&|| self.node.ledger.read(), &run.spec)?;
        let store = store::store_of(&workflow).or_else(|| self.node.ledger.read().settings().keep_in.clone());
        if store.is_none() && !Feature::NodeArtifacts.is_in(self.node.ledger.read().rules()) {
            return Err(NO_STORE.to_owned());
        }
        Ok(Vec::from_iter(store.map(|store| Used { run: id, store })))
    }

    /// For a store that its workflow has chosen, the step needs the same rights as a copy through the connection.
    async fn of_attempt(
        &self,
        from: NodeId,
        (id, fence): (JobId, Fence),
        find: impl FnOnce(JobId) -> Result<Vec<Used>, String>,
    ) -> Result<Vec<ArtifactStore>, InputError> {
        let given_up = || InputError::Unavailable("the attempt was abandoned".to_owned());
        let running = self.node.ledger.read().running_job(id, fence).map(|(job, node)| (job.clone(), node));
        let (job, _) = running.filter(|(_, node)| *node == from).ok_or_else(given_up)?;
        let run = job.workflow_run_id().ok_or_else(given_up)?;

        let mut access = self.secrets.access(&job, Some(from));
        let mut stores = Vec::new();
        let mut records = Vec::new();
        for used in find(run).map_err(InputError::Refused)? {
            let name = &used.store.connection;
            if !sees(&self.node.ledger.read(), from, name) {
                return Err(InputError::Refused(format!(
                    "this node has no access to the connection `{name}`; add `keep_in: {name}` to the workflow, so that its \
                     steps run on nodes that have access"
                )));
            }

            let is_cluster_store = used.is_cluster_store(&self.node.ledger.read());
            // The credentials open the artifacts of all teams, so a node with limits only gets what its job could use anyway.
            let has_limits = self.node.ledger.read().node(from).is_some_and(|row| row.limits().is_some());
            let opened = match (is_cluster_store, has_limits) {
                (true, false) => access.cluster_store(name).await?,
                (true, true) => access.connection(name).await.map_err(for_limited_node)?,
                (false, _) => access.connection(name).await?,
            };
            let text = if is_cluster_store { CLUSTER_STORE } else { "" };
            let change = DocumentChange::put(DocumentKind::KeptStore.named(&used.name()), text.to_owned(), None);
            records.push(Record::DocumentChanged(Box::new(change)));
            stores.push(used.opened(opened));
        }

        records.extend(access.records());
        self.node.commit_here(records).await.map_err(InputError::Unavailable)?;
        Ok(stores)
    }

    /// Opens the stores of a run on this node, for a person who downloads a file.
    pub(crate) async fn for_download(&self, run: JobId, file: FileHash) -> Result<Vec<ArtifactStore>, InputError> {
        let all = self.to_read(run).map_err(InputError::Refused)?;

        let mut stores = Vec::new();
        for used in all {
            let name = &used.store.connection;
            if !self.node.election.view().is_voter || !sees(&self.node.ledger.read(), self.node.id, name) {
                return Err(InputError::Refused(format!(
                    "only a voter with access to the connection `{name}` can read this file; send the request to such \
                     a voter, or copy the file directly from {name}:{}{file}",
                    used.folder()
                )));
            }
            stores.push(self.open_for_node(used).await?);
        }
        Ok(stores)
    }

    /// Returns a store that this node sees and whose run is gone.
    fn next_to_delete(&self, from: NodeId) -> Option<Used> {
        let is_pair = self.node.election.view().voters.len() == 2;
        let ledger = self.node.ledger.read();
        // A paused cluster may be the restored copy of one that still needs the files.
        if ledger.settings().paused || ledger.is_merge_pending() {
            return None;
        }

        let now = self.node.clock.mono();
        let mut waiting = self.waiting.lock();
        waiting.retain(|name, _| ledger.document(&DocumentKind::KeptStore.named(name)).is_some());
        for used in Used::all(&ledger).filter(|used| ledger.state_of_work(used.run).is_none()) {
            let name = &used.store.connection;
            // The secrets stay on the dispatcher if it can do the work.
            let is_for_node =
                may_clean(&ledger, from, name) && (from == self.node.id || !sees(&ledger, self.node.id, name));
            if !is_for_node || waiting.get(&used.name()).is_some_and(|since| now.since(*since) < RETRY_MS) {
                continue;
            }

            // A pair waits first, because a merge brings a document before its run.
            let has_waited = waiting.insert(used.name(), now).is_some();
            if has_waited || !is_pair {
                return Some(used);
            }
        }
        None
    }

    async fn open_for_node(&self, used: Used) -> Result<ArtifactStore, InputError> {
        let read = |kind: DocumentKind, name: &str| {
            let id = kind.named(name);
            let found = self.node.ledger.read().document(&id).map(|(row, stored)| (row.version, stored.text.clone()));
            found.ok_or_else(|| InputError::Refused(format!("the {id} was deleted; create it again")))
        };
        let (_, text) = read(DocumentKind::Connection, &used.store.connection)?;
        let (connection, parsed) = read_connection(&text)?;

        let mut secrets = BTreeMap::new();
        for name in parsed.secrets() {
            let (version, sealed) = read(DocumentKind::Secret, name)?;
            let value = self.secrets.keys.open(&SealedFor::Secret(name.to_owned(), version), &sealed).await?;
            secrets.insert(name.to_owned(), value.0);
        }
        Ok(used.opened(TestTask { connection, secrets }))
    }
}

fn sees(ledger: &Ledger, node: NodeId, connection: &str) -> bool {
    ledger.node(node).is_some_and(|row| !row.facts.witness && row.has_labels(&labels_for(ledger, connection)))
}

fn for_limited_node(error: InputError) -> InputError {
    let InputError::Refused(why) = error else { return error };
    InputError::Refused(format!(
        "a restricted worker can't use the cluster's artifact store ({why}); add `keep_in: CONNECTION` to the workflow, \
         with a connection that its queue is allowed to use"
    ))
}

/// A node with limits only gets the credentials of a store that the work it runs could use anyway.
fn may_clean(ledger: &Ledger, node: NodeId, connection: &str) -> bool {
    let is_allowed = |limits: &WorkerLimits| {
        let stored = ledger.document(&DocumentKind::Connection.named(connection));
        let is_for_its_queues = stored.is_some_and(|(_, stored)| covers(&limits.queues, &stored.queues));
        is_for_its_queues && limits.allows_labels(labels_for(ledger, connection).keys())
    };
    sees(ledger, node, connection) && ledger.node(node).and_then(NodeRow::limits).is_none_or(is_allowed)
}

/// Returns whether a node may delete the document with this name, because it could have deleted the files.
pub(crate) fn may_forget(ledger: &Ledger, node: NodeId, document: &str) -> bool {
    let used = Used::all(ledger).find(|used| used.name() == document);
    used.is_none_or(|used| ledger.state_of_work(used.run).is_none() && may_clean(ledger, node, &used.store.connection))
}
