//! What the index knows of some hundred jobs with neighbouring ids.

use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::jobs::state::StateName;
use relais_protocol::time::UnixMs;
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The jobs of a full block, if they are small. Reading them takes about a millisecond. Unit tests reach many blocks with few jobs.
const FULL: usize = if cfg!(test) { 8 } else { 512 };
const NEVER: UnixMs = UnixMs(u64::MAX);

/// The number of jobs in each state. A count can only wrap in a block that the same entry splits.
pub(super) type Counts = [u16; StateName::ALL.len()];

/// The hash of a value by which jobs are found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Term(u64);

impl Term {
    /// The job is the run of a workflow.
    pub(super) const RUN: Self = Self(0);

    pub(super) fn name(name: &str) -> Self {
        Self(xxh3_64_with_seed(name.as_bytes(), 1))
    }

    pub(super) fn task(task: &str) -> Self {
        Self(xxh3_64_with_seed(task.as_bytes(), 2))
    }

    pub(super) fn schedule(name: &str) -> Self {
        Self(xxh3_64_with_seed(name.as_bytes(), 3))
    }

    pub(super) fn label(key: &str, value: &str) -> Self {
        Self(xxh3_64_with_seed(value.as_bytes(), xxh3_64_with_seed(key.as_bytes(), 4)))
    }
}

/// The two kinds of ends that retention tells apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ledger::jobs) enum End {
    /// The job has succeeded, or was cancelled.
    Uneventful,
    /// The job has failed or expired.
    Failure,
}

impl End {
    pub(in crate::ledger::jobs) const ALL: [Self; 2] = [Self::Uneventful, Self::Failure];

    pub(in crate::ledger::jobs) fn of(state: StateName) -> Self {
        if Self::Failure.states().contains(&state) { Self::Failure } else { Self::Uneventful }
    }

    pub(in crate::ledger::jobs) fn states(self) -> [StateName; 2] {
        match self {
            Self::Uneventful => [StateName::Succeeded, StateName::Cancelled],
            Self::Failure => [StateName::Failed, StateName::Expired],
        }
    }
}

/// The jobs of one queue in a block.
#[derive(Clone, Debug)]
pub(super) struct QueuePart {
    pub(super) name: QueueName,
    pub(super) counts: Counts,
    /// For each [`End`]: no job has ended earlier.
    first_ends: [UnixMs; 2],
}

/// The distinct names of a block. They are one text, so that a search for a part of a name is fast.
#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    pub(super) text: String,
    ends: Vec<u32>,
}

impl Names {
    fn push(&mut self, name: &str) {
        self.text.push_str(name);
        self.ends.push(self.text.len() as u32);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.text[*start as usize..*end as usize])
    }
}

/// The counts are exact. The bounds of ids and times may be wider than the jobs that are left.
#[derive(Clone, Debug)]
pub(in crate::ledger::jobs) struct Block {
    pub(super) first: JobId,
    pub(super) last: JobId,
    /// The job with which the block has last grown.
    pub(super) newest: JobId,
    pub(super) first_created: UnixMs,
    pub(super) last_created: UnixMs,
    pub(super) counts: Counts,
    /// Sorted by name.
    pub(super) queues: Vec<QueuePart>,
    pub(super) names: Names,
    /// Sorted. The counts lie apart, so that a search touches less memory.
    terms: Vec<Term>,
    counts_of_terms: Vec<Counts>,
    jobs: usize,
    /// The most jobs since the block has last shrunk.
    most_jobs: usize,
    /// The greatest [weight](Job::weight) of a job.
    heaviest: usize,
}

pub(super) fn add_counts(sum: &mut Counts, counts: &Counts) {
    for (sum, count) in sum.iter_mut().zip(counts) {
        *sum = sum.wrapping_add(*count);
    }
}

fn is_zero(counts: &Counts) -> bool {
    *counts == Counts::default()
}

impl Block {
    fn empty(id: JobId) -> Self {
        Self {
            first: id,
            last: id,
            newest: id,
            first_created: NEVER,
            last_created: UnixMs(0),
            counts: Counts::default(),
            queues: Vec::new(),
            names: Names::default(),
            terms: Vec::new(),
            counts_of_terms: Vec::new(),
            jobs: 0,
            most_jobs: 0,
            heaviest: 1,
        }
    }

    pub(super) fn of(job: &Job) -> Self {
        let mut block = Self::empty(job.id);
        block.add(job);
        block
    }

    pub(in crate::ledger::jobs) fn ids(&self) -> RangeInclusive<JobId> {
        self.first..=self.last
    }

    pub(super) fn is_empty(&self) -> bool {
        self.jobs == 0
    }

    pub(super) fn has_room_for(&self, job: &Job) -> bool {
        (self.jobs + 1) * self.heaviest.max(job.weight()) <= FULL
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.jobs > 1 && self.jobs * self.heaviest > 2 * FULL
    }

    pub(super) fn counts_of(&self, term: Term) -> Counts {
        self.terms.binary_search(&term).map(|at| self.counts_of_terms[at]).unwrap_or_default()
    }

    /// Returns the queues that have jobs with such an end, each with a time before which none of those has ended.
    pub(in crate::ledger::jobs) fn first_ends(&self, end: End) -> impl Iterator<Item = (&QueueName, UnixMs)> {
        let has_any = move |queue: &&QueuePart| end.states().iter().any(|state| queue.counts[*state as usize] > 0);
        self.queues.iter().filter(has_any).map(move |queue| (&queue.name, queue.first_ends[end as usize]))
    }

    pub(super) fn add(&mut self, job: &Job) {
        self.jobs += 1;
        if self.jobs > self.most_jobs {
            self.most_jobs = self.jobs;
            self.newest = job.id;
        }

        self.first = self.first.min(job.id);
        self.last = self.last.max(job.id);
        self.first_created = self.first_created.min(job.created_at);
        self.last_created = self.last_created.max(job.created_at);
        self.heaviest = self.heaviest.max(job.weight());

        self.count(job, 1);
        if let Some(at) = job.finished_at {
            let first_end = &mut self.queue_mut(&job.spec.queue).first_ends[End::of(job.state.name()) as usize];
            *first_end = at.min(*first_end);
        }
    }

    pub(super) fn remove(&mut self, job: &Job) {
        self.jobs = self.jobs.saturating_sub(1);
        self.count(job, -1);
    }

    fn count(&mut self, job: &Job, change: i16) {
        let state = job.state.name() as usize;
        let count_in = |counts: &mut Counts| counts[state] = counts[state].wrapping_add_signed(change);

        count_in(&mut self.counts);
        count_in(&mut self.queue_mut(&job.spec.queue).counts);
        count_in(self.name_mut(&job.spec.name));

        let options = job.spec.options();
        if let Some(task) = options.requires.fields.task() {
            count_in(self.term_mut(Term::task(task)));
        }
        if let Some(name) = job.schedule() {
            count_in(self.term_mut(Term::schedule(name)));
        }
        if job.role().workflow_run().is_some() {
            count_in(self.term_mut(Term::RUN));
        }
        for (key, value) in &options.labels {
            count_in(self.term_mut(Term::label(key, value)));
        }
    }

    fn queue_mut(&mut self, name: &QueueName) -> &mut QueuePart {
        let at = self.queues.binary_search_by(|queue| queue.name.cmp(name)).unwrap_or_else(|at| {
            self.queues.insert(at, QueuePart { name: name.clone(), counts: Counts::default(), first_ends: [NEVER; 2] });
            at
        });
        &mut self.queues[at]
    }

    fn name_mut(&mut self, name: &str) -> &mut Counts {
        let term = Term::name(name);
        if self.terms.binary_search(&term).is_err() {
            self.names.push(name);
        }
        self.term_mut(term)
    }

    fn term_mut(&mut self, term: Term) -> &mut Counts {
        let at = self.terms.binary_search(&term).unwrap_or_else(|at| {
            // To double the capacity would waste too much when each job has a label of its own.
            if self.terms.len() == self.terms.capacity() {
                let more = 4 + self.terms.len() / 4;
                self.terms.reserve_exact(more);
                self.counts_of_terms.reserve_exact(more);
            }

            self.terms.insert(at, term);
            self.counts_of_terms.insert(at, Counts::default());
            at
        });
        &mut self.counts_of_terms[at]
    }

    /// Drops the values of deleted jobs, once those are the majority.
    pub(super) fn shrink(&mut self) {
        if self.jobs * 2 < self.most_jobs {
            let before = std::mem::replace(self, Self::empty(self.first));
            self.append(&before);
        }
    }

    /// Takes over the jobs of the next block if both have few. Returns whether it has.
    pub(super) fn absorb(&mut self, next: &Self) -> bool {
        let are_few = (self.jobs + next.jobs) * self.heaviest.max(next.heaviest) <= FULL / 2;
        if are_few {
            self.append(next);
        }
        are_few
    }

    fn append(&mut self, next: &Self) {
        self.jobs += next.jobs;
        self.most_jobs += next.jobs;
        self.last = next.last;
        self.first_created = self.first_created.min(next.first_created);
        self.last_created = self.last_created.max(next.last_created);
        self.heaviest = self.heaviest.max(next.heaviest);
        add_counts(&mut self.counts, &next.counts);

        for part in next.queues.iter().filter(|part| !is_zero(&part.counts)) {
            let own = self.queue_mut(&part.name);
            add_counts(&mut own.counts, &part.counts);
            own.first_ends = End::ALL.map(|end| own.first_ends[end as usize].min(part.first_ends[end as usize]));
        }

        for name in next.names.iter().filter(|name| !is_zero(&next.counts_of(Term::name(name)))) {
            self.name_mut(name);
        }
        for (term, counts) in next.terms.iter().zip(&next.counts_of_terms).filter(|(_, counts)| !is_zero(counts)) {
            add_counts(self.term_mut(*term), counts);
        }
    }

    /// Returns whether a job lies within all bounds.
    pub(super) fn covers(&self, job: &Job) -> bool {
        let covers_end = |at: UnixMs| {
            self.first_ends(End::of(job.state.name())).any(|(queue, first)| *queue == job.spec.queue && first <= at)
        };
        self.ids().contains(&job.id)
            && (self.first_created..=self.last_created).contains(&job.created_at)
            && self.names.text.contains(&job.spec.name)
            && job.finished_at.is_none_or(covers_end)
    }

    pub(super) fn counts_nothing(&self) -> bool {
        let of_queues = self.queues.iter().map(|queue| &queue.counts);
        self.is_empty() && of_queues.chain(&self.counts_of_terms).chain([&self.counts]).all(is_zero)
    }
}
