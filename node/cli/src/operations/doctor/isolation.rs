//! Checks whether the limits of tokens hold on the nodes.

use crate::access::token::state;
use crate::operations::doctor::Finding;
use relais_client::types;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// A finding names so many tokens.
const NAMES_MAX: usize = 5;

/// Returns one finding for all valid tokens that have the same warning.
pub(super) fn check(tokens: &[types::Token], now: Option<UnixMs>) -> Vec<Finding> {
    let mut names_by_warning: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for token in tokens.iter().filter(|token| state(token, now) == "valid") {
        if let Some(warning) = token.isolation_warning.as_deref() {
            names_by_warning.entry(warning).or_default().insert(token.name.as_deref().unwrap_or(&token.id));
        }
    }
    names_by_warning.iter().map(|(warning, names)| finding(warning, names)).collect()
}

fn finding(warning: &str, names: &BTreeSet<&str>) -> Finding {
    let mut shown: Vec<String> = names.iter().take(NAMES_MAX).map(|name| format!("`{name}`")).collect();
    if names.len() > NAMES_MAX {
        shown.push(format!("and {} more", names.len() - NAMES_MAX));
    }

    let (cause, next_step) = warning.rsplit_once(". ").unwrap_or((warning, ""));
    Finding::warning("isolation", format!("{}: {cause}", shown.join(", ")), next_step)
}
