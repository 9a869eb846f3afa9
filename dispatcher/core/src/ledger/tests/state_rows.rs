//! The state rows of jobs that have waited.

use super::*;
use crate::ledger::jobs::WAITED_MS;

fn held() -> JobOptions {
    JobOptions { start: StartTime::After(WAITED_MS), ..JobOptions::default() }
}

fn job_key(table: u8, id: JobId) -> Vec<u8> {
    tables::key(table, &id.0.to_be_bytes())
}

impl Fixture {
    fn wait(&mut self) {
        self.now += WAITED_MS;
        self.apply(Record::Tick);
    }

    /// Writes a checkpoint. Returns the tables of jobs in which it has set a row.
    fn write_job_rows(&mut self) -> Vec<u8> {
        let changes = self.ledger.drain_changes();
        self.rows.keep(&changes);
        self.ledger.kept();
        let set = changes.iter().filter(|(_, row)| row.is_some()).map(|(key, _)| key[0]);
        set.filter(|table| [tables::JOB, tables::JOB_STATE].contains(table)).collect()
    }

    fn stored(&self) -> Ledger {
        Ledger::load(self.rows.clone(), Index(self.index)).unwrap()
    }
}

#[test]
fn a_job_that_has_waited_writes_only_its_state() {
    let mut fixture = Fixture::new(1);
    let Record::Submit(mut large) = submit(1, held()) else { unreachable!() };
    large.spec.payload = format!("\"{}\"", "x".repeat(100_000));
    fixture.apply(Record::Submit(large));
    assert_eq!(fixture.write_job_rows(), [tables::JOB]);
    fixture.wait();
    assert_eq!(fixture.write_job_rows(), [tables::JOB_STATE]);
    assert_eq!(fixture.stored().job(JobId(1)).unwrap().state.name(), StateName::Running);
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    let ended = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!(fixture.write_job_rows(), [tables::JOB_STATE]);
    assert!(fixture.rows.read(&job_key(tables::JOB_STATE, JobId(1))).unwrap().len() < 256);
    assert_eq!(fixture.stored().job(JobId(1)), Some(ended));

    let key = job_key(tables::JOB, JobId(1));
    let shown = dump::dump(&*fixture.rows, &key, &fixture.rows.read(&key).unwrap()).unwrap();
    assert!(format!("{shown:?}").contains("state: Succeeded"), "an export has the newest state");
    fixture.apply(Record::Delete { job: JobId(1) });
    fixture.write_job_rows();
    assert_eq!((fixture.rows.read(&key), fixture.rows.read(&job_key(tables::JOB_STATE, JobId(1)))), (None, None));
}

#[test]
fn a_job_that_ends_at_once_has_one_row() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    assert_eq!(fixture.write_job_rows(), [tables::JOB]);
}

#[test]
fn a_changed_spec_writes_the_whole_job_and_removes_its_state_row() {
    let mut fixture = Fixture::new(0);
    let expires_at = Some(UnixMs(fixture.now + WAITED_MS));
    fixture.apply(submit(1, JobOptions { expires_at, ..JobOptions::default() }));
    fixture.wait();
    assert_eq!(fixture.write_job_rows(), [tables::JOB_STATE, tables::JOB]);
    assert_eq!(fixture.state(1), StateName::Expired);
    fixture.apply(Record::retry(JobId(1)));
    assert_eq!(fixture.write_job_rows(), [tables::JOB]);
    let job = fixture.stored().job(JobId(1)).unwrap();
    assert_eq!((job.state.name(), job.spec.options().expires_at), (StateName::Queued, None));
}

#[test]
fn the_rows_depend_neither_on_the_times_of_checkpoints_nor_on_when_jobs_are_encoded() {
    let outcome = |(checkpoints, long_queue): (u32, u64)| {
        let mut fixture = Fixture::new(1);
        let expiring = |fixture: &mut Fixture| {
            let expires_at = Some(UnixMs(fixture.now + WAITED_MS));
            fixture.apply(submit(2, JobOptions { expires_at, ..JobOptions::default() }));
        };
        let steps: [fn(&mut Fixture); 10] = [
            |fixture| drop(fixture.apply(submit(1, held()))),
            Fixture::wait,
            |fixture| drop(fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Failed))),
            |fixture| drop(fixture.apply(Record::Delete { job: JobId(1) })),
            |fixture| drop(fixture.apply(submit(1, held()))),
            Fixture::wait,
            expiring,
            Fixture::wait,
            // This changes the spec, so the state row of the expired job must go.
            |fixture| drop(fixture.apply(Record::retry(JobId(2)))),
            |fixture| drop(fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded))),
        ];
        let mut seen = Vec::new();
        for (number, step) in steps.iter().enumerate() {
            fixture.ledger.set_long_queue(long_queue);
            step(&mut fixture);
            if checkpoints >> number & 1 == 1 {
                fixture.write_job_rows();
                fixture.ledger = fixture.stored();
            }
            seen.push([1, 2].map(|id| fixture.ledger.job(JobId(id))));
        }
        assert_eq!([1, 2].map(|id| fixture.state(id)), [StateName::Succeeded, StateName::Running]);
        (seen, fixture.ledger.digest())
    };
    let expected = outcome((0, u64::MAX));
    for case in (0..1 << 10).flat_map(|checkpoints| [(checkpoints, 0), (checkpoints, u64::MAX)]) {
        assert!(outcome(case) == expected, "{case:?}");
    }
}

#[test]
fn a_long_queue_keeps_no_decoded_jobs_and_a_scan_finds_each_once() {
    let mut fixture = Fixture::new(1);
    fixture.ledger.set_long_queue(3);
    for id in [5, 1, 8, 3, 7] {
        fixture.apply(submit(id, JobOptions::default()));
    }
    fixture.write_job_rows();
    fixture.ledger.set_long_queue(5);
    for id in [4, 9, 2, 6] {
        fixture.apply(submit(id, JobOptions::default()));
    }
    let decoded = |fixture: &Fixture| {
        (1..=9).filter(|id| fixture.ledger.jobs.in_memory(JobId(*id)).is_some()).collect::<Vec<_>>()
    };
    assert_eq!(decoded(&fixture), [4, 5], "one runs, and one came while the queue was short");
    fixture.wait();
    for id in [3, 4, 6] {
        fixture.apply(Record::Cancel { job: JobId(id), reason: "".into() });
    }
    fixture.apply(Record::Delete { job: JobId(6) });
    assert_eq!(decoded(&fixture), [5]);

    let (ledger, mut seen) = (&fixture.ledger, Vec::new());
    let mut note = |job: &relais_protocol::jobs::job::Job| {
        seen.push((job.id.0, job.state == JobState::Cancelled));
        true
    };
    ledger.jobs.oldest_first(&ledger.overlay, JobId(0), JobId(9), &mut note);
    ledger.jobs.newest_first(&ledger.overlay, JobId(2), JobId(8), &mut note);
    assert_eq!(seen, [1, 2, 3, 4, 5, 7, 8, 9, 8, 7, 5, 4, 3, 2].map(|id| (id, [3, 4].contains(&id))));
}

#[test]
fn scans_find_each_state_in_both_directions() {
    let mut fixture = Fixture::new(0);
    let is_cancelled = |id: u128| id % 3 != 0 && !(400..700).contains(&id);
    for id in 1..=1_200 {
        fixture.apply_unchecked(submit(id, JobOptions::default()));
    }
    fixture.wait();
    for id in (1..=1_200).filter(|id| is_cancelled(*id)) {
        fixture.apply_unchecked(Record::Cancel { job: JobId(id), reason: "".into() });
    }
    fixture.write_job_rows();
    let (ledger, mut seen) = (fixture.stored(), Vec::new());
    ledger.check_invariants().unwrap();
    let mut note = |job: &relais_protocol::jobs::job::Job| {
        seen.push((job.id.0, job.state == JobState::Cancelled));
        true
    };
    ledger.jobs.oldest_first(&ledger.overlay, JobId(5), JobId(1_190), &mut note);
    ledger.jobs.newest_first(&ledger.overlay, JobId(5), JobId(1_190), &mut note);
    assert_eq!(seen, (5..=1_190).chain((5..=1_190).rev()).map(|id| (id, is_cancelled(id))).collect::<Vec<_>>());
}

#[test]
fn an_entry_with_earlier_rules_writes_no_state_rows() {
    let mut fixture = Fixture::new(1);
    fixture.apply(submit(1, held()));
    fixture.now += WAITED_MS;
    let batch = Batch { rules: 5, ..fixture.batch(vec![Record::Tick]) };
    fixture.ledger.apply_batch(Index(fixture.index + 1), batch);
    assert_eq!((fixture.state(1), fixture.write_job_rows()), (StateName::Running, vec![tables::JOB]));
}
