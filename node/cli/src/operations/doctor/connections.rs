//! Finds connections that share a disk with the journal of this machine's node, and passwords that are open to all queues.

use crate::operations::doctor::Finding;
use relais_client::{Client, Request, types};
use serde_json::Value;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns a warning for each. It finds none if this machine has no node.
pub(super) async fn check(client: &Client, data_dir: &Path) -> Vec<Finding> {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let Some(journal) = device(&data_dir.join("journal")) else { return Vec::new() };
    let response = match client.send(&Request::get("/v1/connections")).await {
        Ok(response) => response,
        Err(failure) => return vec![Finding::unanswered("connections", failure)],
    };

    let warning = |connection: Value| {
        let (name, path) = (connection["name"].as_str()?, connection["path"].as_str()?);
        let is_local = matches!(connection["type"].as_str()?, "file" | "sqlite");
        (is_local && device(Path::new(path))? == journal).then(|| {
            Finding::warning(
                format!("connection {name}"),
                format!("{path} is on the same disk as the journal, so copies can slow down job submission and fill the disk"),
                "move the directory or the journal to another disk, or set a `bandwidth` limit on the connection",
            )
        })
    };
    response.rows::<Value>("connections").into_iter().flatten().filter_map(warning).collect()
}

/// Returns a warning for each secret that more queues can read than may use its connection or its channel.
pub(super) async fn check_secrets(client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    for kind in ["connection", "channel"] {
        let plural = format!("{kind}s");
        let listed = client.send(&Request::get(format!("/v1/{plural}"))).await;
        let definitions: Vec<types::Definition> = match listed.and_then(|response| response.rows(&plural)) {
            Ok(definitions) => definitions,
            Err(failure) => return vec![Finding::unanswered(format!("secrets of {plural}"), failure)],
        };

        for definition in &definitions {
            for warning in &definition.warnings {
                let (cause, next_step) = warning.detail.rsplit_once(". ").unwrap_or((&warning.detail, ""));
                findings.push(Finding::warning(format!("{kind} {}", definition.name), cause, next_step));
            }
        }
    }
    findings
}
