//! W5: short processes that print a line, compared with `xargs -P`.

use crate::Failed;
use crate::figure::{Aim, Figure};
use crate::run::{RelaisCluster, Run, print_progress};
use crate::workloads::{self, BATCH_CONNECTIONS, Batches};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::time::Instant;

const SPEC: &str = r#"{"kind":"exec","payload":{"command":["echo","done"]},"queue":"bench"}"#;
/// Slots of each node.
const SLOTS: u32 = 8;
/// Jobs per batch.
const BATCH: usize = 125;

/// Runs W5.
pub(super) fn run(run: &mut Run) -> Result<(), Failed> {
    let ours = RelaisCluster::start(run, SLOTS)?;
    let (mut rates, mut limits, mut cpu) = (Vec::new(), Vec::new(), Vec::new());
    let count = run.scale.processes / (BATCH * BATCH_CONNECTIONS);
    let processes = count * BATCH * BATCH_CONNECTIONS;
    // With as many processes at once as the nodes have slots, `xargs` would be slower than with twice the number of
    // cores.
    let at_once = 2 * std::thread::available_parallelism().map_or(1, usize::from);
    for number in 1..=run.scale.rounds {
        print_progress(&format!("W5, round {number}"));
        let (start, cpu_before) = (Instant::now(), ours.cpu()?);
        workloads::submit_batches_of(&ours.cluster, &ours.record, Batches { spec: SPEC, jobs: BATCH, count })?;
        workloads::await_done(&ours.cluster.nodes[0], &ours.record)?;
        rates.push(processes as f64 / start.elapsed().as_secs_f64());
        cpu.push(1e6 * (ours.cpu()? - cpu_before) / processes as f64);
        limits.push(processes as f64 / xargs(processes, at_once)?.as_secs_f64());
    }
    let what = format!("{processes} × `echo done` by exec, output captured, processes/s");
    let beside = format!("xargs -P {at_once}");
    run.add_figure(Figure::new("W5", what, rates).beside(&beside, limits).aim(Aim::TimesAtLeast(0.8)));
    run.add_figure(Figure::new("W5", "CPU per job, three nodes without the processes, µs", cpu));
    ours.finish(run)
}

/// Returns the time that `xargs` needs for `processes`, with their output in a pipe.
fn xargs(processes: usize, at_once: usize) -> Result<Duration, Failed> {
    let start = Instant::now();
    let mut command = Command::new("xargs");
    command.args(["-P", &at_once.to_string(), "-n", "1", "echo", "done"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    let lines: String = (0..processes).map(|number| format!("{number}\n")).collect();
    let mut input = child.stdin.take().ok_or_else(|| Failed::Answer("xargs has no input".to_owned()))?;
    let feed = std::thread::spawn(move || input.write_all(lines.as_bytes()));
    let output = child.wait_with_output()?;
    feed.join().map_err(|_| Failed::Answer("a client panicked".to_owned()))??;
    if !output.status.success() {
        return Err(Failed::Answer(format!("xargs ended with {}", output.status)));
    }
    Ok(start.elapsed())
}
