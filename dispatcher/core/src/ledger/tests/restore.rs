//! The first state of a cluster that is restored from a backup.

use super::groups::{group, submit_limited};
use super::join_laws::steps;
use super::merge::split_pair;
use super::schedules::{fire, name};
use super::*;
use relais_protocol::cluster::history::Side;
use relais_protocol::jobs::group::{GroupSize, completion_of};
use relais_protocol::schedules::schedule::{Missed, Overlap};

const NEW: ClusterId = ClusterId(77);

impl Fixture {
    /// Loads the rows of this ledger as a backup, and restores them for a node with this name.
    fn restored(&mut self, name: &str) -> (Self, RestoredNode) {
        self.restored_at(name, UnixMs(0))
    }

    fn restored_at(&mut self, name: &str, time: UnixMs) -> (Self, RestoredNode) {
        let mut ledger = self.load_snapshot();
        let index = self.index + 1;
        let node = ledger.restore(Index(index), NEW, name, time);
        ledger.check_invariants().unwrap();
        (Self { ledger, rows: self.rows.clone(), index, now: self.now }, node)
    }

    /// The restored node starts, and becomes the dispatcher.
    fn start(&mut self, node: RestoredNode) {
        let incarnation = Incarnation(node.incarnation.0 + 1);
        self.apply(Record::Promote { node: node.id, incarnation });
        assert_eq!(self.apply(up(node.id.0, incarnation.0, 2)), Outcome::Done);
    }
}

#[test]
fn a_restored_cluster_runs_the_jobs_of_the_lost_nodes_again() {
    let mut old = Fixture::pair();
    (1..=5).for_each(|id| drop(old.apply(submit(id, JobOptions::default()))));
    old.apply(finish(1, old.fence(1), AttemptOutcome::Succeeded));
    old.apply(Record::Drain { node: NodeId(1), on: true });
    let (before, epoch) = (old.fence(2), old.ledger.dispatcher_term().epoch);
    for (name, id, incarnation) in [("n1", 1, 1), ("n2", 2, 1), ("new", 3, 0)] {
        let (mut new, node) = old.restored(name);
        assert_eq!((node.id, node.incarnation), (NodeId(id), Incarnation(incarnation)), "{name}");
        assert_eq!((new.ledger.cluster(), new.ledger.dispatcher()), (Some(NEW), None));
        assert!(new.ledger.nodes().all(|row| row.facts.quic.is_empty() && row.facts.version.is_empty()));
        let waiting = (2..=5).filter(|id| new.state(*id) == StateName::Queued).count();
        assert_eq!((new.state(1), waiting), (StateName::Succeeded, 4), "the attempts of all old nodes are lost");
        new.start(node);
        assert!(new.ledger.dispatcher_term().epoch.0 > epoch.0 + 900, "the old cluster may have had more dispatchers");
        assert_eq!(new.state(2), StateName::Running);
        assert!(new.fence(2) > before);
        let left = new.ledger.nodes().filter(|row| row.node_state == NodeState::Left).count();
        assert_eq!(left, new.ledger.nodes().count() - 1);
    }
}

#[test]
fn a_restore_fails_the_waiting_jobs_that_may_run_only_once() {
    let mut old = Fixture::pair();
    let retry = RetryPolicy { on_lost: OnLost::Fail, ..RetryPolicy::default() };
    let after = |ms| JobOptions { start: StartTime::After(ms), retry: retry.clone(), ..JobOptions::default() };
    old.apply(submit(1, after(1_000)));
    old.apply(submit(2, after(9_000)));
    old.apply(submit(3, JobOptions { retry: RetryPolicy::default(), ..after(1_000) }));

    let time = old.ledger.now().plus(5_000);
    let in_doubt = old.ledger.work_in_doubt(time);
    assert_eq!((in_doubt.repeated_jobs, in_doubt.failed_jobs), (1, vec![JobId(1)]));

    let (new, _) = old.restored_at("n1", time);
    assert_eq!([1, 2, 3].map(|id| new.state(id)), [StateName::Failed, StateName::Scheduled, StateName::Scheduled]);
}

#[test]
fn jobs_that_follow_from_the_backup_fail_until_a_person_retries_them() {
    let mut old = Fixture::pair();
    old.apply(submit(1, JobOptions { on_complete: Some(Box::new(spec(at_most_once()))), ..JobOptions::default() }));
    old.apply(submit_limited(
        1,
        GroupSize::Count(5),
        JobOptions { start: StartTime::After(1), ..at_most_once() },
        None,
        2,
    ));

    let (mut new, node) = old.restored_at("n1", UnixMs(old.now + 5_000));
    new.now += 6_000;
    new.start(node);
    new.apply(finish(1, new.fence(1), AttemptOutcome::Succeeded));

    let completion = completion_of(JobId(1));
    assert!([completion, group(1).member(4)].iter().all(|id| new.ledger.job(*id).unwrap().has_unknown_outcome()));
    new.apply(Record::retry(completion));
    new.apply(submit(2, at_most_once()));
    assert_eq!([completion.0, 2].map(|id| new.state(id)), [StateName::Running; 2]);
}

#[test]
fn scheduled_times_before_a_restore_wait_for_a_person_or_count_as_missed() {
    const DAY_MS: u64 = 86_400_000;
    for missed in [Missed::Once, Missed::Skip] {
        let mut old = Fixture::pair();
        old.schedule(Overlap::Allow, |schedule| schedule.missed = missed);
        let restored_at = old.now + 2 * DAY_MS;
        let named = old.ledger.work_in_doubt(UnixMs(restored_at)).schedules;
        assert_eq!(named.len(), usize::from(missed == Missed::Once));

        let (mut new, node) = old.restored_at("n1", UnixMs(restored_at));
        new.now = restored_at + 2_000;
        new.start(node);
        let [before, after] = [restored_at - 1_000, restored_at + 1_000].map(|time| {
            new.apply(Record::ScheduleFired(Box::new(fire(&new.ledger, "s", time))));
            name("s").job_of(UnixMs(time))
        });
        assert_eq!(new.state(after.0), StateName::Running);

        if missed == Missed::Skip {
            assert_eq!((new.ledger.job(before), new.ledger.schedule(&name("s")).unwrap().1.counts.missed), (None, 1));
        } else {
            assert!(new.ledger.job(before).unwrap().has_unknown_outcome());
            new.apply(Record::retry(before));
            assert_eq!(new.state(before.0), StateName::Running);
        }
    }
}

#[test]
fn fencing_tokens_grow_from_one_restore_of_a_backup_to_the_next() {
    const FIRST: u64 = 1_800_000_000_000;
    let mut old = Fixture::pair();
    old.apply(submit(1, JobOptions::default()));
    let (mut rehearsal, node) = old.restored_at("n1", UnixMs(FIRST));
    for _ in 0..5 {
        rehearsal.start(node);
    }
    let used = Fence::new(rehearsal.ledger.dispatcher_term().epoch, u16::MAX);
    let (mut real, node) = old.restored_at("n1", UnixMs(FIRST + 2_000));
    real.start(node);
    assert!(real.fence(1) > used && real.fence(1).0 < 1 << 53, "{} after {used}", real.fence(1));
}

#[test]
fn a_deleted_queue_stays_deleted_through_a_merge_and_a_restore_unless_it_has_a_job() {
    use super::queues::{pause, set, submit_to};
    use relais_protocol::fields::field;
    for deleting in [0, 1] {
        let mut sides = split_pair(|fixture: &mut Fixture| {
            ["empty", "used"].into_iter().for_each(|queue| drop(fixture.apply(pause(queue, true))));
        });
        sides[deleting].now += 1_000;
        for queue in ["empty", "used"] {
            sides[deleting].apply(set(queue, |config| config.fields.extend([field::Deleted(())])));
        }
        sides[1 - deleting].apply(submit_to("used", 50, 1, JobOptions::default()));
        let [loser, mut winner] = sides;
        winner.merge_with(&loser);
        for side in [winner.restored("n1").0, winner] {
            let names: Vec<&str> = side.ledger.queue_names().map(QueueName::as_str).collect();
            assert_eq!(names, ["used"]);
            assert!(!side.state(1).is_terminal());
        }
    }
}

#[test]
fn a_split_ends_with_a_restore() {
    let [mut one, _] = split_pair(|fixture| drop(fixture.apply(submit(1, JobOptions::default()))));
    assert!(one.ledger.is_merge_pending());
    let (new, _) = one.restored("n1");
    assert_eq!((new.ledger.is_merge_pending(), new.ledger.side()), (false, Side::Both));
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn every_ledger_can_be_restored(past in steps(60), next in steps(20)) {
        let mut old = Fixture::pair();
        old.steps(0, &past);
        let ended = |ledger: &Ledger| {
            let mut ended = Vec::new();
            ledger.each_job(|job| if job.state.is_terminal() { ended.push(job.id) });
            ended
        };
        let before = ended(&old.ledger);
        let (mut new, node) = old.restored("n2");
        let after = ended(&new.ledger);
        prop_assert!(before.iter().all(|id| after.contains(id)));
        new.start(node);
        new.steps(0, &next);
    }
}
