//! Remembers for which piece of work each run was requested, and checks that each piece has exactly one run in the end.

use crate::rng::Rng;
use crate::simulator::node;
use relais_checkers::Violation;
use relais_core::ledger::{Ledger, RunEntry};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::time::UnixMs;
use relais_workflow::definition::params;
use std::collections::{BTreeMap, BTreeSet};

/// The parameter that gets the id of a delivery, or the path of a file.
pub(super) const INPUT: &str = "input";

/// The reason for a run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    ScheduledTime(UnixMs),
    BackfilledTime(UnixMs),
    Delivery(String),
    File { path: String, version: u64 },
}

impl Work {
    fn property(&self) -> &'static str {
        match self {
            Self::ScheduledTime(_) | Self::BackfilledTime(_) => "one-run-per-time",
            Self::Delivery(_) => "one-run-per-delivery",
            Self::File { .. } => "one-run-per-file",
        }
    }

    fn feature(&self) -> &'static str {
        match self {
            Self::ScheduledTime(_) => "run: by schedule",
            Self::BackfilledTime(_) => "run: by backfill",
            Self::Delivery(_) => "run: by webhook",
            Self::File { version: 1, .. } => "run: by new file",
            Self::File { .. } => "run: by changed file",
        }
    }

    /// Returns whether a run has the time or the input of this work.
    fn is_input_of(&self, run: &Job) -> bool {
        match self {
            Self::ScheduledTime(time) | Self::BackfilledTime(time) => {
                RunEntry::of(run).is_some_and(|entry| entry.time == *time)
            }
            Self::Delivery(input) | Self::File { path: input, .. } => {
                params::stored(&run.spec).get(INPUT).as_str().is_some_and(|given| given == *input)
            }
        }
    }
}

/// The requests for runs, and what has come of them.
pub(super) struct Starts {
    rng: Rng,
    requested: BTreeMap<JobId, Work>,
    /// The runs that any ledger has created.
    runs: BTreeMap<Work, BTreeSet<JobId>>,
    /// The requests that were answered with the run of an earlier request.
    repeats: BTreeSet<JobId>,
}

impl Starts {
    pub(super) fn new(rng: Rng) -> Self {
        Self { rng, requested: BTreeMap::new(), runs: BTreeMap::new(), repeats: BTreeSet::new() }
    }

    /// Returns the id for a new request.
    pub(super) fn request(&mut self, now: u64, work: Work) -> JobId {
        let id = JobId::v7(node::wall(now, 0).0, self.rng.next_u128());
        self.requested.insert(id, work);
        id
    }

    pub(super) fn has_run(&self, work: &Work) -> bool {
        self.runs.contains_key(work)
    }

    pub(super) fn add_run(&mut self, work: Work, run: JobId) {
        self.runs.entry(work).or_default().insert(run);
    }

    pub(super) fn observe(&mut self, record: &Record, outcome: &Outcome) {
        let Record::ScheduleTriggered { job: request, .. } = record else { return };
        let Outcome::Submitted { id: run, .. } = outcome else { return };

        if run != request {
            self.repeats.insert(*request);
        } else if let Some(work) = self.requested.get(request) {
            self.add_run(work.clone(), *run);
        }
    }

    /// Checks the work that is `due`, and all other work that has got a run.
    pub(super) fn check(&self, ledger: &Ledger, due: impl Iterator<Item = Work>) -> Vec<Violation> {
        let all: BTreeSet<Work> = due.chain(self.runs.keys().cloned()).collect();
        let violation = |work: &Work| {
            let error = self.error_of(ledger, work)?;
            Some(Violation { property: work.property(), seen: format!("{work:?} {error}") })
        };
        all.iter().filter_map(violation).collect()
    }

    fn error_of(&self, ledger: &Ledger, work: &Work) -> Option<String> {
        let mut originals = Vec::new();
        for id in self.runs.get(work).into_iter().flatten() {
            let Some(run) = ledger.job(*id) else { return Some(format!("has lost its run {id}")) };
            if !work.is_input_of(&run) {
                return Some(format!("is not the input of its run {id}"));
            }
            // Both sides of a split can start a run for one key. The merge must make one an alias of the other.
            if run.alias_of.is_none() {
                originals.push(id);
            }
        }
        (originals.len() != 1).then(|| format!("has the runs {originals:?}"))
    }

    pub(super) fn features(&self) -> Vec<&'static str> {
        let started = self.runs.keys().map(Work::feature);
        let repeated = self.repeats.iter().map(|_| "run: repeat known");
        let doubled = self.runs.values().filter(|runs| runs.len() > 1).map(|_| "run: on both sides");
        started.chain(repeated).chain(doubled).collect()
    }
}
