//! Backups of a running journal, and new journals made from them.

use crate::SharedLedger;
use crate::backup::{BackupReader, Manifest, restore, write};
use crate::memory::InMemoryNetwork;
use crate::*;
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, DispatcherTerm, Incarnation, JobId, NodeId};
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::record::{Batch, Record, Submit};
use relais_protocol::time::UnixMs;
use std::path::Path;

const NEW: ClusterId = ClusterId(8);

fn submit(id: u128) -> Record {
    let payload = format!(r#"{{"text":"{}"}}"#, "x".repeat(id as usize % 9 * 900));
    let (queue, name, kind) = (QueueName::default(), String::new(), "noop".to_owned());
    let spec = JobSpec { kind, queue, priority: 50, name, payload, options: None, fields: Default::default() };
    Record::Submit(Box::new(Submit { id: JobId(id), spec, body_hash: 1, submitted_by: String::new() }))
}

/// A journal with a ledger, which leads alone.
struct Running {
    journal: RaftJournal,
    ledger: Arc<SharedLedger>,
}

impl Running {
    async fn start(dir: &Path, id: RaftId) -> Self {
        let options = StoreOptions::new(dir, id, Arc::new(|reason| panic!("{reason}")));
        let Opened::Clean(store) = open(options).await.unwrap() else { panic!("the store is damaged") };
        let ledger = Arc::new(SharedLedger::new(Box::new(|_, _| {})));
        let journal = RaftJournal::start(store, ledger.clone(), InMemoryNetwork::new().link(id)).await.unwrap();
        Self { journal, ledger }
    }

    async fn lead(&self) {
        self.journal.campaign().await.unwrap();
        self.journal.status().wait_for(|status| status.role == Role::Leader).await.unwrap();
    }

    async fn propose(&self, records: Vec<Record>) -> Index {
        let DispatcherTerm { generation, epoch } = self.ledger.own().dispatcher_term();
        let batch = Batch { rules: RULES, generation, epoch, stamp: UnixMs(5), records };
        self.journal.propose(codec::encode(codec::FORMAT, &batch).into()).await.unwrap().0
    }

    /// Writes a backup with everything so far.
    async fn back_up(&self) -> Vec<u8> {
        let index = self.propose(vec![Record::HashRows]).await;
        self.journal.checkpoint().wait_for(|made| made.is_some_and(|made| made.index >= index)).await.unwrap();
        let snapshot = self.journal.ledger_snapshot().unwrap();
        let manifest = Manifest {
            written_at: UnixMs(5),
            version: "0".to_owned(),
            cluster: "a".to_owned(),
            node: "n1".to_owned(),
            authority: [("ca.pem".to_owned(), "x".to_owned())].into(),
            ledger: snapshot.summary(relais_protocol::feature::RULES),
        };
        let mut backup = Vec::new();
        write(&mut backup, &manifest, &snapshot).unwrap();
        backup
    }

    fn jobs(&self) -> Vec<bool> {
        (1..=JOBS).map(|id| self.ledger.own().job(JobId(id)).is_some()).collect()
    }
}

const JOBS: u128 = 500;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_journal_continues_with_the_ledger_of_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let old = Running::start(&dir.path().join("old"), RaftId::new(NodeId(1), 3)).await;
    old.journal.bootstrap().await.unwrap();
    old.journal.status().wait_for(|status| status.role == Role::Leader).await.unwrap();
    old.propose(vec![Record::Bootstrap { cluster: ClusterId(1), name: "n1".into() }]).await;
    old.propose(vec![Record::Promote { node: NodeId(1), incarnation: Incarnation(4) }]).await;
    for first in (1..JOBS).step_by(50) {
        old.propose((first..first + 50).map(submit).collect()).await;
    }
    let backup = old.back_up().await;
    old.propose(vec![submit(JOBS + 1)]).await;
    old.journal.shutdown().await;

    let mut reader = BackupReader::open(backup.as_slice()).unwrap();
    assert_eq!(reader.manifest().authority["ca.pem"], "x");
    let journal = dir.path().join("new");
    let (node, ()) = restore(&journal, &mut reader, NEW, "n2", UnixMs(0), false, |_| ()).unwrap();
    let id = RaftId::new(node.id, 1);
    let new = Running::start(&journal, id).await;
    let (cluster, jobs, next) = {
        let ledger = new.ledger.own();
        (ledger.cluster(), new.jobs(), ledger.job(JobId(JOBS + 1)))
    };
    assert_eq!((cluster, jobs, next), (Some(NEW), vec![true; JOBS as usize], None));
    new.lead().await;
    assert_eq!(new.journal.status().borrow().voters, std::collections::BTreeSet::from([id]));
    let incarnation = Incarnation(node.incarnation.0 + 1);
    new.propose(vec![Record::Promote { node: node.id, incarnation }]).await;
    let last = new.propose(vec![submit(JOBS + 1)]).await;
    new.journal.shutdown().await;
    let again = Running::start(&journal, id).await;
    again.lead().await;
    again.journal.wait_applied(last).await.unwrap();
    assert!(again.ledger.own().job(JobId(JOBS + 1)).is_some(), "it is a journal like any other");
    again.journal.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_this_version_can_not_read_creates_no_journal() {
    let dir = tempfile::tempdir().unwrap();
    let old = Running::start(&dir.path().join("old"), RaftId::new(NodeId(1), 1)).await;
    old.journal.bootstrap().await.unwrap();
    old.journal.status().wait_for(|status| status.role == Role::Leader).await.unwrap();
    old.propose(vec![Record::Bootstrap { cluster: ClusterId(1), name: "n1".into() }]).await;
    old.propose(vec![Record::Promote { node: NodeId(1), incarnation: Incarnation(1) }]).await;
    let backup = old.back_up().await;
    old.journal.shutdown().await;
    let changed = |from: &str, to: &str| {
        // The manifest keeps its length.
        let at = backup.windows(from.len()).position(|window| window == from.as_bytes()).unwrap();
        [&backup[..at], to.as_bytes(), &backup[at + from.len()..]].concat()
    };
    let format = BackupReader::open(backup.as_slice()).unwrap().manifest().ledger.format;
    assert!(format > FORMAT, "version 0.5.0 reads the format {FORMAT}, and knows no state rows");
    let newer = changed(&format!("\"format\":{format}"), &format!("\"format\":{}", format + 1));
    let error = BackupReader::open(newer.as_slice()).err().unwrap().to_string();
    assert!(error.contains("it was written by relais 0"), "{error}");
    let journal = dir.path().join("new");
    for backup in [changed("\"rows\":2", "\"rows\":3"), backup[..backup.len() - 3].to_vec()] {
        let mut reader = BackupReader::open(backup.as_slice()).unwrap();
        assert!(restore(&journal, &mut reader, NEW, "n1", UnixMs(0), false, |_| ()).is_err());
        assert!(!journal.exists());
    }
}
