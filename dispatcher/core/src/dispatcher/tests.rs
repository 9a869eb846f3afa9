//! Tests of the dispatcher's logic: batches, leases, orders and reports.

mod clocks;
mod external_workers;
mod failover;
mod gates;
mod gathering;
mod large;
mod merges;
mod patience;
mod rest;
mod restart;
mod retention;
mod role;
mod silent_nodes;

use super::*;
use crate::rows::MemoryRows;
use relais_protocol::cluster::failover::FailoverOutcome;
use relais_protocol::ids::{ClusterId, Epoch, Fence, Generation, Index, JobId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::spec::{JobOptions, JobSpec, QueueName};
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::node::{NodeFacts, NodeState};
use relais_protocol::record::{Finish, Outcome, Submit};
use std::sync::Arc;
mod schedules;

/// The proof of a majority for tests that are about something else: it never ages.
const ALWAYS: Mono = Mono(u64::MAX);

/// A dispatcher with its own ledger and a journal that commits at once.
struct Fixture {
    core: DispatcherCore,
    ledger: Ledger,
    index: u64,
    ms: u64,
    clock_behind_ms: u64,
    slots: u32,
    effects: Vec<Effect>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_first_records(Vec::new())
    }

    /// Returns the dispatcher of a cluster that still uses the rules of the last release.
    fn upgrading() -> Self {
        Self::with_first_records(vec![Record::Setting { key: "upgrade_rules".into(), value: "9".into() }])
    }

    fn with_first_records(mut records: Vec<Record>) -> Self {
        records.insert(0, Record::Bootstrap { cluster: ClusterId(1), name: "n1".into() });
        let core = DispatcherCore::new(DispatcherConfig::default(), NodeId(1), Incarnation(1));
        let ledger = Ledger::new(Arc::new(MemoryRows::default()));
        let mut fixture = Self { core, ledger, index: 0, ms: 1_000, clock_behind_ms: 0, slots: 1, effects: Vec::new() };
        fixture.commit(Batch { rules: 1, generation: Generation(0), epoch: Epoch(0), stamp: UnixMs(0), records });
        fixture.input(Input::Majority(true));
        fixture.input(Input::MajorityHeard(ALWAYS));
        fixture.input(Input::Promote(NodeId(1), Incarnation(1)));
        fixture.report(1, vec![], vec![]);
        fixture
    }

    /// Returns a dispatcher that reassigns jobs as soon as that is safe.
    fn impatient() -> Self {
        let zero = |key: &str| Record::Setting { key: key.into(), value: "0".into() };
        Self::with_first_records(vec![zero("reassign_after"), zero("max_lease")])
    }

    fn change_setting(&mut self, key: &str, value: &str) {
        self.input(Input::Propose(Ticket(9), vec![Record::Setting { key: key.into(), value: value.into() }]));
    }

    fn now(&self) -> Now {
        Now { mono: Mono(self.ms), unix: UnixMs(self.ms - self.clock_behind_ms) }
    }

    fn commit(&mut self, batch: Batch) -> Committed {
        self.index += 1;
        let applied = self.ledger.apply_batch(Index(self.index), batch);
        self.ledger.check_invariants().unwrap();
        let effects = self.core.handle(self.now(), &self.ledger, Input::Applied(applied.events));
        self.effects.extend(effects);
        Committed { index: Index(self.index), outcomes: applied.outcomes }
    }

    fn input(&mut self, input: Input) {
        let effects = self.core.handle(self.now(), &self.ledger, input);
        let mut todo: Vec<Effect> = effects;
        while let Some(at) = todo.iter().position(|e| matches!(e, Effect::Propose(_))) {
            let Effect::Propose(batch) = todo.remove(at) else { continue };
            self.effects.append(&mut todo);
            let committed = self.commit(batch);
            todo = self.core.handle(self.now(), &self.ledger, Input::Committed(committed));
        }
        self.effects.append(&mut todo);
    }

    fn report(&mut self, ticket: u64, running: Vec<(JobId, Fence)>, finished: Vec<Finish>) {
        self.input(self.reported(ticket, running, finished));
    }

    fn reported(&self, ticket: u64, running: Vec<(JobId, Fence)>, finished: Vec<Finish>) -> Input {
        let facts = NodeFacts { name: "n1".into(), slots: self.slots, ..NodeFacts::default() };
        let report = Report {
            dispatcher_term: self.ledger.dispatcher_term(),
            node: NodeId(1),
            incarnation: Incarnation(1),
            sent_at: Mono(self.ms),
            running: Some(running),
            finished,
            facts: Some(Box::new(facts)),
            leaving: false,
            goodbye: false,
        };
        Input::Report(Ticket(ticket), Box::new(report))
    }

    fn submit(&mut self, id: u128) {
        self.submit_with(id, JobOptions::default());
    }

    fn submit_with(&mut self, id: u128, options: JobOptions) {
        let spec = JobSpec {
            kind: "noop".into(),
            queue: QueueName::default(),
            priority: 50,
            name: String::new(),
            payload: "{}".into(),
            options: None,
            fields: Default::default(),
        };
        let submit =
            Submit { id: JobId(id), spec: spec.with_options(options), body_hash: 0, submitted_by: String::new() };
        self.input(Input::Propose(Ticket(100 + id as u64), vec![Record::Submit(Box::new(submit))]));
    }

    fn orders(&mut self) -> Vec<Order> {
        let effects = std::mem::take(&mut self.effects);
        effects
            .into_iter()
            .filter_map(|e| if let Effect::Order(_, _, orders) = e { Some(orders) } else { None })
            .flatten()
            .collect()
    }

    fn fence(&self) -> Fence {
        Fence::new(self.ledger.dispatcher_term().epoch, 1)
    }
}

fn finish(job: u128, fence: Fence) -> Finish {
    Finish {
        job: JobId(job),
        fence,
        node: NodeId(1),
        outcome: AttemptOutcome::Succeeded,
        exit_code: Some(0),
        signal: None,
        error: None,
        result: None,
        progress: None,
        output_tail: vec![],
        fields: Default::default(),
    }
}

#[test]
fn submissions_are_acknowledged_and_ordered_after_the_commit() {
    let mut fixture = Fixture::new();
    fixture.effects.clear();
    fixture.submit(1);
    let [Effect::Order(NodeId(1), Incarnation(1), orders), Effect::Reply(Ticket(101), Ok(reply))] =
        &fixture.effects[..]
    else {
        panic!("{:?}", fixture.effects)
    };
    assert!(matches!(&orders[..], [Order::Start(start)] if start.job == JobId(1) && start.fence == fixture.fence()));
    assert!(matches!(reply.outcomes.each[..], [Outcome::Submitted { deduplicated: false, .. }]));
}

#[test]
fn failover_reports_have_all_phases_and_jobs() {
    let mut fixture = Fixture::impatient();
    fixture.slots = 3;
    fixture.report(2, vec![], vec![]);
    (1..=3).for_each(|job| fixture.submit(job));
    let old = fixture.fence();
    fixture.core.explain_term("silent", UnixMs(700), Some(UnixMs(800)));
    fixture.input(Input::Promote(NodeId(1), Incarnation(1)));
    let epoch = fixture.ledger.dispatcher_term().epoch;
    fixture.ms += 500;
    fixture.report(3, vec![(JobId(1), old)], vec![finish(2, old)]);
    fixture.ms += 500;
    fixture.input(Input::Tick);
    let fates = |fixture: &Fixture| -> Vec<FailoverOutcome> {
        fixture.ledger.failover_report(epoch).unwrap().fates.iter().map(|fate| fate.fate).collect()
    };
    assert_eq!(fates(&fixture), [FailoverOutcome::Adopted, FailoverOutcome::Kept, FailoverOutcome::Open]);
    let report = fixture.ledger.failover_report(epoch).unwrap();
    assert_eq!((report.confirmed_at, report.reconciled_at, report.running), (Some(UnixMs(800)), None, 3));
    while fixture.ms < 6_500 {
        fixture.ms += 100;
        fixture.input(Input::Tick);
    }
    // The lease of the node expires and its attempts are given up. Then it returns, and still runs one of them.
    fixture.report(4, vec![(JobId(3), old)], vec![]);
    fixture.ms = 7_100;
    fixture.input(Input::Tick);
    assert_eq!(fates(&fixture), [FailoverOutcome::Retried, FailoverOutcome::Kept, FailoverOutcome::Duplicate]);
    let report = fixture.ledger.failover_report(epoch).unwrap();
    assert_eq!(report.reconciled_at, Some(UnixMs(5_500)));
    let short = fixture.ledger.failovers().last().unwrap();
    assert_eq!((short, short.adopted, short.retried, report.kept, report.duplicate), (&report.failover, 0, 2, 1, 1));
    let rows = Arc::new(MemoryRows::default());
    rows.keep(&fixture.ledger.drain_changes());
    let loaded = Ledger::load(rows, Index(fixture.index)).unwrap();
    assert_eq!(loaded.failover_report(epoch), fixture.ledger.failover_report(epoch));
}

#[test]
fn a_dispatcher_that_lasts_only_for_a_moment_is_listed() {
    let mut fixture = Fixture::new();
    for cause in ["silent", "handover"] {
        fixture.core.explain_term(cause, UnixMs(700), None);
        fixture.input(Input::Promote(NodeId(1), Incarnation(1)));
        fixture.input(Input::Tick);
    }
    let causes: Vec<&str> = fixture.ledger.failovers().map(|failover| failover.cause.as_str()).collect();
    assert!(causes.ends_with(&["silent", "handover"]), "{causes:?}");
}

#[test]
fn leases_follow_the_settings_and_are_never_shortened() {
    let mut fixture = Fixture::impatient();
    let lease =
        |fixture: &Fixture| match fixture.effects.iter().rev().find(|effects| matches!(effects, Effect::Answer(..))) {
            Some(Effect::Answer(_, ReportAnswer::Renewed { lease_ms, .. })) => *lease_ms,
            other => panic!("{other:?}"),
        };
    fixture.input(Input::Voters(2));
    fixture.report(2, vec![], vec![]);
    assert_eq!(lease(&fixture), 6_000);
    fixture.input(Input::Voters(3));
    fixture.input(Input::Propose(Ticket(9), vec![Record::Setting { key: "lease".into(), value: "2s".into() }]));
    fixture.report(3, vec![], vec![]);
    assert_eq!(lease(&fixture), 2_000);
    fixture.ms += 5_900;
    fixture.input(Input::Tick);
    assert_ne!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Offline, "the node has a lease of 6 s");
    fixture.ms += 1_200;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Offline);
}

#[test]
fn proposals_collect_while_a_batch_is_in_flight() {
    let mut fixture = Fixture::new();
    let tick = |n| Input::Propose(Ticket(n), vec![Record::Tick]);
    let now = fixture.now();
    let first = fixture.core.handle(now, &fixture.ledger, tick(1));
    assert!(matches!(first[..], [Effect::Propose(_)]));
    assert!(fixture.core.handle(now, &fixture.ledger, tick(2)).is_empty());
    assert!(fixture.core.handle(now, &fixture.ledger, tick(3)).is_empty());
    let failed = fixture.core.handle(now, &fixture.ledger, Input::Failed(Rejection::Unknown));
    let expected = [
        Effect::Reply(Ticket(1), Err(Rejection::Unknown)),
        Effect::Reply(Ticket(2), Err(Rejection::NotDispatcher)),
        Effect::Reply(Ticket(3), Err(Rejection::NotDispatcher)),
    ];
    assert_eq!(failed, expected);
}

#[test]
fn batches_for_far_voters_overlap_at_a_steady_pace() {
    let mut fixture = Fixture::new();
    fixture.input(Input::RoundTrip(RoundTrip::from_ms(200)));
    let mut now = fixture.now();
    let Fixture { core, ledger, .. } = &mut fixture;

    let propose = |number| Input::Propose(Ticket(number), vec![Record::Tick]);
    let effects: Vec<_> = (0..100).flat_map(|number| core.handle(now, ledger, propose(number))).collect();
    assert!(effects.iter().all(|effect| matches!(effect, Effect::Propose(_))), "nothing is acknowledged");
    assert!((5..10).contains(&effects.len()), "{} batches left at once", effects.len());

    let wait_ms = core.gathers_for_ms(now.mono).unwrap();
    assert!(wait_ms <= 10);
    now.mono = now.mono.plus(wait_ms);
    let rest = core.handle(now, ledger, Input::Tick);
    assert!(matches!(&rest[..], [Effect::Propose(batch)] if batch.records.len() >= 100 - effects.len()));
    assert_eq!(core.gathers_for_ms(now.mono), None);
}

#[test]
fn lost_orders_are_repeated_for_the_same_attempt() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    fixture.effects.clear();
    fixture.report(5, vec![], vec![]);
    assert!(fixture.orders().is_empty(), "the order may still arrive");
    fixture.ms += 1_000;
    fixture.report(6, vec![], vec![]);
    let fence = fixture.fence();
    assert!(matches!(&fixture.orders()[..], [Order::Start(start)] if start.fence == fence));
    fixture.report(7, vec![(JobId(1), fence)], vec![]);
    assert!(fixture.orders().is_empty());
}

#[test]
fn finished_attempts_are_confirmed_after_the_commit_and_free_their_slot_at_once() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    fixture.submit(2);
    let index = fixture.index;
    fixture.effects.clear();
    let fence = fixture.fence();
    fixture.report(5, vec![], vec![finish(1, fence)]);
    assert_eq!(fixture.index, index + 1);
    let settled = fixture.effects.iter().any(|e| matches!(e, Effect::Answer(Ticket(5), ReportAnswer::Renewed { settled, .. }) if settled[..] == [(JobId(1), fence)]));
    assert!(settled, "{:?}", fixture.effects);
    assert!(matches!(&fixture.orders()[..], [Order::Start(start)] if start.job == JobId(2)));
}

#[test]
fn reports_from_another_term_are_rejected_and_counted() {
    let mut fixture = Fixture::new();
    let stale = Report {
        dispatcher_term: DispatcherTerm::default(),
        node: NodeId(1),
        incarnation: Incarnation(1),
        sent_at: Mono(0),
        running: None,
        finished: vec![],
        facts: None,
        leaving: false,
        goodbye: false,
    };
    fixture.effects.clear();
    fixture.input(Input::Report(Ticket(9), Box::new(stale)));
    let dispatcher_term = fixture.ledger.dispatcher_term();
    assert_eq!(fixture.effects, [Effect::Answer(Ticket(9), ReportAnswer::StaleTerm(dispatcher_term))]);
    assert_eq!(fixture.core.counts().stale_reports, 1);
}

#[test]
fn reports_in_flight_get_a_reply_when_the_role_is_lost() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    let now = fixture.now();
    let report = Report {
        dispatcher_term: fixture.ledger.dispatcher_term(),
        node: NodeId(1),
        incarnation: Incarnation(1),
        sent_at: Mono(0),
        running: None,
        finished: vec![finish(1, fixture.fence())],
        facts: None,
        leaving: false,
        goodbye: false,
    };
    let proposed = fixture.core.handle(now, &fixture.ledger, Input::Report(Ticket(9), Box::new(report)));
    assert!(matches!(proposed[..], [Effect::Propose(_)]));
    let deposed = fixture.core.handle(now, &fixture.ledger, Input::Deposed(fixture.ledger.dispatcher_term()));
    assert_eq!(deposed, [Effect::Answer(Ticket(9), ReportAnswer::Busy)]);
    assert_eq!(fixture.core.handle(now, &fixture.ledger, Input::Failed(Rejection::Unknown)), []);
}

#[test]
fn jobs_start_even_if_the_wall_clock_jumps_back() {
    let mut fixture = Fixture::new();
    let now = |ms, unix| Now { mono: Mono(ms), unix: UnixMs(unix) };
    let ahead =
        fixture.core.handle(now(1_000, 3_600_000), &fixture.ledger, Input::Propose(Ticket(1), vec![Record::Tick]));
    let [Effect::Propose(batch)] = &ahead[..] else { panic!("{ahead:?}") };
    let committed = fixture.commit(batch.clone());
    fixture.core.handle(now(1_000, 1_000), &fixture.ledger, Input::Committed(committed));
    let stamp = |fixture: &mut Fixture, ms, unix, ticket| {
        let tick = Input::Propose(Ticket(ticket), vec![Record::Tick]);
        let effects = fixture.core.handle(now(ms, unix), &fixture.ledger, tick);
        let Some(Effect::Propose(batch)) = effects.first().filter(|_| effects.len() == 1) else {
            panic!("{effects:?}")
        };
        let stamp = batch.stamp;
        fixture.core.handle(now(ms, unix), &fixture.ledger, Input::Failed(Rejection::Unknown));
        stamp
    };
    assert_eq!(stamp(&mut fixture, 1_000, 1_000, 2), UnixMs(3_600_000));
    assert_eq!(stamp(&mut fixture, 1_700, 1_700, 3), UnixMs(3_600_700));
    assert_eq!(stamp(&mut fixture, 1_800, 4_000_000, 4), UnixMs(4_000_000));
}

#[test]
fn proposals_are_held_back_for_a_handover_and_released() {
    let mut fixture = Fixture::new();
    fixture.effects.clear();
    fixture.input(Input::Hold(true));
    assert_eq!(fixture.effects, [Effect::Drained], "at once, not at the next tick");
    fixture.submit(1);
    fixture.input(Input::Tick);
    assert_eq!(fixture.effects, [Effect::Drained], "once");
    fixture.input(Input::Hold(false));
    assert!(fixture.ledger.job(JobId(1)).is_some());
}

#[test]
fn without_disk_space_leases_are_renewed_but_nothing_is_proposed() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    let fence = fixture.fence();
    fixture.report(2, vec![(JobId(1), fence)], vec![]);
    fixture.input(Input::Space(Space::Out));
    let index = fixture.index;
    fixture.effects.clear();
    fixture.submit(2);
    assert!(matches!(fixture.effects[..], [Effect::Reply(_, Err(Rejection::Full))]), "{:?}", fixture.effects);
    fixture.effects.clear();
    fixture.report(3, vec![], vec![finish(1, fence)]);
    let reported_ends = |effect: &Effect, wanted: usize| matches!(effect, Effect::Answer(_, ReportAnswer::Renewed { lease_ms: 3_000, settled, .. }) if settled.len() == wanted);
    assert!(fixture.effects.iter().any(|effect| reported_ends(effect, 0)), "{:?}", fixture.effects);
    fixture.ms += 2_000;
    fixture.input(Input::Tick);
    assert_eq!(fixture.index, index, "no entry was written");
    assert!(!fixture.core.has_work(), "records that wait for disk space don't count as work");
    fixture.input(Input::Space(Space::Enough));
    fixture.effects.clear();
    fixture.report(4, vec![], vec![finish(1, fence)]);
    assert!(fixture.effects.iter().any(|effect| reported_ends(effect, 1)), "{:?}", fixture.effects);
    fixture.submit(2);
    assert!(fixture.effects.iter().any(|effect| matches!(effect, Effect::Reply(_, Ok(_)))), "{:?}", fixture.effects);
}

#[test]
fn with_low_disk_space_only_new_jobs_are_rejected() {
    let mut fixture = Fixture::new();
    fixture.submit(1);
    let fence = fixture.fence();
    fixture.submit(2);
    fixture.input(Input::Space(Space::Low));
    let job = JobId(1);
    fixture.effects.clear();
    fixture.submit(3);
    fixture.input(Input::Propose(Ticket(4), vec![Record::Delete { job }, Record::retry(job)]));
    let refused = |ticket| Effect::Reply(Ticket(ticket), Err(Rejection::Full));
    assert_eq!(fixture.effects, [refused(103), refused(4)], "proposals are accepted or rejected as a whole");
    fixture.report(5, vec![], vec![finish(1, fence)]);
    assert!(
        fixture.ledger.job(job).is_some_and(|job| job.state.name().is_terminal()),
        "the end of a job is committed at once"
    );
    let setting = Record::Setting { key: "retention".into(), value: "1h".into() };
    let cancel = Record::Cancel { job: JobId(2), reason: "".into() };
    for (ticket, record) in [(6, cancel), (7, Record::Delete { job }), (8, setting)] {
        fixture.effects.clear();
        fixture.input(Input::Propose(Ticket(ticket), vec![record]));
        let is_done = |effect: &Effect| matches!(effect, Effect::Reply(to, Ok(_)) if *to == Ticket(ticket));
        assert!(fixture.effects.iter().any(is_done), "{:?}", fixture.effects);
    }
    assert!(fixture.ledger.job(job).is_none() && fixture.ledger.settings().retention_ms == 3_600_000);
}

#[test]
fn a_takeover_starts_a_term_with_a_new_generation() {
    use relais_protocol::cluster::history::{Side, TakeoverCause};
    let mut fixture = Fixture::new();
    let before = fixture.ledger.dispatcher_term();
    let takeover = Takeover {
        node: NodeId(1),
        generation: before.generation.after_takeover(Side::Odd),
        side: Side::Odd,
        cause: TakeoverCause::Takeover,
        common: Index(2),
        at: UnixMs(9),
    };
    fixture.input(Input::TakeOver(Box::new(takeover), Incarnation(1)));
    let dispatcher_term = fixture.ledger.dispatcher_term();
    assert_eq!((fixture.core.dispatcher_term(), dispatcher_term.generation), (Some(dispatcher_term), Generation(1)));
    assert!(dispatcher_term.epoch > before.epoch && dispatcher_term.epoch.0 % 2 == 1);
    assert!(fixture.ledger.is_merge_pending() && fixture.ledger.lineage().len() == 1);
}

#[test]
fn a_merge_with_higher_epochs_starts_a_new_term() {
    use relais_protocol::cluster::merge::Merge;
    let mut fixture = Fixture::new();
    let before = fixture.ledger.dispatcher_term();
    let from = DispatcherTerm { generation: Generation(0), epoch: Epoch(40) };
    let merge = Merge { from, since: (Generation(0), Index(0)), rows: Vec::new(), last: true, now: UnixMs(0) };
    fixture.input(Input::Propose(Ticket(7), vec![Record::Merge(Box::new(merge))]));
    let dispatcher_term = fixture.ledger.dispatcher_term();
    assert_eq!((dispatcher_term.epoch, fixture.core.dispatcher_term()), (Epoch(41), Some(dispatcher_term)));
    let (node, incarnation) = (NodeId(1), Incarnation(1));
    let old = Event::Promoted { dispatcher_term: before, node, incarnation, before: None };
    fixture.input(Input::Applied(vec![old]));
    assert_eq!(fixture.core.dispatcher_term(), Some(dispatcher_term));
}
