//! W7: the cost of a long queue. At each length, the benchmark measures the same submits while no jobs run, and then
//! the same number of submits and ends. A second cluster, whose queue stays empty, takes turns with it: the speed of a shared
//! machine changes from one minute to the next.

use crate::Failed;
use crate::figure::{Aim, Figure, quantile};
use crate::ids::ids_in;
use crate::run::{RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, BATCH_JOBS};
use crate::{cluster, open_loop};
use std::time::Duration;
use tokio::time::Instant;

const SLOTS: u32 = 64;
const RESTART_LIMIT: Duration = Duration::from_secs(120);
const DROP_LIMIT: Duration = Duration::from_secs(300);
/// The number of finished jobs that remain when the others are deleted.
const KEPT: u64 = 1_000;
/// The longest wait for the journals to shrink. That takes two checkpoints, and an idle node writes one each minute.
const SHRINK_TIME: Duration = Duration::from_secs(150);
/// The limit for the disk usage after all jobs are deleted, relative to the usage while they were queued.
const DISK_TIMES: f64 = 1.1;
/// The limit for a node's memory with the longest queue, as in W4.
const MEMORY_MB: f64 = 150.0;
const SHARE: usize = BATCH_JOBS * BATCH_CONNECTIONS;
/// The turns of each cluster in a round. One turn changes fewer rows than a checkpoint holds, so it may pay for none.
const TURNS: usize = 5;

/// The measurements of one cluster, one for each round.
#[derive(Default)]
struct Rounds {
    p99_ms: Vec<f64>,
    done_per_second: Vec<f64>,
}

/// Runs W7.
pub(super) fn with_depth(run: &mut Run) -> Result<(), Failed> {
    let (mut ours, empty) = (RelaisCluster::start(run, 0)?, RelaisCluster::start(run, 0)?);
    for each in [&ours, &empty] {
        // No job may be deleted before the count.
        each.cluster.set(r#"{"retention_count":"100000000"}"#)?;
    }
    for queued in [run.scale.queued / 100, run.scale.queued] {
        print_progress(&format!("W7, {queued} queued"));
        let [long, none] = in_turns(run, [(&ours, queued), (&empty, 0)])?;
        let p99 = Figure::new("W7", format!("submit p99, {queued} queued, open loop, ms"), long.p99_ms);
        run.add_figure(p99.beside("with none", none.p99_ms).aim(Aim::TimesAtMost(2.0)));
        let rate = Figure::new("W7", format!("dispatch with {queued} queued, jobs/s"), long.done_per_second);
        run.add_figure(rate.beside("with none", none.done_per_second).aim(Aim::TimesAtLeast(0.9)));
    }
    empty.finish(run)?;
    let full_mb = disk(run, &ours)?;
    restart(run, &mut ours)?;
    run_and_delete_all(run, &ours, full_mb)?;
    ours.cluster.await_whole().map(drop)
}

/// Measures two clusters, each with its queue length.
fn in_turns(run: &Run, clusters: [(&RelaisCluster, usize); 2]) -> Result<[Rounds; 2], Failed> {
    let mut both = <[Rounds; 2]>::default();
    let jobs = run.scale.growth_jobs / SHARE * SHARE;
    for _ in 0..run.scale.rounds {
        for ((ours, queued), rounds) in clusters.into_iter().zip(&mut both) {
            fill(ours, queued)?;
            rounds.p99_ms.push(open_loop::submit(&ours.cluster, &ours.record, run.scale.arrivals)?.at(0.99));
        }
        let mut times = [Duration::ZERO; 2];
        for _ in 0..TURNS {
            for ((ours, queued), time) in clusters.into_iter().zip(&mut times) {
                fill(ours, queued)?;
                *time += dispatch(ours, queued, jobs)?;
            }
        }
        for (rounds, time) in both.iter_mut().zip(times) {
            rounds.done_per_second.push((TURNS * jobs) as f64 / time.as_secs_f64());
        }
    }
    Ok(both)
}

fn fill(ours: &RelaisCluster, queued: usize) -> Result<(), Failed> {
    let waiting = ours.record.len() as u64 - ended(ours)?;
    let missing = queued.saturating_sub(usize::try_from(waiting).unwrap_or(usize::MAX));
    workloads::submit_batches(&ours.cluster, &ours.record, missing / SHARE).map(drop)
}

/// Returns the time in which `jobs` jobs finish while the same number is submitted.
fn dispatch(ours: &RelaisCluster, queued: usize, jobs: usize) -> Result<Duration, Failed> {
    let cluster = &ours.cluster;
    cluster.set_slots(0..cluster::VOTERS, SLOTS)?;
    if queued == 0 {
        workloads::await_done(&cluster.nodes[0], &ours.record)?;
    }
    let (before, start) = (ended(ours)?, Instant::now());
    workloads::submit_batches(cluster, &ours.record, jobs / SHARE)?;
    workloads::await_count(&cluster.nodes[0], before + jobs as u64)?;
    let took = start.elapsed();
    cluster.set_slots(0..cluster::VOTERS, 0)?;
    workloads::await_none(&cluster.nodes[0], "running")?;
    Ok(took)
}

fn ended(ours: &RelaisCluster) -> Result<u64, Failed> {
    let counts = ours.cluster.nodes[0].read("/v1/jobs:count?group_by=state")?;
    Ok(counts["groups"]["succeeded"].as_u64().unwrap_or(0))
}

/// Returns the largest disk usage of a node, in MB.
fn disk_mb(ours: &RelaisCluster) -> Result<f64, Failed> {
    let bytes = ours.cluster.nodes.iter().map(cluster::Node::disk_bytes).collect::<Result<Vec<_>, _>>()?;
    Ok(bytes.into_iter().max().unwrap_or(0) as f64 / 1e6)
}

fn disk(run: &mut Run, ours: &RelaisCluster) -> Result<f64, Failed> {
    let (mb, jobs) = (disk_mb(ours)?, ours.record.len() as f64);
    run.add_figure(Figure::new("W7", "disk of a node per job that came, bytes", vec![mb * 1e6 / jobs]));
    Ok(mb)
}

/// Kills all nodes and restarts them at the same time.
fn restart(run: &mut Run, ours: &mut RelaisCluster) -> Result<(), Failed> {
    print_progress("W7, all nodes are killed and start again");
    ours.cluster.kill_all()?;
    let start = Instant::now();
    (0..ours.cluster.nodes.len()).try_for_each(|node| ours.cluster.restart(node))?;
    let one = workloads::job();
    cluster::until("a submit to be acknowledged after the restart", RESTART_LIMIT, || {
        let answer = ours.cluster.nodes[0].ask("POST", "/v1/jobs", &one).ok()?;
        ids_in(&answer.body).next().filter(|_| answer.status == 201).map(|id| ours.record.note([id]))
    })?;
    let what = format!("restart with {} queued until a submit is acknowledged, s", run.scale.queued);
    run.add_figure(Figure::new("W7", what, vec![start.elapsed().as_secs_f64()]).aim(Aim::AtMost(15.0)));
    ours.cluster.await_whole()?;
    let memory = quantile(&workloads::memory_mb(&ours.cluster)?, 1.0);
    let what = format!("memory of the largest node after it, {} queued, MB", run.scale.queued);
    run.add_figure(Figure::new("W7", what, vec![memory]).aim(Aim::AtMost(MEMORY_MB)));
    Ok(())
}

/// Runs all jobs, counts them, lets the cluster delete them, and checks the disk usage.
fn run_and_delete_all(run: &mut Run, ours: &RelaisCluster, full_mb: f64) -> Result<(), Failed> {
    print_progress("W7, all jobs run");
    let cluster = &ours.cluster;
    cluster.set_slots(0..cluster::VOTERS, SLOTS)?;
    let (start, before) = (Instant::now(), ended(ours)?);
    workloads::await_done(&cluster.nodes[0], &ours.record)?;
    let rate = (ours.record.len() as u64 - before) as f64 / start.elapsed().as_secs_f64();
    run.add_figure(Figure::new("W7", format!("{} queued jobs run, jobs/s", run.scale.queued), vec![rate]));
    print_progress("every acknowledged job is looked for");
    run.acknowledged += ours.record.check(&cluster.nodes[1])?;
    let ended_mb = disk_mb(ours)?;
    delete_finished(ours)?;
    let what = format!("disk of a node, {} jobs came and ended, MB", ours.record.len());
    run.add_figure(Figure::new("W7", what, vec![ended_mb]).beside("while they were queued", vec![full_mb]));
    print_progress("W7, the journals return their disk space");
    let (deleted, mut gone_mb) = (Instant::now(), ended_mb);
    while deleted.elapsed() < SHRINK_TIME {
        std::thread::sleep(Duration::from_secs(1));
        // Files can vanish while they are counted.
        gone_mb = disk_mb(ours).unwrap_or(gone_mb);
        if gone_mb < full_mb / 2.0 {
            break;
        }
    }
    let figure = Figure::new("W7", "disk of a node after they are deleted, MB", vec![gone_mb]);
    run.add_figure(figure.beside("while they were queued", vec![full_mb]).aim(Aim::TimesAtMost(DISK_TIMES)));
    run.add_figure(Figure::new("W7", "time that it takes to shrink, s", vec![deleted.elapsed().as_secs_f64()]));
    Ok(())
}

/// Lets the cluster delete all finished jobs except the newest ones.
fn delete_finished(ours: &RelaisCluster) -> Result<(), Failed> {
    ours.cluster.set(&format!(r#"{{"retention_count":"{KEPT}"}}"#))?;
    print_progress("W7, ended jobs are dropped");
    cluster::until("ended jobs to be dropped", DROP_LIMIT, || {
        let total = ours.cluster.nodes[0].read("/v1/jobs:count").ok()?["total"].as_u64()?;
        (total <= 2 * KEPT).then_some(())
    })
}
