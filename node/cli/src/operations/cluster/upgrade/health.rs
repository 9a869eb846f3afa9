//! Decides whether the nodes are well enough for the next step of an upgrade.

use crate::operations::nodes::path;
use crate::shared::failure::Failure;
use relais_client::{Client, Request, types};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A node that has restarted must still be well after this time.
const PROBATION: Duration = Duration::from_secs(2);
/// Time for a short disturbance to pass.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

/// Repeats `step` until it succeeds. After `limit`, returns its last failure.
pub(super) async fn retry<T>(limit: Duration, step: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let began = Instant::now();
    loop {
        match step().await {
            Err(_) if began.elapsed() < limit => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

pub(super) async fn nodes(client: &Client) -> Result<Vec<types::Node>, Failure> {
    Ok(client.send(&Request::get("/v1/nodes").current()).await?.rows("nodes")?)
}

/// Whether a node does not run, and the cluster does not need it.
pub(super) fn is_absent(node: &types::Node) -> bool {
    !node.voter && matches!(node.status.as_str(), "left" | "offline" | "joining")
}

fn check_status(node: &types::Node) -> Result<(), String> {
    if node.status == "online" || node.status == "draining" && node.draining {
        return Ok(());
    }
    Err(format!("{} is unhealthy ({}: {})", node.name, node.status, node.reason.as_deref().unwrap_or_default()))
}

/// Checks that all nodes are well. Absent ones count only if they are `expected`.
pub(super) async fn check_all(client: &Client, expected: &[types::Node]) -> Result<(), Failure> {
    let counts = |node: &&types::Node| !is_absent(node) || expected.iter().any(|one| one.name == node.name);
    let refused = |why| {
        Failure::Local(format!(
            "{why}, so it isn't safe to stop another node; fix or remove the unhealthy \
        node first"
        ))
    };
    retry(SETTLE_LIMIT, async || nodes(client).await?.iter().filter(counts).try_for_each(check_status).map_err(refused))
        .await
}

/// Waits until a node that has restarted runs `version`, has caught up, and stays well.
pub(super) async fn wait_until_well(
    client: &Client,
    name: &str,
    version: &str,
    limit: Duration,
) -> Result<(), Failure> {
    let request = Request::get(path(name)?).current();
    let check = async |index| check_node(&client.send(&request).await?.json()?, version, index).map_err(Failure::Local);
    retry(limit, async || {
        check(None).await?;
        let index = nodes(client).await?.iter().filter_map(|node| node.journal_index).max();
        sleep(PROBATION).await;
        check(index).await
    })
    .await
}

/// A voter must have the journal up to `index`.
fn check_node(node: &types::Node, version: &str, index: Option<u64>) -> Result<(), String> {
    check_status(node)?;
    let actors = node.actors.as_ref().ok_or("the node isn't responding")?;
    if let Some(problem) = actors.iter().find_map(|actor| actor.ailing.as_deref()) {
        return Err(format!("one of the node's components is unhealthy: {problem}"));
    }
    if node.version != version {
        return Err(format!("the node isn't reporting version {version}"));
    }
    if node.voter && node.journal_index < index {
        return Err("the node's journal hasn't caught up".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_node_is_well_if_it_answers_with_the_version_and_has_caught_up() {
        let check = |field: &str, value: Value| {
            let mut node = json!({"status": "draining", "draining": true, "version": "0.5.0", "voter": true,
                "journal_index": 9, "actors": [{"ailing": null}]});
            node[field] = value;
            check_node(&serde_json::from_value(node).unwrap(), "0.5.0", Some(9))
        };
        assert_eq!(check("name", json!("n1")), Ok(()));
        for (field, value) in [
            ("status", json!("limited")),
            ("draining", json!(false)),
            ("version", json!("0.1.0")),
            ("journal_index", json!(8)),
            ("actors", Value::Null),
            ("actors", json!([{"ailing": "it hangs"}])),
        ] {
            assert!(check(field, value).is_err(), "{field}");
        }
    }
}
