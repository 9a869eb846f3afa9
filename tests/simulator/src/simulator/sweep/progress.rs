//! The progress of a sweep that is done in several runs, stored as JSON.

use super::{SweepReport, one_seed};
use crate::simulator::plan::Profile;
use crate::simulator::report::Report;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// The sums over all seeds so far. Seeds run in order, from 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunStatistics {
    /// The number of finished seeds.
    pub seeds: u64,
    /// The number of events.
    pub events: u64,
    /// The number of jobs.
    pub jobs: u64,
    /// The number of acknowledged submits.
    pub acknowledged: u64,
    /// The number of dispatcher terms.
    pub terms: u64,
    /// The number of answered linearizable reads.
    pub reads: u64,
    /// The number of installed snapshots.
    pub snapshots: u64,
    /// The number of voter changes.
    pub voter_changes: u64,
    /// The number of damaged journals that were put aside.
    pub journals_put_aside: u64,
    /// The faults, by kind.
    pub faults: BTreeMap<String, KindTally>,
    /// The seeds with a violation, each with its first one.
    pub violations: BTreeMap<u64, String>,
    /// Seeds that had a violation earlier and have none now.
    pub mended: Vec<u64>,
    /// The versions of the simulator and the cores, and the seeds that each one ran.
    pub runs: Vec<RunTally>,
}

/// The number of faults of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindTally {
    /// The total number.
    pub times: u64,
    /// The number of seeds with this fault.
    pub seeds: u64,
}

/// The seeds that one version of the simulator and the cores ran.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunTally {
    /// The fingerprint of that version.
    pub fingerprint: String,
    /// The first seed.
    pub from: u64,
    /// The last seed.
    pub to: u64,
}

impl RunStatistics {
    /// Reads the progress from a file. Returns an empty one if there is no file.
    ///
    /// # Errors
    /// When there is a file and it can't be read.
    pub fn open(path: &Path) -> std::io::Result<Self> {
        match std::fs::read_to_string(path) {
            Ok(text) => serde_json::from_str(&text).map_err(std::io::Error::other),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(error),
        }
    }

    /// Writes the progress atomically.
    ///
    /// # Errors
    /// When it can't be written.
    pub fn save(&self, path: &Path) -> std::io::Result<()> {
        let draft = path.with_extension("json.new");
        let text = serde_json::to_string_pretty(self).map_err(std::io::Error::other)?;
        std::fs::write(&draft, text + "\n")?;
        std::fs::rename(&draft, path)
    }

    /// Adds the next seeds.
    pub fn add(&mut self, swept: &SweepReport, fingerprint: &str) {
        let from = self.seeds + 1;
        for report in &swept.reports {
            self.add_one(report);
        }
        match self.runs.last_mut().filter(|run| run.fingerprint == fingerprint) {
            Some(run) => run.to = self.seeds,
            None => {
                self.runs.push(RunTally { fingerprint: fingerprint.to_owned(), from, to: self.seeds });
            }
        }
    }

    fn add_one(&mut self, report: &Report) {
        self.seeds += 1;
        self.events += report.events;
        self.jobs += report.jobs as u64;
        self.acknowledged += report.acked as u64;
        self.terms += report.terms as u64;
        self.reads += report.reads as u64;
        self.snapshots += report.snapshots;
        self.voter_changes += report.voter_changes;
        self.journals_put_aside += report.put_aside;
        for (kind, times) in &report.faults {
            let statistics = self.faults.entry(kind.clone()).or_default();
            statistics.times += u64::from(*times);
            statistics.seeds += 1;
        }
        if let Some(first) = report.violations.first() {
            self.violations.insert(report.seed, first.to_string());
        }
    }

    /// Runs the seeds with a violation again, and marks those that have none now.
    pub fn check_again(&mut self, profile: Profile) {
        for seed in self.violations.keys().copied().collect::<Vec<_>>() {
            match one_seed(profile, seed, false).0.violations.first() {
                Some(first) => {
                    self.violations.insert(seed, first.to_string());
                }
                None => {
                    self.violations.remove(&seed);
                    self.mended.push(seed);
                }
            }
        }
    }
}

impl fmt::Display for RunStatistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} seeds, {} events, {} with a violation", self.seeds, self.events, self.violations.len())?;
        writeln!(
            f,
            "{} jobs, {} submits acknowledged, {} dispatcher terms, {} fresh reads",
            self.jobs, self.acknowledged, self.terms, self.reads
        )?;
        writeln!(
            f,
            "{} snapshots installed, {} changes of voters, {} damaged journals put aside",
            self.snapshots, self.voter_changes, self.journals_put_aside
        )?;
        writeln!(f, "{} kinds of fault (times, and in how many seeds of 100):", self.faults.len())?;
        for (kind, statistics) in &self.faults {
            writeln!(f, "  {kind:<24} {:>8}  {:>3}", statistics.times, statistics.seeds * 100 / self.seeds.max(1))?;
        }
        for run in &self.runs {
            writeln!(f, "seeds {} to {}: simulator and cores {}", run.from, run.to, run.fingerprint)?;
        }
        Ok(())
    }
}
