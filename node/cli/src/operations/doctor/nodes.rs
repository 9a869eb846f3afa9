//! Checks of the nodes: their health, versions, clocks and limits for jobs.

use crate::operations::doctor::{Finding, PROBE_TIMEOUT};
use crate::operations::nodes::describe_suspension;
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{format_ms, plural};
use crate::shared::peers;
use futures::{StreamExt, stream};
use relais_client::url::Address;
use relais_client::{Client, Request, Response, types};
use relais_host::clock::Clock;
use relais_host::metrics::machine_id;
use relais_protocol::jobs::limits::LABEL;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

const CONCURRENT_PROBES: usize = 16;
/// `Date` headers have whole seconds, so smaller differences between clocks can't be measured.
const MAX_CLOCK_DIFFERENCE_MS: u64 = 3_000;

/// Checks each node. `known` are the warnings of the node that `client` reaches.
pub(super) async fn check_nodes(
    options: &ClientOptions,
    client: &Client,
    known: &[String],
) -> Result<Vec<Finding>, Failure> {
    let nodes = match client.send(&Request::get("/v1/nodes")).await {
        Ok(response) => response.rows::<types::Node>("nodes")?,
        Err(failure) => return Ok(vec![Finding::bad("nodes", failure.to_string(), "try again")]),
    };
    let mut findings = vec![check_versions(&nodes), check_limits(&nodes)];
    let reachable = nodes.iter().filter(|node| node.status != "offline" && node.status != "left");
    let probes = stream::iter(reachable)
        .map(|node| check_node(options, client, node))
        .buffered(CONCURRENT_PROBES)
        .collect::<Vec<_>>()
        .await;
    findings.extend(nodes.iter().filter_map(check_node_status));
    findings.extend(nodes.iter().flat_map(check_suspensions));
    findings.extend(nodes.iter().filter_map(check_worker_limits));
    let differences: Vec<_> = probes.iter().filter_map(|(name, _, ms)| Some((name.clone(), (*ms)?))).collect();
    let uncompared: Vec<&str> = probes.iter().filter(|(.., ms)| ms.is_none()).map(|(name, ..)| name.as_str()).collect();
    let skipped_clocks = (!uncompared.is_empty() && !differences.is_empty()).then(|| {
        let subject = format!("clock of {}", uncompared.join(", "));
        let next = "the nodes also compare clocks with each other, and `relais nodes` reports any that are off";
        Finding::skipped(subject, "can't be checked from this machine", next)
    });

    let is_new = |finding: &Finding| !known.contains(&finding.detail);
    findings.extend(probes.into_iter().flat_map(|(_, findings, _)| findings).filter(is_new));
    findings.push(check_clocks(&differences));
    findings.extend(skipped_clocks);
    Ok(findings)
}

fn check_suspensions(node: &types::Node) -> Vec<Finding> {
    let name = &node.name;
    let finding = |suspension: &types::NodeSuspension| {
        let detail = format!("suspended {}", describe_suspension(suspension));
        let next = format!(
            "fix the problem on the node; the suspension will then end automatically. To end it now, run `relais \
             node undrain {name}`"
        );
        Finding::warning(format!("node {name}"), detail, next)
    };
    node.suspended.iter().map(finding).collect()
}

/// Ephemeral nodes are left out, because they are added to take whatever work is waiting.
fn check_worker_limits(node: &types::Node) -> Option<Finding> {
    let receives_everything = node.worker_only && !node.ephemeral && !node.reserved && node.queues.is_none();
    receives_everything.then(|| {
        Finding::warning(
            format!("node {}", node.name),
            "is a remote worker that can receive any job, along with that job's secrets",
            format!(
                "run `relais node delete {}`, then add the node again with a token from `relais token create --worker-only`; \
                 if the node is meant to run every job, add `--queue '*'`",
                node.name
            ),
        )
    })
}

fn check_node_status(node: &types::Node) -> Option<Finding> {
    let subject = format!("node {}", node.name);
    let reason = node.reason.clone().unwrap_or_default();
    let detail = if reason.is_empty() { node.status.clone() } else { format!("{}: {reason}", node.status) };
    match node.status.as_str() {
        // The cluster has found that its clock is wrong.
        "online" if !reason.is_empty() => Some(Finding::warning(subject, reason, "")),
        "online" | "joining" | "left" => None,
        "suspect" | "offline" if node.ephemeral => None,
        "draining" => Some(Finding::warning(
            subject,
            detail,
            format!("to stop draining it, run `relais node undrain {}`", node.name),
        )),
        "limited" | "suspect" => Some(Finding::warning(subject, detail, "check the node's log, disk and network")),
        _ => {
            let next = format!("restart it; if it is permanently gone, run `relais node delete {}`", node.name);
            Some(Finding::bad(subject, detail, next))
        }
    }
}

/// Checks the health of a node. Returns its name, the findings, and by how many milliseconds its clock differs.
async fn check_node(
    options: &ClientOptions,
    client: &Client,
    node: &types::Node,
) -> (String, Vec<Finding>, Option<u64>) {
    let subject = format!("node {}", node.name);
    let Some(address) = client.address_of(node) else {
        let finding = match &node.http {
            url if !url.is_empty() => Finding::warning(subject, "doesn't serve HTTPS", "upgrade it"),
            _ => Finding::warning(
                subject,
                "joined the cluster, but has never connected",
                "if it just started, try again shortly; otherwise, check the node's log to see which address it can't reach",
            ),
        };
        return (node.name.clone(), vec![finding], None);
    };
    let clock = Clock::new();
    let sent = clock.unix();
    let response = match peers::probe_client(options, node, &address) {
        Ok(client) => client.send(&Request::probe("/readyz?verbose", PROBE_TIMEOUT)).await.map_err(Failure::from),
        Err(failure) => Err(failure),
    };
    if let Some(finding) = why_not_asked(node, &address, &response) {
        return (node.name.clone(), vec![finding], None);
    }

    let findings = match &response {
        Ok(response) => check_readiness(&subject, response.json().unwrap_or_default()),
        Err(failure) => {
            let why = match failure {
                Failure::Unreachable(errors) => errors.join(", "),
                other => other.to_string(),
            };
            vec![Finding::warning(
                &subject,
                format!("isn't responding to requests from this machine: {why}"),
                "for failover to work, clients must be able to reach this node; check --advertise-http and the firewall",
            )]
        }
    };
    let date = response.ok().and_then(|response| response.date);
    (node.name.clone(), findings, date.map(|date| clock_difference_ms(date, sent, clock.unix())))
}

/// Returns a finding if the request was not one to this node. By default, every node serves its API at the same loopback
/// address, and so the node on this machine would answer for all.
fn why_not_asked(node: &types::Node, address: &Address, response: &Result<Response, Failure>) -> Option<Finding> {
    let responder = response.as_ref().ok().and_then(|response| response.node.as_deref());
    let is_elsewhere = address.is_loopback() && node.machine != machine_id();

    let why = match responder {
        Some(name) if name == node.name => return None,
        _ if is_elsewhere => {
            format!("the node's API listens on {address}, which is only reachable from that node's machine")
        }
        Some(name) => format!("its advertised address, {address}, points to node {name} instead"),
        None if node.worker_only && response.is_err() => {
            format!("it is worker-only and isn't responding at {address}")
        }
        None => return None,
    };
    let next =
        "run `relais doctor` on that node's machine, or give the node a unique address with --http or --advertise-http";
    Some(Finding::skipped(format!("node {}", node.name), why, next))
}

/// Returns by how much a node's clock differs at least. The node has read `date` at some time between `sent` and `received`.
fn clock_difference_ms(date: UnixMs, sent: UnixMs, received: UnixMs) -> u64 {
    sent.since(date).max(date.since(received))
}

fn check_readiness(subject: &str, readiness: types::Fitness) -> Vec<Finding> {
    let warnings = readiness.warnings.into_iter().map(|warning| Finding::warning(subject, warning, ""));
    let unhealthy = readiness.parts.iter().filter(|part| !part.healthy);
    let unhealthy: Vec<String> = unhealthy.map(|part| format!("{}: {}", part.name, part.detail)).collect();
    let health = if readiness.ready && unhealthy.is_empty() {
        Finding::good(subject, format!("ready, all {} components are healthy", readiness.parts.len()))
    } else {
        Finding::bad(subject, format!("not ready: {}", unhealthy.join("; ")), "check the node's log for the cause")
    };
    std::iter::once(health).chain(warnings).collect()
}

fn check_versions(nodes: &[types::Node]) -> Finding {
    let mut versions: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    // A node that never connected to this one has no known version.
    let present = nodes.iter().filter(|node| node.status != "left");
    for (version, node) in present.map(|node| (node.version.as_str(), node)).filter(|(v, _)| !v.is_empty()) {
        versions.entry(version).or_default().push(&node.name);
    }
    let detail: Vec<String> =
        versions.iter().map(|(version, names)| format!("{version} on {}", names.join(", "))).collect();
    if versions.len() > 1 {
        return Finding::warning(
            "versions",
            detail.join("; "),
            "finish the upgrade: all nodes should run the same version",
        );
    }
    Finding::good("versions", detail.join("; "))
}

/// Says which nodes let jobs use more than they have reserved.
fn check_limits(nodes: &[types::Node]) -> Finding {
    let workers = nodes.iter().filter(|node| node.role != "witness" && !["offline", "left"].contains(&&*node.status));
    let lax = |resource: &str| {
        let is_limited = |node: &types::Node| {
            node.labels.get(LABEL).is_some_and(|limited| limited.split(',').any(|r| r == resource))
        };
        workers.clone().filter(|node| !is_limited(node)).map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let lacking = [("memory", lax("memory")), ("cores", lax("cpu"))];
    let lacking = lacking.iter().filter(|(_, names)| !names.is_empty());
    let detail: Vec<String> = lacking.map(|(what, names)| format!("{what} on {names}")).collect();
    if detail.is_empty() {
        return Finding::good("job limits", "jobs can't use more memory or cores than they reserve");
    }
    Finding::warning(
        "job limits",
        format!("not enforced, so jobs can use more than they reserve: {}", detail.join("; ")),
        "run these nodes as systemd services with `Delegate=yes`; their logs explain why they can't enforce limits",
    )
}

fn check_clocks(differences: &[(String, u64)]) -> Finding {
    if differences.is_empty() {
        return Finding::warning(
            "clocks",
            "not checked, because no node responded at its advertised address",
            "fix the node problems above, then run `relais doctor` again",
        );
    }
    let wrong = differences.iter().filter(|(_, ms)| *ms > MAX_CLOCK_DIFFERENCE_MS);
    let wrong: Vec<String> = wrong.map(|(name, ms)| format!("{name} by {}", format_ms(*ms, false))).collect();
    if wrong.is_empty() {
        let nodes = plural(differences.len(), "node");
        return Finding::good("clocks", format!("this machine's clock is in sync with {nodes}"));
    }
    if wrong.len() > 1 && wrong.len() == differences.len() {
        return Finding::warning(
            "clocks",
            format!("this machine's clock is out of sync with every node: {}", wrong.join(", ")),
            "this machine's clock is probably wrong; enable NTP on it",
        );
    }
    Finding::warning(
        "clocks",
        format!("out of sync with this machine's clock: {}", wrong.join(", ")),
        "enable NTP on all machines; schedules don't run if the dispatcher's clock is off by 2 s",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::doctor::{Level, parse};
    use serde_json::{Value, json};

    #[test]
    fn a_suspension_names_its_queue() {
        let findings = check_suspensions(&parse(json!({"name": "b", "suspended": [{"queue": "etl", "failures": 7}]})));
        assert_eq!(findings[0].level, Level::Warning);
        assert!(findings[0].detail.starts_with("suspended for queue `etl` after 7 "), "{findings:?}");
    }

    #[test]
    fn a_remote_worker_without_limits_is_pointed_out() {
        let is_named = |node: Value| check_worker_limits(&parse(node)).is_some();
        assert!(is_named(json!({"worker_only": true})));
        assert!(!is_named(json!({"worker_only": false})));
        assert!(!is_named(json!({"worker_only": true, "reserved": true})));
        assert!(!is_named(json!({"worker_only": true, "queues": ["*"]})));
    }

    #[test]
    fn different_versions_clocks_and_unhealthy_parts_are_reported() {
        let nodes =
            |b: &str| parse::<Vec<types::Node>>(json!([{"name": "a", "version": "1"}, {"name": "b", "version": b}]));
        assert_eq!(check_versions(&nodes("1")).level, Level::Good);
        assert_eq!(check_versions(&nodes("2")).level, Level::Warning);
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").expect("a time");
        let clocks = |date: UnixMs, sent: UnixMs, received: UnixMs| {
            check_clocks(&[("a".to_owned(), clock_difference_ms(date, sent, received))]).level
        };
        assert_eq!(clocks(now.plus(2_000), now, now), Level::Good);
        assert_eq!(clocks(now, now, now.plus(60_000)), Level::Good, "a slow answer");
        assert_eq!(clocks(now.plus(60_000), now, now), Level::Warning);
        assert_eq!(clocks(now, now.plus(60_000), now.plus(60_000)), Level::Warning);
        let unhealthy = json!({"ready": false, "parts": [{"name": "journal", "healthy": false, "detail": "full"}]});
        let finding = &check_readiness("node a", parse(unhealthy))[0];
        assert_eq!((finding.level, finding.detail.as_str()), (Level::Bad, "not ready: journal: full"));
        let warned = check_readiness("node a", parse(json!({"ready": true, "warnings": ["plain"]})));
        assert_eq!([warned[0].level, warned[1].level], [Level::Good, Level::Warning]);
    }

    #[test]
    fn no_node_answers_for_another_one() {
        let why = |machine: String, address: &str, responder: Option<&str>| {
            let node = parse(json!({"name": "b", "machine": machine}));
            let answer = |name: &str| Response {
                status: 200,
                body: Default::default(),
                date: None,
                node: Some(name.into()),
                outdated_ms: None,
            };
            let response = responder.map(answer).ok_or(Failure::Unreachable(Vec::new()));
            why_not_asked(&node, &address.parse().unwrap(), &response).map(|finding| (finding.level, finding.detail))
        };
        let (level, detail) = why("other".into(), "127.0.0.1:7700", Some("a")).unwrap();
        assert!(level == Level::Skipped && detail.contains("only reachable from that node's machine"), "{detail}");
        assert!(why("other".into(), "127.0.0.1:7700", None).is_some(), "nothing is wrong with that node");
        assert!(why("other".into(), "balancer.test:7700", Some("a")).unwrap().1.contains("points to node a instead"));
        assert_eq!(why("other".into(), "127.0.0.1:7700", Some("b")), None, "a tunnel leads to it");
        assert_eq!(why(machine_id(), "127.0.0.1:7700", None), None, "it should respond, which is a warning");
    }

    #[test]
    fn nodes_that_do_not_limit_jobs_are_named() {
        let nodes = |b: Value| {
            let a = json!({"name": "a", "labels": {LABEL: "cpu,memory"}});
            parse::<Vec<types::Node>>(json!([a, b, {"name": "w", "role": "witness"}]))
        };
        assert_eq!(check_limits(&nodes(json!({"name": "b", "labels": {LABEL: "cpu,memory"}}))).level, Level::Good);
        let cores = check_limits(&nodes(json!({"name": "b", "labels": {LABEL: "memory"}})));
        assert!(cores.level == Level::Warning && cores.detail.ends_with("reserve: cores on b"), "{cores:?}");
        let both = check_limits(&nodes(json!({"name": "b", "labels": null})));
        assert!(both.detail.ends_with("reserve: memory on b; cores on b"), "{both:?}");
    }
}
