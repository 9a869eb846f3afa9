//! The rounds of W1 and W2. This version, the released one and JetStream take turns: the speed of a shared machine changes
//! from one minute to the next.

use crate::Failed;
use crate::figure::{Aim, Figure};
use crate::jetstream::Servers;
use crate::run::{Comparison, RelaisCluster, Run, print_progress};
use std::time::Duration;

/// A row that measures the time for a number of jobs.
pub(super) struct Throughput<'a> {
    pub(super) work: &'a str,
    /// The name of the rate, with its unit.
    pub(super) what: &'a str,
    /// Jobs per round.
    pub(super) jobs: usize,
    /// Slots of each node.
    pub(super) slots: u32,
    pub(super) syncs_aim: Option<Aim>,
}

/// The measurements of one cluster, one for each round.
#[derive(Default)]
struct Rounds {
    rates: Vec<f64>,
    cpu: Vec<f64>,
    syncs: Vec<f64>,
}

impl Throughput<'_> {
    /// Runs the row. `relais` and `peer` each do the work of a round, and return its time.
    pub(super) fn run(
        &self,
        run: &mut Run,
        relais: impl Fn(&RelaisCluster) -> Result<Duration, Failed>,
        peer: impl Fn(&Servers) -> Result<Duration, Failed>,
    ) -> Result<(), Failed> {
        let (ours, servers, jobs) = (RelaisCluster::start(run, self.slots)?, run.servers()?, self.jobs as f64);
        let released = run.released.as_ref().map(|program| RelaisCluster::of(program, run, self.slots)).transpose()?;
        let [mut own, mut old, mut theirs] = <[Rounds; 3]>::default();
        for number in 1..=run.scale.rounds {
            print_progress(&format!("{}, round {number}", self.work));
            for (cluster, rounds) in std::iter::once(&ours).chain(&released).zip([&mut own, &mut old]) {
                // In this time, the other cluster finishes its checkpoint.
                run.measure_disk()?;
                let (cpu, syncs) = (cluster.cpu()?, cluster.syncs()?);
                rounds.rates.push(jobs / relais(cluster)?.as_secs_f64());
                rounds.cpu.push(1e6 * (cluster.cpu()? - cpu) / jobs);
                rounds.syncs.push((cluster.syncs()? - syncs) / jobs);
            }
            if let Some(servers) = &servers {
                let cpu = servers.cpu()?;
                theirs.rates.push(jobs / peer(servers)?.as_secs_f64());
                theirs.cpu.push(1e6 * (servers.cpu()? - cpu) / jobs);
            }
        }
        for (what, aim, ours, released, theirs) in [
            (self.what, Some(Aim::TimesAtLeast(1.5)), own.rates, old.rates, theirs.rates),
            ("syncs per job, all three journals", self.syncs_aim, own.syncs, old.syncs, Vec::new()),
            ("CPU per job, three nodes, µs", None, own.cpu, old.cpu, theirs.cpu),
        ] {
            let figure = run.compared(self.work, what, Comparison { ours, theirs });
            run.add_figure(Figure { aim, released, ..figure });
        }
        ours.finish(run)
    }
}
