//! Grants as the command line writes them: `ROLE[:QUEUES[:KINDS]]`.

use relais_client::types::{GrantSpec, Token};
use serde_json::{Value, json};

/// The node checks the names.
pub(crate) fn parse(text: &str) -> Result<Value, String> {
    let parts: Vec<&str> = text.split(':').collect();
    if parts.len() > 3 || parts.contains(&"") {
        return Err("expected a grant such as `read`, `run:etl,etl-*` or `submit:*:external`".to_owned());
    }

    let mut grant = json!({"role": parts[0]});
    for (field, list) in ["queues", "kinds"].into_iter().zip(&parts[1..]).filter(|(_, list)| **list != "*") {
        grant[field] = list.split(',').map(str::trim).collect();
    }
    Ok(grant)
}

pub(crate) fn text(grant: &GrantSpec) -> String {
    let queues = grant.queues.as_ref().map_or_else(|| "*".to_owned(), |queues| queues.join(","));
    let kinds = grant.kinds.as_ref().map_or_else(String::new, |kinds| format!(":{}", kinds.join(",")));
    format!("{}:{queues}{kinds}", grant.role)
}

/// Returns the queues of a token, or all its grants if the queues don't say enough.
pub(super) fn limits_of(token: &Token) -> String {
    if token.grants.len() > 1 || !token.kinds.is_empty() {
        return token.grants.iter().map(text).collect::<Vec<_>>().join(" ");
    }
    token.queues.as_ref().map_or_else(|| "-".to_owned(), |queues| queues.join(", "))
}

pub(crate) fn is_cluster_admin(grant: &GrantSpec) -> bool {
    grant.role == "admin" && grant.queues.is_none()
}
