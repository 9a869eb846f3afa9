//! Checks of the API tokens and the certificates.

use crate::access::token::grants::is_cluster_admin;
use crate::access::token::state;
use crate::operations::cluster::describe_rotation;
use crate::operations::doctor::{DAY_MS, Finding};
use relais_client::types;
use relais_client::url::Address;
use relais_protocol::time::UnixMs;

/// API tokens that end within this many days are a warning.
const TOKEN_DAYS: u64 = 7;

/// Checks whether tokens end soon, and whether there is an admin token.
pub(super) fn check_tokens(tokens: &[types::Token], now: Option<UnixMs>) -> Finding {
    if tokens.iter().all(|token| token.kind == "join") {
        return Finding::good(
            "tokens",
            "there are no API tokens, so anyone with access to a machine that hosts a node has full control; create \
             a token before you put a node behind a proxy",
        );
    }

    let is_of_cluster_admin = |token: &types::Token| match &token.grants[..] {
        [] => token.role.as_deref() == Some("admin") && token.queues.is_none(),
        grants => grants.iter().any(is_cluster_admin),
    };
    if !tokens.iter().any(|token| is_of_cluster_admin(token) && state(token, now) == "valid") {
        return Finding::warning(
            "tokens",
            "there is no valid admin token with cluster-wide access",
            "to create one, run `relais token create --role admin` on a machine that hosts a node",
        );
    }
    check_ends_of_tokens(tokens, now)
}

pub(super) fn check_ends_of_tokens(tokens: &[types::Token], now: Option<UnixMs>) -> Finding {
    let valid: Vec<&types::Token> =
        tokens.iter().filter(|token| token.kind != "join" && state(token, now) == "valid").collect();
    let ends_soon = |token: &&&types::Token| {
        let end = token.expires_at.as_deref().and_then(|text| UnixMs::parse_rfc3339(text).ok());
        end.zip(now).is_some_and(|(end, now)| end.since(now) < TOKEN_DAYS * DAY_MS)
    };
    let end = |token: &&types::Token| {
        let (name, at) = (token.name.as_deref().unwrap_or(&token.id), token.expires_at.as_deref());
        format!("`{name}` expires at {}", at.unwrap_or_default())
    };
    let ending: Vec<String> = valid.iter().filter(ends_soon).map(end).collect();
    if ending.is_empty() {
        return Finding::good("tokens", format!("{} valid API tokens", valid.len()));
    }
    Finding::warning(
        "tokens",
        ending.join(", "),
        "create replacements with `relais token create --role ROLE`, and update your clients before the old tokens expire",
    )
}

/// Finds the nodes of a cluster without tokens that advertise an address for other machines.
pub(super) fn check_open_nodes(nodes: &[types::Node], _: Option<UnixMs>) -> Vec<Finding> {
    let warning = |node: &types::Node| {
        let address = node.http.parse::<Address>().ok().filter(|address| !address.is_loopback())?;
        Some(Finding::warning(
            format!("node {}", node.name),
            format!(
                "advertises {address}, but the cluster has no API tokens. If the node is behind a proxy or uses \
                 --insecure-http, anyone who can reach that address may be able to run commands"
            ),
            "create a token: `relais token create --role admin`",
        ))
    };
    nodes.iter().filter_map(warning).collect()
}

/// Checks for expired certificates, and for a replacement of the certificate authority that waits for a node. A certificate that
/// expires soon has an alert.
pub(super) fn check_certificates(certificates: &types::Certificates, now: Option<UnixMs>) -> Vec<Finding> {
    let has_passed = |end: &&String| UnixMs::parse_rfc3339(end).ok().zip(now).is_some_and(|(end, now)| end <= now);
    let mut findings = Vec::new();
    for node in &certificates.nodes {
        let end = node.expires_at.iter().chain(&node.http_expires_at).find(has_passed);
        findings.extend(end.map(|end| {
            Finding::bad(
                "certificates",
                format!("a certificate of node {} expired at {end}", node.name),
                "replace the files in the node's `http_tls`, or check its log for why it can't renew its own certificate",
            )
        }));
    }
    if let Some(rotation) = &certificates.rotation {
        let next = "start or remove the offline nodes; until then, the old CA is still trusted";
        findings.push(Finding::warning("certificates", describe_rotation(rotation), next));
    }
    if findings.is_empty() {
        findings.push(Finding::good("certificates", "none has expired"));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::doctor::{Level, parse};
    use serde_json::{Value, json};

    #[test]
    fn expired_certificates_and_stuck_rotations_are_reported() {
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").ok();
        let check = |node: &str, http: &str, authority: &str, rotation: Value| {
            let nodes = json!([{"name": "n1", "expires_at": node, "http_expires_at": http}, {"name": "n2"}]);
            let all = json!({"authority": {"expires_at": authority}, "rotation": rotation, "nodes": nodes});
            check_certificates(&parse(all), now)
        };
        let (past, later, years) = ("2026-11-21T10:00:00Z", "2027-01-22T10:00:00Z", "2036-11-22T10:00:00Z");
        assert_eq!(check(later, later, years, Value::Null)[0].level, Level::Good);
        for found in [check(past, later, years, Value::Null), check(later, past, years, Value::Null)] {
            assert_eq!((found.len(), found[0].level), (1, Level::Bad));
        }
        let stuck = check(later, later, years, json!({"step": "renew", "waiting_for": ["n2"]}));
        assert!(stuck[0].level == Level::Warning && stuck[0].detail.ends_with("waiting for n2"), "{stuck:?}");
    }

    #[test]
    fn a_public_address_without_tokens_is_a_warning() {
        let urls = ["http://127.0.0.1:7700", "http://[::1]:7700", "http://localhost:1", "https://jobs.example.org"];
        let nodes: Vec<types::Node> = urls.map(|url| parse(json!({"name": "a", "http": url}))).into();
        let found = check_open_nodes(&nodes, None);
        assert!(found.len() == 1 && found[0].detail.starts_with("advertises https://jobs.example.org,"), "{found:?}");
    }

    #[test]
    fn missing_admin_tokens_and_tokens_that_end_soon_are_warnings() {
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").ok();
        let check = |tokens| check_tokens(&parse::<Vec<_>>(tokens), now);
        let admin = json!({"kind": "api", "role": "admin", "name": "ops"});
        assert_eq!(check(json!([{"kind": "join", "expires_at": "2026-11-22T11:00:00Z"}])).level, Level::Good);
        assert_eq!(check(json!([admin, {"kind": "api", "role": "read"}])).level, Level::Good);
        assert!(check(json!([{"kind": "api", "role": "read"}])).detail.contains("no valid admin token"));
        assert_eq!(check(json!([{"kind": "api", "role": "admin", "queues": ["etl"]}])).level, Level::Warning);
        let soon = check(json!([admin, {"kind": "api", "name": "ci", "expires_at": "2026-11-24T10:00:00Z"}]));
        assert!(soon.level == Level::Warning && soon.detail.contains("`ci` expires at 2026-11-24"), "{soon:?}");
        let expired = json!({"kind": "api", "role": "admin", "expires_at": "2026-11-20T10:00:00Z"});
        assert!(check(json!([expired])).detail.contains("no valid admin token"));
    }
}
