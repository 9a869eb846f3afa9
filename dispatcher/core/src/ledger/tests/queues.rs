//! Queues: limits, rates, pauses, purges and shares.

use super::*;
use crate::ledger::{Hold, QueueView};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Concurrency, OnConflict, Requires, Unique};
use relais_protocol::queues::queue::{PURGE_JOBS_MAX, QueueChange, QueueCommand, QueueConfig, Rate, ShareLimits};

fn name(queue: &str) -> QueueName {
    QueueName::parse(queue).unwrap()
}

fn change(queue: &str, act: QueueCommand) -> Record {
    Record::Queue(Box::new(QueueChange { queue: name(queue), act }))
}

pub(super) fn set(queue: &str, set: impl FnOnce(&mut QueueConfig)) -> Record {
    let mut config = QueueConfig::default();
    set(&mut config);
    change(queue, QueueCommand::Set(config))
}

pub(super) fn pause(queue: &str, on: bool) -> Record {
    change(queue, QueueCommand::Pause(on))
}

pub(super) fn purge(queue: &str) -> Record {
    change(queue, QueueCommand::Purge { upto: None })
}

pub(super) fn submit_to(queue: &str, priority: u8, id: u128, options: JobOptions) -> Record {
    let Record::Submit(mut submit) = submit(id, options) else { unreachable!() };
    submit.spec.queue = name(queue);
    submit.spec.priority = priority;
    Record::Submit(submit)
}

fn keyed(key: &str, limit: u32) -> JobOptions {
    JobOptions { concurrency: Some(Concurrency { key: key.into(), limit }), ..JobOptions::default() }
}

const QUEUES: [&str; 3] = ["default", "a", "b"];

/// Returns a random record about queues, keys or limits.
pub(super) fn record_of(what: u8, job: u128, number: u16) -> Record {
    let queue = QUEUES[usize::from(number % 3)];
    let few = u32::from(number / 3 % 4);
    match (what, number % 11) {
        (12, _) => {
            let concurrency = (few > 0).then(|| Concurrency { key: format!("c{}", number % 2), limit: few });
            let unique = (number % 5 == 0).then(|| Unique {
                key: format!("u{}", number % 2),
                for_ms: (number % 4 == 0).then_some(2_000),
                on_conflict: [OnConflict::Return, OnConflict::Reject, OnConflict::Replace][usize::from(number / 7 % 3)],
            });
            let requires = Requires { slots: 1 + u32::from(number % 7 == 0), ..Requires::default() };
            let retry = RetryPolicy { max_attempts: 2, ..RetryPolicy::default() };
            let options = JobOptions { concurrency, unique, requires, retry, ..JobOptions::default() };
            let record = submit_to(queue, (number % 101) as u8, job + u128::from(number) * 1_000, options);
            super::shares::in_share(["", "x", "y"][usize::from(number / 13 % 3)], record)
        }
        (13, _) => set(queue, |config| {
            config.concurrency = (few > 0).then_some(few);
            config.weight = 1 + u32::from(number % 4);
            let rate = (number % 5 < 2).then_some(Rate { count: 1, per_ms: 500 });
            config.fields.set(relais_protocol::fields::field::PerShare(ShareLimits {
                concurrency: (number % 7 < 3).then_some(1),
                rate,
            }));
            config.rate = (number % 2 == 0).then(|| Rate { count: few + 1, per_ms: 50 + u64::from(number) });
        }),
        (14, 0) => purge(queue),
        (14, 1) => Record::Setting { key: "priority_aging".into(), value: format!("{}ms", number + 1) },
        (14, _) => pause(queue, number % 11 < 4),
        _ => submit_to(queue, (number % 101) as u8, job + u128::from(number) * 1_000, JobOptions::default()),
    }
}

impl Fixture {
    pub(super) fn queue(&self, queue: &str) -> QueueView {
        self.ledger.queue(&name(queue)).unwrap()
    }

    pub(super) fn job(&self, id: u128) -> Job {
        self.ledger.job(JobId(id)).unwrap()
    }

    /// Returns the ids of the running jobs in order.
    pub(super) fn running(&self) -> Vec<u128> {
        let nodes: Vec<NodeId> = self.ledger.nodes().map(|row| row.id).collect();
        let mut ids: Vec<u128> = nodes.iter().flat_map(|id| self.ledger.running_on(*id)).map(|(id, _)| id.0).collect();
        ids.sort_unstable();
        ids
    }

    pub(super) fn finish_job(&mut self, id: u128) {
        let fence = self.fence(id);
        assert_eq!(self.apply(finish(id, fence, AttemptOutcome::Succeeded)), Outcome::Done);
    }

    pub(super) fn reloaded(mut self) -> Self {
        let digest = self.ledger.digest();
        self.rows.keep(&self.ledger.drain_changes());
        self.ledger = Ledger::load(self.rows.clone(), self.ledger.applied()).unwrap();
        self.ledger.check_invariants().unwrap();
        assert_eq!(self.ledger.digest(), digest);
        self
    }
}

#[test]
fn concurrency_limits_apply_to_their_queue_only() {
    let mut fixture = Fixture::new(8);
    fixture.apply(set("a", |config| config.concurrency = Some(2)));
    for id in 1..=4 {
        fixture.apply(submit_to("a", 50, id, JobOptions::default()));
    }
    fixture.apply(submit_to("b", 50, 9, JobOptions::default()));
    assert_eq!(fixture.running(), [1, 2, 9]);
    let waiting = fixture.ledger.waiting(&fixture.job(4)).unwrap();
    assert_eq!((waiting.held, waiting.ahead), (Some(Hold::QueueLimit(2)), 1));
    fixture = fixture.reloaded();
    fixture.finish_job(1);
    assert_eq!(fixture.running(), [2, 3, 9]);
    fixture.apply(set("a", |config| config.concurrency = Some(1)));
    fixture.finish_job(2);
    assert_eq!(fixture.running(), [3, 9], "what runs goes on, and nothing starts above the lower limit");
    fixture.apply(set("a", |_| {}));
    assert_eq!(fixture.running(), [3, 4, 9]);
}

#[test]
fn attempts_on_unreachable_nodes_count_until_they_are_lost() {
    let mut fixture = Fixture::pair();
    fixture.apply(set("a", |config| config.concurrency = Some(1)));
    fixture.apply(submit_to("a", 50, 1, JobOptions::default()));
    fixture.apply(submit_to("a", 50, 2, keyed("k", 1)));
    let node = fixture.job(1).attempts[0].node;
    let stands = |node_state| Record::NodeStateChanged { node, incarnation: Incarnation(1), node_state };
    fixture.apply(stands(NodeState::Suspect));
    assert_eq!(fixture.running(), [1]);
    fixture.give_up(node.0);
    assert_eq!(fixture.running(), [1], "it waits again, and its turn is first");
    assert_ne!(fixture.job(1).attempts[1].node, node);
}

#[test]
fn paused_queues_start_no_jobs() {
    let mut fixture = Fixture::new(2);
    fixture.apply(pause("a", true));
    fixture.apply(submit_to("a", 50, 1, JobOptions::default()));
    fixture = fixture.reloaded();
    assert!(fixture.running().is_empty() && fixture.queue("a").paused);
    assert!(fixture.ledger.explain_waiting(&fixture.job(1)).contains("queue `a` is paused"));
    fixture.apply(set("a", |config| config.weight = 2));
    assert!(fixture.queue("a").paused, "setting it does not resume it");
    fixture.apply(pause("a", false));
    assert_eq!(fixture.running(), [1]);
    assert_eq!(fixture.queue("a").config.weight, 2, "resuming it does not set it");
}

#[test]
fn concurrency_keys_apply_across_queues() {
    let mut fixture = Fixture::new(8);
    fixture.apply(submit_to("a", 50, 1, keyed("k", 2)));
    fixture.apply(submit_to("b", 50, 2, keyed("k", 1)));
    fixture.apply(submit_to("b", 50, 3, keyed("k", 2)));
    fixture.apply(submit_to("b", 50, 4, keyed("k", 2)));
    fixture.apply(submit_to("a", 50, 5, keyed("other", 1)));
    assert_eq!(fixture.running(), [1, 3, 5], "the stricter job waits, the others pass it");
    let held = Hold::KeyLimit { key: "k".into(), limit: 1, running: 2 };
    assert_eq!(fixture.ledger.waiting(&fixture.job(2)).unwrap().held, Some(held));
    fixture = fixture.reloaded();
    fixture.finish_job(1);
    assert_eq!(fixture.running(), [3, 4, 5]);
    fixture.finish_job(3);
    fixture.finish_job(4);
    assert_eq!(fixture.running(), [2, 5]);
}

#[test]
fn rate_limits_throttle_the_queue() {
    let mut fixture = Fixture::new(8);
    fixture.now = 10_000;
    fixture.apply(set("a", |config| config.rate = Some(Rate { count: 2, per_ms: 1_000 })));
    for id in 1..=5 {
        fixture.apply(submit_to("a", 50, id, JobOptions::default()));
    }
    assert_eq!(fixture.running(), [1, 2]);
    let opens = fixture.ledger.next_due().unwrap();
    assert!((11_000..11_020).contains(&opens.0), "{opens:?}");
    assert_eq!(fixture.queue("a").held, Some(Hold::Rate(opens)));
    assert_eq!(fixture.queue("a").started_within_rate, Some(2));
    fixture = fixture.reloaded();
    fixture.now = opens.0 - 1;
    fixture.apply(Record::Tick);
    assert_eq!(fixture.running(), [1, 2]);
    fixture.now = opens.0;
    fixture.apply(Record::Tick);
    assert_eq!(fixture.running(), [1, 2, 3, 4]);
    fixture.apply(set("a", |_| {}));
    assert_eq!(fixture.running(), [1, 2, 3, 4, 5]);
    assert_eq!(fixture.ledger.next_due(), None);
}

#[test]
fn purge_cancels_earlier_jobs_in_steps() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit_to("a", 50, 1, JobOptions::default()));
    fixture.apply(submit_to("a", 50, 2, JobOptions { start: StartTime::After(60_000), ..JobOptions::default() }));
    let many = PURGE_JOBS_MAX as u128 + 10;
    let records: Vec<Record> = (10..10 + many).map(|id| submit_to("a", 50, id, JobOptions::default())).collect();
    fixture.index += 1;
    let batch = fixture.batch(records);
    fixture.ledger.apply_batch(Index(fixture.index), batch);
    let Outcome::Purged(first) = fixture.apply(purge("a")) else { panic!("not purged") };
    assert_eq!((first.jobs as usize, first.more), (PURGE_JOBS_MAX, true));
    fixture.apply(submit_to("a", 50, 5, JobOptions::default()));
    let Outcome::Purged(rest) = fixture.apply(change("a", QueueCommand::Purge { upto: Some(first.upto) })) else {
        panic!()
    };
    assert_eq!((rest.jobs, rest.more), (11, false));
    assert_eq!(
        (fixture.state(1), fixture.state(2), fixture.state(5)),
        (StateName::Running, StateName::Cancelled, StateName::Queued)
    );
    assert!(fixture.job(2).error.unwrap().message.text().contains("queue `a` was purged"));
}

#[test]
fn audits_remove_unused_queues() {
    let mut fixture = Fixture::new(1);
    for id in 1..=6 {
        fixture.apply(submit_to(["a", "b"][usize::from(id % 2 == 0)], 50, id, JobOptions::default()));
    }
    while let Some(id) = fixture.running().first().copied() {
        fixture.finish_job(id);
        fixture.apply(Record::Delete { job: JobId(id) });
    }
    assert!(fixture.ledger.queue(&name("a")).is_none() && fixture.ledger.queues().count() == 0);
    let flows = |fixture: &Fixture| fixture.ledger.queues.queues_in_memory();
    let before = flows(&fixture);
    fixture.apply(Record::HashRows);
    assert!(before > 0 && flows(&fixture) < before, "{before} before, {} after", flows(&fixture));
    fixture = fixture.reloaded();
    fixture.apply(submit_to("a", 50, 9, JobOptions::default()));
    assert_eq!(fixture.running(), [9]);
}

#[test]
fn jobs_that_fit_nowhere_do_not_block_others() {
    let mut fixture = Fixture::new(2);
    let wide = JobOptions { requires: Requires { slots: 3, ..Requires::default() }, ..JobOptions::default() };
    fixture.apply(submit_to("a", 100, 1, wide.clone()));
    fixture.apply(submit_to("b", 100, 2, wide));
    fixture.apply(submit_to("a", 0, 3, JobOptions::default()));
    fixture.apply(submit_to("b", 0, 4, JobOptions::default()));
    assert_eq!(fixture.running(), [3, 4]);
    fixture.apply(up(1, 1, 5));
    assert_eq!(fixture.running(), [1, 3, 4]);
}

/// Returns a description of an exceeded limit.
fn exceeded(ledger: &Ledger, limits: &BTreeMap<QueueName, u32>) -> Option<String> {
    let (mut by_queue, mut by_key, mut strictest) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for node in ledger.nodes() {
        for (id, _) in ledger.running_on(node.id) {
            let job = ledger.job(id)?;
            *by_queue.entry(job.spec.queue.clone()).or_insert(0u32) += 1;
            if let Some(key) = &job.spec.options().concurrency {
                *by_key.entry(key.key.clone()).or_insert(0u32) += 1;
                let most = strictest.entry(key.key.clone()).or_insert(0);
                *most = key.limit.max(*most);
            }
        }
    }
    let queue = by_queue.iter().find(|(name, running)| limits.get(name).is_some_and(|limit| **running > *limit));
    let key = by_key.iter().find(|(key, running)| **running > strictest[*key]);
    queue.map(|found| format!("{found:?}")).or_else(|| key.map(|found| format!("{found:?}")))
}

proptest! {
    #![proptest_config(cases(150))]

    /// The limits are set once. Then jobs are submitted, end, are lost and are purged, queues are paused and resumed,
    /// and a replica restarts in between.
    #[test]
    fn limits_are_never_exceeded(
        limits in proptest::collection::vec(1u32..4, 3),
        steps in proptest::collection::vec((any_record(), 0u16..300, 0u8..6), 1..100),
    ) {
        let mut fixture = Fixture::pair();
        let kept: BTreeMap<QueueName, u32> = QUEUES.iter().map(|queue| name(queue)).zip(limits.iter().copied()).collect();
        for (queue, limit) in &kept {
            fixture.apply(set(queue.as_str(), |config| config.concurrency = Some(*limit)));
        }
        for (seed, wait, act) in steps {
            if seed.0 == 13 {
                continue;
            }
            fixture.now += u64::from(wait);
            let record = super::record_of(&fixture.ledger, seed);
            fixture.apply(record);
            prop_assert_eq!(exceeded(&fixture.ledger, &kept), None);
            if act == 0 {
                fixture = fixture.reloaded();
            }
        }
    }

    /// Two busy queues share the slots by their weights, regardless of the sizes and ends of their jobs.
    #[test]
    fn shares_match_the_weights(
        weights in (1u32..6, 1u32..6), slots in 1u32..5, ends in proptest::collection::vec(0u8..8, 150),
    ) {
        let mut fixture = Fixture::new(slots);
        fixture.apply(set("a", |config| config.weight = weights.0));
        fixture.apply(set("b", |config| config.weight = weights.1));
        let (mut next, mut started) = (0u128, [0u32; 2]);
        fixture.apply(pause("a", true));
        fixture.apply(pause("b", true));
        for id in 0..20 {
            next += 1;
            fixture.apply(submit_to(["a", "b"][id % 2], 50, next, JobOptions::default()));
        }
        fixture.apply(pause("a", false));
        fixture.apply(pause("b", false));
        let mut seen = std::collections::BTreeSet::new();
        for pick in ends {
            let running = fixture.running();
            for id in &running {
                if seen.insert(*id) {
                    started[usize::from(fixture.job(*id).spec.queue.as_str() == "b")] += 1;
                }
            }
            let id = running[usize::from(pick) % running.len()];
            // Keep jobs waiting in both queues.
            for queue in ["a", "b"] {
                next += 1;
                fixture.apply(submit_to(queue, 50, next, JobOptions::default()));
            }
            fixture.finish_job(id);
        }
        let total = f64::from(started[0] + started[1]);
        let due = total * f64::from(weights.0) / f64::from(weights.0 + weights.1);
        // Jobs that started while only one queue was ready don't count for the share.
        let slack = f64::from(slots) + 2.0;
        prop_assert!((f64::from(started[0]) - due).abs() <= slack, "{started:?} by {weights:?}, due {due}");
    }
}
