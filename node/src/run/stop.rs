//! Stops a node in order: hand the dispatcher role over, wait for jobs, leave the cluster, close the journal.

use crate::base::exit::Ending;
use crate::base::node::Node;
use crate::base::restart;
use crate::base::vital;
use crate::cluster::upgrade;
use crate::run::service_manager;
use crate::run::signals::StopSignals;
use crate::run::start::Running;
use ::relais_journal;
use relais_protocol::time::duration_text;
use std::time::Duration;
use tokio::signal::unix::Signal;
use tokio::time::{Instant, sleep, timeout};

/// Interval between reports about the jobs that the node waits for.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The number of jobs that such a line names.
const JOBS_NAMED: usize = 5;
/// Time to copy the output of the last jobs to other nodes.
const COPY_LIMIT: Duration = Duration::from_secs(1);
/// The least time for that on an ephemeral node, whose disk goes with it.
const LAST_COPY_LIMIT: Duration = Duration::from_secs(10);
/// Time for the worker to leave the cluster.
const LEAVE_LIMIT: Duration = Duration::from_secs(3);
/// Time for the HTTP server, and for the journal, to close.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);

/// Waits for a signal, then stops the node. After SIGTERM or SIGINT, running jobs may finish within the stop timeout,
/// and then get SIGTERM and their grace period; after SIGUSR1, they have until the node gets SIGTERM or SIGINT.
/// A further one of these two kills them. Within the same limits, a voter also waits for the jobs of nodes that stop with it.
/// SIGUSR2 is like SIGUSR1, but the node starts again in the same process.
/// A node that has left the cluster for good stops by itself.
pub(super) async fn run_until_end(node: Running, signals: StopSignals) -> Ending {
    let StopSignals { mut term, mut int, mut drain, mut again } = signals;
    let departure = node.services.departure.clone();
    let limit = tokio::select! {
        () = stop_signal(&mut term, &mut int) => Some(node.stop_timeout),
        _ = drain.recv() => None,
        _ = again.recv() => {
            restart::set_requested(true);
            None
        }
        ending = departure.requested() => {
            stop(node).await;
            return ending;
        }
    };
    let began = Instant::now();
    match limit {
        Some(_) => tracing::info!("stopping; send a second signal to kill the running jobs"),
        None => tracing::info!("the node will stop when its jobs finish; send SIGTERM to stop it sooner"),
    }
    // For the service manager, a node that starts again in the same process has not stopped.
    if !restart::is_requested() {
        service_manager::stopping();
    }
    hand_over(&node).await;
    if let Err(why) = node.services.departure.clone().give_up_vote().await {
        tracing::warn!(
            why,
            "this node could not give up its vote; the other node will take over once the takeover timeout expires"
        );
    }
    let all_jobs_ended = async {
        departure.start_exclusive_work(limit).await;
        departure.clone().wait_for_jobs().await;
        departure.wait_for_other_nodes(began).await;
    };
    tokio::select! {
        () = all_jobs_ended => {}
        () = end_jobs_after(&node, limit, &mut term, &mut int) => {}
    }
    // What is left is copied after the next start.
    let copy_limit = node.services.node.network.limit(COPY_LIMIT);
    let _ = timeout(copy_limit, node.services.external_output.sweep()).await;
    let _ = timeout(copy_limit, node.services.output.store.write_held()).await;
    let _ = timeout(copy_limit, node.services.output.wait_until_copied()).await;

    let mut ending = Ending::Stopped;
    if node.services.node.is_ephemeral && !restart::is_requested() {
        let time_left = node.stop_timeout.saturating_sub(began.elapsed()).max(LAST_COPY_LIMIT);
        copy_last_output(&node, time_left, &mut term, &mut int).await;
        ending = node.services.removal.clone().leave_as_ephemeral().await;
    }
    stop(node).await;
    ending
}

async fn copy_last_output(node: &Running, limit: Duration, term: &mut Signal, int: &mut Signal) {
    tokio::select! {
        () = node.services.output.wait_until_copied() => return,
        () = report_running_jobs(&node.services.node, Some(limit)) => {}
        () = stop_signal(term, int) => {}
    }
    tracing::warn!(
        "some job output will be lost because it was not copied to other nodes in time; increase --stop-timeout"
    );
}

/// Lets the jobs run for `limit`, or without one until a stop signal. Then they get SIGTERM and their grace period.
/// Returns when what still runs is to be killed.
async fn end_jobs_after(node: &Running, limit: Option<Duration>, term: &mut Signal, int: &mut Signal) {
    const KILLING: &str = "received a second stop signal; killing the running jobs";

    tokio::select! {
        () = report_running_jobs(&node.services.node, limit) => {
            tracing::info!("the stop timeout expired; sending SIGTERM to the running jobs");
        }
        () = node.services.departure.until_idle(), if limit.is_some() => {}
        () = stop_signal(term, int) => {
            restart::set_requested(false);
            if limit.is_some() {
                tracing::warn!("{KILLING}");
                return;
            }
            tracing::info!("received a stop signal while waiting; sending SIGTERM to the running jobs");
        }
    }

    tokio::select! {
        () = node.services.departure.terminate_jobs() => {}
        () = report_running_jobs(&node.services.node, None) => {}
        () = stop_signal(term, int) => {
            tracing::warn!("{KILLING}");
        }
    }
}

/// Logs the jobs that a stopping node waits for, and asks the service manager for more time, at a regular interval.
/// Returns after `limit`.
async fn report_running_jobs(node: &Node, limit: Option<Duration>) {
    let since = Instant::now();
    loop {
        service_manager::extend_stop();
        let left = limit.map(|limit| limit.saturating_sub(since.elapsed()));
        let jobs = node.worker.jobs();
        if !jobs.is_empty() {
            let named: Vec<String> = jobs.iter().take(JOBS_NAMED).map(ToString::to_string).collect();
            let more = if jobs.len() > named.len() { ", …" } else { "" };
            let at_most = left.map_or_else(String::new, |left| {
                format!(" for up to {}", duration_text(left.as_secs_f64().round() as u64 * 1_000))
            });
            let named = named.join(", ") + more;
            service_manager::set_status(&format!("Stopping: waiting{at_most} for running jobs: {named}"));
            tracing::info!(
                running = jobs.len(),
                jobs = named,
                "waiting for running jobs{at_most}; send a second signal to kill them"
            );
        }
        match left {
            Some(left) if left <= LOG_INTERVAL => return sleep(left).await,
            _ => sleep(LOG_INTERVAL).await,
        }
    }
}

async fn stop_signal(term: &mut Signal, int: &mut Signal) {
    tokio::select! {
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
}

async fn hand_over(node: &Running) {
    let view = node.services.node.election.view();
    if view.is_dispatcher && view.voters.len() > 1 {
        match node.services.handover.clone().hand_over_here(None).await {
            Ok(node) => tracing::info!(%node, "handed over the dispatcher role"),
            Err(reason) => tracing::warn!(%reason, "could not hand over the dispatcher role"),
        }
    }
}

async fn stop(node: Running) {
    let Running { services, journal, net, server, shutdown, spawner, .. } = node;
    shutdown.begin();
    let left = services.departure.clone().leave();
    if timeout(services.node.network.limit(LEAVE_LIMIT), left).await.is_err() {
        tracing::warn!(
            "the dispatcher did not acknowledge this node's shutdown, so the node's leases will be left to expire"
        );
    }
    services.node.election.goodbye();
    if let Some(spawner) = spawner {
        spawner.set_death_notice(None);
    }
    let _ = timeout(CLOSE_LIMIT, server.stop(false)).await;
    let close = relais_journal::Journal::shutdown(&*journal);
    upgrade::apply_rules(&services.node);
    let _ = timeout(CLOSE_LIMIT, close).await;
    net.close().await;
    if timeout(CLOSE_LIMIT, services.node.state_file.flush()).await.is_err() {
        tracing::warn!(
            "the node's state was not written in time; uncommitted results may be lost, in which case their jobs will run again"
        );
    }
    if let Some(log) = services.output.store.json_log()
        && timeout(CLOSE_LIMIT, log.flush()).await.is_err()
    {
        tracing::warn!("the last lines of the output log were not written in time");
    }
    vital::note_stop();
    if let Some(system) = actix_rt::System::try_current() {
        system.stop();
    }
}
