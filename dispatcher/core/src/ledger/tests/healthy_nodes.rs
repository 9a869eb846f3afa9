//! Failures without evidence against their node delay no job by more than 30 seconds.

use super::*;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::nodes::probation::{RETRY_ALLOWANCE_MS, SUSPICION_MS};

const BOUND_MS: u64 = 30_000;
/// How long every attempt takes, except those of the long jobs.
const ATTEMPT_MS: u64 = 10;
const POLL: &str = r#"{"wait":{}}"#;

/// A cluster whose first node is full with a long job of the same queue. All other nodes are idle, and have one slot.
struct Night {
    fixture: Fixture,
    last_job: u128,
}

impl Night {
    fn new(idle_nodes: u32) -> Self {
        let mut night = Self { fixture: Fixture::new(1), last_job: 0 };
        night.script("long", 1);
        for node in 2..=idle_nodes + 1 {
            night.fixture.ledger.admit_for_test(NodeId(node));
            night.fixture.apply(up(node, 1, 1));
        }
        night.fixture.now += 60_000;
        night
    }

    fn submission(&mut self, kind: &str, payload: &str, max_attempts: u16, requires: Requires) -> Record {
        self.last_job += 1;
        let retry = RetryPolicy { max_attempts, initial_interval_ms: 0, ..RetryPolicy::default() };
        let options = JobOptions { retry, requires, ..JobOptions::default() };
        let Record::Submit(mut job) = submit(self.last_job, options) else { unreachable!() };
        (job.spec.kind, job.spec.payload) = (kind.into(), payload.into());
        Record::Submit(job)
    }

    fn script(&mut self, script: &str, max_attempts: u16) -> u128 {
        let record = self.submission("exec", &shell(script), max_attempts, Requires::default());
        self.fixture.apply_unchecked(record);
        self.last_job
    }

    fn job(&self, id: u128) -> Job {
        self.fixture.ledger.job(JobId(id)).unwrap()
    }

    fn next_end(&self) -> Option<(UnixMs, Record)> {
        let ledger = &self.fixture.ledger;
        let running = ledger.nodes().flat_map(|row| ledger.running_on(row.id));
        let ends = running.filter_map(|(id, fence)| {
            let job = self.job(id.0);
            let outcome = match &job.spec.payload {
                payload if payload.contains("long") => return None,
                payload if payload.contains("good") => AttemptOutcome::Succeeded,
                _ => AttemptOutcome::Failed,
            };
            Some((job.attempts.last()?.started_at.plus(ATTEMPT_MS), finish(id.0, fence, outcome)))
        });
        ends.min_by_key(|(at, _)| *at)
    }

    /// Plays the workers and the dispatcher's ticks for `ms`.
    fn play(&mut self, ms: u64) {
        let end = UnixMs(self.fixture.now + ms);
        loop {
            let tick = self.fixture.ledger.next_due().map(|at| (at, Record::Tick));
            let next = self.next_end().into_iter().chain(tick).min_by_key(|(at, _)| *at);
            let Some((at, record)) = next.filter(|(at, _)| *at <= end) else { break };
            self.fixture.now = self.fixture.now.max(at.0);
            self.fixture.apply_unchecked(record);
        }
        self.fixture.now = end.0;
        self.fixture.apply(Record::HashRows);
    }

    /// Returns how much longer the slowest job took than it takes to run all attempts in a row.
    fn longest_delay_ms(&self) -> u64 {
        let jobs: Vec<Job> = (2..=self.last_job).map(|id| self.job(id)).collect();
        let work_ms = jobs.iter().map(|job| job.attempts.len() as u64 * ATTEMPT_MS).sum();
        let took_ms = jobs.iter().map(|job| job.finished_at.expect("the job has ended").since(job.created_at));
        took_ms.max().unwrap().saturating_sub(work_ms)
    }

    fn explanation(&self, id: u128) -> String {
        self.fixture.ledger.explain_waiting(&self.job(id))
    }
}

fn shell(script: &str) -> String {
    format!(r#"{{"command":["sh","-c","{script}"]}}"#)
}

#[test]
fn a_backlog_of_bad_jobs_does_not_multiply_the_delay() {
    for (idle_nodes, max_attempts) in [(1, 1), (1, 4), (3, 1), (3, 6)] {
        let mut night = Night::new(idle_nodes);
        // Each good job ends a streak, and the bad jobs behind it begin a new one.
        for _ in 0..6 {
            for _ in 0..20 {
                night.script("typo", max_attempts);
            }
            night.script("good", max_attempts);
        }

        (0..60).for_each(|_| night.play(1_000));
        let delay_ms = night.longest_delay_ms();
        assert!(delay_ms <= BOUND_MS, "{delay_ms} ms with {idle_nodes} nodes and {max_attempts} attempts");
    }
}

#[test]
fn a_steady_stream_of_bad_jobs_delays_none_of_them_for_long() {
    let mut night = Night::new(1);
    for _ in 0..100 {
        night.script("typo", 3);
        night.play(1_000);
    }
    night.play(60_000);
    assert!(night.longest_delay_ms() <= BOUND_MS, "{} ms", night.longest_delay_ms());
}

#[test]
fn all_retries_of_a_job_share_its_allowance_even_across_a_restart() {
    let mut night = Night::new(1);
    let job = night.script("typo", 20);
    night.play(ATTEMPT_MS);
    let until = UnixMs(night.fixture.now + RETRY_ALLOWANCE_MS);
    assert!(night.explanation(job).ends_with(&format!("(until {until} at the latest)")), "{}", night.explanation(job));

    let fixture = &mut night.fixture;
    fixture.rows.keep(&fixture.ledger.drain_changes());
    fixture.ledger = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();

    night.play(60_000);
    assert_eq!((night.job(job).attempts.len(), night.longest_delay_ms()), (20, RETRY_ALLOWANCE_MS));
}

#[test]
fn a_short_retry_elsewhere_also_frees_retries_from_probation() {
    let mut night = Night::new(1);
    night.fixture.apply(Record::Setting { key: "retry_elsewhere".into(), value: "2s".into() });
    for _ in 0..5 {
        night.script("typo", 2);
    }
    night.play(3_000);
    assert!(night.longest_delay_ms() <= 2_000);
}

#[test]
fn probation_says_when_it_ends_and_returns_for_later_jobs() {
    let mut night = Night::new(1);
    for _ in 0..2 {
        let jobs: Vec<u128> = (0..20).map(|_| night.script("typo", 1)).collect();
        let until = UnixMs(night.fixture.now + 5 * ATTEMPT_MS + SUSPICION_MS);
        night.play(500);
        let why = night.explanation(jobs[19]);
        assert!(why.contains("n2 has room, but is on probation") && why.contains(&format!("until {until}")), "{why}");

        night.script("good", 1);
        night.play(60_000);
    }
}

#[test]
fn a_success_of_the_same_program_extends_probation_but_another_script_does_not() {
    let load = |argument: &str| format!(r#"{{"command":["python3","load.py","{argument}"]}}"#);
    for (elsewhere, here, is_evidence) in [(load("long"), load("x"), true), (shell("long"), shell("x"), false)] {
        let mut night = Night::new(2);
        let other = night.submission("exec", &elsewhere, 1, Requires::default());
        night.fixture.apply(other);
        let other = night.last_job;
        night.play(60_000);

        // The first node then runs this job, so the failing ones still have nowhere else to go.
        let node = Some(night.job(other).attempts[0].node);
        let next = night.submission("exec", &shell("long"), 1, Requires { node, ..Requires::default() });
        night.fixture.apply(next);
        for _ in 0..20 {
            let failing = night.submission("exec", &here, 1, Requires::default());
            night.fixture.apply(failing);
        }
        night.play(1_000);
        night.fixture.apply(finish(other, night.fixture.fence(other), AttemptOutcome::Succeeded));

        night.play(BOUND_MS);
        assert_eq!(night.fixture.state(night.last_job) == StateName::Queued, is_evidence, "{here}");
        night.play(60_000);
        assert_eq!(night.fixture.state(night.last_job), StateName::Failed, "the evidence has expired");
    }
}

#[test]
fn a_copy_of_the_job_that_started_before_the_failures_is_no_evidence() {
    let mut night = Night::new(1);
    let job = night.script("long", 2);
    night.fixture.apply(finish(job, night.fixture.fence(job), AttemptOutcome::Failed));
    night.play(RETRY_ALLOWANCE_MS);
    assert_eq!(night.fixture.state(job), StateName::Running);
}

#[test]
fn a_poll_that_finds_no_file_neither_waits_nor_counts_against_its_node() {
    let mut night = Night::new(1);
    let poll = night.submission("copy", POLL, 20, Requires::default());
    night.fixture.apply(poll);
    night.play(1_000);

    assert_eq!(night.longest_delay_ms(), 0);
    assert!(night.fixture.ledger.nodes().all(|row| row.failure_streaks().next().is_none()));
}
