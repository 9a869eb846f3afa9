//! Checks of the cluster. They only use the API.

use crate::access::token::grants::is_cluster_admin;
use crate::operations::doctor::credentials::{
    check_certificates, check_ends_of_tokens, check_open_nodes, check_tokens,
};
use crate::operations::doctor::nodes::check_nodes;
use crate::operations::doctor::{DAY_MS, Finding, Level, connections, isolation, schedules};
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{format_ms, relative_time};
use relais_client::url::Address;
use relais_client::{Client, Request, Response, types};
use relais_protocol::time::UnixMs;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::Duration;

/// The subject of all checks that need a cluster that responds.
const ALL_OF_THE_CLUSTER: &str = "nodes, clocks, queues, schedules, certificates and tokens";
/// The causes of planned changes of the dispatcher.
const PLANNED_CAUSES: [&str; 2] = ["start", "handover"];
/// This many unplanned failovers a day are a warning.
const MANY_FAILOVERS: usize = 3;
/// A job that waits longer than this in a queue that is not paused is a warning.
const LONG_WAIT_MS: u64 = 3_600_000;
/// A node without a journal holds even this request while it reaches no voter. Its refusal then says why.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs all checks. If no node responds, only the addresses are checked.
///
/// # Errors
/// If the token can't be read.
pub(super) async fn check(options: &ClientOptions, data_dir: &Path) -> Result<Vec<Finding>, Failure> {
    let mut findings = Vec::new();
    let mut responding = 0;
    for address in &options.addresses()? {
        let client = options.client_of(address.clone())?;
        let version = client.send(&Request::probe("/v1/version", VERSION_TIMEOUT)).await;
        responding += usize::from(version.is_ok());
        findings.push(check_address(address, version.map_err(Failure::from)));
    }
    if responding == 0 {
        findings.push(Finding::skipped(ALL_OF_THE_CLUSTER, "no node is responding", ""));
        return Ok(findings);
    }

    let client = options.client_without_warning()?;
    let of_cluster = check_cluster(options, &client, data_dir).await?;
    if client.has_seen_outdated() {
        let detail = "is stale, because the node can't reach a dispatcher";
        findings.push(Finding::bad("data", detail, "see `relais cluster status` for the reason"));
        findings.extend(of_cluster.into_iter().map(Finding::unconfirmed));
    } else {
        findings.extend(of_cluster);
    }
    Ok(findings)
}

/// The admin of some queues sees only the tokens of those queues.
async fn is_limited_to_queues(client: &Client) -> bool {
    let me = client.send(&Request::get("/v1/me")).await.and_then(|response| response.json::<types::Me>());
    me.is_ok_and(|me| me.grants.iter().any(|grant| grant.role == "admin") && !me.grants.iter().any(is_cluster_admin))
}

async fn check_cluster(options: &ClientOptions, client: &Client, data_dir: &Path) -> Result<Vec<Finding>, Failure> {
    let mut findings = Vec::new();
    let warnings = match read::<types::Cluster>(client, "/v1/cluster").await {
        Ok((cluster, now)) => {
            findings.extend(check_status(&cluster));
            findings.extend(check_backups(&cluster.backups, now));
            cluster.warnings
        }
        Err(failure) => {
            findings.push(Finding::bad(
                "cluster",
                failure.to_string(),
                "fix this first, because the other checks depend on it",
            ));
            findings.push(Finding::skipped(ALL_OF_THE_CLUSTER, "can't read the cluster's status", ""));
            return Ok(findings);
        }
    };
    findings.extend(check_nodes(options, client, &warnings).await?);
    findings.extend(check_rows(client, "/v1/queues", "queues", check_queues).await);
    findings.extend(schedules::check(client).await);
    findings.extend(check_rows(client, "/v1/cluster/failovers", "failovers", check_failovers).await);
    match read::<types::Certificates>(client, "/v1/cluster/certificates").await {
        Ok((certificates, now)) => findings.extend(check_certificates(&certificates, now)),
        Err(failure @ Failure::Refused(_)) => findings.push(Finding::unanswered("certificates", failure)),
        Err(failure) => findings.push(Finding::bad("certificates", failure.to_string(), "try again")),
    }
    findings.extend(connections::check(client, data_dir).await);
    findings.extend(connections::check_secrets(client).await);
    match client.send(&Request::get("/v1/tokens")).await {
        Ok(response) if is_limited_to_queues(client).await => {
            findings.push(check_ends_of_tokens(&response.rows("tokens")?, response.date));
        }
        Ok(response) => {
            let tokens: Vec<types::Token> = response.rows("tokens")?;
            let has_sign_on = response.json::<types::TokenPage>()?.sign_on;
            let has_no_token = tokens.iter().all(|token| token.kind == "join");
            if has_sign_on && has_no_token {
                findings.push(Finding::warning(
                    "tokens",
                    "there is no admin token to fall back on if the single sign-on provider goes down",
                    "create one with `relais token create --role admin`",
                ));
            } else {
                findings.push(check_tokens(&tokens, response.date));
            }
            findings.extend(isolation::check(&tokens, response.date));
            if has_no_token && !has_sign_on {
                findings.extend(check_rows(client, "/v1/nodes", "nodes", check_open_nodes).await);
            }
        }
        Err(failure) => findings.push(Finding::unanswered("tokens", failure)),
    }
    Ok(findings)
}

fn check_address(address: &Address, response: Result<Response, Failure>) -> Finding {
    let subject = format!("address {address}");
    match response {
        Ok(response) if response.status == 401 || response.status == 403 => Finding::bad(
            subject,
            "requires an API token",
            "create one on a node with `relais token create --role read`, and put it in RELAIS_TOKEN",
        ),
        Ok(response) if response.status == 503 => {
            let problem = response.json::<types::Problem>().unwrap_or_default();
            Finding::bad(subject, format!("responds, but can't serve requests: {}", problem.detail), "fix this first")
        }
        Ok(response) if response.status >= 400 => Finding::bad(
            subject,
            format!("responds with status {}", response.status),
            "check that this is a Relais node",
        ),
        Ok(_) => Finding::good(subject, "responds"),
        Err(failure) => {
            Finding::bad(subject, failure.to_string(), "check that the node is running and that the address is correct")
        }
    }
}

async fn read<T: DeserializeOwned>(client: &Client, path: &str) -> Result<(T, Option<UnixMs>), Failure> {
    let response = client.send(&Request::get(path)).await?;
    Ok((response.json()?, response.date))
}

async fn check_rows<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    key: &str,
    check: impl Fn(&[T], Option<UnixMs>) -> Vec<Finding>,
) -> Vec<Finding> {
    let rows = match client.send(&Request::get(path)).await {
        Ok(response) => response.rows::<T>(key).map(|rows| (rows, response.date)),
        Err(failure) => Err(failure),
    };
    match rows {
        Ok((rows, now)) => check(&rows, now),
        Err(failure) => vec![Finding::bad(key, failure.to_string(), "try again once the cluster is running")],
    }
}

fn check_status(cluster: &types::Cluster) -> Vec<Finding> {
    let reason = Some(cluster.reason.as_str()).filter(|reason| !reason.is_empty());
    let detail = reason.map_or_else(|| cluster.status.clone(), |reason| format!("{}: {reason}", cluster.status));
    let status = match cluster.status.as_str() {
        "running" => Finding::good("cluster", format!("{detail}, mode {}", cluster.mode)),
        "running (limited)" => Finding::warning(
            "cluster",
            detail,
            "start the missing nodes and fix the unhealthy ones; see `relais nodes`",
        ),
        _ => {
            Finding::bad("cluster", detail, "start nodes until a majority of the voters are online; see `relais nodes`")
        }
    };
    let survives = cluster.survives.clone();
    let availability = if cluster.high_availability && !cluster.on_one_machine {
        Finding::good("high availability", survives)
    } else {
        Finding::warning(
            "high availability",
            survives,
            "run three nodes on three separate machines that can connect to each other",
        )
    };
    let dispatcher = match &cluster.dispatcher {
        Some(name) => Finding::good("dispatcher", format!("{name}, epoch {}", cluster.epoch)),
        None => Finding::bad("dispatcher", "none", "see `relais cluster status` for the reason"),
    };
    let pair = (cluster.mode == "pair").then(|| {
        Finding::warning(
            "voters",
            "there are only two voters: if the network between them fails, both may continue independently, so a job \
             could run twice",
            "add a third node, or a lightweight witness that only votes: `relais start --witness --join …`",
        )
    });
    let warnings = cluster.warnings.iter().map(|warning| Finding::warning("cluster", warning.clone(), ""));
    [status, dispatcher, availability].into_iter().chain(pair).chain(warnings).collect()
}

/// Shows the age of the last scheduled backup. If there is a problem, the cluster has a warning about it.
fn check_backups(backups: &types::ScheduledBackups, now: Option<UnixMs>) -> Option<Finding> {
    let last = relative_time(backups.last_at.as_deref(), now);
    (backups.enabled && !backups.overdue)
        .then(|| Finding::good("backups", format!("the last scheduled backup was written {last}")))
}

fn check_queues(queues: &[types::Queue], _: Option<UnixMs>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for queue in queues.iter().filter(|queue| queue.queued > 0) {
        let subject = format!("queue {}", queue.name);
        let oldest = queue.oldest_age_ms.unwrap_or(0);
        let waiting =
            format!("{} waiting; the oldest has waited for {}", jobs_are(queue.queued), format_ms(oldest, false));
        if let Some(stuck) = &queue.unschedulable {
            let detail = format!("{} waiting with no node to run on: {}", jobs_are(stuck.jobs), stuck.reason);
            let list = format!("relais jobs --queue {} --state queued", queue.name);
            let next = format!(
                "start a node that meets their requirements, or cancel them; list the waiting jobs with `{list}`"
            );
            findings.push(Finding::warning(&subject, detail, next));
        }
        if queue.paused {
            let next = format!("resume it with `relais queues resume {}`", queue.name);
            findings.push(Finding::warning(subject, format!("paused, and {waiting}"), next));
        } else if oldest > LONG_WAIT_MS && queue.unschedulable.as_ref().is_none_or(|stuck| stuck.jobs < queue.queued) {
            findings.push(Finding::warning(subject, waiting, "run `relais explain ID` to see why a job is waiting"));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::good(
            "queues",
            format!("{}, no problems", crate::shared::output::humanize::plural(queues.len(), "queue")),
        ));
    }
    findings
}

fn jobs_are(count: u64) -> String {
    if count == 1 { "1 job is".to_owned() } else { format!("{count} jobs are") }
}

fn check_failovers(failovers: &[types::Failover], now: Option<UnixMs>) -> Vec<Finding> {
    let recent = failovers.iter().filter(|failover| {
        let at = UnixMs::parse_rfc3339(&failover.elected_at).ok();
        at.zip(now).is_some_and(|(at, now)| now.since(at) < DAY_MS)
    });
    let causes: Vec<&str> = recent.map(|failover| failover.cause.as_str()).collect();
    let unplanned = causes.iter().filter(|cause| !PLANNED_CAUSES.contains(cause)).count();
    let detail = format!("{} in the last 24 hours", causes.len());
    let level = if unplanned >= MANY_FAILOVERS { Level::Warning } else { Level::Good };
    let next = if level == Level::Good { "" } else { "see `relais cluster failovers` for the causes" };
    vec![Finding { level, subject: "failovers".to_owned(), detail, next: next.to_owned() }]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::doctor::parse;
    use serde_json::json;

    #[test]
    fn cluster_status_determines_the_level() {
        for (status, level) in
            [("running", Level::Good), ("running (limited)", Level::Warning), ("no dispatcher", Level::Bad)]
        {
            let cluster = parse(json!({ "status": status, "dispatcher": "n1", "high_availability": true }));
            assert_eq!(check_status(&cluster)[0].level, level, "{status}");
        }
        let alone = check_status(&parse(json!({ "status": "running", "high_availability": false })));
        assert_eq!([alone[1].level, alone[2].level], [Level::Bad, Level::Warning]);
    }

    #[test]
    fn the_age_of_the_last_backup_is_shown() {
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").ok();
        let check = |backups| check_backups(&parse(backups), now).map(|finding| finding.detail);
        let fine = json!({"enabled": true, "last_at": "2026-11-22T07:00:00Z", "overdue": false});
        assert_eq!(check(fine).as_deref(), Some("the last scheduled backup was written 3h00m ago"));
        assert_eq!(check(json!({"enabled": false})), None);
        assert_eq!(check(json!({"enabled": true, "overdue": true})), None, "the cluster has a warning");
    }

    #[test]
    fn paused_queues_and_frequent_failovers_are_warnings() {
        let queue = json!([{"name": "q", "paused": true, "queued": 3, "oldest_age_ms": 5}]);
        assert_eq!(check_queues(&parse::<Vec<_>>(queue), None)[0].level, Level::Warning);
        assert_eq!(check_queues(&parse::<Vec<_>>(json!([{"name": "q", "paused": true}])), None)[0].level, Level::Good);
        let stuck =
            json!([{"name": "q", "queued": 3, "unschedulable": {"jobs": 3, "reason": "no online node has label a=b"}}]);
        let found = check_queues(&parse::<Vec<_>>(stuck), None);
        assert_eq!((found.len(), found[0].level), (1, Level::Warning));
        assert!(
            found[0].detail.starts_with("3 jobs are waiting with no node to run on: no online node has label a=b"),
            "{found:?}"
        );
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").ok();
        let row = |at: &str| json!({"cause": "silent", "elected_at": at});
        let today = json!([row("2026-11-22T09:00:00Z"), row("2026-11-22T08:00:00Z"), row("2026-11-22T07:00:00Z")]);
        assert_eq!(check_failovers(&parse::<Vec<_>>(today), now)[0].level, Level::Warning);
        let old = json!([row("2026-11-20T09:00:00Z"), row("2026-11-20T08:00:00Z"), row("2026-11-20T07:00:00Z")]);
        assert_eq!(check_failovers(&parse::<Vec<_>>(old), now)[0].level, Level::Good);
    }
}
