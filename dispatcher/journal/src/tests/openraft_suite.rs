//! Runs the storage test suite of openraft.

use super::fixture::Map;
use crate::log::Log;
use crate::raft::state_machine::{AppliedState, StateMachineAdapter};
use crate::type_config::TypeConfig;
use crate::*;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};

struct Builder;

impl StoreBuilder<TypeConfig, Log, StateMachineAdapter, tempfile::TempDir> for Builder {
    async fn build(&self) -> Result<(tempfile::TempDir, Log, StateMachineAdapter), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let on_fatal: OnFatal = Arc::new(|reason| panic!("fatal: {reason}"));
        let options = StoreOptions::new(dir.path().join("journal"), RaftId(1), on_fatal);
        let Opened::Clean(store) = open(options).await.unwrap() else { panic!("a new store is damaged") };
        let (at, applied_next) = (AppliedState::loaded(&store.checkpoints), Arc::new(watch::channel(0).0));
        let (adapter, _) = StateMachineAdapter::new(
            // The suite purges applied entries without taking a snapshot, but our log waits for a checkpoint to cover them.
            Arc::new(Map::durable()),
            store.checkpoints,
            store.checkpoint_writer,
            at,
            applied_next,
        );
        Ok((dir, store.log, adapter))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}
