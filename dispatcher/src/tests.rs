//! Tests of the actor with a journal whose replies the test controls.

mod slow_journal;

use super::*;
use futures::FutureExt;
use relais_core::ledger::Ledger;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, Epoch, Generation, Index, JobId, LeaseRequestId};
use relais_protocol::jobs::lease::{EXTERNAL, LeasePoll, LeaseRequest};
use relais_protocol::jobs::spec::{JobOptions, JobSpec, Labels, QueueName};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record, Submit};
use relais_protocol::time::{Mono, UnixMs};
use relais_test_support::wait::eventually;
use slow_journal::SlowJournal;
use std::time::Duration;

/// The time limit for a condition.
const LIMIT: Duration = Duration::from_secs(20);
const ME: NodeId = NodeId(1);

/// A node whose clocks don't move.
struct FrozenNode;

impl DispatcherContext for FrozenNode {
    fn now(&self) -> Now {
        Now { mono: Mono(1_000), unix: UnixMs(1_000) }
    }

    fn order(&self, _to: NodeId, _orders: Orders) {}

    fn drained(&self) {}

    fn promote_failed(&self) {}

    fn voters(&self) -> usize {
        1
    }

    fn now_us(&self) -> u64 {
        0
    }

    fn committed(&self, _took_us: u64) {}
}

struct Fixture {
    handle: DispatcherHandle,
    journal: Arc<SlowJournal>,
    machine: Arc<SharedLedger>,
}

impl Fixture {
    /// Starts an actor that is the dispatcher. A batch with at least two records does not wait for the one in flight.
    async fn start_dispatcher() -> Self {
        let handle = DispatcherHandle::default();
        let sink = handle.clone();
        let machine = Arc::new(SharedLedger::new(Box::new(move |_, events| applied(&sink, ME, &events))));
        let journal = SlowJournal::new(machine.clone());
        let found = Record::Bootstrap { cluster: ClusterId(1), name: "n1".into() };
        let (generation, epoch) = (Generation(0), Epoch(0));
        let batch = Batch { rules: RULES, generation, epoch, stamp: UnixMs(0), records: vec![found] };
        journal.enter(&codec::encode_packed(codec::FORMAT, &batch));
        let config = DispatcherConfig { overlap_records: 2, ..DispatcherConfig::default() };
        let parts = DispatcherParts {
            config,
            me: ME,
            incarnation: Incarnation(1),
            machine: machine.clone(),
            journal: journal.clone(),
            context: Arc::new(FrozenNode),
        };
        start(parts, &handle, Box::new(()));
        handle.input(Input::Majority(true));
        handle.input(Input::Promote(ME, Incarnation(1)));
        let fixture = Self { handle, journal, machine };
        fixture.until("it is the dispatcher", |ledger| ledger.dispatcher().is_some()).await;
        fixture
    }

    async fn until(&self, what: &str, mut holds: impl FnMut(&Ledger) -> bool) {
        eventually(what, || self.handle.depth() == 0 && holds(&self.machine.read())).await;
    }
}

fn submit(id: u128, kind: &str) -> Record {
    let spec = JobSpec {
        kind: kind.into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload: "{}".into(),
        options: None,
        fields: Default::default(),
    };
    let spec = spec.with_options(JobOptions::default());
    Record::Submit(Box::new(Submit { id: JobId(id), spec, body_hash: 0, submitted_by: String::new() }))
}

#[test]
fn releasing_leases_of_a_disconnected_client_keeps_the_order_of_batches() {
    actix::System::new().block_on(async {
        let fixture = Fixture::start_dispatcher().await;
        let before = fixture.handle.propose(vec![submit(1, EXTERNAL), submit(2, EXTERNAL)]).await.unwrap().index;
        fixture.journal.answers(false);
        let ask = LeaseRequest {
            id: LeaseRequestId(1),
            worker: "w".into(),
            queues: Vec::new(),
            kinds: vec![EXTERNAL.into()],
            labels: Labels::new(),
            max: 2,
            lease_ms: 10_000,
        };
        let poll = LeasePoll { ask, wait_ms: 1_000, again: false };
        // The client disconnects before it gets the reply. Releasing both leases takes two records, which is enough for
        // a batch.
        assert!(fixture.handle.ask(poll).now_or_never().is_none());
        fixture.until("the grant is in flight", |ledger| ledger.granted_to(LeaseRequestId(1)).len() == 2).await;
        let mut proposing = Box::pin(fixture.handle.propose(vec![submit(3, "noop")]));
        assert!(proposing.as_mut().now_or_never().is_none());
        fixture.until("the core has the record", |_| true).await;
        assert!(fixture.machine.read().job(JobId(3)).is_none(), "a single record waits for the batch in flight");
        fixture.journal.answers(true);
        let committed = tokio::time::timeout(LIMIT, proposing).await.expect("an answer").unwrap();
        assert!(matches!(committed.outcomes.each[..], [Outcome::Submitted { .. }]), "{committed:?}");
        assert_eq!(committed.index, Index(before.0 + 2), "directly after the grant");
        let is_queued =
            |ledger: &Ledger, job| ledger.job(JobId(job)).is_some_and(|job| job.state.name() == StateName::Queued);
        fixture.until("both leases are released", |ledger| is_queued(ledger, 1) && is_queued(ledger, 2)).await;
    });
}
