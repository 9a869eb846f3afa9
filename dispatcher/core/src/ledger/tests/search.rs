//! The search for jobs by one text.

use super::*;
use relais_protocol::jobs::kind::JobKind;

#[test]
fn a_search_finds_ids_names_labels_and_commands() {
    let mut fixture = Fixture::new(1);
    let labels = [("team".to_owned(), "Data".to_owned())].into();
    let id = JobId::v7(1_790_000_000_000, 7);
    let spec = JobSpec {
        kind: "exec".into(),
        name: "Nightly Report".into(),
        payload: r#"{"command":["python3","report.py","--day \u0041"],"env":{"KEY":"hidden"}}"#.into(),
        ..spec(JobOptions { labels, ..JobOptions::default() })
    };
    fixture.apply(Record::Submit(Box::new(Submit { id, spec, body_hash: 7, submitted_by: "t".into() })));
    let describe = |kind: JobKind, payload: &str| {
        assert!(kind == JobKind::Exec && payload.contains("report.py"));
        "python3 report.py --day A".to_owned()
    };
    let finds = |text: &str| {
        let filter = JobFilter { search: Some(JobSearch::new(text, describe)), ..JobFilter::default() };
        !fixture.ledger.list(&filter, None, 10, 10).0.is_empty()
    };
    let digits = &id.to_string()[..9];
    for text in [digits, &digits[..4], "nightly", "REPORT.PY", "3 report", "--day a", "team=data", "team:Data", "data"]
    {
        assert!(finds(text), "{text}");
    }
    for text in [&digits[..3], "hidden", "command", "team:x", "9999", "weekly"] {
        assert!(!finds(text), "{text}");
    }
}

#[test]
fn a_list_of_new_jobs_reads_no_old_ones() {
    let mut fixture = Fixture::new(0);
    let submit_at = |fixture: &mut Fixture, now: u64, id_ms: u64| {
        fixture.now = now;
        fixture.apply(submit(JobId::v7(id_ms, now.into()).0, JobOptions::default()));
    };
    (1..=50).for_each(|second| submit_at(&mut fixture, second * 1_000, second * 1_000 - 5));
    let since = |ledger: &Ledger, ms: u64, max_rows: usize| {
        let filter = JobFilter { since: Some(UnixMs(ms)), ..JobFilter::default() };
        let (jobs, next) = ledger.list(&filter, None, 100, max_rows);
        (jobs.iter().map(|job| job.created_at.0).collect::<Vec<_>>(), next)
    };
    assert_eq!(since(&fixture.ledger, 49_000, 2), (vec![50_000, 49_000], None));
    assert_eq!(since(&fixture.ledger, u64::MAX, 2), (vec![], None));

    // A schedule that makes up for a missed run creates a job with an old id.
    submit_at(&mut fixture, 51_000, 40_500);
    fixture.rows.keep(&fixture.ledger.drain_changes());
    let loaded = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();
    for ledger in [&fixture.ledger, &loaded] {
        assert_eq!(since(ledger, 50_000, 13), (vec![50_000, 51_000], None));
    }
}

#[test]
fn a_search_finds_a_task_by_its_arguments_and_its_error() {
    let mut fixture = Fixture::new(0);
    let payload = r#"{"args":["M\u00fcller",88231,"ftp://u:hidden@host"],"kwargs":{"path":"C:\\in"}}"#.into();
    let spec = JobSpec { kind: "external".into(), payload, ..spec(JobOptions::default()) };
    fixture.apply(Record::Submit(Box::new(Submit { id: JobId(1), spec, body_hash: 7, submitted_by: "t".into() })));
    fixture.apply(Record::Cancel { job: JobId(1), reason: "Out of stock".into() });

    let finds = |text| JobSearch::new(text, |_, _| String::new()).finds(&fixture.job(1));
    assert_eq!(["müller", "88231", r"c:\in", "of stock", "hidden"].map(finds), [true, true, true, true, false]);
}
