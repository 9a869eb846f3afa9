//! Tests of external workers: waiting for jobs, leases, and failovers.

use super::*;
use relais_protocol::ids::LeaseRequestId;
use relais_protocol::jobs::lease::{
    EXTERNAL, HeartbeatAnswer, Lease, LeaseEnd, LeaseGrant, LeaseHeartbeat, LeaseOutcome, LeasePoll, LeaseRequest,
};
use relais_protocol::jobs::spec::{JobOptions, Labels};

const LEASE_MS: u64 = 10_000;

impl Fixture {
    pub(super) fn external(&mut self, id: u128) {
        self.external_with(id, JobOptions::default());
    }

    fn external_with(&mut self, id: u128, options: JobOptions) {
        let spec = JobSpec {
            kind: EXTERNAL.into(),
            queue: QueueName::default(),
            priority: 50,
            name: String::new(),
            payload: "{}".into(),
            options: None,
            fields: Default::default(),
        };
        let spec = spec.with_options(options);
        let submit = Submit { id: JobId(id), spec, body_hash: 0, submitted_by: String::new() };
        self.input(Input::Propose(Ticket(100 + id as u64), vec![Record::Submit(Box::new(submit))]));
    }

    pub(super) fn ask(&mut self, ticket: u64, id: u128, wait_ms: u64, again: bool) {
        let ask = LeaseRequest {
            id: LeaseRequestId(id),
            worker: "w".into(),
            queues: Vec::new(),
            kinds: vec![EXTERNAL.into()],
            labels: Labels::new(),
            max: 1,
            lease_ms: LEASE_MS,
        };
        self.input(Input::Ask(Ticket(ticket), Box::new(LeasePoll { ask, wait_ms, again })));
    }

    /// Returns the replies to external workers since the last call, by ticket.
    fn granted(&mut self) -> Vec<(u64, Result<Vec<Lease>, Rejection>)> {
        let effects = std::mem::take(&mut self.effects);
        let granted = effects.into_iter().filter_map(|effect| match effect {
            Effect::LeaseGrant(ticket, result) => Some((ticket.0, result.map(|granted: LeaseGrant| granted.leases))),
            _ => None,
        });
        granted.collect()
    }

    fn lease(&self, job: u128) -> Lease {
        let expires_at = UnixMs(self.ms + LEASE_MS);
        let fence = self.ledger.job(JobId(job)).unwrap().attempts.last().unwrap().fence;
        Lease { job: JobId(job), fence, expires_at }
    }

    fn heartbeat(&mut self, lease: Lease) -> HeartbeatAnswer {
        self.heartbeat_with_progress(lease, None)
    }

    fn heartbeat_with_progress(&mut self, lease: Lease, progress: Option<&str>) -> HeartbeatAnswer {
        let heartbeat = LeaseHeartbeat { job: lease.job, fence: lease.fence, progress: progress.map(str::to_owned) };
        self.input(Input::Heartbeat(Ticket(9), Box::new(heartbeat)));
        match self.effects.pop() {
            Some(Effect::HeartbeatReply(Ticket(9), answer)) => answer,
            other => panic!("{other:?}"),
        }
    }

    fn state(&self, job: u128) -> StateName {
        self.ledger.job(JobId(job)).unwrap().state.name()
    }

    fn wait(&mut self, ms: u64) {
        self.ms += ms;
        self.input(Input::Tick);
    }
}

#[test]
fn lease_requests_get_queued_jobs_at_once_or_wait_for_new_ones() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.effects.clear();
    fixture.ask(1, 1, 0, false);
    assert!(!fixture.effects.iter().any(|effects| matches!(effects, Effect::Order(..))), "no node gets orders");
    assert_eq!(fixture.granted(), [(1, Ok(vec![fixture.lease(1)]))]);
    fixture.ask(2, 2, 5_000, false);
    fixture.ask(3, 3, 5_000, false);
    fixture.wait(100);
    assert_eq!(fixture.granted(), [], "waiting requests need no records");
    let before = fixture.core.counts().records;
    fixture.external(4);
    assert_eq!(fixture.granted(), [(2, Ok(vec![fixture.lease(4)]))], "the first request gets the job");
    assert_eq!(fixture.core.counts().records - before, 2, "one submission and one grant");
    fixture.wait(5_001);
    assert_eq!(fixture.granted(), [(3, Ok(vec![]))]);
    fixture.ask(4, 4, 0, false);
    fixture.wait(20);
    assert_eq!(fixture.granted(), [(4, Ok(vec![]))]);
}

#[test]
fn a_waiting_request_gets_a_new_job_in_the_entry_of_its_submit() {
    let mut fixture = Fixture::new();
    fixture.ask(1, 1, 5_000, false);
    let before = fixture.core.counts().batches;
    fixture.external(1);
    assert_eq!(fixture.granted(), [(1, Ok(vec![fixture.lease(1)]))]);
    assert_eq!(fixture.core.counts().batches - before, 1);
}

#[test]
fn a_request_waits_on_if_a_submit_brings_no_new_job() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.ask(1, 1, 0, false);
    fixture.ask(2, 2, 5_000, false);
    fixture.effects.clear();
    fixture.external(1);
    assert_eq!(fixture.granted(), [], "the submit was a repetition");
    fixture.external(2);
    assert_eq!(fixture.granted(), [(2, Ok(vec![fixture.lease(2)]))]);
}

#[test]
fn a_lease_that_is_not_renewed_is_lost_one_second_after_its_end() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.ask(1, 1, 0, false);
    let lease = fixture.lease(1);
    for _ in 0..4 {
        fixture.wait(LEASE_MS);
        let expires_at = UnixMs(fixture.ms + LEASE_MS);
        assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Held { expires_at, cancel: false });
    }
    fixture.input(Input::Majority(false));
    fixture.wait(LEASE_MS - 1);
    assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Busy, "no lease is renewed without a majority");
    fixture.input(Input::Majority(true));
    fixture.wait(1_000);
    assert_eq!(fixture.state(1), StateName::Running);
    fixture.wait(1);
    assert_eq!(fixture.state(1), StateName::Queued);
    assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Over);
    fixture.ask(2, 2, 0, false);
    assert!(fixture.lease(1).fence > lease.fence);
    assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Over);
    fixture.input(Input::Propose(Ticket(5), vec![Record::Cancel { job: JobId(1), reason: "".into() }]));
    let second = fixture.lease(1);
    assert!(matches!(fixture.heartbeat(second), HeartbeatAnswer::Held { cancel: true, .. }));
}

#[test]
fn the_last_progress_is_kept_until_the_attempt_ends() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.ask(1, 1, 0, false);
    let lease = fixture.lease(1);
    let said = |fixture: &Fixture| fixture.core.external_progress(lease.job, lease.fence);
    assert_eq!(said(&fixture), None);
    fixture.heartbeat_with_progress(lease, Some("half"));
    fixture.heartbeat(lease);
    assert_eq!(said(&fixture).as_deref(), Some("half"));
    let end = LeaseEnd { job: lease.job, fence: lease.fence, how: LeaseOutcome::Released };
    fixture.input(Input::Propose(Ticket(7), vec![Record::LeaseEnd(Box::new(end))]));
    assert_eq!(said(&fixture), None);
}

#[test]
fn a_new_dispatcher_renews_all_leases_and_repeats_lost_replies() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.ask(1, 1, 0, false);
    let lease = fixture.lease(1);
    fixture.wait(LEASE_MS - 100);
    fixture.ask(2, 2, 60_000, false);
    fixture.effects.clear();
    fixture.input(Input::Deposed(fixture.ledger.dispatcher_term()));
    assert_eq!(fixture.granted(), [(2, Err(Rejection::NotDispatcher))]);
    assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Busy);
    fixture.ask(3, 1, 0, true);
    assert_eq!(fixture.granted(), [(3, Err(Rejection::NotDispatcher))]);
    fixture.input(Input::Promote(NodeId(1), Incarnation(1)));
    fixture.wait(LEASE_MS - 1);
    assert_eq!(fixture.state(1), StateName::Running, "a full lease from the start of the term");
    fixture.effects.clear();
    fixture.ask(4, 1, 0, true);
    let effects = Lease { expires_at: UnixMs(fixture.ms + 1), ..lease };
    assert_eq!(fixture.granted(), [(4, Ok(vec![effects]))], "the reply was lost, but not the lease");
    fixture.wait(1_001);
    assert_eq!(fixture.state(1), StateName::Queued);
}

#[test]
fn a_request_with_a_key_keeps_its_lease_through_a_failover_and_a_late_disconnect() {
    let id = LeaseRequestId::of_key(u128::MAX);
    let mut fixture = Fixture::new();
    fixture.ask(1, id.0, 60_000, false);
    fixture.input(Input::Withdraw(id));
    fixture.external(1);
    fixture.external(2);
    assert_eq!(fixture.state(1), StateName::Queued, "a worker that has gone gets no job");

    fixture.ask(2, id.0, 0, false);
    fixture.input(Input::Deposed(fixture.ledger.dispatcher_term()));
    fixture.input(Input::Promote(NodeId(1), Incarnation(1)));
    fixture.wait(LEASE_MS / 2);
    fixture.effects.clear();

    fixture.ask(3, id.0, 0, false);
    let renewed = fixture.lease(1);
    assert_eq!(fixture.granted(), [(3, Ok(vec![renewed]))]);

    fixture.input(Input::Withdraw(id));
    assert_eq!([fixture.state(1), fixture.state(2)], [StateName::Running, StateName::Queued]);
}

#[test]
fn leases_of_disconnected_clients_are_released() {
    let mut fixture = Fixture::new();
    fixture.ask(1, 1, 60_000, false);
    fixture.input(Input::Withdraw(LeaseRequestId(1)));
    fixture.external(1);
    assert_eq!(fixture.state(1), StateName::Queued);
    fixture.ask(2, 2, 0, false);
    assert_eq!(fixture.state(1), StateName::Running);
    fixture.input(Input::Withdraw(LeaseRequestId(2)));
    assert_eq!(fixture.state(1), StateName::Queued);
    let row = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!((row.failures, row.losses), (0, 0), "a released lease is no failure");
}

#[test]
fn clients_get_their_leases_after_the_commit() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.effects.clear();
    let (now, wait) = (
        fixture.now(),
        LeasePoll {
            ask: LeaseRequest {
                id: LeaseRequestId(1),
                worker: String::new(),
                queues: Vec::new(),
                kinds: vec![EXTERNAL.into()],
                labels: Labels::new(),
                max: 5,
                lease_ms: LEASE_MS,
            },
            wait_ms: 1_000,
            again: false,
        },
    );
    let effects = fixture.core.handle(now, &fixture.ledger, Input::Ask(Ticket(1), Box::new(wait.clone())));
    assert!(matches!(&effects[..], [Effect::Propose(batch)] if matches!(batch.records[..], [Record::Lease(_)])));
    // The request is repeated while its record is in flight. The first one gets no leases.
    let again = LeasePoll { again: true, ..wait };
    let effects = fixture.core.handle(now, &fixture.ledger, Input::Ask(Ticket(2), Box::new(again)));
    assert_eq!(effects, [Effect::LeaseGrant(Ticket(1), Err(Rejection::Unknown))]);
    let effects = fixture.core.handle(now, &fixture.ledger, Input::Failed(Rejection::Unknown));
    assert_eq!(effects, [Effect::LeaseGrant(Ticket(2), Err(Rejection::Unknown))]);
    assert_eq!(fixture.state(1), StateName::Queued);
}

/// Returns a leased attempt with a timeout of two seconds, after its worker has been silent for `ms`.
fn silent_with_timeout(ms: u64) -> (Fixture, Lease) {
    let mut fixture = Fixture::new();
    fixture.external_with(1, JobOptions { timeout_ms: Some(2_000), ..JobOptions::default() });
    fixture.ask(1, 1, 0, false);
    let lease = fixture.lease(1);
    fixture.ms += ms;
    fixture.input(Input::Tick);
    (fixture, lease)
}

#[test]
fn silence_is_no_timeout() {
    let (mut fixture, _) = silent_with_timeout(LEASE_MS);
    assert_eq!(fixture.state(1), StateName::Running);

    fixture.ms += 1_000;
    fixture.input(Input::Tick);
    assert!(fixture.ledger.job(JobId(1)).unwrap().lost_attempt().is_some());
}

#[test]
fn a_heartbeat_after_the_deadline_times_the_attempt_out_unless_a_result_follows() {
    for (silence_ms, grace_ms) in [(2_000, 1_000), (5_000, 3_000)] {
        for has_result in [false, true] {
            let (mut fixture, lease) = silent_with_timeout(silence_ms);
            assert_eq!(fixture.heartbeat(lease) == HeartbeatAnswer::Over, silence_ms > 3_000);
            fixture.ms += grace_ms - 1;
            fixture.input(Input::Tick);
            if has_result {
                let end =
                    LeaseEnd { job: lease.job, fence: lease.fence, how: LeaseOutcome::Completed { result: None } };
                fixture.input(Input::Propose(Ticket(9), vec![Record::LeaseEnd(Box::new(end))]));
            }

            fixture.ms += 1;
            fixture.input(Input::Tick);
            let outcome = fixture.ledger.job(JobId(1)).unwrap().attempts[0].end.as_ref().map(|end| end.outcome);
            assert_eq!(outcome, Some(if has_result { AttemptOutcome::Succeeded } else { AttemptOutcome::TimedOut }));
        }
    }
}

#[test]
fn the_end_of_a_lease_is_proposed_again_if_it_fails() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.ask(1, 1, 0, false);
    let lease = fixture.lease(1);
    fixture.ms += LEASE_MS + 1_000;
    let over = |effects: &[Effect]| {
        let ends = |record: &Record| matches!(record, Record::LeaseEnd(end) if matches!(**end, LeaseEnd { how: LeaseOutcome::Expired, .. }));
        effects.iter().any(|effect| matches!(effect, Effect::Propose(batch) if batch.records.iter().any(ends)))
    };
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Tick);
    assert!(over(&effects), "{effects:?}");
    assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Over, "the next entry may give the job to another worker");
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Failed(Rejection::Unknown));
    assert!(!over(&effects));
    fixture.input(Input::Tick);
    assert_eq!(fixture.state(1), StateName::Queued);
}

#[test]
fn leases_are_renewed_after_a_pause_without_a_takeover() {
    let mut fixture = Fixture::new();
    fixture.external(1);
    fixture.ask(1, 1, 0, false);
    let lease = fixture.granted().remove(0).1.unwrap().remove(0);
    fixture.ms += 60_000;
    fixture.input(Input::Paused);
    assert_eq!(fixture.heartbeat(lease), HeartbeatAnswer::Busy, "another node may be the dispatcher");
    fixture.input(Input::Tick);
    fixture.wait(LEASE_MS - 1_000);
    assert_eq!(fixture.state(1), StateName::Running, "its worker had no chance to renew the lease");
    assert!(matches!(fixture.heartbeat(lease), HeartbeatAnswer::Held { .. }));
    fixture.wait(LEASE_MS + 2_000);
    assert_eq!(fixture.state(1), StateName::Queued);
}
