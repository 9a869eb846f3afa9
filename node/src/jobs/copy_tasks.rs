//! Prepares the attempts of copy jobs on the dispatcher, which knows their connections, secrets and earlier runs.

use crate::base::node::Node;
use crate::jobs::cursors::job_before;
use crate::jobs::scans;
use crate::jobs::secrets::Access;
use crate::jobs::step_copies;
use relais_core::ledger::Ledger;
use relais_formats::{Background, ExecPayload, Mode};
use relais_formats::{CopyFields, CopySpec, Readings, Record as _};
use relais_formats::{
    CopyTask, End, FarEnd, FileAction, FilesTask, JOURNAL_DEVICE_VARIABLE, Payload, ScanTask, Secrets, Task, TestTask,
};
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::access::secret::Plaintext;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::message::AttemptInput;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::reading::reading_of;
use relais_spec::access::{labels_for, may_receive};
use relais_worker::executor::InputError;
use relais_workflow::run::receipts;
use relais_workflow::{Versions, cursors, inbox_task, is_removed_later, own_files, read_files};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;

/// The argument with which this program runs a copy.
pub(crate) const ENGINE_COMMAND: &str = "__copy";
/// The memory that a copy gets beyond its limit, for the program itself and for data on its way to the disk.
const HEADROOM_BYTES: u64 = 128 << 20;
/// The variables of the node with which a copy reaches servers in the same way as an `http` job.
const INHERITED: [&str; 8] =
    ["SSL_CERT_FILE", "SSL_CERT_DIR", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];

/// The engine that an input is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// The one that runs the attempt.
    Near,
    /// The one that serves its far end, on this node.
    Far(NodeId),
}

/// Returns the variables that an engine gets from its node.
pub(crate) fn engine_env(node: &Node) -> impl Iterator<Item = (String, String)> {
    let journal = node.folders.journal().metadata().ok().filter(|_| !node.election.view().is_non_voter());
    let inherited = INHERITED.iter().filter_map(|name| Some(((*name).to_owned(), std::env::var(name).ok()?)));
    inherited.chain(journal.map(|journal| (JOURNAL_DEVICE_VARIABLE.to_owned(), journal.dev().to_string())))
}

/// Returns the process that runs a task that [`input`] has made.
pub(crate) fn engine(task: String) -> ExecPayload {
    let command = ["/proc/self/exe", ENGINE_COMMAND].map(str::to_owned).into();
    let (stdin, background) = (Some(task), Background::Kill);
    ExecPayload {
        command,
        env: Vec::new(),
        cwd: None,
        stdin,
        background,
        user: None,
        umask: None,
        image: None,
        container: Default::default(),
    }
}

/// Returns the end of a copy that a node does not see, if it sees the other one.
fn far_end(ledger: &Ledger, job: &Job, payload: &Payload, node: NodeId) -> Option<FarEnd> {
    let (Payload::Copy(copy), Some(row)) = (payload, ledger.node(node)) else { return None };
    let unseen = |end: &End| {
        let connection = end.connection().filter(|_| copy.may_be_far(end))?.to_owned();
        let nodes = labels_for(ledger, &connection);
        (!may_receive(ledger, row, &nodes)).then_some(FarEnd { connection, nodes, queue: job.spec.queue.to_string() })
    };
    unseen(&copy.from).xor(unseen(&copy.to))
}

fn refused(error: impl ToString) -> InputError {
    InputError::Refused(error.to_string())
}

/// Returns the input of an attempt. Its payload is the task of the engine.
pub(crate) async fn input(
    node: &Node,
    versions: &Versions,
    access: &mut Access<'_>,
    fence: Fence,
    runs_on: NodeId,
    side: Side,
) -> Result<AttemptInput, InputError> {
    let job = access.job;
    let payload = Payload::parse(&job.spec.payload).map_err(refused)?;
    if let Payload::Copy(copy) = &payload {
        if (copy.reads_artifacts() || copy.delivers()) && job.role().step().is_none() {
            return Err(refused("only workflow steps can use artifacts; specify a connection or an absolute path"));
        }
        if side == Side::Near
            && copy.is_incremental()
            && let Some(other) = job_before(node, versions, job, copy)
        {
            return Ok(AttemptInput { fields: Fields::of(field::WaitsFor(other)), ..AttemptInput::default() });
        }
    }

    let mut files = None;
    let (mut connections, mut secrets) = (BTreeMap::new(), Secrets::new());
    let far = far_end(&node.ledger.read(), job, &payload, runs_on);
    if let Side::Far(server) = side {
        let ledger = node.ledger.read();
        let may_serve = |far: &FarEnd| ledger.node(server).is_some_and(|row| row.may_serve(&far.queue, &far.nodes));
        if !far.as_ref().is_some_and(may_serve) {
            return Err(refused("the node's labels or the connection's required labels have changed; retry the job"));
        }
    }
    for name in payload.connections() {
        if far.as_ref().is_some_and(|far| far.connection == name) != (side != Side::Near) {
            // This is the other engine's connection. Its text has no credentials.
            let (ledger, id) = (node.ledger.read(), DocumentKind::Connection.named(name));
            let stored = ledger.document(&id).map(|(_, stored)| serde_json::from_str(&stored.text));
            let stored = stored.transpose().map_err(refused)?;
            connections.extend(stored.map(|connection| (name.to_owned(), connection)));
            continue;
        }
        let opened = access.connection(name).await?;
        secrets.extend(opened.secrets);
        connections.insert(name.to_owned(), opened.connection);
    }
    let input = AttemptInput { secrets: secrets.values().cloned().map(Plaintext).collect(), ..AttemptInput::default() };
    let mut limits = job.spec.options().requires.limits().unwrap_or_default();
    let task = match payload {
        Payload::Test(name) => {
            Task::Test(TestTask { connection: connections.remove(&name).unwrap_or_default(), secrets })
        }
        Payload::Wait(_) => return Err(refused("a file sensor can't be run as a copy")),
        Payload::Files(files) => {
            let mut payload = serde_json::from_str(&job.spec.payload).map_err(refused)?;
            step_copies::set_window(&node.ledger.read(), job, &mut payload);
            let store = TestTask { connection: connections.remove(&files.connection).unwrap_or_default(), secrets };
            let readings = match files.action {
                FileAction::List => Readings::default(),
                FileAction::Delete => read_files(&|| node.ledger.read(), versions, job, &files.connection, &files.path)
                    .map_err(refused)?,
            };
            Task::Files(FilesTask { payload: payload.to_string(), store, submitted_at: job.created_at, readings })
        }
        Payload::Scan(scan) => {
            let watch = job.role().watch().cloned();
            let lists = watch.as_ref().map(|watch| {
                let ledger = node.ledger.read();
                (scans::seen(&ledger, watch, &scan), scans::recently_filed(&ledger, watch, &scan))
            });
            let (seen, filed) = lists.unwrap_or_default();
            let store = TestTask { connection: connections.remove(&scan.connection).unwrap_or_default(), secrets };
            Task::Scan(ScanTask { payload: job.spec.payload.clone(), store, seen, filed, watch })
        }
        Payload::Copy(spec) => {
            if limits.memory_bytes == 0 {
                limits.memory_bytes = spec.limits.memory.saturating_add(HEADROOM_BYTES);
            }
            let (shard_index, submitted_at) = match job.spec.options().origin {
                Some(Origin::Member { index, .. }) => {
                    (index % spec.shards(), UnixMs(GroupId::of(job.id).as_job().unix_ms()))
                }
                _ => (0, job.created_at),
            };

            let mut copy = CopyTask {
                payload: serde_json::from_str(&job.spec.payload).map_err(refused)?,
                connections,
                secrets,
                far,
                job_id: job.id.to_string(),
                fence: fence.0,
                shard_index,
                shard_count: spec.shards(),
                submitted_at,
                run: job.spec.run().cloned(),
                work: step_copies::work_of(&node.ledger.read(), job),
                ..CopyTask::default()
            };

            step_copies::set_window(&node.ledger.read(), job, &mut copy.payload);
            files = step_copies::files(&node.ledger.read(), job, &spec, &copy);
            if spec.load().is_some() {
                let loaded = files.as_deref().unwrap_or_default();
                let found = receipts::of_job(&node.ledger.read(), job, loaded, |id| id.to_string());
                let (key, check) = found.map_err(InputError::Unavailable)?;
                copy.receipt = Some(key);
                copy.receipt_check = check;
                copy.expects_no_rows =
                    cursors::expects_no_rows(&|| node.ledger.read(), versions, job).map_err(refused)?;
            }
            if side == Side::Near {
                add_run_files(node, versions, job, &spec, &mut copy).map_err(refused)?;
            }
            if spec.mode == Mode::Move || copy.records_reading || spec.filter.since.or(spec.filter.until).is_some() {
                copy.own_files = own_files(&node.ledger.read(), job, &spec.from, &copy);
            }
            if spec.is_incremental() && side == Side::Near {
                let mut records = Vec::new();
                let opened = cursors::open(&|| node.ledger.read(), versions, job, &spec, &mut copy, &mut records);
                node.commit_here(records).await.map_err(InputError::Unavailable)?;
                opened.map_err(refused)?;
            }
            if side != Side::Near { Task::Serve { copy, node: runs_on } } else { Task::Copy(copy) }
        }
    };
    let payload = Some(Plaintext(serde_json::to_string(&task).map_err(refused)?));
    let mut fields = Fields::<of::AttemptInput>::of(field::Limits(limits));
    if side != Side::Near {
        fields.extend(node.ledger.read().confinement(&job.spec.queue));
    }
    fields.inherit(&Fields::<of::StartOrder>::default().with_optional(files.map(field::Files)));
    Ok(AttemptInput { payload, fields, ..input })
}

/// Tells a step which versions it may move, or whether a later step needs to know which ones it read.
fn add_run_files(
    node: &Node,
    versions: &Versions,
    job: &Job,
    spec: &CopySpec,
    copy: &mut CopyTask,
) -> Result<(), String> {
    let source = || node.ledger.read();
    if let End::Connection { name, path } = &spec.from {
        let path = copy.expand(path);
        if spec.mode == Mode::Move {
            *copy.readings = read_files(&source, versions, job, name, &path)?;
        } else if spec.export().is_none() && !spec.dry_run {
            copy.records_reading = is_removed_later(&source, versions, job, name, &path)?;
        }
    }
    *copy.inbox = inbox_task(&source, versions, job, spec, copy.records_reading)?;
    Ok(())
}

/// Returns the change that stores which file versions a step read.
pub(crate) fn reading_change(job: JobId, record: String) -> DocumentChange {
    DocumentChange::put(reading_of(job), record, None)
}

/// Returns the changes to documents with which an attempt of this job stores its progress. Their contents are placeholders.
pub(crate) fn changes_after_attempt(node: &Node, versions: &Versions, job: &Job) -> Vec<DocumentChange> {
    let spec = match Payload::parse(&job.spec.payload) {
        Ok(Payload::Copy(spec)) => spec,
        Ok(Payload::Scan(scan)) => {
            return job.role().watch().map_or_else(Vec::new, |watch| scans::changes(watch, &scan));
        }
        _ => return Vec::new(),
    };

    let reading = job.role().step().map(|_| reading_change(job.id, String::new()));
    if !spec.is_incremental() {
        return Vec::from_iter(reading);
    }

    let mut task = CopyTask { run: job.spec.run().cloned(), ..CopyTask::default() };
    // The task gets its keys before the checks that can fail once the attempt has changed its table.
    drop(cursors::open(&|| node.ledger.read(), versions, job, &spec, &mut task, &mut Vec::new()));
    let records = cursors::after_attempt(&task, Some(&Value::Null), Some("\n".to_owned()));
    let change = |record| if let Record::DocumentChanged(change) = record { Some(*change) } else { None };
    records.into_iter().filter_map(change).chain(reading).collect()
}

/// Returns how many running jobs use each connection.
pub(crate) fn connection_users(ledger: &Ledger) -> Vec<(String, u32)> {
    let running = ledger
        .nodes()
        .flat_map(|row| ledger.running_on(row.id))
        .filter_map(|(id, fence)| ledger.running_job(id, fence));
    let mut users: BTreeMap<String, u32> = BTreeMap::new();
    for (job, _) in running.filter(|(job, _)| job.spec.kind() == JobKind::Copy) {
        // This is cheaper than to parse the payload with its patterns.
        let copy = CopyFields::of_text(&job.spec.payload);
        let names = BTreeSet::from_iter([&copy.from.end, &copy.to.end].map(|end| end.connection.get().ok()));
        for name in names.into_iter().flatten() {
            *users.entry(name).or_default() += 1;
        }
    }
    users.into_iter().collect()
}
