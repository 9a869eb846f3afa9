//! A merge keeps the work of the good side, although the side without a network has failed it.

use super::groups::{group, submit_limited};
use super::merge::split_pair;
use super::*;
use relais_protocol::cluster::history::{Side, common_point};
use relais_protocol::cluster::merge::{MERGE_ROWS_MAX, Merge, Merged};
use relais_protocol::jobs::group::{GroupSize, completion_of};
use relais_protocol::jobs::spec::{OnLost, Origin};

impl Fixture {
    fn chunks_of(&self, other: &Self, rows: usize) -> Vec<Record> {
        let [ours, theirs] = [self, other].map(|side| (side.ledger.lineage(), side.ledger.applied()));
        let since = common_point(ours, theirs);
        let from = other.ledger.dispatcher_term();

        let chunk = |rows, last| Record::Merge(Box::new(Merge { from, since, rows, last, now: other.ledger.now() }));
        let chunks = other.exported_by(since, rows).into_iter().map(|rows| chunk(rows, false));
        chunks.chain([chunk(Vec::new(), true)]).collect()
    }

    fn apply_each(&mut self, records: Vec<Record>) {
        records.into_iter().for_each(|record| _ = self.apply(record));
    }

    /// Ends attempts until none runs. Returns their number.
    fn end_every_attempt(&mut self, outcome: AttemptOutcome) -> usize {
        let mut ended = 0;
        while let Some(job) = self.jobs().into_iter().find(|job| job.state.name() == StateName::Running) {
            assert_eq!(self.apply(finish(job.id.0, self.fence(job.id.0), outcome)), Outcome::Done);
            ended += 1;
        }
        ended
    }

    fn count_of(&self, state: StateName) -> usize {
        self.jobs().iter().filter(|job| job.state.name() == state).count()
    }
}

/// Returns the merged ledger for each node as the good one, and with one row or all rows in a chunk.
fn merges(past: impl Fn(&mut Fixture), good: impl Fn(&mut Fixture), cut_off: impl Fn(&mut Fixture)) -> [Fixture; 4] {
    [(0, 1), (0, MERGE_ROWS_MAX), (1, 1), (1, MERGE_ROWS_MAX)].map(|(good_side, rows)| {
        let mut sides = split_pair(&past);
        sides[0].give_up(2);
        sides[1].give_up(1);
        good(&mut sides[good_side]);
        cut_off(&mut sides[1 - good_side]);

        let [loser, mut winner] = sides;
        winner.apply_each(winner.chunks_of(&loser, rows));
        assert_eq!(winner.merge_with(&loser), Merged::default(), "a second merge changes nothing");
        winner
    })
}

fn idle(_: &mut Fixture) {}

fn fails_all(side: &mut Fixture) {
    assert!(side.end_every_attempt(AttemptOutcome::Failed) > 0);
}

fn finishes_all(side: &mut Fixture) {
    assert!(side.end_every_attempt(AttemptOutcome::Succeeded) > 0);
}

fn jobs(count: u128, options: JobOptions) -> impl Fn(&mut Fixture) {
    move |past| past.apply_each((1..=count).map(|id| submit(id, options.clone())).collect())
}

fn array(max_failures: Option<u32>) -> impl Fn(&mut Fixture) {
    move |past| _ = past.apply(submit_limited(1, GroupSize::Count(20), JobOptions::default(), max_failures, 2))
}

#[test]
fn a_success_beats_a_failure_and_its_retry() {
    let fails_twice = |side: &mut Fixture| {
        fails_all(side);
        side.apply(Record::retry(JobId(1)));
        fails_all(side);
    };
    for merged in merges(jobs(6, JobOptions::default()), finishes_all, fails_twice) {
        assert_eq!(merged.count_of(StateName::Succeeded), 6);
        assert!(merged.jobs().iter().all(|job| job.attempts.last().map(|last| last.fence) == job.ended_by));
    }
}

#[test]
fn running_attempts_go_on_and_waiting_jobs_get_done() {
    let running = std::cell::RefCell::new(Vec::new());
    let note = |side: &mut Fixture| {
        let attempts: Vec<_> = [1, 2].into_iter().flat_map(|node| side.ledger.running_on(NodeId(node))).collect();
        running.borrow_mut().push(attempts);
    };

    let all = merges(jobs(8, JobOptions::default()), note, fails_all);
    for (mut merged, attempts) in all.into_iter().zip(running.take()) {
        assert_eq!(attempts.len(), 2);
        assert!(attempts.iter().all(|(job, fence)| merged.ledger.running_job(*job, *fence).is_some()));
        assert_eq!(merged.end_every_attempt(AttemptOutcome::Succeeded), 8);
    }
}

#[test]
fn a_job_that_may_run_only_once_is_not_started_again() {
    let retry = RetryPolicy { on_lost: OnLost::Fail, ..RetryPolicy::default() };
    for mut merged in merges(jobs(8, JobOptions { retry, ..JobOptions::default() }), idle, fails_all) {
        assert_eq!(merged.end_every_attempt(AttemptOutcome::Succeeded), 2, "those that the good side runs");
        assert_eq!(merged.count_of(StateName::Failed), 6);
        assert!(merged.jobs().iter().all(|job| job.attempts.len() == 1));
    }
}

#[test]
fn a_cancel_beats_open_work_and_a_failure_but_no_success() {
    let cancels = |side: &mut Fixture| _ = side.apply(Record::Cancel { job: JobId(8), reason: "".into() });
    let others: [fn(&mut Fixture); 3] = [idle, fails_all, finishes_all];

    for (other, state) in others.into_iter().zip([StateName::Cancelled, StateName::Cancelled, StateName::Succeeded]) {
        assert_eq!(merges(jobs(8, JobOptions::default()), cancels, other).map(|merged| merged.state(8)), [state; 4]);
    }
}

#[test]
fn a_failure_stands_if_both_sides_have_seen_it() {
    for merged in merges(array(None), fails_all, fails_all) {
        assert_eq!(merged.count_of(StateName::Failed), 20);
    }
}

#[test]
fn a_node_that_was_only_down_opens_no_failed_job() {
    let [mut down, mut survivor] = [Fixture::pair(), Fixture::pair()];
    // The survivor has not heard that the last entries were committed, so the other node sends their rows.
    let common = survivor.index;
    for side in [&mut down, &mut survivor] {
        jobs(6, JobOptions::default())(side);
    }
    survivor.take_over(2, 2, Side::Even, common);
    survivor.give_up(1);
    fails_all(&mut survivor);

    survivor.merge_with(&down);
    assert_eq!(survivor.count_of(StateName::Failed), 6);
}

#[test]
fn a_group_gets_done_although_one_side_has_failed_it_or_given_it_up() {
    for max_failures in [None, Some(9)] {
        for mut merged in merges(array(max_failures), idle, fails_all) {
            assert_eq!(merged.end_every_attempt(AttemptOutcome::Succeeded), 20);
            assert_eq!(merged.ledger.group(group(1)).unwrap().state, StateName::Succeeded);
        }
        for merged in merges(array(max_failures), finishes_all, fails_all) {
            assert_eq!(merged.ledger.group(group(1)).unwrap().state, StateName::Succeeded);
        }
    }
}

#[test]
fn a_review_continues_in_later_entries_and_after_a_restart() {
    let [good, mut winner] = split_pair(array(None));
    fails_all(&mut winner);
    winner.ledger.limit_transitions(3);
    winner.merge_with(&good);
    assert!(winner.count_of(StateName::Failed) > 0);

    let rows = Arc::new(MemoryRows::default());
    rows.keep(&winner.ledger.drain_changes());
    winner.ledger = Ledger::load(rows, winner.ledger.applied()).unwrap();
    assert_eq!(winner.ledger.next_due(), Some(winner.ledger.now()));

    winner.apply(Record::Tick);
    assert_eq!(winner.count_of(StateName::Failed), 0);
}

#[test]
fn a_chunk_that_comes_again_does_not_stop_the_review() {
    let [good, mut winner] = split_pair(array(None));
    fails_all(&mut winner);
    winner.ledger.limit_transitions(3);

    let mut records = winner.chunks_of(&good, 1);
    records.push(records[0].clone());
    records.extend(vec![Record::Tick; 10]);
    winner.apply_each(records);
    assert_eq!(winner.count_of(StateName::Failed), 0);
}

#[test]
fn a_group_that_is_cancelled_at_any_point_of_a_merge_stops() {
    for cancelled_after in 0.. {
        let [mut other, mut winner] = split_pair(array(None));
        for index in 0..6 {
            let member = group(1).member(index).0;
            other.apply(finish(member, other.fence(member), AttemptOutcome::Succeeded));
        }

        let mut records = winner.chunks_of(&other, 1);
        if cancelled_after > records.len() {
            return;
        }
        records.insert(cancelled_after, Record::CancelGroup { group: group(1), reason: "".into() });
        winner.apply_each(records);

        assert!(winner.jobs().iter().all(|job| job.state.is_terminal() || job.cancel.is_some()), "{cancelled_after}");
        winner.end_every_attempt(AttemptOutcome::Cancelled);
        assert_eq!(winner.ledger.group(group(1)).unwrap().state, StateName::Cancelled);
    }
}

fn chain(past: &mut Fixture) {
    let after = |on| JobOptions { depends_on: vec![Dependency { job: JobId(1), on }], ..JobOptions::default() };
    let on_complete = Some(Box::new(spec(JobOptions::default())));

    past.apply(submit(1, JobOptions { on_complete, ..JobOptions::default() }));
    past.apply(submit(2, after(Condition::Succeeded)));
    past.apply(submit(3, after(Condition::Failed)));
}

#[test]
fn dependent_jobs_follow_the_end_that_counts() {
    for mut merged in merges(chain, idle, fails_all) {
        assert_eq!(merged.end_every_attempt(AttemptOutcome::Succeeded), 3);
        assert_eq!([2, 3].map(|id| merged.state(id)), [StateName::Succeeded, StateName::Cancelled]);

        let completion = merged.ledger.job(completion_of(JobId(1))).unwrap();
        let told = Origin::Completion { of: JobId(1), state: StateName::Succeeded };
        assert_eq!((completion.state.name(), &completion.spec.options().origin), (StateName::Succeeded, &Some(told)));
    }
}

#[test]
fn work_does_not_wait_for_ever_for_the_rest_of_a_merge() {
    let [other, mut winner] = split_pair(chain);
    let mut chunks = winner.chunks_of(&other, 1);
    chunks.pop();
    winner.apply_each(chunks);
    finishes_all(&mut winner);
    assert_eq!(winner.state(2), StateName::Blocked);

    winner.now = winner.ledger.next_due().unwrap().0;
    winner.apply(Record::Tick);
    assert_eq!(winner.state(2), StateName::Running);
}

#[test]
fn the_alert_of_an_overruled_failure_ends() {
    let past = |past: &mut Fixture| {
        past.set_default_channel();
        past.apply(submit(1, JobOptions::default()));
    };
    let others: [fn(&mut Fixture); 3] = [idle, finishes_all, fails_all];

    for (other, is_open) in others.into_iter().zip([false, false, true]) {
        for merged in merges(past, other, fails_all) {
            let alert = merged.ledger.alerts().find(|state| state.alert.cause.job == Some(JobId(1)));
            assert_eq!(alert.is_some_and(|state| state.is_open()), is_open);
        }
    }
}

#[test]
fn the_rules_of_0_7_0_keep_the_earlier_end() {
    let [mut failed, mut winner] = split_pair(jobs(1, JobOptions::default()));
    fails_all(&mut failed);
    finishes_all(&mut winner);

    let batch = Batch { rules: 7, ..winner.batch(winner.chunks_of(&failed, MERGE_ROWS_MAX)) };
    winner.ledger.apply_batch(Index(winner.index + 1), batch);
    assert_eq!(winner.state(1), StateName::Failed);
}
