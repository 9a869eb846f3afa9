//! Chooses what retention deletes, in small steps that change nothing themselves.
//!
//! A pass sweeps the ended jobs three times, each time in the order of their ends: for those that are too old, for the surplus
//! of successes, and for the surplus of failures. The index says which block can have the next job, so a sweep reads little more
//! than it deletes.
//!
//! A job that must stay still counts as deleted when its turn comes. Otherwise a newer job would go in its place.

use super::limits::{Limits, Surplus};
use crate::ledger::Ledger;
use crate::ledger::jobs::index::{Block, End};
use crate::planted::is_planted;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::retention::Cleanup;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::time::UnixMs;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// A step reads about so many rows. A job that goes is read twice. A large row counts as several.
const ROWS_PER_STEP: usize = 2_000;
/// For this time after its end, in ms, no job is one too many. A client that waits for it gets its result.
const RESULT_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    New,
    Age,
    Surplus(End),
    Summaries,
    Done,
}

/// A job, or a run with its steps, that waits for its turn in a sweep.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    ended_at: UnixMs,
    id: JobId,
    /// The queue in which it makes room.
    queue: QueueName,
}

/// One pass of retention. Each of its steps must be applied before the next one is taken.
#[derive(Debug, Default)]
pub struct RetentionPass {
    stage: Stage,
    limits: Limits,
    /// When the stage began. Jobs that have changed since then wait for the next pass.
    began_at: UnixMs,
    began_with: Stamp,
    surplus: Surplus,
    /// The blocks that the sweep has not read, each with a time before which none of its jobs has ended. The earliest is last.
    unread: Vec<(UnixMs, RangeInclusive<JobId>)>,
    candidates: BTreeSet<Candidate>,
    /// The runs that have had their turn in this sweep. A run is a candidate in each of its queues.
    handled_runs: BTreeSet<JobId>,
    summaries: Vec<JobId>,
}

impl RetentionPass {
    /// Returns whether it has no further step.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Returns what to delete next. That can be nothing although the pass goes on.
    pub fn next_step(&mut self, ledger: &Ledger, now: UnixMs) -> Cleanup {
        let limits = Limits::of(ledger);
        if limits != self.limits || now < self.began_at {
            *self = Self { limits, ..Self::default() };
        }

        let mut cleanup = Cleanup { seen: ledger.stamp(), ..Cleanup::default() };
        // Until those steps are gone, the counts are too high.
        if ledger.is_deleting_steps() {
            return cleanup;
        }

        let mut rows = 0;
        while rows < ROWS_PER_STEP && !self.is_done() {
            if let Some(candidate) = self.pop_candidate() {
                rows += self.decide(ledger, &candidate, &mut cleanup);
            } else if let Some((_, ids)) = self.unread.pop() {
                rows += self.read_block(ledger, &ids);
            } else if let Some(run) = self.summaries.pop() {
                cleanup.summaries.push(run);
                rows += 2;
            } else if cleanup.is_empty() {
                self.begin_next_stage(ledger, now);
            } else {
                // The next stage counts what this step leaves.
                break;
            }
        }
        cleanup
    }

    fn begin_next_stage(&mut self, ledger: &Ledger, now: UnixMs) {
        self.began_at = now;
        self.began_with = ledger.stamp();
        self.handled_runs.clear();

        self.stage = match self.stage {
            Stage::New => Stage::Age,
            Stage::Age => {
                self.surplus = self.limits.surplus(ledger);
                Stage::Surplus(End::Uneventful)
            }
            Stage::Surplus(End::Uneventful) => {
                self.pass_surplus_to_failures(ledger);
                Stage::Surplus(End::Failure)
            }
            Stage::Surplus(End::Failure) => {
                self.summaries = self.limits.expired_summaries(ledger, now);
                Stage::Summaries
            }
            Stage::Summaries | Stage::Done => Stage::Done,
        };

        let blocks = ledger.jobs.index.all_blocks();
        self.unread = blocks.filter_map(|block| Some((self.first_wanted_end(block)?, block.ids()))).collect();
        self.unread.sort_by_key(|(first_end, ids)| Reverse((*first_end, *ids.start())));
    }

    /// The successes that are still too many are steps of failed runs, unless they have gone in another way.
    fn pass_surplus_to_failures(&mut self, ledger: &Ledger) {
        let current = self.limits.surplus(ledger);
        for (queue, left) in &mut self.surplus {
            let most = current.get(queue).map_or(0, |jobs| jobs.iter().sum());
            *left = [0, left.iter().sum::<u64>().min(most)];
        }
    }

    /// Returns whether the sweep looks for such a job.
    fn wants(&self, queue: &QueueName, end: End, ended_at: UnixMs) -> bool {
        match self.stage {
            Stage::Age => self.began_at.since(ended_at) > self.limits.age_in(queue),
            Stage::Surplus(wanted) => {
                end == wanted && self.surplus.get(queue).is_some_and(|left| left[end as usize] > 0)
            }
            Stage::New | Stage::Summaries | Stage::Done => false,
        }
    }

    fn first_wanted_end(&self, block: &Block) -> Option<UnixMs> {
        let wanted = |end| block.first_ends(end).filter(move |(queue, at)| self.wants(queue, end, *at));
        End::ALL.into_iter().flat_map(wanted).map(|(_, at)| at).min()
    }

    /// Returns the next candidate, unless a block must be read first because it may have an earlier one.
    fn pop_candidate(&mut self) -> Option<Candidate> {
        let first = self.candidates.first()?;
        let is_next = self.stage == Stage::Age
            || self
                .unread
                .last()
                .is_none_or(|(first_end, ids)| (first.ended_at, first.id) < (*first_end, *ids.start()));
        if is_next { self.candidates.pop_first() } else { None }
    }

    /// Returns the rows that it has read.
    fn read_block(&mut self, ledger: &Ledger, ids: &RangeInclusive<JobId>) -> usize {
        let mut rows = 0;
        if ledger.jobs.index.blocks(ids.clone()).any(|(_, block)| self.first_wanted_end(block).is_some()) {
            ledger.jobs.oldest_first(&ledger.overlay, *ids.start(), *ids.end(), |job| {
                rows += job.weight();
                let candidate = self.candidate_for(ledger, job);
                self.candidates.extend(candidate);
                true
            });
        }
        rows
    }

    fn candidate_for(&self, ledger: &Ledger, job: &Job) -> Option<Candidate> {
        let own_end =
            if is_planted("forgets-what-runs") { job.finished_at.unwrap_or(job.created_at) } else { job.finished_at? };
        let run = ledger.retaining_run(job).and_then(|id| Some((id, ledger.stored_run(id)?)));
        let (id, state, ended_at) = match run {
            Some(_) if self.stage == Stage::Age => return None,
            Some((id, run)) if run.state.is_terminal() => (id, run.state, run.finished_at?),
            _ => (job.id, job.state.name(), ledger.groups.retention_start(job).unwrap_or(own_end)),
        };

        let queue = &job.spec.queue;
        self.wants(queue, End::of(state), ended_at).then(|| Candidate { ended_at, id, queue: queue.clone() })
    }

    /// Takes a job and its steps off the surplus. Returns whether it may really go because the queue `full` has too many.
    fn count_as_deleted(&mut self, job: &Job, steps: &[(QueueName, u64)], full: &QueueName, end: End) -> bool {
        if self.handled_runs.contains(&job.id) {
            return false;
        }

        let makes_room = self.limits.may_make_room(job, full);
        if makes_room && !steps.is_empty() {
            self.handled_runs.insert(job.id);
        }

        let all = steps.iter().map(|(queue, jobs)| (queue, *jobs)).chain([(&job.spec.queue, 1)]);
        for (queue, jobs) in all.filter(|(queue, _)| makes_room || *queue == full) {
            if let Some(left) = self.surplus.get_mut(queue) {
                left[end as usize] = left[end as usize].saturating_sub(jobs);
            }
        }
        makes_room
    }

    /// Adds a candidate to the step, unless it must stay. Returns the rows that this costs.
    fn decide(&mut self, ledger: &Ledger, candidate: &Candidate, cleanup: &mut Cleanup) -> usize {
        if let Stage::Surplus(end) = self.stage
            && !self.wants(&candidate.queue, end, candidate.ended_at)
        {
            return 0;
        }

        let Some(job) = ledger.jobs.read(&ledger.overlay, candidate.id) else { return 1 };
        let steps = ledger.step_jobs_by_queue(job.id);
        let age_ms = self.began_at.since(candidate.ended_at);

        let (is_due, list) = match self.stage {
            Stage::Surplus(end) => {
                let makes_room = self.count_as_deleted(&job, steps, &candidate.queue, end);
                (makes_room && age_ms >= RESULT_MS, &mut cleanup.surplus)
            }
            _ => (age_ms > self.limits.age_of(&job), &mut cleanup.old),
        };

        if !is_due || job.changed > self.began_with || !ledger.may_expire(&job, self.began_at) || ledger.is_kept(&job) {
            return job.weight();
        }
        list.push(job.id);
        job.weight() + 2 * steps.iter().map(|(_, jobs)| *jobs as usize).sum::<usize>()
    }
}
