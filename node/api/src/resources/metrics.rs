//! `GET /metrics`: metrics of the ledger, of HTTP requests and of the node.
//!
//! The number of labels is limited: the hundred queues with the most jobs have their own rows. All others share one
//! row, whose name no queue can have.

mod alerts;
mod requests;
mod schedules;
mod services;

pub(crate) use requests::RequestMetrics;

use crate::Api;
use crate::exposition::{CONTENT_TYPE, Page};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::response::{Body, HandlerResult, Response};
use actix_web::http::StatusCode;
use relais_core::ledger::{ATTEMPT_OUTCOMES, FINAL_STATES, LedgerMetrics, QueueView};
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::queues::queue::QueueConfig;
use relais_protocol::time::UnixMs;
use std::cmp::Reverse;

/// The maximum number of queues with their own rows.
const QUEUES_MAX: usize = 100;
/// The label for all other queues. The name of a queue can't begin with `_`.
const OTHER_QUEUES: &str = "_other";

/// `GET /metrics`.
pub(crate) fn metrics(api: &Api) -> HandlerResult {
    let mut page = Page::default();
    if api.backend.has_ledger() {
        add_ledger_metrics(api, &mut page);
    }
    let stand = api.backend.response_metadata();
    let dispatches = stand.dispatcher.as_ref() == Some(&stand.node);
    page.gauge("relais_epoch", "The highest epoch that this node has seen.", stand.dispatcher_term.epoch.0 as f64);
    page.gauge(
        "relais_generation",
        "The highest generation that this node has seen.",
        stand.dispatcher_term.generation.0 as f64,
    );
    page.gauge("relais_is_dispatcher", "1 if this node is the dispatcher, otherwise 0.", dispatches.into());
    page.gauges("relais_build_info", "Always 1; the label gives the node's version.", |row| {
        row(&[("version", env!("CARGO_PKG_VERSION"))], 1.0);
    });
    api.request_metrics.add_to(&mut page);
    api.backend.metrics(&mut page);
    let text =
        page.text().map_err(|why| Problem::new(ProblemKind::Internal, format!("can't encode the metrics: {why}")))?;
    Ok(Response::new(StatusCode::OK, CONTENT_TYPE, Body::Complete(text.into())))
}

fn add_ledger_metrics(api: &Api, page: &mut Page) {
    let is_outdated = crate::read::is_cut_off(api);
    let help = "1 if this node can't reach a dispatcher, otherwise 0. While it is 1, cluster-wide metrics are omitted.";
    page.gauge("relais_data_outdated", help, is_outdated.into());

    // Queries take the maximum over the nodes, so one old gauge would hide the current ones. An old counter does not.
    if !is_outdated {
        add_cluster_state(api, page);
        schedules::add(api, page);
        alerts::add(api, page);
    }
    services::add(api, page, is_outdated);

    let totals = *api.backend.ledger().metrics();
    add_totals(page, &totals);
    let applied = api.backend.ledger().applied().0;
    page.gauge("relais_applied_index", "The last journal index that this node has applied.", applied as f64);
}

fn add_cluster_state(api: &Api, page: &mut Page) {
    let ledger = api.backend.ledger();
    let counts = ledger.work_counts();
    let queues: Vec<QueueView> = ledger.queues().collect();

    let standings = ledger.nodes().map(|row| match row.node_state {
        // Rules alert for offline nodes, and in a large fleet some ephemeral node is always lost.
        NodeState::Offline if row.is_ephemeral() => NodeState::Left,
        state => state,
    });
    let standings: Vec<NodeState> = standings.collect();
    let online = ledger.nodes().filter(|row| row.node_state == NodeState::Online);
    let suspended = online.filter(|row| row.suspensions().next().is_some()).count();
    let unfit = ledger.nodes().filter(|row| row.node_state == NodeState::Online && row.why_unfit().is_some()).count();

    drop(ledger);
    page.gauges("relais_jobs", "Jobs by state.", |row| {
        for (state, count) in StateName::ALL.iter().zip(counts) {
            row(&[("state", state.as_str())], count as f64);
        }
    });
    add_queue_metrics(page, queues, api.backend.now());

    let nodes_in_state = |standing| standings.iter().filter(|known| **known == standing).count() as f64;
    page.gauge("relais_nodes_online", "Nodes that can run jobs.", nodes_in_state(NodeState::Online));
    page.gauge("relais_nodes_unfit", "Online nodes that report themselves as unfit to run jobs.", unfit as f64);
    page.gauge("relais_nodes_suspended", "Nodes that are suspended for at least one queue.", suspended as f64);
    page.gauges("relais_nodes", "Nodes by state.", |row| {
        for (standing, name) in NODE_STATES {
            row(&[("standing", name)], nodes_in_state(standing));
        }
    });
}

const NODE_STATES: [(NodeState, &str); 6] = [
    (NodeState::Joining, "joining"),
    (NodeState::Online, "online"),
    (NodeState::Suspect, "suspect"),
    (NodeState::Leaving, "leaving"),
    (NodeState::Offline, "offline"),
    (NodeState::Left, "left"),
];

/// The metrics of one queue, or of all other queues together.
struct QueueMetrics {
    name: String,
    counts: [u64; StateName::ALL.len()],
    oldest: Option<UnixMs>,
    /// `true` if the queue is paused; `None` if it has only default settings.
    paused: Option<bool>,
}

impl QueueMetrics {
    fn of(queue: QueueView) -> Self {
        let paused = (queue.paused || queue.config != QueueConfig::default()).then_some(queue.paused);
        Self { name: queue.name, counts: queue.work_counts, oldest: queue.oldest, paused }
    }

    /// The number of jobs that have not ended.
    fn depth(&self) -> u64 {
        let open = StateName::ALL.iter().zip(self.counts).filter(|(state, _)| !state.is_terminal());
        open.map(|(_, count)| count).sum()
    }

    fn add(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(own, count)| *own += count);
        self.oldest = [self.oldest, other.oldest].into_iter().flatten().min();
    }
}

/// The queues with the most jobs, ordered by name. If there are more, a row for all others follows.
fn rows(queues: Vec<QueueView>) -> Vec<QueueMetrics> {
    let mut rows: Vec<QueueMetrics> = queues.into_iter().map(QueueMetrics::of).collect();
    if rows.len() > QUEUES_MAX {
        rows.sort_by_cached_key(|row| (Reverse(row.depth()), row.name.clone()));
    }
    let others = rows.split_off(rows.len().min(QUEUES_MAX));
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    let nothing =
        || QueueMetrics { name: OTHER_QUEUES.to_owned(), counts: Default::default(), oldest: None, paused: None };
    if !others.is_empty() {
        let mut all = nothing();
        others.iter().for_each(|row| all.add(row));
        rows.push(all);
    }
    rows
}

fn add_queue_metrics(page: &mut Page, queues: Vec<QueueView>, now: UnixMs) {
    let rows = rows(queues);
    let help = "Unfinished jobs, by queue and state. The 100 largest queues are listed individually, and the rest are combined \
        as `_other`.";
    page.gauges("relais_queue_jobs", help, |row| {
        for queue in &rows {
            for (state, count) in StateName::ALL.iter().zip(queue.counts).filter(|(state, _)| !state.is_terminal()) {
                row(&[("queue", &queue.name), ("state", state.as_str())], count as f64);
            }
        }
    });
    let help = "How long the oldest queued job has been waiting, by queue; 0 if no jobs are queued.";
    page.gauges("relais_queue_oldest_age_seconds", help, |row| {
        for queue in &rows {
            let ms = queue.oldest.map_or(0, |oldest| now.since(oldest));
            row(&[("queue", &queue.name)], ms as f64 / 1_000.0);
        }
    });
    let help = "1 if the queue is paused, otherwise 0. Queues with default settings are omitted.";
    page.gauges("relais_queue_paused", help, |row| {
        for (queue, paused) in rows.iter().filter_map(|queue| Some((queue, queue.paused?))) {
            row(&[("queue", &queue.name)], paused.into());
        }
    });
}

/// Adds the metrics that each node with a ledger counts for the whole cluster; see `relais_core::ledger::LedgerMetrics`.
fn add_totals(page: &mut Page, metrics: &LedgerMetrics) {
    let help = "Finished jobs in the whole cluster, by outcome. Every node with a journal reports the cluster-wide total, \
        so take the maximum across nodes instead of the sum.";
    page.counters("relais_jobs_finished_total", help, |row| {
        for (end, count) in FINAL_STATES.iter().zip(metrics.jobs) {
            row(&[("outcome", end.as_str())], count as f64);
        }
    });
    let help = "Finished attempts in the whole cluster, by outcome. If an attempt reports several outcomes, only the \
        first is counted. Take the maximum across nodes.";
    page.counters("relais_attempts_finished_total", help, |row| {
        for (outcome, count) in ATTEMPT_OUTCOMES.iter().zip(metrics.attempts) {
            row(&[("outcome", outcome.as_str())], count as f64);
        }
    });
    let help = "How long ready jobs wait before an attempt starts. Take the maximum across nodes.";
    page.spread("relais_job_wait_seconds", help, &metrics.waited);
    let help = "Duration of attempts. Take the maximum across nodes.";
    page.spread("relais_job_run_seconds", help, &metrics.ran);
    let help = "Leases that expired without being renewed, by worker type. Take the maximum across nodes.";
    page.counters("relais_leases_ended_total", help, |row| {
        row(&[("holder", "node")], metrics.expired_node_leases as f64);
        row(&[("holder", "external")], metrics.expired_worker_leases as f64);
    });
    let help = "Outcomes that were ignored because they came from a replaced or finished attempt. Take the \
        maximum across nodes.";
    page.counter("relais_stale_ends_total", help, metrics.rejected_results);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(number: u64) -> QueueView {
        let mut counts = [0; StateName::ALL.len()];
        counts[2] = number;
        QueueView {
            unschedulable: None,
            shares: Vec::new(),
            name: format!("q{number:03}"),
            counts,
            work_counts: counts,
            oldest: Some(UnixMs(number)),
            config: QueueConfig::default(),
            paused: false,
            held: None,
            started_within_rate: None,
        }
    }

    #[test]
    fn queues_beyond_the_hundred_largest_share_a_row() {
        let few = rows((1..=100).map(queue).collect());
        assert_eq!((few.len(), few[0].name.as_str(), few[99].name.as_str()), (100, "q001", "q100"));
        let many = rows((1..=103).map(queue).collect());
        assert_eq!((many.len(), many[0].name.as_str(), many[99].name.as_str()), (101, "q004", "q103"));
        let others = &many[100];
        assert_eq!((others.name.as_str(), others.depth(), others.oldest), ("_other", 1 + 2 + 3, Some(UnixMs(1))));
    }
}
