//! Namespaces, the keys of tasks, paused shares and failure handlers.

use super::leases::{asks, completed, external};
use super::shares::in_share;
use super::*;
use relais_protocol::fields::field;
use relais_protocol::jobs::group::completion_of;
use relais_protocol::jobs::lease::{LeaseOutcome, NAMESPACE_KEY};
use relais_protocol::jobs::spec::{CELERY_NAMESPACE_LABEL, OnConflict, Requires, Unique};

fn unique_task(id: u128, task: &str) -> Record {
    let unique = Some(Unique { key: "user-7".into(), for_ms: None, on_conflict: OnConflict::Return });
    let mut options = JobOptions { unique, ..JobOptions::default() };
    options.requires.fields.set(field::Task(task.into()));
    external("default", 50, id, options)
}

fn lease_all(fixture: &mut Fixture) -> Vec<u128> {
    let Outcome::Leased(leases) = fixture.apply(Record::Lease(Box::new(asks(10, &[])))) else { panic!("no leases") };
    leases.iter().map(|(job, _)| job.0).collect()
}

#[test]
fn a_key_from_before_the_upgrade_holds_for_its_own_task_only() {
    let mut fixture = Fixture::new(1);
    fixture.index += 1;
    let by_old_rules = Batch { rules: 9, ..fixture.batch(vec![unique_task(1, "mail"), unique_task(2, "index")]) };
    let outcomes = fixture.ledger.apply_batch(Index(fixture.index), by_old_rules).outcomes.each;
    assert!(matches!(outcomes[1], Outcome::Submitted { id: JobId(1), .. }), "replicas must agree with 0.9.0");

    for (id, task, holder) in [(3, "mail", 1), (4, "index", 4), (5, "index", 4)] {
        let outcome = fixture.apply(unique_task(id, task));
        assert!(matches!(outcome, Outcome::Submitted { id, .. } if id.0 == holder), "{outcome:?}");
    }
    assert_eq!(fixture.ledger.unique_holders("user-7").len(), 2);

    fixture.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    assert!(matches!(fixture.apply(unique_task(6, "mail")), Outcome::Submitted { deduplicated: false, .. }));
}

#[test]
fn namespaces_match_whether_they_are_fields_or_the_labels_of_0_9_0() {
    let mut jobs = [(); 3].map(|()| Requires { kind: Some("external".into()), ..Requires::default() });
    jobs[1].fields.set(field::Namespace("staging".into()));
    jobs[2].labels.insert(CELERY_NAMESPACE_LABEL.into(), "staging".into());

    for (label, taken) in [
        (None, [true, false, false]),
        (Some((NAMESPACE_KEY, "default")), [true, false, false]),
        (Some((NAMESPACE_KEY, "staging")), [false, true, true]),
        (Some((CELERY_NAMESPACE_LABEL, "staging")), [true, true, true]),
        (Some((CELERY_NAMESPACE_LABEL, "production")), [true, false, false]),
    ] {
        let mut worker = asks(1, &[]);
        worker.labels.extend(label.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert_eq!(jobs.each_ref().map(|job| worker.takes(job)), taken, "{label:?}");
    }
}

#[test]
fn a_pause_survives_a_restart_and_is_never_shortened() {
    let mut fixture = Fixture::new(1);
    let pause = |ms| Record::SharePaused(QueueName::default(), "acme".into(), Some(ms));
    fixture.apply(pause(60_000));
    fixture.apply(pause(1_000));
    fixture = fixture.reloaded();

    for (id, share) in [(1, "acme"), (2, "globex")] {
        fixture.apply(in_share(share, external("default", 50, id, JobOptions::default())));
    }
    fixture.now += 59_000;
    assert_eq!(lease_all(&mut fixture), [2]);
    fixture.now += 1_000;
    assert_eq!(lease_all(&mut fixture), [1]);
}

#[test]
fn a_pause_outlasts_the_last_job_of_its_queue() {
    let mut fixture = Fixture::new(1);
    let pause = |ms| Record::SharePaused(QueueName::default(), "acme".into(), ms);
    let submit = |id| in_share("acme", external("default", 50, id, JobOptions::default()));
    fixture.apply(pause(None));
    fixture.apply(submit(1));
    fixture.apply(pause(Some(60_000)));
    fixture.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    fixture.apply(Record::Delete { job: JobId(1) });

    fixture.apply(submit(2));
    assert!(lease_all(&mut fixture).is_empty());
    fixture.apply(pause(None));
    assert_eq!(lease_all(&mut fixture), [2]);
}

#[test]
fn a_failure_handler_follows_a_lost_worker_but_no_success_or_cancellation() {
    let mut fixture = Fixture::new(1);
    let mut handler = spec(JobOptions::default());
    handler.fields.set(field::OnlyOnFailure(()));
    for id in 1..=3 {
        let options = JobOptions { on_complete: Some(Box::new(handler.clone())), ..at_most_once() };
        fixture.apply(external("default", 50, id, options));
    }

    fixture.apply(Record::Cancel { job: JobId(3), reason: "".into() });
    lease_all(&mut fixture);
    fixture.end_lease(1, LeaseOutcome::Expired);
    fixture.end_lease(2, completed("1"));

    let [lost, succeeded, cancelled] = [1, 2, 3].map(|id| fixture.ledger.job(completion_of(JobId(id))));
    assert!(lost.unwrap().spec.fields.ended_with().is_some());
    assert_eq!((succeeded, cancelled), (None, None));
}
