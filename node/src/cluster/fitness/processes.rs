//! Checks that this node can start the processes of jobs.

use crate::base::fitness::Trouble;
use crate::base::node::Node;
use relais_worker::spawner::Spawner;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(5);
/// Fewer failures in a row can come from a burst of jobs, or from a spawner that is just being replaced.
const FAILURES_MIN: u32 = 3;
/// Even an overloaded machine starts a process within so many seconds.
const SILENCE_MAX_S: u32 = 60;

/// Checks as long as the node runs.
pub(crate) async fn watch(node: Arc<Node>, spawner: Spawner) {
    let mut failures = 0;
    loop {
        node.next_tick(if failures == 0 { INTERVAL } else { SECOND }).await;

        match check(&node, &spawner).await {
            Ok(()) => {
                failures = 0;
                node.fitness.note(Trouble::NoProcesses, None);
            }
            Err(why) => {
                failures = FAILURES_MIN.min(failures + 1);
                if failures == FAILURES_MIN {
                    note_failure(&node, &why);
                }
            }
        }
    }
}

/// Waits for one check however long it takes, so that checks don't pile up. Like the check of the disk, it counts its own wake-ups.
async fn check(node: &Node, spawner: &Spawner) -> Result<(), String> {
    let mut answer = pin!(spawner.check());
    for _ in 0..SILENCE_MAX_S {
        if let Ok(checked) = timeout(SECOND, answer.as_mut()).await {
            return checked;
        }
    }

    note_failure(node, &format!("a process did not start within {SILENCE_MAX_S} s"));
    answer.await
}

fn note_failure(node: &Node, why: &str) {
    let reason = format!("it can't start processes: {why}; check its memory and its process limit");
    node.fitness.note(Trouble::NoProcesses, Some(reason));
}
