//! A waiting job is started at once, or gets another priority.

use super::*;

#[test]
fn a_started_job_comes_before_those_that_arrive_after_it() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(submit(2, JobOptions { start: StartTime::After(3_600_000), ..JobOptions::default() }));

    fixture.now += 5_000;
    for _ in 0..2 {
        fixture.apply(Record::StartNow(JobId(2)));
        assert_eq!(fixture.state(2), StateName::Queued);
    }
    fixture.now += 5_000;
    fixture.apply(submit(3, JobOptions::default()));

    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    assert_eq!([2, 3].map(|id| fixture.state(id)), [StateName::Running, StateName::Queued]);
}

#[test]
fn a_higher_priority_overtakes_the_queue() {
    let mut fixture = Fixture::new(1);
    for id in 1..=3 {
        fixture.apply(submit(id, JobOptions::default()));
    }

    fixture.now += 5_000;
    fixture.apply(Record::PrioritySet(JobId(3), 90));
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    assert_eq!([2, 3].map(|id| fixture.state(id)), [StateName::Queued, StateName::Running]);
}
