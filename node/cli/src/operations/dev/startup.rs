//! Requests to the nodes while the cluster starts: a join token, and whether the cluster is complete.

use super::plan::NodePlan;
use crate::access::token::join_token_body;
use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use relais_client::{Client, Request, types};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time that the cluster has to start.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
const TOKEN_TTL: Duration = Duration::from_secs(24 * 3600);
/// The exit code of requests with no valid token.
const EXIT_DENIED: u8 = 77;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The address and the secret with which a node joins the cluster.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct JoinToken {
    /// The QUIC address of a node of the cluster.
    pub(super) address: String,
    pub(super) secret: String,
}

/// The cluster after its start.
pub(super) struct StartedCluster {
    /// One sentence about its state.
    pub(super) summary: String,
    pub(super) nodes: Vec<types::Node>,
}

/// Creates a join token, if one is `needed`.
///
/// # Errors
/// If there is no dispatcher in time, or the cluster requires an API token.
pub(super) async fn join_token(options: ClientOptions, needed: bool) -> Result<Option<JoinToken>, Failure> {
    if !needed {
        return Ok(None);
    }
    // Repeating this request creates a second token, which does no harm.
    let request = Request::post("/v1/tokens", join_token_body(TOKEN_TTL)).long_poll(TIMEOUT);
    let token: types::Token = options.client()?.send(&request).await?.json()?;
    match (token.join, token.token) {
        (Some(address), Some(secret)) => Ok(Some(JoinToken { address, secret })),
        _ => {
            Err(Failure::Local("the first node didn't return a join token; check that its version matches".to_owned()))
        }
    }
}

/// Waits until every node reports a complete cluster with the same dispatcher.
///
/// If that takes too long, the summary says what is missing, and the nodes keep running for inspection. They also keep
/// running if the first API token is created meanwhile, after which this process has no access any more.
///
/// # Errors
/// If no node responds.
pub(super) async fn until_complete(options: ClientOptions, members: Vec<NodePlan>) -> Result<StartedCluster, Failure> {
    match poll(options, &members).await {
        Err(failure) if failure.exit_code() == EXIT_DENIED => {
            let summary = "The nodes are running, but require an API token. Set RELAIS_TOKEN, then run `relais nodes`.";
            Ok(StartedCluster { summary: summary.to_owned(), nodes: Vec::new() })
        }
        result => result,
    }
}

async fn poll(options: ClientOptions, members: &[NodePlan]) -> Result<StartedCluster, Failure> {
    let count = members.len();
    let mut clients = Vec::new();
    for node in members {
        let address =
            node.http.to_string().parse().map_err(|_| Failure::Local(format!("{} is not an address", node.http)))?;
        clients.push((node.name.as_str(), options.client_of(address)?));
    }
    let start = Instant::now();
    let problem = loop {
        match find_problem(&clients, count).await? {
            None => break None,
            Some(problem) if start.elapsed() > TIMEOUT => break Some(problem),
            Some(_) => sleep(POLL_INTERVAL).await,
        }
    };
    let client = options.client()?;
    let cluster: types::Cluster = client.send(&Request::get("/v1/cluster")).await?.json()?;
    let nodes = client.send(&Request::get("/v1/nodes")).await?.rows("nodes")?;
    let summary = match problem {
        None => format!("The cluster is {}: {count} of {count} nodes on this machine.", cluster.status),
        Some(problem) => format!("The cluster is still not ready after {} s: {problem}.", TIMEOUT.as_secs()),
    };
    Ok(StartedCluster { summary: one_line(&summary), nodes })
}

/// Asks each node for the state of the cluster. Returns the first problem, or `None` if the cluster is complete.
async fn find_problem(clients: &[(&str, Client)], count: usize) -> Result<Option<String>, Failure> {
    let mut dispatcher: Option<String> = None;
    for (name, client) in clients {
        let cluster: types::Cluster = match client.send(&Request::get("/v1/cluster")).await {
            Ok(response) => response.json()?,
            Err(relais_client::Error::Refused(problem)) if [401, 403].contains(&problem.status) => {
                return Err(Failure::Refused(problem));
            }
            Err(_) => return Ok(Some(format!("{name} isn't responding"))),
        };
        if let Some(problem) = cluster_problem(&cluster, count) {
            return Ok(Some(format!("{name} reports: {problem}")));
        }
        if dispatcher.is_some() && dispatcher != cluster.dispatcher {
            return Ok(Some(format!("{name} disagrees with the other nodes about which node is the dispatcher")));
        }
        dispatcher = cluster.dispatcher;
    }
    Ok(None)
}

fn cluster_problem(cluster: &types::Cluster, count: usize) -> Option<String> {
    let online = usize::try_from(cluster.nodes.online).unwrap_or(usize::MAX);
    if cluster.status != "running" || cluster.dispatcher.is_none() {
        let reason = &cluster.reason;
        return Some(format!("`{}` {reason}", cluster.status).trim_end().to_owned());
    }
    if online < count {
        return Some(format!("{online} of {count} nodes are online"));
    }
    (count >= 3 && !cluster.high_availability).then(|| "no high availability yet".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_clusters_have_a_problem() {
        let json =
            r#"{"status":"running","dispatcher":"n1","nodes":{"online":3,"registered":3},"high_availability":true}"#;
        let complete: types::Cluster = serde_json::from_str(json).unwrap();
        assert_eq!(cluster_problem(&complete, 3), None);
        assert_eq!(cluster_problem(&complete, 4).unwrap(), "3 of 4 nodes are online");
        let leaderless = types::Cluster {
            dispatcher: None,
            status: "no dispatcher".to_owned(),
            reason: "no majority".to_owned(),
            ..complete.clone()
        };
        assert_eq!(cluster_problem(&leaderless, 3).unwrap(), "`no dispatcher` no majority");
        let unsafe_cluster = types::Cluster { high_availability: false, ..complete };
        assert_eq!(cluster_problem(&unsafe_cluster, 1), None);
        assert_eq!(cluster_problem(&unsafe_cluster, 3).unwrap(), "no high availability yet");
    }
}
