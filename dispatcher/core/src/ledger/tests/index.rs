//! The index of jobs gives the answers that the rows give, and reads few of them.

use super::*;
use relais_protocol::fields::field;
use relais_protocol::queues::queue::QueuePattern;

/// Submits a job whose queue, name, task, schedule and label have these numbers.
fn numbered(id: u128, [queue, name, task, schedule, label]: [u8; 5]) -> Record {
    let mut options = JobOptions { labels: [("shop".to_owned(), label.to_string())].into(), ..JobOptions::default() };
    options.requires.fields.set(field::Task(format!("t{task}")));
    let spec = JobSpec {
        kind: "external".into(),
        queue: QueueName::parse(&format!("q{queue}")).unwrap(),
        name: format!("name-{name}"),
        ..spec(options)
    };
    Record::Submit(Box::new(Submit {
        id: JobId(id),
        spec,
        body_hash: 0,
        submitted_by: format!("schedule/s{schedule}"),
    }))
}

fn cancel(id: u128) -> Record {
    Record::Cancel { job: JobId(id), reason: "".into() }
}

const CONDITIONS: [fn(&mut JobFilter); 10] = [
    |filter| filter.states = vec![StateName::Cancelled],
    |filter| filter.queue = Some("q1".into()),
    |filter| filter.queues = vec![QueuePattern::parse("q1*").unwrap()],
    |filter| filter.name = Some("e-1".into()),
    |filter| filter.name_is = Some("name-1".into()),
    |filter| filter.task = Some("t1".into()),
    |filter| filter.schedule_names = vec!["former".into(), "s1".into()],
    |filter| filter.labels = vec![("shop".into(), "1".into())],
    |filter| filter.until = Some(UnixMs(1_060)),
    |filter| filter.since = Some(UnixMs(1_030)),
];

fn filter_of(conditions: &[usize]) -> JobFilter {
    let mut filter = JobFilter::default();
    conditions.iter().for_each(|at| CONDITIONS[*at](&mut filter));
    filter
}

fn pages<T>(read: impl Fn(Option<JobId>) -> (T, Option<JobId>)) -> Vec<T> {
    std::iter::successors(Some(read(None)), |(_, next)| next.map(|next| read(Some(next))))
        .map(|(page, _)| page)
        .collect()
}

#[test]
fn a_rare_job_is_found_in_one_block_in_whatever_order_the_jobs_have_come() {
    let orders: [fn(u128) -> u128; 3] = [|n| n, |n| 601 - n, |n| n * 250 % 601];
    for order in orders {
        let mut fixture = Fixture::new(0);
        for id in (1..=600).map(order) {
            fixture.apply_unchecked(numbered(id, [u8::from(id == 100); 5]));
        }
        fixture.apply(cancel(100));

        for condition in 0..8 {
            let filter = filter_of(&[condition]);
            let (jobs, next) = fixture.ledger.list(&filter, None, 50, 20);
            assert_eq!((jobs.len(), next), (1, None), "{filter:?}");
            let without_rows = fixture.ledger.count(&filter, CountBy::State, None, 0);
            assert_eq!(without_rows, ([("cancelled".to_owned(), 1)].into(), None), "{filter:?}");
        }
    }
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn lists_and_counts_agree_with_the_rows(
        steps in proptest::collection::vec((0u8..5, 1u128..80, proptest::array::uniform5(0u8..2)), 1..250),
        filters in proptest::collection::vec(proptest::collection::vec(0..CONDITIONS.len(), 0..4), 20),
    ) {
        let mut fixture = Fixture::new(0);
        for (what, id, numbers) in steps {
            fixture.now += 1;
            fixture.apply_unchecked(if what < 2 { numbered(id, numbers) } else { cancel(id) });
            if what > 2 {
                fixture.apply(Record::Delete { job: JobId(id) });
            }
        }

        let ledger = &fixture.ledger;
        for filter in filters.iter().map(|conditions| filter_of(conditions)) {
            let (expected, _) = ledger.list_without_index(&filter, None, usize::MAX, usize::MAX);
            prop_assert_eq!(&pages(|before| ledger.list(&filter, before, 3, 5)).concat(), &expected);

            let count = |by, name: &str| -> u64 {
                pages(|before| ledger.count(&filter, by, before, 1)).iter().filter_map(|page| page.get(name)).sum()
            };
            let queued = expected.iter().filter(|job| job.state == JobState::Queued).count();
            let in_queue = expected.iter().filter(|job| job.spec.queue.as_str() == "q0").count();
            prop_assert_eq!(count(CountBy::State, "queued"), queued as u64);
            prop_assert_eq!(count(CountBy::Queue, "q0"), in_queue as u64);
        }
    }
}
