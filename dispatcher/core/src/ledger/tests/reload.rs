//! A ledger that is loaded from its rows, after a restart or from a snapshot, must equal the original: in memory, in
//! its exports, and in its further behaviour.

use super::super::merge::export::TABLES;
use super::join_laws::steps;
use super::merge::split_pair;
use super::*;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::cluster::history::Side;
use relais_protocol::jobs::group::GroupSize;
use relais_protocol::schedules::schedule::{DueSchedule, Missed, Overlap, Schedule, ScheduleSet};

/// Describes all tables in memory, except the ready queues, which the consistency check compares with the rows.
pub(super) fn tables(ledger: &Ledger) -> Vec<String> {
    let groups: Vec<_> = ledger.groups().map(|id| ledger.group(id)).collect();
    let tombstones: Vec<_> = ledger.tombstones.after(None).collect();
    let schedules: Vec<_> = ledger.schedules().collect();
    let places = ledger.nodes().map(|row| row.id).chain([NodeId::EXTERNAL_WORKER]);
    let running: Vec<_> = places.map(|id| (id, ledger.running_on(id).collect::<Vec<_>>())).collect();
    vec![
        ledger.cluster.describe(),
        format!("nodes {:?} {:?}", ledger.nodes().collect::<Vec<_>>(), ledger.removed_nodes()),
        format!("running {running:?}"),
        format!("tombstones {tombstones:?}"),
        format!("schedules {schedules:?}"),
        format!("groups {groups:?} {}", ledger.groups.has_due()),
        format!("notices {:?}", ledger.pending_webhooks().collect::<Vec<_>>()),
        ledger.jobs.describe_deadlines(),
        ledger.groups.describe_dependencies(),
    ]
}

impl Fixture {
    /// Returns the ledger of a node that received all rows in a snapshot.
    pub(super) fn load_snapshot(&mut self) -> Ledger {
        let digest = self.ledger.digest();
        let mut all = Vec::new();
        self.ledger.overlay.scan(&[0], &[0xff], false, |key, row| {
            all.push((key.to_vec(), Some(row.to_vec())));
            true
        });
        let rows = Arc::new(MemoryRows::default());
        rows.keep(&all.into_iter().collect());
        let mut installed = Ledger::load(rows, self.ledger.applied()).unwrap();
        installed.check_invariants().unwrap();
        assert_eq!(installed.digest(), digest);
        installed
    }
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn reloaded_ledgers_behave_the_same(past in steps(60), next in steps(20)) {
        let mut fixture = Fixture::pair();
        fixture.steps(0, &past);
        let mut installed = fixture.load_snapshot();
        prop_assert_eq!(tables(&installed), tables(&fixture.ledger));
        for step in next {
            let record = fixture.record_of(0, step);
            let batch = fixture.batch(vec![record]);
            fixture.index += 1;
            let [one, other] = [&mut fixture.ledger, &mut installed]
                .map(|ledger| ledger.apply_batch(Index(fixture.index), batch.clone()));
            prop_assert_eq!((one.outcomes, one.events), (other.outcomes, other.events));
        }
        prop_assert_eq!(tables(&installed), tables(&fixture.ledger));
    }

    #[test]
    fn exports_are_complete_for_all_chunk_sizes(past in steps(60)) {
        let mut fixture = Fixture::pair();
        fixture.steps(0, &past);
        assert_exports_all(&mut fixture);
    }
}

/// Checks that an export contains all rows, in one chunk and in chunks with one row each.
fn assert_exports_all(fixture: &mut Fixture) {
    fixture.ledger = fixture.load_snapshot();
    let since = (Generation(0), Index(0));
    let whole = fixture.exported_by(since, usize::MAX).concat();
    let mut stored = 0;
    fixture.ledger.overlay.scan(&[0], &[0xff], false, |key, _| {
        stored += usize::from(TABLES.contains(&key[0]));
        true
    });
    assert_eq!(whole.len(), stored);
    assert_eq!(fixture.exported_by(since, 1).concat(), whole);
}

fn schedule() -> ScheduleName {
    ScheduleName::parse("s").unwrap()
}

fn token(name: &str) -> Record {
    let (id, hash, created_at) = (7, [1; 32], UnixMs(1));
    Record::TokenCreated(Box::new(Token {
        id,
        name: name.into(),
        role: TokenRole::Read,
        hash,
        created_at,
        expires_at: None,
        fields: Default::default(),
    }))
}

/// Creates a running job, a token and a schedule.
fn past(fixture: &mut Fixture) {
    fixture.apply(submit(1, JobOptions::default()));
    fixture.apply(token("before"));
    let schedule = Schedule {
        name: schedule(),
        cron: "* * * * * *".into(),
        time_zone: "UTC".into(),
        job: spec(JobOptions::default()),
        missed: Missed::Skip,
        overlap: Overlap::Allow,
        fields: Default::default(),
    };
    fixture.apply(Record::ScheduleSet(Box::new(ScheduleSet { schedule, paused: None })));
}

/// Changes each of them, so that their rows are newer than the split.
fn change_rows(fixture: &mut Fixture) {
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    fixture.apply(token("after"));
    let of = fixture.ledger.schedule(&schedule()).unwrap().0.defined;
    fixture.now = 60_000;
    fixture.apply(Record::ScheduleMissed(
        Box::new(DueSchedule { name: schedule(), of, scheduled_at: UnixMs(50_000), fields: Default::default() }),
        1,
    ));
}

/// Ends and deletes each of them.
fn delete_rows(fixture: &mut Fixture) {
    fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
    let tombstone =
        [Record::Delete { job: JobId(1) }, Record::TokenRevoked { id: 7 }, Record::ScheduleRemoved(schedule())];
    assert!(tombstone.into_iter().all(|record| fixture.apply(record) == Outcome::Done));
}

fn left(fixture: &Fixture) -> [bool; 3] {
    let ledger = &fixture.ledger;
    [ledger.job(JobId(1)).is_some(), ledger.tokens().count() > 0, ledger.schedules().count() > 0]
}

#[test]
fn deletions_survive_a_snapshot() {
    for winner_deletes in [true, false] {
        let [mut loser, mut winner] = split_pair(past);
        let (deleting, other) = if winner_deletes { (&mut winner, &mut loser) } else { (&mut loser, &mut winner) };
        change_rows(other);
        delete_rows(deleting);
        deleting.ledger = deleting.load_snapshot();
        assert_eq!((left(deleting), left(other)), ([false; 3], [true; 3]));
        winner.merge_with(&loser);
        assert_eq!(left(&winner), [false; 3], "the winner had deleted them: {winner_deletes}");
        winner.ledger = winner.load_snapshot();
        winner.apply(submit(1, JobOptions::default()));
        assert_eq!(winner.ledger.job(JobId(1)).unwrap().rerun, 1, "it begins another life");
    }
}

#[test]
fn tombstones_are_kept_while_a_merge_is_pending() {
    const HOUR_MS: u64 = 3_600_000;
    let tombstones = |fixture: &mut Fixture| {
        fixture.apply(Record::HashRows);
        fixture.ledger = fixture.load_snapshot();
        fixture.ledger.tombstones.after(None).count()
    };
    for (is_whole, left) in [(true, 0), (false, 3)] {
        let mut fixture = Fixture::pair();
        past(&mut fixture);
        delete_rows(&mut fixture);
        if !is_whole {
            fixture.take_over(1, 5, Side::Odd, 0);
        }
        fixture.now += 23 * HOUR_MS;
        assert_eq!(tombstones(&mut fixture), 3);
        fixture.now += 2 * HOUR_MS;
        assert_eq!(tombstones(&mut fixture), left);
    }
}

fn report(epoch: u64) -> FailoverReport {
    let failover = Failover {
        epoch: Epoch(epoch),
        generation: Generation(0),
        from: None,
        to: NodeId(1),
        cause: "silent".into(),
        suspected_at: UnixMs(1),
        elected_at: UnixMs(2),
        first_dispatch_at: None,
        unavailable_ms: 1,
        adopted: 0,
        retried: 0,
        lost_attempts: 0,
    };
    let (confirmed_at, reconciled_at, fates) = (None, None, Vec::new());
    FailoverReport { failover, confirmed_at, reconciled_at, running: 0, kept: 0, duplicate: 0, fates }
}

/// Only the newest failovers are kept.
#[test]
fn snapshots_and_exports_contain_all_tables() {
    let mut fixture = Fixture::pair();
    past(&mut fixture);
    fixture.apply(Record::Setting { key: "lease".into(), value: "2s".into() });
    fixture.apply(groups::submit_group(1, GroupSize::Inputs("1\n2".into()), JobOptions::default()));
    fixture.take_over(1, 5, Side::Odd, 0);
    for epoch in 1..=230 {
        fixture.apply(Record::FailoverReported(Box::new(report(epoch))));
    }
    let installed = fixture.load_snapshot();
    assert_eq!(tables(&installed), tables(&fixture.ledger));
    let oldest = installed.failovers().next().unwrap().epoch;
    let reports = installed.failovers().filter_map(|failover| installed.failover_report(failover.epoch));
    assert_eq!((oldest, installed.failovers().count(), reports.count()), (Epoch(31), 200, 50));
    assert_exports_all(&mut fixture);
}

#[test]
fn merges_include_failovers() {
    let [mut loser, mut winner] = split_pair(past);
    loser.apply(Record::FailoverReported(Box::new(report(9))));
    winner.merge_with(&loser);
    assert_eq!(winner.ledger.failovers().map(|failover| failover.epoch).collect::<Vec<_>>(), [Epoch(9)]);
}
