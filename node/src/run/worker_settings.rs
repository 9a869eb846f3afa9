//! Passes the cluster's settings to the worker. The worker doesn't read them itself, because the ledger can block on the disk.

use crate::base::node::Node;
use relais_worker::core::Input;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn follow(node: Arc<Node>) {
    let mut known = None;
    loop {
        let patience = node.ledger.read().settings().patience;
        if known.replace(patience) != Some(patience) {
            node.worker.input(Input::Patience(patience));
        }
        node.next_check(INTERVAL).await;
    }
}
