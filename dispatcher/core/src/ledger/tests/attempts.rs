//! Long histories of attempts.

use super::*;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::Jitter;
use std::collections::BTreeSet;

const OFFLINE: Record =
    Record::NodeStateChanged { node: NodeId(1), incarnation: Incarnation(1), node_state: NodeState::Offline };

/// Delays of 1, 2, 4 … seconds, up to a minute.
fn policy(max_attempts: u16, max_lost: u16) -> RetryPolicy {
    let (jitter, maximum_interval_ms) = (Jitter::None, 60_000);
    RetryPolicy { max_attempts, max_lost, jitter, maximum_interval_ms, ..RetryPolicy::default() }
}

impl Fixture {
    /// One node with one slot, which runs job 1.
    fn running_with(retry: RetryPolicy) -> Self {
        let mut fixture = Self::new(1);
        fixture.apply(submit(1, JobOptions { retry, ..JobOptions::default() }));
        fixture
    }

    fn only_job(&self) -> Job {
        self.ledger.job(JobId(1)).unwrap()
    }

    /// The failures and losses that count for the policy.
    fn failures_and_losses(&self) -> (u16, u16) {
        let job = self.only_job();
        (job.failures, job.losses)
    }

    /// Reports a failure of the newest attempt, which may be lost. Returns the delay until the next attempt, if there
    /// is one.
    fn fail_attempt(&mut self) -> Option<u64> {
        assert_eq!(self.apply(finish(1, self.fence(1), AttemptOutcome::Failed)), Outcome::Done);
        match self.only_job().state {
            JobState::Retrying { at } => Some(at.since(self.ledger.now())),
            _ => None,
        }
    }

    /// The node becomes unreachable, and its attempt is lost.
    fn lose_attempt(&mut self) -> StateName {
        self.give_up(1);
        self.state(1)
    }

    /// The node returns, and starts the next attempt after `wait`.
    fn restart_after(&mut self, wait: u64) {
        let last = self.fence(1);
        self.now += wait;
        self.apply(up(1, 1, 1));
        assert!(self.state(1) == StateName::Running && self.fence(1) > last, "{:?}", self.only_job());
    }
}

#[test]
fn losses_do_not_affect_the_retry_delay() {
    let mut fixture = Fixture::running_with(policy(3, 4));
    for wait in [Some(1_000), Some(2_000), None] {
        assert_eq!(fixture.lose_attempt(), StateName::Queued);
        fixture.restart_after(0);
        assert_eq!(fixture.fail_attempt(), wait);
        if let Some(wait) = wait {
            fixture.restart_after(wait);
        }
    }
    assert_eq!((fixture.state(1), fixture.failures_and_losses()), (StateName::Failed, (3, 3)));
}

#[test]
fn late_results_undo_the_loss_of_their_attempt() {
    let mut fixture = Fixture::running_with(policy(9, 2));
    fixture.lose_attempt();
    fixture.restart_after(0);
    fixture.lose_attempt();
    assert_eq!(fixture.failures_and_losses(), (0, 2));
    assert_eq!(fixture.fail_attempt(), Some(1_000), "it is the first failure");
    assert_eq!(fixture.failures_and_losses(), (1, 1));
    fixture.restart_after(1_000);
    assert_eq!(fixture.lose_attempt(), StateName::Queued, "two losses are allowed");
    fixture.restart_after(0);
    assert_eq!(fixture.lose_attempt(), StateName::Failed);
}

#[test]
fn fencing_tokens_increase_beyond_the_stored_attempts() {
    // After some hundred failures, the back-off is infinite. The delay must still be 0.
    let retry = RetryPolicy { initial_interval_ms: 0, backoff_permille: 1_000_000, ..policy(300, 0) };
    let mut fixture = Fixture::running_with(retry);
    let epoch = fixture.ledger.dispatcher_term().epoch;
    for number in 1..=300 {
        assert_eq!((fixture.state(1), fixture.fence(1)), (StateName::Running, Fence::new(epoch, number)));
        fixture.fail_attempt();
    }
    let job = fixture.only_job();
    assert_eq!((job.state, job.failures), (JobState::Failed, 300));
    assert_eq!((job.attempts.len(), job.attempts[0].number), (50, 251), "the newest are kept");
}

#[test]
fn retried_jobs_get_all_attempts_again() {
    let mut fixture = Fixture::running_with(policy(2, 1));
    fixture.lose_attempt();
    fixture.restart_after(0);
    assert_eq!(fixture.fail_attempt(), Some(1_000));
    fixture.restart_after(1_000);
    assert_eq!((fixture.fail_attempt(), fixture.failures_and_losses()), (None, (2, 1)));
    fixture.apply(Record::retry(JobId(1)));
    assert_eq!((fixture.state(1), fixture.failures_and_losses()), (StateName::Running, (0, 0)));
}

#[test]
fn jitter_applies_after_many_attempts() {
    let retry = RetryPolicy { initial_interval_ms: 60_000, jitter: Jitter::Full, ..policy(100, 0) };
    let mut fixture = Fixture::running_with(retry);
    let mut waits = BTreeSet::new();
    for _ in 0..80 {
        let wait = fixture.fail_attempt().unwrap();
        waits.insert(wait);
        fixture.restart_after(wait);
    }
    assert!(waits.len() > 70 && waits.last() <= Some(&60_000), "{waits:?}");
}

/// Job 1 runs its last possible attempt.
fn with_last_attempt_number() -> Fixture {
    let mut fixture = Fixture::running_with(policy(9, 9));
    fixture.lose_attempt();
    let mut job = fixture.ledger.take_job(JobId(1)).unwrap();
    let last = job.attempts.last_mut().unwrap();
    last.number = u16::MAX - 1;
    last.fence = Fence::new(last.epoch, last.number);
    fixture.ledger.jobs.put(job);
    fixture.restart_after(0);
    assert_eq!(fixture.fence(1).number(), u16::MAX);
    fixture
}

#[test]
fn jobs_fail_when_they_run_out_of_attempt_numbers() {
    let mut fixture = with_last_attempt_number();
    assert_eq!(fixture.lose_attempt(), StateName::Failed);
    let message = fixture.only_job().error.unwrap().message;
    assert!(message.text().contains("65535 attempts"), "{message}");
    fixture.apply(up(1, 1, 1));
    assert_eq!(fixture.apply(Record::retry(JobId(1))), Outcome::Done);
    assert_eq!(fixture.state(1), StateName::Failed, "nor can it run again by wish");
}

/// Replicas with earlier releases depend on this.
#[test]
fn earlier_rules_reuse_the_last_attempt_number() {
    let mut fixture = with_last_attempt_number();
    fixture.index += 1;
    let batch = Batch { rules: 1, ..fixture.batch(vec![OFFLINE]) };
    fixture.ledger.apply_batch(Index(fixture.index), batch);
    assert_eq!(fixture.state(1), StateName::Queued);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, ..ProptestConfig::default() })]

    /// Each attempt either fails, is lost, or is lost and reports its failure later.
    #[test]
    fn retry_policies_count_failures_and_losses_separately(
        max_attempts in 1u16..90, max_lost in 0u16..90, ends in proptest::collection::vec(0u8..3, 200),
    ) {
        let mut fixture = Fixture::running_with(policy(max_attempts, max_lost));
        let (mut failures, mut losses) = (0u16, 0u16);
        for end in ends {
            let mut wait = 0;
            if end > 0 {
                losses += 1;
                let expected = if losses > max_lost { StateName::Failed } else { StateName::Queued };
                prop_assert_eq!(fixture.lose_attempt(), expected);
            }
            if end != 1 && losses <= max_lost {
                failures += 1;
                losses -= u16::from(end == 2);
                let expected = (failures < max_attempts).then(|| 60_000u64.min(1_000 << (failures - 1).min(10)));
                prop_assert_eq!(fixture.fail_attempt(), expected);
                wait = expected.unwrap_or(0);
            }
            prop_assert_eq!(fixture.failures_and_losses(), (failures, losses));
            let has_ended = failures >= max_attempts || losses > max_lost;
            prop_assert_eq!(fixture.state(1) == StateName::Failed, has_ended);
            if has_ended {
                break;
            }
            fixture.restart_after(wait);
        }
    }
}
