//! How the cluster judges a node by its results. A *streak* counts the attempts of one queue that have failed in a row on
//! one node, and compares them with the results of the other nodes.
//!
//! ```text
//!   trusted ── fails far more than the others ──► on probation ── a probe fails, and the others succeed ──► suspended
//!      ▲                                               │
//!      └──────────── the others fail, too ─────────────┘                successes on the node end the streak
//! ```
//!
//! A node that is not trusted gets only single jobs of the queue, called *probes*. Probation exists because a broken node can fail
//! a thousand jobs before a healthy one has finished its first. It proves nothing yet, so nobody is alerted, and it
//! delays jobs only for a [limited time](crate::nodes::probation).
//!
//! A node that lacks one program still runs the others. So while all failures are those of one program, the successes of other
//! programs don't interrupt the streak.
//!
//! The ledger applies these rules, so a change of a number needs a new [`Feature`](crate::feature::Feature).

use crate::ids::JobId;
use crate::queues::queue_name::QueueName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Fewer failures in a row never hold a node back.
const FAILURES_MIN: u32 = 5;
/// More failures add no weight. Otherwise a long outage of all nodes would outweigh the results after it.
const FAILURES_WEIGHED: u32 = 64;
/// Beyond so many results of other nodes, the counts are halved, so that recent results weigh more.
const RESULTS_KEPT: u32 = 200;
/// A streak that bad luck explains less often than this outlasts some successes. So the short bursts of a flapping node add up.
const SUSPICION_CHANCE: f64 = 1e-3;
/// The same limit for probation.
const PROBATION_CHANCE: f64 = 1e-4;
/// The same for a suspension. It wakes a person, and a busy queue has many streaks a day.
const SUSPENSION_CHANCE: f64 = 1e-6;
/// The pauses before the probes, in seconds. The last one repeats. They grow fast, because each probe may cost a job.
const PROBE_PAUSES_S: [u64; 6] = [1, 3, 10, 30, 90, 300];
/// A node that was clearly at fault must succeed for so long, in ms. A node that flaps would otherwise fill all its slots
/// and fail them, again and again.
const RECOVERY_MS: u64 = 30_000;
/// If a probe has been due for so long, in ms, the program that has failed is no longer awaited. Any success then counts.
const PROGRAM_AWAITED_MS: u64 = 30_000;

/// A hash of the program that a job runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProgramHash(pub u64);

/// The programs that have failed in a streak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum FailedPrograms {
    /// No other program has ended on the node.
    One(ProgramHash),
    /// Other programs succeed on the node, so only the results of this one are compared.
    OneAmongGood(ProgramHash),
    Several,
}

/// The streaks of one node.
pub type FailureStreaks = BTreeMap<QueueName, FailureStreak>;

/// The consequence of a streak for its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Verdict {
    /// The node gets jobs of the queue as usual.
    Trusted,
    /// It gets only probes, until the results show whether the node or the work is at fault.
    Probation,
    /// The node is at fault. It gets only probes.
    Suspended,
}

/// The attempts of one queue that have failed in a row on one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FailureStreak {
    /// Its consequence.
    pub verdict: Verdict,
    /// The number of attempts.
    pub failures: u32,
    /// When the first of them failed.
    pub since: UnixMs,
    /// When the last of them failed.
    pub last_failed_at: UnixMs,
    /// The job of the last one.
    pub last_job: JobId,
    /// The job that was last started as a probe, until it fails.
    pub probe: Option<JobId>,
    /// When the first attempt began that has succeeded after the last failure.
    pub succeeds_since: Option<UnixMs>,
    programs: FailedPrograms,
    failed_probes: u32,
    successes_elsewhere: u32,
    failures_elsewhere: u32,
}

impl FailureStreak {
    /// Returns the streak that begins with a failed attempt of `job`.
    #[must_use]
    pub fn new(job: JobId, program: ProgramHash, now: UnixMs) -> Self {
        Self {
            verdict: Verdict::Trusted,
            failures: 1,
            since: now,
            last_failed_at: now,
            last_job: job,
            probe: None,
            succeeds_since: None,
            programs: FailedPrograms::One(program),
            failed_probes: 0,
            successes_elsewhere: 0,
            failures_elsewhere: 0,
        }
    }

    /// Returns whether the node gets only probes.
    #[must_use]
    pub fn holds_back(&self) -> bool {
        self.verdict != Verdict::Trusted
    }

    /// Returns the time from which the node may get its next probe.
    #[must_use]
    pub fn next_probe_at(&self) -> UnixMs {
        let step = (self.failed_probes as usize).min(PROBE_PAUSES_S.len() - 1);
        self.last_failed_at.plus(PROBE_PAUSES_S[step] * 1_000)
    }

    /// Counts a further failure on the node.
    pub fn note_failure(&mut self, job: JobId, program: ProgramHash, now: UnixMs) {
        if self.ignores(program) && !self.holds_back() {
            *self = Self::new(job, program, now);
            return;
        }
        if self.only_program() != Some(program) {
            self.programs = FailedPrograms::Several;
        }

        self.failures = self.failures.saturating_add(1);
        self.last_failed_at = now;
        self.last_job = job;
        self.succeeds_since = None;

        // Only a probe shows that the node still fails. The failures before it may have come from one batch of bad jobs.
        if self.probe == Some(job) {
            self.probe = None;
            self.failed_probes = self.failed_probes.saturating_add(1);
            if self.chance() < SUSPENSION_CHANCE {
                self.verdict = Verdict::Suspended;
            }
        }
        self.review_probation();
    }

    /// Counts a success on the node.
    pub fn note_success(&mut self, program: ProgramHash, started_at: UnixMs, now: UnixMs) {
        if let Some(failing) = self.only_program()
            && failing != program
            && now < self.next_probe_at().plus(PROGRAM_AWAITED_MS)
        {
            if self.programs == FailedPrograms::One(failing) {
                // They may have been successes of the good programs.
                self.successes_elsewhere = 0;
                self.programs = FailedPrograms::OneAmongGood(failing);
            }
            return;
        }

        // A long attempt may have begun while its node still worked.
        if !self.holds_back() || started_at >= self.since {
            self.succeeds_since.get_or_insert(started_at);
        }
    }

    /// Returns whether the node has shown that it works again.
    #[must_use]
    pub fn is_over(&self, now: UnixMs) -> bool {
        let Some(succeeds_since) = self.succeeds_since else { return false };

        // If the work also fails elsewhere now and then, even a mended node might never last without a failure.
        let was_clearly_at_fault = self.failures_elsewhere == 0 && self.chance() < SUSPICION_CHANCE;
        !was_clearly_at_fault || now.since(succeeds_since) >= RECOVERY_MS
    }

    /// Counts an attempt of the queue that has ended on another node.
    pub fn note_result_elsewhere(&mut self, program: ProgramHash, has_succeeded: bool) {
        if self.ignores(program) {
            return;
        }

        if has_succeeded {
            self.successes_elsewhere += 1;
        } else {
            self.failures_elsewhere += 1;
        }

        if self.successes_elsewhere + self.failures_elsewhere > RESULTS_KEPT {
            self.successes_elsewhere /= 2;
            self.failures_elsewhere /= 2;
        }
        self.review_probation();
    }

    fn only_program(&self) -> Option<ProgramHash> {
        match self.programs {
            FailedPrograms::One(program) | FailedPrograms::OneAmongGood(program) => Some(program),
            FailedPrograms::Several => None,
        }
    }

    fn ignores(&self, program: ProgramHash) -> bool {
        matches!(self.programs, FailedPrograms::OneAmongGood(failing) if failing != program)
    }

    fn review_probation(&mut self) {
        if self.verdict == Verdict::Suspended || self.failures < FAILURES_MIN {
            return;
        }

        // If the work is at fault, probation sends its failures to the other nodes, and so it ends.
        let has_most_failures = self.failures.min(FAILURES_WEIGHED) > 2 * self.failures_elsewhere;
        if has_most_failures || self.chance() < PROBATION_CHANCE {
            self.verdict = Verdict::Probation;
        } else {
            self.verdict = Verdict::Trusted;
            self.failed_probes = 0;
        }
    }

    /// Returns the probability that the node gets only failures, if all results are dealt out at random. This is Fisher's exact
    /// test. Products and quotients of floats are the same on every machine.
    fn chance(&self) -> f64 {
        let results_elsewhere = self.successes_elsewhere + self.failures_elsewhere;
        let draws = 1..=self.failures.min(FAILURES_WEIGHED);
        draws.map(|draw| f64::from(self.failures_elsewhere + draw) / f64::from(results_elsewhere + draw)).product()
    }
}
