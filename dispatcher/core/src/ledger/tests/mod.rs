//! Tests of the ledger: basic behaviour, and random journals on replicas that checkpoint and restart at different
//! times.

use super::*;
use crate::rows::{MemoryRows, tables};
use proptest::prelude::*;
use relais_protocol::cluster::failover::{Failover, FailoverReport};
use relais_protocol::cluster::settings::SettingRow;
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, DispatcherTerm, Epoch, Fence, Generation, Incarnation, JobId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::jobs::spec::{
    Condition, Dependency, JobOptions, JobSpec, OnLost, QueueName, RetryPolicy, StartTime,
};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::nodes::node::{NodeFacts, NodeState};
use relais_protocol::record::{BATCH_DECODE_CAP, Batch, Finish, Outcome, Record, Refusal, Submit};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

mod absent_nodes;
mod alert_list;
mod alerts;
mod attempts;
mod audit_trail;
mod cleanup;
mod clocks;
mod dependencies;
pub(crate) mod deploys;
mod documents;
mod due;
mod every_node;
mod files;
mod fleet;
mod groups;
mod guards;
mod healthy_nodes;
mod index;
mod isolation;
mod job_checkpoints;
mod join_laws;
mod late_results;
mod leases;
mod merge;
mod merge_order;
mod metrics;
mod missing_work;
mod no_success;
mod own_documents;
mod queues;
mod reload;
mod removed_nodes;
mod renames;
mod resources;
mod restore;
mod retention;
mod runs;
mod schedules;
mod scheduling_order;
mod search;
mod shares;
mod sick_nodes;
mod split_holds;
mod state_rows;
mod stop_sequence;
mod tasks;
mod unique_keys;
mod upgrade;
mod waiting;
mod webhooks;
mod week;
mod wording;
mod worker_only;

struct Fixture {
    rows: Arc<MemoryRows>,
    ledger: Ledger,
    index: u64,
    now: u64,
}

fn spec(options: JobOptions) -> JobSpec {
    let spec = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload: "{}".into(),
        options: None,
        fields: Default::default(),
    };
    spec.with_options(options)
}

fn at_most_once() -> JobOptions {
    JobOptions { retry: RetryPolicy { on_lost: OnLost::Fail, ..RetryPolicy::default() }, ..JobOptions::default() }
}

fn submit(id: u128, options: JobOptions) -> Record {
    Record::Submit(Box::new(Submit { id: JobId(id), spec: spec(options), body_hash: 7, submitted_by: "t".into() }))
}

fn finish(job: u128, fence: Fence, outcome: AttemptOutcome) -> Record {
    let error = (outcome != AttemptOutcome::Succeeded)
        .then(|| JobError { kind: ErrorKind::Exit, message: "exit code 1".into() });
    Record::Finish(Box::new(Finish {
        job: JobId(job),
        fence,
        node: NodeId(1),
        outcome,
        exit_code: Some(1),
        signal: None,
        error,
        result: None,
        progress: None,
        output_tail: vec![1; 10],
        fields: Default::default(),
    }))
}

fn up(node: u32, incarnation: u64, slots: u32) -> Record {
    let (cpu_millis, memory_bytes) = (4_000, 4 << 30);
    let facts = NodeFacts { name: format!("n{node}"), slots, cpu_millis, memory_bytes, ..NodeFacts::default() };
    Record::NodeUp { node: NodeId(node), incarnation: Incarnation(incarnation), facts: Box::new(facts) }
}

impl Fixture {
    fn new(slots: u32) -> Self {
        let rows = Arc::new(MemoryRows::default());
        let mut fixture = Self { ledger: Ledger::new(rows.clone()), rows, index: 0, now: 1_000 };
        fixture.apply(Record::Bootstrap { cluster: ClusterId(9), name: "n1".into() });
        fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(1) });
        fixture.apply(up(1, 1, slots));
        fixture
    }

    fn batch(&self, records: Vec<Record>) -> Batch {
        let dispatcher_term = self.ledger.dispatcher_term();
        Batch {
            rules: RULES,
            generation: dispatcher_term.generation,
            epoch: dispatcher_term.epoch,
            stamp: UnixMs(self.now),
            records,
        }
    }

    fn apply(&mut self, record: Record) -> Outcome {
        let outcome = self.apply_unchecked(record);
        self.ledger.check_invariants().unwrap();
        outcome
    }

    /// For long preparations: a check reads the whole ledger.
    fn apply_unchecked(&mut self, record: Record) -> Outcome {
        self.index += 1;
        let batch = self.batch(vec![record]);
        self.ledger.apply_batch(Index(self.index), batch).outcomes.each.remove(0)
    }

    /// Declares a node offline and its attempts lost, as the dispatcher does after a long silence.
    fn give_up(&mut self, node: u32) {
        let node = NodeId(node);
        let offline = Record::NodeStateChanged { node, incarnation: Incarnation(1), node_state: NodeState::Offline };
        // Attempts that outlive their leases are lost too, as after a death notice.
        let leased: Vec<JobId> = self.ledger.leased_attempts_on(node).map(|attempt| attempt.job).collect();
        let is_lost = |id: &JobId| leased.contains(id) || self.ledger.job(*id).is_some_and(|job| job.keeps_running());
        let attempts = self.ledger.running_on(node).filter(|(id, _)| is_lost(id)).collect();

        self.index += 1;
        self.ledger.apply_batch(Index(self.index), self.batch(vec![offline, Record::LeasesExpired(attempts)]));
        self.ledger.check_invariants().unwrap();
    }

    fn state(&self, id: u128) -> StateName {
        self.ledger.job(JobId(id)).unwrap().state.name()
    }

    fn fence(&self, id: u128) -> Fence {
        self.ledger.job(JobId(id)).unwrap().attempts.last().unwrap().fence
    }
}

#[test]
fn jobs_start_when_a_slot_is_free() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, JobOptions::default()));
    assert_eq!((fixture.state(1), fixture.state(2)), (StateName::Running, StateName::Queued));
    let fence = fixture.fence(1);
    assert_eq!(fixture.apply(finish(1, fence, AttemptOutcome::Succeeded)), Outcome::Done);
    assert_eq!((fixture.state(1), fixture.state(2)), (StateName::Succeeded, StateName::Running));
    let again = fixture.apply(finish(1, fence, AttemptOutcome::Failed));
    assert_eq!(again, Outcome::Refused(Refusal::JobEnded(StateName::Succeeded)));
}

#[test]
fn idempotency_keys_prevent_duplicates_and_reject_other_bodies() {
    let mut fixture = Fixture::new(1);
    let keyed = JobOptions { idempotency_key: Some("k".into()), ..JobOptions::default() };
    fixture.apply(submit(1, keyed.clone()));
    let again = fixture.apply(submit(2, keyed.clone()));
    assert!(matches!(again, Outcome::Submitted { id: JobId(1), deduplicated: true, .. }));
    let Record::Submit(mut other) = submit(3, keyed.clone()) else { unreachable!() };
    other.body_hash = 8;
    assert_eq!(fixture.apply(Record::Submit(other)), Outcome::Refused(Refusal::KeyReused(JobId(1))));
    fixture.now += 25 * 3_600_000;
    fixture.apply(Record::HashRows);
    let later = fixture.apply(submit(4, keyed));
    assert!(matches!(later, Outcome::Submitted { id: JobId(4), deduplicated: false, .. }));
}

#[test]
fn failures_and_losses_are_retried_separately() {
    let mut fixture = Fixture::new(1);
    let retry = RetryPolicy { max_attempts: 2, max_lost: 1, ..RetryPolicy::default() };
    fixture.apply(submit(1, JobOptions { retry, ..JobOptions::default() }));
    let first = fixture.fence(1);
    fixture.apply(finish(1, first, AttemptOutcome::Failed));
    assert_eq!(fixture.state(1), StateName::Retrying);
    fixture.now += 1_000;
    fixture.apply(Record::Tick);
    assert_eq!(fixture.state(1), StateName::Running);
    fixture.give_up(1);
    assert_eq!(fixture.state(1), StateName::Queued, "one loss is allowed beside the attempts");
    let lost = fixture.fence(1);
    assert_eq!(fixture.apply(finish(1, first, AttemptOutcome::Succeeded)), Outcome::Refused(Refusal::StaleFence));
    fixture.apply(up(1, 1, 1));
    assert!(fixture.fence(1) > lost);
    fixture.give_up(1);
    assert_eq!(fixture.state(1), StateName::Failed);
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap().error.unwrap().kind, ErrorKind::LostTooOften);
    assert_eq!(fixture.apply(Record::retry(JobId(1))), Outcome::Done);
}

#[test]
fn late_results_count_until_a_newer_attempt_starts() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    let fence = fixture.fence(1);
    fixture.give_up(1);
    assert_eq!(fixture.state(1), StateName::Queued);
    assert_eq!(fixture.apply(finish(1, fence, AttemptOutcome::Succeeded)), Outcome::Done);
    assert_eq!(fixture.state(1), StateName::Succeeded);
}

#[test]
fn repeated_results_count_once() {
    let mut fixture = Fixture::new(1);
    let retry = RetryPolicy { max_attempts: 2, ..RetryPolicy::default() };
    fixture.apply(submit(1, JobOptions { retry, ..JobOptions::default() }));
    let fence = fixture.fence(1);
    assert_eq!(fixture.apply(finish(1, fence, AttemptOutcome::Failed)), Outcome::Done);
    fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(2) });
    let again = fixture.apply(finish(1, fence, AttemptOutcome::Failed));
    assert_eq!(again, Outcome::Refused(Refusal::StaleFence));
    assert_eq!((fixture.state(1), fixture.ledger.job(JobId(1)).unwrap().failures), (StateName::Retrying, 1));
}

#[test]
fn records_of_an_earlier_dispatcher_term_are_refused() {
    let mut fixture = Fixture::new(1);
    let stale = fixture.batch(vec![submit(1, JobOptions::default())]);
    fixture.apply(Record::Promote { node: NodeId(1), incarnation: Incarnation(2) });
    fixture.index += 1;
    let effects = fixture.ledger.apply_batch(Index(fixture.index), stale);
    assert_eq!(effects.outcomes.each, [Outcome::Refused(Refusal::StaleTerm)]);
    assert!(fixture.ledger.job(JobId(1)).is_none());
}

#[test]
fn cancel_ends_waiting_jobs_at_once_and_running_jobs_later() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, JobOptions::default()));
    assert_eq!(fixture.apply(Record::Cancel { job: JobId(2), reason: "no".into() }), Outcome::Cancelled { now: true });
    assert_eq!(fixture.apply(Record::Cancel { job: JobId(1), reason: "no".into() }), Outcome::Cancelled { now: false });
    assert_eq!(fixture.state(1), StateName::Running);
    let fence = fixture.fence(1);
    fixture.apply(finish(1, fence, AttemptOutcome::Cancelled));
    assert_eq!(fixture.state(1), StateName::Cancelled);
    let ended = fixture.apply(Record::Cancel { job: JobId(1), reason: "no".into() });
    assert_eq!(ended, Outcome::Refused(Refusal::JobEnded(StateName::Cancelled)));
}

#[test]
fn attempts_stopped_by_their_node_count_as_lost_once() {
    let mut fixture = Fixture::new(2);
    let retry = RetryPolicy { on_lost: OnLost::Fail, ..RetryPolicy::default() };
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, JobOptions { retry, ..JobOptions::default() }));
    for job in [1, 2] {
        fixture.apply(finish(job, fixture.fence(job), AttemptOutcome::Cancelled));
    }
    let ends =
        |job| fixture.ledger.job(JobId(job)).map(|job| (job.attempts[0].end.as_ref().map(|e| e.outcome), job.losses));
    assert_eq!(ends(1), Some((Some(AttemptOutcome::Lost), 1)));
    assert_eq!(ends(2), Some((Some(AttemptOutcome::Lost), 1)));
    assert_eq!((fixture.state(1), fixture.state(2)), (StateName::Running, StateName::Failed));
}

#[test]
fn delayed_jobs_start_on_time_or_expire() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions { start: StartTime::After(500), ..JobOptions::default() }));
    fixture.apply(submit(
        2,
        JobOptions { start: StartTime::After(900), expires_at: Some(UnixMs(1_600)), ..JobOptions::default() },
    ));
    assert_eq!(fixture.ledger.next_due(), Some(UnixMs(1_500)));
    fixture.now = 1_700;
    fixture.apply(Record::Tick);
    assert_eq!((fixture.state(1), fixture.state(2)), (StateName::Running, StateName::Expired));
}

#[test]
fn unknown_settings_are_stored_but_ignored() {
    let rows = Arc::new(MemoryRows::default());
    let mut ledger = Ledger::new(rows.clone());
    assert_eq!(*ledger.settings(), Settings::default());
    let set = |key: &str, value: &str| Record::Setting { key: key.into(), value: value.into() };
    let records = vec![set("voters", "3"), set("lease", "4s"), set("lease", "for ever"), set("of_a_later_build", "1")];
    let batch = Batch {
        rules: RULES,
        generation: Generation(0),
        epoch: Epoch(0),
        stamp: UnixMs(1),
        records: [vec![Record::Bootstrap { cluster: ClusterId(9), name: "n1".into() }], records].concat(),
    };
    ledger.apply_batch(Index(1), batch);
    assert_eq!((ledger.settings().voters, ledger.settings().lease_ms), (3, 3_000));
    rows.keep(&ledger.drain_changes());
    let loaded = Ledger::load(rows.clone(), Index(1)).unwrap();
    assert_eq!(loaded.settings(), ledger.settings());
    assert_eq!(loaded.setting_rows().count(), 3);
}

fn any_record() -> impl Strategy<Value = (u8, u8, u8, u16)> {
    (0u8..27, 0u8..12, 1u8..4, 0u16..2_000)
}

fn record_of(ledger: &Ledger, (what, id, node, number): (u8, u8, u8, u16)) -> Record {
    let job = u128::from(id) + 1;
    let fence = ledger.job(JobId(job)).and_then(|j| j.attempts.last().map(|a| a.fence)).unwrap_or_default();
    let retry = RetryPolicy { max_attempts: 3, ..RetryPolicy::default() };
    let row = ledger.node(NodeId(node.into())).map_or(Incarnation(0), |row| row.incarnation);
    match what {
        0..=2 => submit(job + u128::from(number) * 100, JobOptions { retry, ..JobOptions::default() }),
        3 => submit(
            job,
            JobOptions {
                start: StartTime::After(number.into()),
                expires_at: (number % 3 == 0).then(|| ledger.now().plus(number.into())),
                idempotency_key: Some(format!("k{}", number % 4)),
                ..JobOptions::default()
            },
        ),
        4 | 5 => finish(job, fence, AttemptOutcome::Succeeded),
        6 => finish(job, fence, AttemptOutcome::Failed),
        7 => Record::Cancel { job: JobId(job), reason: "".into() },
        8 => Record::NodeStateChanged {
            node: NodeId(node.into()),
            incarnation: row,
            node_state: if number % 2 == 0 { NodeState::Offline } else { NodeState::Suspect },
        },
        9 => up(node.into(), row.0 + u64::from(number % 5 == 0), 2),
        10 => {
            if number % 2 == 0 {
                Record::retry(JobId(job))
            } else {
                Record::Delete { job: JobId(job) }
            }
        }
        11 | 16 => {
            let on = [Condition::Succeeded, Condition::Finished, Condition::Failed][usize::from(number % 3)];
            let parents = [job, u128::from(number % 12) + 1].map(|job| Dependency { job: JobId(job), on });
            submit(100 + u128::from(number % 40), JobOptions { depends_on: parents.to_vec(), ..JobOptions::default() })
        }
        12..=15 => queues::record_of(what, job, number),
        17 => resources::record_of(job, node, number),
        18..=23 => groups::step(ledger, 0, (what - 18, id, (number % 6) as u8)),
        24 if number % 2 == 0 => {
            Record::Cleanup(Box::new(RetentionPass::default().next_step(ledger, UnixMs(u64::MAX / 2))))
        }
        25 => {
            // Corrects a clock that was ahead by up to half an hour, for up to half an hour.
            let (now, back) = (ledger.now().0, |of: u16| u64::from(of) * 900);
            let since = UnixMs(now.saturating_sub(back(u16::from(id) * 160)));
            Record::CorrectClock { to: UnixMs(now.saturating_sub(back(number)).max(1_000)), since }
        }
        _ => Record::Promote { node: NodeId(node.into()), incarnation: Incarnation(1) },
    }
}

/// Returns the configuration of a property test with this many cases in the long run, and a fifth of them otherwise.
fn cases(long: u32) -> ProptestConfig {
    let is_long = std::env::var_os("RELAIS_LONG").is_some_and(|value| value == "1");
    ProptestConfig::with_cases(if is_long { long } else { long / 5 })
}

proptest! {
    #![proptest_config(cases(200))]

    /// One replica never checkpoints. The other one checkpoints at random, and restarts from its checkpoint.
    #[test]
    fn replicas_agree_regardless_of_checkpoints_and_restarts(
        steps in proptest::collection::vec((any_record(), 0u16..400, 0u8..8), 1..120),
    ) {
        let rows = Arc::new(MemoryRows::default());
        let mut fixture = Fixture::new(2);
        let mut other = Ledger::new(rows.clone());
        let mut log: Vec<Batch> = Vec::new();
        let mut kept = 0usize;
        for node in 2..4u32 {
            fixture.ledger.admit_for_test(NodeId(node));
        }
        let mut start = Fixture::new(2);
        for node in 2..4u32 {
            start.ledger.admit_for_test(NodeId(node));
        }
        std::mem::swap(&mut other, &mut start.ledger);
        rows.keep(&other.drain_changes());
        let load = |from: Index| {
            let mut ledger = Ledger::load(rows.clone(), from).unwrap();
            ledger.limit_transitions(2);
            ledger.set_long_queue(0);
            ledger
        };
        let applied = other.applied();
        other = load(applied);
        fixture.ledger.limit_transitions(2);
        for (seed, wait, act) in steps {
            // Sometimes the clock is ahead.
            fixture.now += u64::from(wait) * if seed.0 == 26 { 5_000 } else { 1 };
            let batch = fixture.batch(vec![record_of(&fixture.ledger, seed)]);
            fixture.index += 1;
            fixture.ledger.apply_batch(Index(fixture.index), batch.clone());
            fixture.now = fixture.ledger.now().0;
            fixture.ledger.check_invariants().unwrap();
            other.apply_batch(Index(fixture.index), batch.clone());
            log.push(batch);
            if act == 0 {
                rows.keep(&other.drain_changes());
                other.kept();
                kept = log.len();
            }
            if act == 1 {
                let from = fixture.index - (log.len() - kept) as u64;
                other = load(Index(from));
                for (n, batch) in log[kept..].iter().enumerate() {
                    other.apply_batch(Index(from + n as u64 + 1), batch.clone());
                }
            }
            other.check_invariants().unwrap();
        }
        prop_assert_eq!(fixture.ledger.digest(), other.digest());
    }
}

#[test]
fn entries_of_later_versions_stop_the_replica_and_only_overlong_ones_are_passed_over() {
    let mut fixture = Fixture::new(1);
    let (before, term) = (fixture.ledger.applied(), fixture.ledger.dispatcher_term());
    let records = vec![submit(1, JobOptions::default())];
    let later = Batch { rules: RULES + 1, generation: term.generation, epoch: term.epoch, stamp: UnixMs(0), records };
    for payload in [b"\x01nonsense".to_vec(), codec::encode(codec::FORMAT, &later)] {
        let why = fixture.ledger.apply(Index(99), &payload).too_new.unwrap();
        assert!(why.contains("install the version") && fixture.ledger.applied() == before, "{why}");
    }
    let effects = fixture.ledger.apply(Index(99), &vec![codec::FORMAT; BATCH_DECODE_CAP + 2]);
    assert!(effects.outcomes.each.is_empty() && effects.too_new.is_none());
    assert_eq!(fixture.ledger.applied(), Index(99));
    assert_eq!(fixture.ledger.dispatcher_term().generation, Generation(0));
    assert!(fixture.ledger.job(JobId(1)).is_none());
}
