//! A run of the requested rows, one after the other. A row that fails is reported, and the others continue.

use crate::cluster::{Cluster, ClusterView};
use crate::figure::{Aim, Figure};
use crate::jetstream::{JetStream, Servers};
use crate::record::Record;
use crate::scale::Scale;
use crate::{Failed, disk, process, workloads};
use std::path::{Path, PathBuf};

const SMALL_BYTES: usize = 512;
const LARGE_BYTES: usize = 64 << 10;

/// A run of the benchmark: its parameters and results.
#[derive(Debug)]
pub struct Run {
    /// The size of the workloads.
    pub scale: &'static Scale,
    /// The program that is measured.
    pub program: PathBuf,
    /// The released program, if it is measured too.
    pub released: Option<PathBuf>,
    /// The folder for all data. Its disk is measured.
    pub folder: PathBuf,
    /// The system to compare with, if it is installed.
    pub peer: Option<JetStream>,
    /// The results.
    pub figures: Vec<Figure>,
    /// The rows that failed, each with the reason.
    pub failures: Vec<(String, Failed)>,
    /// The number of acknowledged jobs, each of which was found in the cluster exactly once.
    pub acknowledged: usize,
    small: Vec<f64>,
    large: Vec<f64>,
}

/// The Relais cluster that is measured, and the jobs that it acknowledged.
#[derive(Debug)]
pub struct RelaisCluster {
    /// The cluster.
    pub cluster: Cluster,
    /// The jobs that it acknowledged.
    pub record: Record,
    before: ClusterView,
}

/// The measurements of Relais and of the other system, one per round.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// Relais.
    pub ours: Vec<f64>,
    /// The other system. Empty if there is none.
    pub theirs: Vec<f64>,
}

impl Run {
    /// Creates a run without results.
    #[must_use]
    pub fn new(scale: &'static Scale, program: PathBuf, folder: PathBuf, peer: Option<JetStream>) -> Self {
        let (figures, failures) = (Vec::new(), Vec::new());
        let (small, large) = (Vec::new(), Vec::new());
        Self { scale, program, released: None, folder, peer, figures, failures, acknowledged: 0, small, large }
    }

    /// Starts the servers of the other system, if it is installed.
    ///
    /// # Errors
    /// When they do not come up.
    pub fn servers(&self) -> Result<Option<Servers>, Failed> {
        self.peer.as_ref().map(|peer| peer.start(&self.folder)).transpose()
    }

    /// Adds a result.
    pub fn add_figure(&mut self, figure: Figure) {
        self.figures.push(figure);
    }

    /// Adds a result with its comparison.
    pub fn add_comparison(&mut self, work: &str, what: &str, pair: Comparison, aim: Option<Aim>) {
        self.add_figure(Figure { aim, ..self.compared(work, what, pair) });
    }

    /// Returns a result with its comparison.
    #[must_use]
    pub fn compared(&self, work: &str, what: &str, pair: Comparison) -> Figure {
        let name = self.peer.as_ref().map(JetStream::name).unwrap_or_default();
        Figure::new(work, what, pair.ours).beside(&name, pair.theirs)
    }

    /// Gives the figures those of a run of the released program.
    pub fn add_released(&mut self, released: Self) {
        for theirs in released.figures {
            let own = self.figures.iter_mut().find(|own| (&own.work, &own.what) == (&theirs.work, &theirs.what));
            own.into_iter().for_each(|own| own.released.clone_from(&theirs.rounds));
        }
        for (row, failed) in released.failures {
            println!("SKIPPED: {row} of the released program: {failed}");
        }
    }

    /// Measures the speed of the disk, which varies on a shared machine.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn measure_disk(&mut self) -> Result<(), Failed> {
        self.small.push(disk::syncs_per_second(&self.folder, SMALL_BYTES, self.scale.disk)?);
        self.large.push(disk::syncs_per_second(&self.folder, LARGE_BYTES, self.scale.disk)?);
        Ok(())
    }

    /// Adds the speed of the disk to the results.
    pub fn finish(&mut self) {
        for (bytes, rounds) in [("512 B", &mut self.small), ("64 KiB", &mut self.large)] {
            if !rounds.is_empty() {
                let what = format!("plain pwrite + fdatasync of {bytes}, per second");
                self.figures.push(Figure::new("disk", what, std::mem::take(rounds)));
            }
        }
    }
}

impl RelaisCluster {
    /// Starts three nodes with `slots` slots each.
    ///
    /// # Errors
    /// When they do not become a cluster.
    pub fn start(run: &Run, slots: u32) -> Result<Self, Failed> {
        Self::of(&run.program, run, slots)
    }

    /// The same with another program.
    pub(crate) fn of(program: &Path, run: &Run, slots: u32) -> Result<Self, Failed> {
        let cluster = Cluster::start(program, &run.folder, slots)?;
        let before = cluster.await_whole()?;
        Ok(Self { cluster, record: Record::default(), before })
    }

    /// Returns the index of the dispatcher at the start.
    #[must_use]
    pub fn dispatcher(&self) -> usize {
        self.before.dispatcher
    }

    /// Ends the row. There must have been no election since the start, and each acknowledged job must be in the cluster
    /// exactly once.
    ///
    /// # Errors
    /// When one of these promises was broken.
    pub fn finish(self, run: &mut Run) -> Result<(), Failed> {
        let after = self.cluster.await_whole()?;
        if after != self.before {
            let before = self.before;
            return Err(Failed::Promise(format!("an election though nothing failed: {before:?}, then {after:?}")));
        }
        self.finish_after_faults(run)
    }

    /// Ends a row in which elections were expected.
    ///
    /// # Errors
    /// When an acknowledged job is not in the record, or twice.
    pub fn finish_after_faults(self, run: &mut Run) -> Result<(), Failed> {
        print_progress("every acknowledged job is looked for");
        run.acknowledged += self.record.check(&self.cluster.nodes[self.cluster.nodes.len() - 1])?;
        Ok(())
    }

    /// Returns the CPU seconds of all nodes.
    ///
    /// # Errors
    /// When a node has died.
    pub fn cpu(&self) -> Result<f64, Failed> {
        process::cpu_of_all(&self.cluster.pids())
    }

    /// Returns the number of syncs of all journals.
    ///
    /// # Errors
    /// When a node does not answer.
    pub fn syncs(&self) -> Result<f64, Failed> {
        workloads::syncs(&self.cluster)
    }
}

/// Prints the progress on standard error.
pub fn print_progress(what: &str) {
    eprintln!("… {what}");
}
