//! Each feature of jobs survives a failover. The successor has only the rows of the ledger and a new core, and the
//! clock is simulated. Schedules and the leases of external workers have such tests in their own files.

use super::*;
use relais_protocol::jobs::group::{GroupId, GroupSize, GroupSubmit, completion_of};
use relais_protocol::jobs::job::{ErrorKind, Job, JobError};
use relais_protocol::jobs::job_checkpoint::JobCheckpoint;
use relais_protocol::jobs::spec::{
    Concurrency, Condition, Dependency, Jitter, OnConflict, Requires, RetryPolicy, StartTime, Unique,
};
use relais_protocol::jobs::webhook::Webhook;
use relais_protocol::queues::queue::{QueueChange, QueueCommand, QueueConfig, Rate};
use relais_protocol::record::Refusal;

/// The pause between two ticks, in ms.
const TICK_MS: u64 = 20;

/// A worker on node 1, and a dispatcher that can be replaced.
struct Cluster {
    fixture: Fixture,
    rows: Arc<MemoryRows>,
    /// The attempts that the worker was ordered to start, and has not ended.
    started: Vec<(JobId, Fence)>,
    /// The jobs that it was ordered to cancel.
    cancelled: Vec<JobId>,
}

impl Cluster {
    fn new(slots: u32) -> Self {
        let fixture = Fixture { slots, ..Fixture::new() };
        let mut cluster = Self { fixture, rows: Arc::default(), started: Vec::new(), cancelled: Vec::new() };
        cluster.report(Vec::new());
        cluster
    }

    /// Takes the orders for the worker.
    fn obey(&mut self) {
        for order in self.fixture.orders() {
            match order {
                Order::Start(start) if self.started.contains(&(start.job, start.fence)) => {}
                Order::Start(start) => self.started.push((start.job, start.fence)),
                Order::Stop { job, .. } => self.cancelled.push(job),
            }
        }
    }

    fn report(&mut self, finished: Vec<Finish>) {
        self.fixture.report(2, self.started.clone(), finished);
        self.obey();
    }

    fn propose(&mut self, record: Record) -> Outcome {
        self.fixture.input(Input::Propose(Ticket(3), vec![record]));
        let outcome = self.fixture.effects.iter().find_map(|effect| match effect {
            Effect::Reply(Ticket(3), Ok(reply)) => Some(reply.outcomes.each[0].clone()),
            _ => None,
        });
        self.obey();
        outcome.expect("a reply")
    }

    fn submit_spec(&mut self, id: u128, spec: JobSpec) -> Outcome {
        self.propose(Record::Submit(Box::new(Submit {
            id: JobId(id),
            spec,
            body_hash: 0,
            submitted_by: String::new(),
        })))
    }

    fn submit(&mut self, id: u128, options: JobOptions) -> Outcome {
        self.submit_spec(id, spec(options))
    }

    fn command(&mut self, queue: QueueName, act: QueueCommand) {
        self.propose(Record::Queue(Box::new(QueueChange { queue, act })));
    }

    fn end(&mut self, id: u128, outcome: AttemptOutcome) {
        let at = self.started.iter().position(|(job, _)| job.0 == id).expect("the job runs");
        let (_, fence) = self.started.remove(at);
        let error =
            (outcome == AttemptOutcome::Failed).then(|| JobError { kind: ErrorKind::Exit, message: "1".into() });
        self.report(vec![Finish { outcome, error, ..finish(id, fence) }]);
    }

    /// Lets time pass, while the worker renews its lease.
    fn wait_until(&mut self, ms: u64) {
        while self.fixture.ms < ms {
            self.fixture.ms = ms.min(self.fixture.ms + TICK_MS);
            self.fixture.input(Input::Tick);
            self.obey();
            self.report(Vec::new());
        }
    }

    /// Replaces the dispatcher, which takes 400 ms. The worker goes on.
    fn fail_over(&mut self) {
        let fixture = &mut self.fixture;
        let before = fixture.ledger.dispatcher_term().epoch;
        self.rows.keep(&fixture.ledger.drain_changes());
        fixture.ledger = Ledger::load(self.rows.clone(), Index(fixture.index)).unwrap();
        fixture.core = DispatcherCore::new(DispatcherConfig::default(), NodeId(2), Incarnation(1));
        fixture.ms += 400;
        fixture.input(Input::Majority(true));
        fixture.input(Input::Promote(NodeId(2), Incarnation(1)));
        assert!(fixture.core.dispatcher_term().is_some_and(|term| term.epoch > before));
        self.obey();
        self.report(Vec::new());
    }

    fn job(&self, id: u128) -> Job {
        self.fixture.ledger.job(JobId(id)).unwrap()
    }

    fn state(&self, id: u128) -> StateName {
        self.job(id).state.name()
    }

    /// Returns the jobs that run on the worker, by their ids.
    fn running(&self) -> Vec<u128> {
        let mut ids: Vec<u128> = self.started.iter().map(|(job, _)| job.0).collect();
        ids.sort_unstable();
        ids
    }

    /// Ends the jobs 1 to `count` one by one, each after a failover, and checks that `limit` of them run at once.
    fn drain_with_limit(&mut self, count: u128, limit: u128) {
        for id in 1..=count {
            self.fail_over();
            assert_eq!(self.running(), (id..id + limit).filter(|id| *id <= count).collect::<Vec<_>>());
            self.end(id, AttemptOutcome::Succeeded);
            assert_eq!((self.state(id), self.job(id).attempts.len()), (StateName::Succeeded, 1));
        }
    }
}

fn spec(options: JobOptions) -> JobSpec {
    let (kind, payload, queue) = ("noop".into(), "{}".into(), QueueName::default());
    JobSpec { kind, queue, priority: 50, name: String::new(), payload, options: None, fields: Default::default() }
        .with_options(options)
}

#[test]
fn a_queue_limit_holds() {
    let mut cluster = Cluster::new(8);
    let config = QueueConfig { concurrency: Some(2), ..QueueConfig::default() };
    cluster.command(QueueName::default(), QueueCommand::Set(config));
    (1..=5).for_each(|id| drop(cluster.submit(id, JobOptions::default())));
    cluster.drain_with_limit(5, 2);
}

#[test]
fn a_concurrency_key_holds() {
    let mut cluster = Cluster::new(8);
    let keyed = JobOptions { concurrency: Some(Concurrency { key: "k".into(), limit: 2 }), ..JobOptions::default() };
    (1..=5).for_each(|id| drop(cluster.submit(id, keyed.clone())));
    cluster.drain_with_limit(5, 2);
}

#[test]
fn reserved_slots_are_not_assigned_again() {
    let mut cluster = Cluster::new(8);
    let large = JobOptions { requires: Requires { slots: 3, ..Requires::default() }, ..JobOptions::default() };
    (1..=5).for_each(|id| drop(cluster.submit(id, large.clone())));
    cluster.drain_with_limit(5, 2);
}

#[test]
fn a_rate_limit_holds_and_opens_again() {
    let mut cluster = Cluster::new(8);
    let config = QueueConfig { rate: Some(Rate { count: 2, per_ms: 2_000 }), ..QueueConfig::default() };
    cluster.command(QueueName::default(), QueueCommand::Set(config));
    let began = cluster.fixture.ms;
    (1..=5).for_each(|id| drop(cluster.submit(id, JobOptions::default())));
    cluster.fail_over();
    cluster.wait_until(began + 1_999);
    assert_eq!(cluster.running(), [1, 2]);
    cluster.wait_until(began + 2_200);
    assert_eq!(cluster.running(), [1, 2, 3, 4]);
}

#[test]
fn a_pause_and_the_order_of_priorities_hold() {
    let mut cluster = Cluster::new(1);
    cluster.command(QueueName::default(), QueueCommand::Pause(true));
    for priority in [10, 90, 50] {
        cluster.submit_spec(priority.into(), JobSpec { priority, ..spec(JobOptions::default()) });
    }
    cluster.fail_over();
    assert!(cluster.running().is_empty());
    cluster.command(QueueName::default(), QueueCommand::Pause(false));
    for id in [90, 50, 10] {
        cluster.fail_over();
        assert_eq!(cluster.running(), [id]);
        cluster.end(id, AttemptOutcome::Succeeded);
    }
}

#[test]
fn queues_keep_their_shares() {
    let mut cluster = Cluster::new(1);
    let queues = ["heavy", "light"].map(|name| QueueName::parse(name).unwrap());
    cluster.command(queues[0].clone(), QueueCommand::Set(QueueConfig { weight: 3, ..QueueConfig::default() }));
    for id in 2..82 {
        cluster.submit_spec(id, JobSpec { queue: queues[id as usize % 2].clone(), ..spec(JobOptions::default()) });
    }
    let mut heavy = 0;
    for _ in 0..40 {
        cluster.fail_over();
        let id = cluster.running()[0];
        heavy += u32::from(id % 2 == 0);
        cluster.end(id, AttemptOutcome::Succeeded);
    }
    assert!((29..=31).contains(&heavy), "{heavy} of 40 were of the queue of weight 3");
}

#[test]
fn idempotency_keys_and_unique_keys_hold() {
    let mut cluster = Cluster::new(8);
    let keyed = JobOptions { idempotency_key: Some("k".into()), ..JobOptions::default() };
    let unique = |on_conflict| {
        let unique = Some(Unique { key: "u".into(), for_ms: None, on_conflict });
        JobOptions { unique, ..JobOptions::default() }
    };
    cluster.submit(1, keyed.clone());
    cluster.submit(2, unique(OnConflict::Return));
    cluster.end(1, AttemptOutcome::Succeeded);
    cluster.fail_over();
    assert!(matches!(cluster.submit(3, keyed.clone()), Outcome::Submitted { id: JobId(1), deduplicated: true, .. }));
    let other = Submit { id: JobId(4), spec: spec(keyed), body_hash: 1, submitted_by: String::new() };
    assert_eq!(cluster.propose(Record::Submit(Box::new(other))), Outcome::Refused(Refusal::KeyReused(JobId(1))));
    assert!(matches!(cluster.submit(5, unique(OnConflict::Return)), Outcome::Submitted { id: JobId(2), .. }));
    assert_eq!(cluster.submit(6, unique(OnConflict::Reject)), Outcome::Refused(Refusal::UniqueHeld(JobId(2))));
    cluster.submit(7, unique(OnConflict::Replace));
    assert!(cluster.cancelled.contains(&JobId(2)));
}

#[test]
fn retries_keep_their_delays_and_their_count() {
    let mut cluster = Cluster::new(1);
    let retry = RetryPolicy {
        max_attempts: 4,
        initial_interval_ms: 1_000,
        backoff_permille: 2_000,
        maximum_interval_ms: 3_000,
        jitter: Jitter::None,
        ..RetryPolicy::default()
    };
    cluster.submit(1, JobOptions { retry, ..JobOptions::default() });
    for delay_ms in [1_000, 2_000, 3_000] {
        cluster.end(1, AttemptOutcome::Failed);
        let due = cluster.fixture.ms + delay_ms;
        cluster.fail_over();
        cluster.wait_until(due - 1);
        assert_eq!(cluster.state(1), StateName::Retrying);
        cluster.wait_until(due + TICK_MS);
        assert_eq!(cluster.running(), [1]);
    }
    cluster.end(1, AttemptOutcome::Failed);
    assert_eq!((cluster.state(1), cluster.job(1).attempts.len()), (StateName::Failed, 4));
}

#[test]
fn delayed_jobs_start_and_expire_on_time() {
    let mut cluster = Cluster::new(8);
    let due = cluster.fixture.ms + 2_000;
    let after = |ms| JobOptions { start: StartTime::After(ms), ..JobOptions::default() };
    cluster.submit(1, after(2_000));
    cluster.submit(2, JobOptions { expires_at: Some(UnixMs(due)), ..after(60_000) });
    // This one is due while there is no dispatcher.
    cluster.submit(3, after(100));
    cluster.fail_over();
    cluster.wait_until(due - 1);
    assert_eq!((cluster.running(), cluster.state(2)), (vec![3], StateName::Scheduled));
    cluster.wait_until(due + TICK_MS);
    assert_eq!((cluster.running(), cluster.state(2)), (vec![1, 3], StateName::Expired));
}

#[test]
fn dependents_wait_for_their_parents_and_share_their_fate() {
    let mut cluster = Cluster::new(8);
    cluster.submit(1, JobOptions::default());
    for id in 2..=4 {
        let depends_on = vec![Dependency { job: JobId(id - 1), on: Condition::Succeeded }];
        cluster.submit(id, JobOptions { depends_on, ..JobOptions::default() });
    }
    for (id, outcome) in [(1, AttemptOutcome::Succeeded), (2, AttemptOutcome::Failed)] {
        cluster.fail_over();
        assert_eq!(cluster.running(), [id]);
        cluster.end(id, outcome);
    }
    assert_eq!([3, 4].map(|id| cluster.state(id)), [StateName::Cancelled; 2]);
}

#[test]
fn each_member_of_an_array_and_its_follower_run_once() {
    let mut cluster = Cluster::new(2);
    let id = GroupId::of(JobId(1 << 20));
    let spec = spec(JobOptions { on_complete: Some(Box::new(spec(JobOptions::default()))), ..JobOptions::default() });
    let (size, submitted_by) = (GroupSize::Count(7), String::new());
    let array = GroupSubmit { id, spec, size, first: 0, window: 2, max_failures: None, body_hash: 0, submitted_by };
    cluster.propose(Record::SubmitGroup(Box::new(array)));
    let mut ran = Vec::new();
    while let Some(&next) = cluster.running().first() {
        assert!(!ran.contains(&next), "{next} ran twice");
        ran.push(next);
        cluster.end(next, AttemptOutcome::Succeeded);
        cluster.fail_over();
    }
    assert_eq!((ran.len(), ran[7]), (8, completion_of(id.as_job()).0));
}

#[test]
fn the_successor_repeats_a_cancel_and_starts_no_retry() {
    let mut cluster = Cluster::new(1);
    let retry = RetryPolicy { max_attempts: 5, ..RetryPolicy::default() };
    cluster.submit(1, JobOptions { retry, ..JobOptions::default() });
    let cancel = Record::Cancel { job: JobId(1), reason: "no".into() };
    assert_eq!(cluster.propose(cancel), Outcome::Cancelled { now: false });
    // The order is lost with the dispatcher.
    cluster.cancelled.clear();
    cluster.fail_over();
    cluster.wait_until(cluster.fixture.ms + 2_000);
    assert!(cluster.cancelled.contains(&JobId(1)));
    cluster.end(1, AttemptOutcome::Failed);
    assert_eq!((cluster.state(1), cluster.job(1).attempts.len()), (StateName::Cancelled, 1));
}

#[test]
fn checkpoints_and_pending_webhooks_are_kept() {
    let mut cluster = Cluster::new(2);
    let notify = Some(Webhook { url: "http://receiver.example/".into(), secret: None, fields: Default::default() });
    cluster.submit(1, JobOptions { notify, ..JobOptions::default() });
    cluster.end(1, AttemptOutcome::Succeeded);
    cluster.submit(2, JobOptions::default());
    let (job, fence) = cluster.started[0];
    cluster.propose(Record::JobCheckpoint(Box::new(JobCheckpoint {
        job,
        fence,
        number: 1,
        text: "half".into(),
        fields: Default::default(),
    })));
    cluster.fail_over();
    let ledger = &cluster.fixture.ledger;
    assert_eq!(ledger.pending_webhooks().collect::<Vec<_>>(), [JobId(1)]);
    assert_eq!(ledger.job_checkpoint(job).unwrap().text.as_deref(), Some("half"));
}
