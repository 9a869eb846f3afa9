//! Random histories that split, and the laws of the joins for all rows in them.

use super::super::merge::join::*;
use super::*;
use crate::ledger::JobFilter;
use crate::ledger::jobs::Key;
use crate::ledger::merge::MergeOrder;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::cluster::history::{Side, Takeover, TakeoverCause};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Concurrency, OnConflict, OnLost, Requires, Unique};
use relais_protocol::jobs::webhook::{DeliveryResult, DeliveryState, Webhook};

/// A random record: its kind, and two numbers that select its content.
pub(super) type Step = (u8, u8, u8);

pub(super) fn steps(count: usize) -> impl Strategy<Value = Vec<Step>> {
    proptest::collection::vec((0u8..31, 0u8..12, 0u8..6), 0..count)
}

/// The options of the job with this number. The same id has the same body on every side.
fn options(kind: u8) -> JobOptions {
    let with_key = (kind % 3 == 0).then_some(kind / 3 % 2);
    let retry = RetryPolicy {
        max_attempts: u16::from(kind % 3) + 1,
        on_lost: if kind % 5 == 4 { OnLost::Fail } else { OnLost::Retry },
        ..RetryPolicy::default()
    };
    let concurrency = (kind % 5 == 2).then(|| Concurrency { key: format!("c{}", kind % 2), limit: 1 });
    let unique = (kind % 4 == 1).then(|| Unique {
        key: format!("u{}", kind % 8 / 4),
        for_ms: (kind % 3 == 1).then_some(5_000),
        on_conflict: [OnConflict::Return, OnConflict::Reject, OnConflict::Replace][usize::from(kind / 3 % 3)],
    });
    let start = if kind % 6 == 5 { StartTime::After(4_000) } else { StartTime::Now };
    let on = [Condition::Succeeded, Condition::Finished, Condition::Failed][usize::from(kind / 4)];
    let parent = (kind % 4 == 3).then(|| Dependency { job: JobId(u128::from(kind) * 10), on });
    let depends_on = parent.into_iter().collect();
    let idempotency_key = with_key.map(|key| format!("k{key}"));
    let requires = Requires { memory_bytes: u64::from(kind % 4) << 30, ..Requires::default() };
    let notify = (kind % 2 == 0).then(|| Webhook { url: "http://h/".into(), secret: None, fields: Default::default() });
    let options =
        JobOptions { retry, start, idempotency_key, depends_on, concurrency, unique, ..JobOptions::default() };
    JobOptions { requires, notify, ..options }
}

impl Fixture {
    /// Two nodes with two slots each.
    pub(super) fn pair() -> Self {
        let mut fixture = Self::new(2);
        fixture.ledger.admit_for_test(NodeId(2));
        fixture.apply(up(2, 1, 2));
        fixture
    }

    /// Returns the record of a step on one side. Jobs that are created on this side have ids of their own.
    pub(super) fn record_of(&mut self, side: u128, (kind, a, b): Step) -> Record {
        self.now += 500;
        let id = (u128::from(a) + 1) * 10 + if b % 2 == 0 { 0 } else { side };
        let job = self.ledger.job(JobId(id));
        let last = job.as_ref().and_then(|job| job.attempts.last()).map(|attempt| attempt.fence);
        match (kind, last) {
            // Ids are never reused.
            (0..=3, _) if self.ledger.tombstones.has_job(JobId(id), 0) => Record::Tick,
            (0..=3, _) if a % 3 == 0 => {
                let spec = files::with_file(spec(options(a)), a % 2 + 1);
                let (id, body_hash, submitted_by) = (JobId(id), 7, "t".into());
                Record::Submit(Box::new(Submit { id, spec, body_hash, submitted_by }))
            }
            (0..=3, _) => submit(id, options(a)),
            (4 | 5, None) => files::store(a % 2 + 1),
            (4 | 5, Some(fence)) => finish(id, fence, AttemptOutcome::Succeeded),
            (6, Some(fence)) => finish(id, fence, AttemptOutcome::Failed),
            (7, _) => Record::Cancel { job: JobId(id), reason: format!("by side {side}").into() },
            (8, _) => Record::retry(JobId(id)),
            (9, _) => Record::Delete { job: JobId(id) },
            (10, _) => Record::Setting { key: format!("s{}", a % 3), value: format!("{b} on side {side}") },
            (11, _) => {
                let id = u64::from(a % 4) * 10 + side as u64;
                Record::TokenCreated(Box::new(Token {
                    id,
                    name: format!("t{id}"),
                    role: TokenRole::Read,
                    hash: [0; 32],
                    created_at: UnixMs(1),
                    expires_at: None,
                    fields: Default::default(),
                }))
            }
            (12, _) => Record::TokenRevoked { id: u64::from(a % 4) * 10 + u64::from(b % 3) },
            (14, _) => queues::set(["default", "q"][usize::from(a % 2)], |config| config.concurrency = Some(b.into())),
            (15, _) => queues::pause(["default", "q"][usize::from(a % 2)], b % 3 == 0),
            (16, _) if b == 0 => queues::purge("default"),
            (13, _) => Record::NodeStateChanged {
                node: NodeId(u32::from(a % 2) + 1),
                incarnation: Incarnation(1),
                node_state: [NodeState::Offline, NodeState::Online, NodeState::Suspect][usize::from(b % 3)],
            },
            (22, _) => resources::set_on(u32::from(a % 2) + 1, side, b),
            (21, _) => {
                let states = [DeliveryState::GivenUp { reason: "no".into() }, DeliveryState::Delivered { status: 200 }];
                let state = states[usize::from(b % 2)].clone();
                Record::Delivered(Box::new(DeliveryResult { job: JobId(id), rerun: u16::from(b / 3), state }))
            }
            (23..=28, _) => groups::step(&self.ledger, side, (kind - 23, a, b)),
            (29, _) => audit_trail::audited(self.now, side, b.into(), 0),
            (30, _) => audit_trail::limited_token(100 + u64::from(a % 4) * 10 + side as u64, "q"),
            (17..=20, _) => schedules::step(&self.ledger, side, self.now, (kind - 3, a, b)),
            _ => Record::Tick,
        }
    }

    pub(super) fn steps(&mut self, side: u128, steps: &[Step]) {
        for step in steps {
            let record = self.record_of(side, *step);
            self.apply(record);
        }
    }

    /// This node continues alone, and hasn't heard from any other node yet.
    pub(super) fn take_over_unheard(&mut self, node: u32, generation: u64, side: Side, common: u64) {
        let takeover = Takeover {
            node: NodeId(node),
            generation: Generation(generation),
            side,
            cause: TakeoverCause::Takeover,
            common: Index(common),
            at: UnixMs(self.now),
        };
        self.index += 1;
        let mut batch = self.batch(vec![
            Record::Takeover(Box::new(takeover)),
            Record::Promote { node: NodeId(node), incarnation: Incarnation(1) },
        ]);
        batch.generation = Generation(generation);
        let effects = self.ledger.apply_batch(Index(self.index), batch);
        assert_eq!(effects.outcomes.each, [Outcome::Done, Outcome::Done]);
    }

    /// This node continues alone. All nodes report to both sides, so that a merge meets the attempts of either side on any node.
    pub(super) fn take_over(&mut self, node: u32, generation: u64, side: Side, common: u64) {
        self.take_over_unheard(node, generation, side, common);
        let report = |row: &NodeRow| Record::NodeUp {
            node: row.id,
            incarnation: row.incarnation,
            facts: Box::new(row.facts.clone()),
        };
        let reports = self.ledger.nodes().filter(|row| row.is_unheard()).map(report).collect();
        self.ledger.apply_batch(Index(self.index), self.batch(reports));
        assert_eq!(self.ledger.dispatcher_term().generation, Generation(generation));
    }

    pub(super) fn jobs(&self) -> Vec<Job> {
        self.ledger.list(&JobFilter::default(), None, usize::MAX, usize::MAX).0
    }
}

/// Creates several histories with a common past.
pub(super) fn split_histories<const N: usize>(past: &[Step], lives: [&[Step]; N]) -> [Fixture; N] {
    let mut number = 0;
    lives.map(|rerun| {
        let mut fixture = Fixture::pair();
        fixture.steps(0, past);
        let common = fixture.index;
        let generation = [5, 6, 9][number];
        let side = [Side::Odd, Side::Even, Side::Odd][number];
        number += 1;
        fixture.take_over(number as u32, generation, side, common);
        fixture.steps(number as u128, rerun);
        fixture
    })
}

fn orders() -> impl Strategy<Value = MergeOrder> {
    proptest::sample::select(vec![MergeOrder::EndsFirst, MergeOrder::WorkFirst])
}

proptest! {
    #![proptest_config(cases(512))]

    #[test]
    fn job_joins_are_commutative_associative_and_idempotent(
        past in steps(24), one in steps(24), two in steps(24), three in steps(24), order in orders(),
    ) {
        let sides = split_histories(&past, [&one, &two, &three]);
        let join_jobs = |a: &Job, b: &Job| join_jobs(a, b, order);
        let rows: Vec<Vec<Job>> = sides.iter().map(Fixture::jobs).collect();
        let of = |side: usize, id: JobId| rows[side].iter().find(|job| job.id == id);
        for a in &rows[0] {
            prop_assert_eq!(&join_jobs(a, a), a);
            let Some(b) = of(1, a.id) else { continue };
            let ab = join_jobs(a, b);
            prop_assert_eq!(&ab, &join_jobs(b, a));
            prop_assert_eq!(&join_jobs(&ab, a), &ab);
            prop_assert_eq!(&join_jobs(&ab, b), &ab);
            let fences = |job: &Job| job.attempts.iter().map(|attempt| attempt.fence).collect::<Vec<_>>();
            let all = fences(&ab);
            prop_assert!(fences(a).iter().chain(&fences(b)).all(|fence| all.contains(fence)), "an attempt is dropped");
            if a.rerun == b.rerun && order == MergeOrder::WorkFirst {
                prop_assert!([a, b].iter().all(|job| job.state.name() != StateName::Succeeded || ab.state == job.state
                    || job.spec.options().origin != ab.spec.options().origin));
            } else if a.rerun == b.rerun && (a.state.is_terminal() || b.state.is_terminal()) {
                prop_assert!(ab.state.is_terminal());
            }
            let Some(c) = of(2, a.id) else { continue };
            prop_assert_eq!(join_jobs(&ab, c), join_jobs(a, &join_jobs(b, c)));
        }
    }

    #[test]
    fn other_joins_are_commutative_associative_and_idempotent(past in steps(16), one in steps(16), two in steps(16), three in steps(16)) {
        let [a, b, c] = split_histories(&past, [&one, &two, &three]);
        for row in a.ledger.nodes() {
            let (b, c) = (b.ledger.node(row.id).unwrap(), c.ledger.node(row.id).unwrap());
            prop_assert_eq!(join_nodes(row, b), join_nodes(b, row));
            prop_assert_eq!(join_nodes(&join_nodes(row, b), c), join_nodes(row, &join_nodes(b, c)));
            prop_assert_eq!(&join_nodes(row, row), row);
        }
        for row in a.ledger.setting_rows() { let key = &row.key;
            let (Some(b), Some(c)) = (b.ledger.setting_row(key), c.ledger.setting_row(key)) else { continue };
            prop_assert_eq!(join_settings(row, b), join_settings(b, row));
            prop_assert_eq!(join_settings(&join_settings(row, b), c), join_settings(row, &join_settings(b, c)));
        }
        for id in a.ledger.groups() {
            let [Some(a), Some(b), Some(c)] = [&a, &b, &c].map(|side| side.ledger.groups.row(id)) else { continue };
            let join = |a: &_, b: &_| join_groups(a, b, MergeOrder::WorkFirst, relais_protocol::feature::RULES);
            prop_assert_eq!(join(a, b), join(b, a));
            prop_assert_eq!(join(&join(a, b), c), join(a, &join(b, c)));
            prop_assert_eq!(&join(a, a), a);
        }
        schedules::check_join_laws([&a.ledger, &b.ledger, &c.ledger])?;
        for key in (0..4).map(|key| format!("k{key}")) {
            let rows = [&a, &b, &c].map(|side| side.ledger.idempotency_key_row(Key::Text(&key)));
            let [Some(a), Some(b), Some(c)] = rows else { continue };
            prop_assert_eq!(join_keys(&a, &b), join_keys(&b, &a));
            prop_assert_eq!(join_keys(&join_keys(&a, &b), &c), join_keys(&a, &join_keys(&b, &c)));
        }
    }
}
