//! Works out the configuration that a request asks for.
//!
//! The limits that the cluster's admin writes are the queue's *ceiling*. Whatever anybody else writes is laid over the settings of
//! the cluster's admin, so the file of a team need not repeat them. [`rights`](super::rights) then judges the result.

use super::settings::{self, RawQueue};
use crate::http::problem::Problem;
use crate::http::request::Caller;
use relais_protocol::json_text::members::{self, Members};
use relais_protocol::queues::queue::{QueueConfig, QueueLimits, ShareLimits};
use relais_spec::{Warning, json};

/// The objects whose fields can be changed one by one.
const GROUPS: [&str; 3] = ["per_share", "retention", "alert"];
const LIMITS: [&str; 4] = ["concurrency", "rate", "per_share", "retention"];

/// What the body of a request stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// All settings.
    Whole,
    /// The settings that change.
    Changes,
}

/// In whose name a queue is changed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Author {
    /// The limits become the ceiling.
    ClusterAdmin,
    /// The ceiling stays as it is.
    Team,
}

impl Author {
    pub(crate) fn of(caller: &Caller) -> Self {
        if caller.is_cluster_admin() { Self::ClusterAdmin } else { Self::Team }
    }
}

/// Returns the new configuration, without a project.
pub(crate) fn plan(
    author: Author,
    before: &QueueConfig,
    body: &[u8],
    form: Form,
) -> Result<(QueueConfig, Vec<Warning>), Problem> {
    let given = settings::config(json::read::<RawQueue>(body)?);
    if form == Form::Whole && author == Author::ClusterAdmin {
        return Ok((given?, Vec::new()));
    }

    let body = String::from_utf8_lossy(body);
    let base = if form == Form::Whole { before.of_cluster_admin() } else { before.clone() };
    let is_merged = |path: &[&str]| matches!(path, [group] if GROUPS.contains(group));
    let whole = members::merged(&settings::shown(&base).to_string(), &body, &is_merged);
    let mut config = settings::config(json::read(whole.as_bytes())?)?;

    let named = members::of(&body).unwrap_or_default();
    if author == Author::ClusterAdmin {
        config.set_ceiling(with_named(before.ceiling(), config.limits(), &named));
        return Ok((config, Vec::new()));
    }

    config.set_ceiling(before.ceiling());
    let warnings = if form == Form::Whole { limits_left_out(&base, &named) } else { Vec::new() };
    Ok((config, warnings))
}

/// Returns the old limits, with the new values of those that a body names.
fn with_named(old: QueueLimits, new: QueueLimits, named: &Members<'_>) -> QueueLimits {
    let source = |field: &str| if named.contains_key(field) { new } else { old };
    let source_in = |group: &str, field: &str| match named.get(group).map(|json| members::of(json)) {
        Some(Some(inner)) if !inner.contains_key(field) => old,
        _ => source(group),
    };

    QueueLimits {
        concurrency: source("concurrency").concurrency,
        rate: source("rate").rate,
        per_share: ShareLimits {
            concurrency: source_in("per_share", "concurrency").per_share.concurrency,
            rate: source_in("per_share", "rate").per_share.rate,
        },
        retention_ms: source_in("retention", "age").retention_ms,
        retention_count: source_in("retention", "count").retention_count,
    }
}

/// Whoever takes a limit out of a file expects it to be gone.
fn limits_left_out(of_cluster_admin: &QueueConfig, named: &Members<'_>) -> Vec<Warning> {
    let [set, default] = [of_cluster_admin, &QueueConfig::default()].map(settings::shown);
    let left_out = LIMITS.into_iter().filter(|field| !named.contains_key(*field) && set[field] != default[field]);
    let warning = |field: &str| {
        let detail = format!("was omitted, so the value set by a cluster admin still applies: {}", set[field]);
        Warning::new(&format!("/{field}"), detail)
    };
    left_out.map(warning).collect()
}
