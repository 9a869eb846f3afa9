//! W1 and W1s: acknowledged jobs per second, on a cluster that runs none of them.

use super::throughput::Throughput;
use crate::Failed;
use crate::figure::{Aim, Figure};
use crate::open_loop;
use crate::run::{Comparison, RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, BATCH_JOBS, SINGLE_CONNECTIONS};

/// Runs W1.
pub(super) fn batches(run: &mut Run) -> Result<(), Failed> {
    let (batches, what) = (run.scale.batches, "durable submits in batches of 1,000, acknowledged/s");
    let jobs = batches * BATCH_JOBS * BATCH_CONNECTIONS;
    Throughput { work: "W1", what, jobs, slots: 0, syncs_aim: Some(Aim::AtMost(0.02)) }.run(
        run,
        |ours| workloads::submit_batches(&ours.cluster, &ours.record, batches),
        |servers| servers.publish_many(jobs, BATCH_CONNECTIONS, BATCH_JOBS, |_| Ok(())),
    )
}

/// Runs W1s.
pub(super) fn singles(run: &mut Run) -> Result<(), Failed> {
    let (ours, theirs) = (RelaisCluster::start(run, 0)?, run.servers()?);
    let (mut rates, mut cpu, mut p50, mut p99) =
        (Comparison::default(), Comparison::default(), Comparison::default(), Comparison::default());
    let mut syncs = Vec::new();
    for number in 1..=run.scale.rounds {
        print_progress(&format!("W1s, round {number}"));
        run.measure_disk()?;
        let (cpu_before, syncs_before) = (ours.cpu()?, ours.syncs()?);
        let (took, jobs) = workloads::submit_singles(&ours.cluster, &ours.record, run.scale.singles)?;
        rates.ours.push(jobs as f64 / took.as_secs_f64());
        cpu.ours.push(1e6 * (ours.cpu()? - cpu_before) / jobs as f64);
        syncs.push((ours.syncs()? - syncs_before) / jobs as f64);
        let latencies = open_loop::submit(&ours.cluster, &ours.record, run.scale.arrivals)?;
        p50.ours.push(latencies.at(0.5));
        p99.ours.push(latencies.at(0.99));
        if let Some(servers) = &theirs {
            let before = servers.cpu()?;
            let (took, jobs) = servers.publish_singly(run.scale.singles, SINGLE_CONNECTIONS)?;
            rates.theirs.push(jobs as f64 / took.as_secs_f64());
            cpu.theirs.push(1e6 * (servers.cpu()? - before) / jobs as f64);
            let latencies = servers.publish_open(run.scale.arrivals)?;
            p50.theirs.push(latencies.at(0.5));
            p99.theirs.push(latencies.at(0.99));
        }
    }
    run.add_comparison(
        "W1s",
        "durable submits, one a request, 64 connections, /s",
        rates,
        Some(Aim::TimesAtLeast(2.0)),
    );
    let rate = run.scale.arrivals.per_second;
    run.add_comparison(
        "W1s",
        &format!("until acknowledged at {rate}/s, open loop, p50, ms"),
        p50,
        Some(Aim::TimesAtMost(1.0)),
    );
    run.add_comparison(
        "W1s",
        &format!("until acknowledged at {rate}/s, open loop, p99, ms"),
        p99,
        Some(Aim::TimesAtMost(1.0)),
    );
    run.add_figure(Figure::new("W1s", "syncs per job, all three journals", syncs));
    run.add_comparison("W1s", "CPU per job, three nodes, µs", cpu, Some(Aim::AtMost(75.0)));
    ours.finish(run)
}
