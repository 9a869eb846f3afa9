//! Lets the runs of workflows go on while this node is the dispatcher: has their steps decided on another thread, and commits
//! the decisions.

use crate::base::node::Node;
use relais_core::ledger::Event;
use relais_protocol::ids::Index;
use relais_workflow::Driver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};

/// The pause before decisions are made again that the journal did not take.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs as long as the node does.
pub(crate) async fn drive(node: Arc<Node>) {
    let (mut events, mut driver) = (node.events.subscribe(), Driver::default());
    loop {
        let is_dispatcher = node.ledger.read().dispatcher() == Some((node.id, node.incarnation));
        if !is_dispatcher {
            driver = Driver::default();
        } else if driver.has_work() {
            let shared = node.clone();
            let decide = move || (driver.decide(&|| shared.ledger.read()), driver);
            let Ok((records, used)) = tokio::task::spawn_blocking(decide).await else {
                tracing::error!("the steps of workflows could not be decided; trying again");
                tokio::time::sleep(PAUSE * 20).await;
                driver = Driver::default();
                continue;
            };
            driver = used;
            if !records.is_empty() && node.commit_here(records).await.is_err() {
                driver = Driver::default();
                tokio::time::sleep(PAUSE).await;
            }
        }
        if !is_dispatcher || !driver.has_work() {
            match events.recv().await {
                Ok(entry) => driver.follow(&entry.1),
                Err(RecvError::Lagged(_)) => driver = Driver::default(),
                Err(RecvError::Closed) => return,
            }
        }
        follow_all(&mut events, &mut driver);
    }
}

/// Passes on the events that have arrived.
fn follow_all(events: &mut Receiver<Arc<(Index, Vec<Event>)>>, driver: &mut Driver) {
    loop {
        match events.try_recv() {
            Ok(entry) => driver.follow(&entry.1),
            Err(TryRecvError::Lagged(_)) => *driver = Driver::default(),
            Err(TryRecvError::Empty | TryRecvError::Closed) => return,
        }
    }
}
