//! What the admin of a queue may change: its alerts, and its limits up to those that the cluster's admin has set.

use crate::auth::check_permission;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::http::route::Permission;
use crate::queue_access::in_words;
use relais_core::ledger::Ledger;
use relais_protocol::access::guard::Premise;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::{QueueConfig, QueueLimits, Rate, selects};
use relais_protocol::time::duration_text;

/// Returns the premises on which the caller may give a queue this configuration.
pub(crate) fn check(
    ledger: &Ledger,
    caller: &Caller,
    queue: &QueueName,
    after: &QueueConfig,
) -> Result<Vec<Premise>, Problem> {
    check_permission(caller, Permission::Admin)?;
    let Some(own_queues) = caller.admin_queues().filter(|queues| !queues.is_empty()) else { return Ok(Vec::new()) };
    if !selects(&own_queues, queue.as_str()) {
        let detail = format!("the token only has admin rights for {}; use another token", in_words(&own_queues));
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }

    let before = ledger.queue_config(queue);
    check_fixed_settings(&before, after)?;
    check_ceiling(ledger, &before, after).map_err(|Excess { pointer, most }| {
        forbidden(
            pointer,
            format!("the maximum set by a cluster admin is {most}; use that value or less, or ask for a higher limit"),
        )
    })?;
    Ok(vec![Premise::SameQueueSettings(queue.clone(), Box::new(before.of_cluster_admin()))])
}

/// These say what the queue gets of the nodes, so they concern all teams.
fn check_fixed_settings(before: &QueueConfig, after: &QueueConfig) -> Result<(), Problem> {
    let changes = [
        ("/weight", before.weight != after.weight),
        ("/user", before.fields.user() != after.fields.user()),
        ("/trusted", before.fields.trusted() != after.fields.trusted()),
        ("/service_slots", before.fields.service_slots() != after.fields.service_slots()),
    ];
    match changes.into_iter().find(|(_, is_changed)| *is_changed) {
        Some((pointer, _)) => Err(forbidden(pointer, "only a cluster admin can change this; omit it".to_owned())),
        None => Ok(()),
    }
}

/// A limit that goes beyond the ceiling.
pub(crate) struct Excess {
    pub(crate) pointer: &'static str,
    pub(crate) most: String,
}

pub(crate) fn check_ceiling(ledger: &Ledger, before: &QueueConfig, after: &QueueConfig) -> Result<(), Excess> {
    check_limits(before.ceiling(), after.limits())?;
    if after.retention != before.retention {
        check_retention(ledger, before.ceiling(), after.limits())?;
    }
    Ok(())
}

fn check_limits(ceiling: QueueLimits, wanted: QueueLimits) -> Result<(), Excess> {
    check_count("/concurrency", ceiling.concurrency, wanted.concurrency)?;
    check_rate("/rate", ceiling.rate, wanted.rate)?;
    check_count("/per_share/concurrency", ceiling.per_share.concurrency, wanted.per_share.concurrency)?;
    check_rate("/per_share/rate", ceiling.per_share.rate, wanted.per_share.rate)
}

/// The retention of a queue replaces that of the cluster, and fills the disks of all teams.
fn check_retention(ledger: &Ledger, ceiling: QueueLimits, wanted: QueueLimits) -> Result<(), Excess> {
    if (wanted.retention_ms, wanted.retention_count) == (ceiling.retention_ms, ceiling.retention_count) {
        return Ok(());
    }

    let of_cluster = ledger.settings();
    let longest_ms = ceiling.retention_ms.unwrap_or(of_cluster.retention_ms);
    if wanted.retention_ms.unwrap_or(of_cluster.retention_ms) > longest_ms {
        return Err(Excess { pointer: "/retention/age", most: duration_text(longest_ms) });
    }

    // Only a queue with an age of its own and no count keeps any number of jobs.
    let count_of = |limits: QueueLimits| match limits.retention_ms {
        Some(_) => limits.retention_count,
        None => limits.retention_count.or(Some(of_cluster.retention_count)),
    };
    check_count("/retention/count", count_of(ceiling), count_of(wanted))
}

fn check_count<T: Copy + Ord + ToString>(
    pointer: &'static str,
    ceiling: Option<T>,
    wanted: Option<T>,
) -> Result<(), Excess> {
    let exceeded = ceiling.filter(|most| wanted.is_none_or(|wanted| wanted > *most));
    exceeded.map_or(Ok(()), |most| Err(Excess { pointer, most: most.to_string() }))
}

fn check_rate(pointer: &'static str, ceiling: Option<Rate>, wanted: Option<Rate>) -> Result<(), Excess> {
    let exceeded = ceiling.filter(|most| wanted.is_none_or(|wanted| !wanted.is_within(*most)));
    exceeded
        .map_or(Ok(()), |most| Err(Excess { pointer, most: format!("{}/{}", most.count, duration_text(most.per_ms)) }))
}

fn forbidden(pointer: &str, detail: String) -> Problem {
    Problem::of_field(ProblemKind::Forbidden, pointer, detail)
}

/// A deleted queue comes back with the default settings, and is not paused.
pub(super) fn check_deletion(ledger: &Ledger, caller: &Caller, queue: &QueueName) -> Result<Vec<Premise>, Problem> {
    if !caller.is_cluster_admin() && ledger.queue_config(queue).of_cluster_admin() != QueueConfig::default() {
        let detail = format!("a cluster admin configured the queue `{queue}`, so only a cluster admin can delete it");
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    check_resume(ledger, caller, queue)?;
    check(ledger, caller, queue, &QueueConfig::default())
}

pub(super) fn check_resume(ledger: &Ledger, caller: &Caller, queue: &QueueName) -> Result<(), Problem> {
    let is_held = ledger.queue_row(queue).is_some_and(|row| row.paused && row.fields.paused_by_queue_admin().is_none());
    if is_held && !caller.is_cluster_admin() {
        let detail = format!("a cluster admin paused the queue `{queue}`; ask them to resume it");
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    Ok(())
}
