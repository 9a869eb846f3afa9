//! Files that travel with jobs. The random histories of other tests have such jobs, too.

use super::merge::split_pair;
use super::*;
use bytes::Bytes;
use relais_protocol::fields::field;
use relais_protocol::jobs::file::{FileHash, FilePiece, JobFile, PIECE_BYTES};
use relais_protocol::jobs::group::GroupSize;
use relais_protocol::schedules::schedule::{Missed, Overlap, Schedule, ScheduleSet};

/// The length of a file with two pieces.
const LONG: u64 = PIECE_BYTES as u64 + 5;

fn hash(number: u8) -> FileHash {
    FileHash([number; 32])
}

fn piece_of(number: u8, size: u64, index: u32) -> Record {
    let length = (size as usize - index as usize * PIECE_BYTES).min(PIECE_BYTES);
    let bytes = Bytes::from(vec![number; length]);
    Record::FilePiece(Box::new(FilePiece { sha256: hash(number), size, index, bytes }))
}

/// Stores a short file.
pub(super) fn store(number: u8) -> Record {
    piece_of(number, 3, 0)
}

fn with_size(mut spec: JobSpec, number: u8, size: u64) -> JobSpec {
    let file = |path: &str| JobFile { path: path.into(), mode: 0o644, size, sha256: hash(number) };
    spec.kind = "exec".into();
    // The same content under two paths counts once.
    spec.payload = r#"{"command":["a"]}"#.into();
    spec.fields.set(field::Files(vec![file("a"), file("b/c")]));
    spec
}

/// Adds a short file to the spec of a job.
pub(super) fn with_file(spec: JobSpec, number: u8) -> JobSpec {
    with_size(spec, number, 3)
}

fn submit_with(id: u128, spec: JobSpec) -> Record {
    Record::Submit(Box::new(Submit { id: JobId(id), spec, body_hash: 7, submitted_by: "t".into() }))
}

fn needs(number: u8) -> JobSpec {
    with_file(spec(JobOptions::default()), number)
}

/// Returns which files are complete, and the number of rows in the three tables of files.
fn stored(fixture: &mut Fixture) -> (Vec<u8>, usize) {
    fixture.ledger = fixture.load_snapshot();
    let complete = (1..9).filter(|number| [3, LONG].iter().any(|size| fixture.ledger.has_file(hash(*number), *size)));
    let (complete, mut rows) = (complete.collect(), 0);
    for table in [tables::FILE, tables::FILE_PIECE, tables::FILE_EXPIRY] {
        fixture.ledger.overlay.scan(&[table], &[table + 1], false, |_, _| {
            rows += 1;
            true
        });
    }
    (complete, rows)
}

fn end(fixture: &mut Fixture, id: u128) {
    let fence = fixture.fence(id);
    assert_eq!(fixture.apply(finish(id, fence, AttemptOutcome::Succeeded)), Outcome::Done);
}

#[test]
fn jobs_share_a_file_until_the_last_one_is_deleted() {
    let mut fixture = Fixture::new(9);
    assert_eq!(fixture.apply(submit_with(1, needs(1))), Outcome::Refused(Refusal::FileMissing));
    assert!(fixture.ledger.job(JobId(1)).is_none());
    for _ in 0..2 {
        assert_eq!(fixture.apply(store(1)), Outcome::Done);
    }
    for id in 1..=5 {
        assert!(matches!(fixture.apply(submit_with(id, needs(1))), Outcome::Submitted { deduplicated: false, .. }));
        end(&mut fixture, id);
    }
    assert_eq!(stored(&mut fixture), (vec![1], 2), "the file and its piece");
    fixture.apply(Record::Delete { job: JobId(1) });
    // Retention deletes the others.
    fixture.now += 60_000;
    let forget = |before| Record::Forget { from: JobId(0), before: UnixMs(before), surplus: 0 };
    assert_eq!(stored(&mut fixture).0, [1]);
    let now = fixture.now;
    assert!(matches!(fixture.apply(forget(now)), Outcome::Forgot { count: 4, .. }));
    assert_eq!(stored(&mut fixture), (vec![], 0));
}

#[test]
fn files_are_complete_only_with_all_pieces_in_order() {
    let mut fixture = Fixture::new(1);
    let long = with_size(spec(JobOptions::default()), 2, LONG);
    assert_eq!(fixture.apply(piece_of(2, LONG, 1)), Outcome::Refused(Refusal::FileMissing));
    fixture.apply(piece_of(2, LONG, 0));
    assert_eq!(fixture.apply(submit_with(1, long.clone())), Outcome::Refused(Refusal::FileMissing));
    fixture.apply(piece_of(2, LONG, 1));
    assert!(!fixture.ledger.has_file(hash(2), LONG + 1), "a client may claim another length");
    assert!(matches!(fixture.apply(submit_with(1, long)), Outcome::Submitted { .. }));
    assert_eq!(fixture.ledger.file_piece(hash(2), 1).unwrap(), vec![2; 5]);
    assert_eq!(fixture.ledger.file_piece(hash(2), 2), None);
}

#[test]
fn files_without_a_user_expire() {
    let mut fixture = Fixture::new(1);
    fixture.apply(store(1));
    fixture.apply(store(2));
    fixture.now += 3_000_000;
    // A submit that is under way stores its pieces again.
    fixture.apply(store(2));
    fixture.apply(store(3));
    fixture.apply(submit_with(1, needs(3)));
    fixture.now += 1_000_000;
    fixture.apply(Record::HashRows);
    assert_eq!(stored(&mut fixture).0, [2, 3]);
    fixture.now += 9_000_000;
    fixture.apply(Record::HashRows);
    assert_eq!(stored(&mut fixture), (vec![3], 2));
}

#[test]
fn groups_schedules_and_follow_up_jobs_keep_their_files() {
    let mut fixture = Fixture::new(2);
    (1..=4).for_each(|number| drop(fixture.apply(store(number))));
    let follows = JobOptions { on_complete: Some(Box::new(needs(2))), ..JobOptions::default() };
    let Record::SubmitGroup(mut group) = groups::submit_group(1, GroupSize::Count(3), follows) else { unreachable!() };
    group.spec = with_file(group.spec, 1);
    assert!(matches!(fixture.apply(Record::SubmitGroup(group)), Outcome::Grouped { .. }));
    let name = relais_protocol::schedules::schedule::ScheduleName::parse("s").unwrap();
    let schedule = |number| Schedule {
        name: name.clone(),
        cron: "* * * * * *".into(),
        time_zone: "UTC".into(),
        job: needs(number),
        missed: Missed::Skip,
        overlap: Overlap::Allow,
        fields: Default::default(),
    };
    for number in [3, 4] {
        fixture.apply(Record::ScheduleSet(Box::new(ScheduleSet { schedule: schedule(number), paused: None })));
    }
    fixture.apply(store(3));
    assert_eq!(stored(&mut fixture).0, [1, 2, 3, 4]);
    let other = ScheduleSet { schedule: schedule(9), paused: None };
    assert_eq!(fixture.apply(Record::ScheduleSet(Box::new(other))), Outcome::Refused(Refusal::FileMissing));

    // All members end, then the job that follows them.
    loop {
        let running: Vec<JobId> = fixture.ledger.running_on(NodeId(1)).map(|(job, _)| job).collect();
        if running.is_empty() {
            break;
        }
        running.iter().for_each(|job| end(&mut fixture, job.0));
    }
    let jobs = fixture.jobs();
    assert_eq!(jobs.len(), 4);
    assert!(jobs.iter().all(|job| job.state.name() == StateName::Succeeded && job.spec.files().len() == 2));
    jobs.iter().for_each(|job| assert_eq!(fixture.apply(Record::Delete { job: job.id }), Outcome::Done));
    fixture.apply(Record::ScheduleRemoved(name));
    fixture.now += 9_000_000;
    fixture.apply(Record::HashRows);
    assert_eq!(stored(&mut fixture), (vec![], 0));
}

#[test]
fn merged_jobs_bring_their_files() {
    let [mut loser, mut winner] = split_pair(|fixture| {
        fixture.apply(piece_of(1, LONG, 0));
        fixture.apply(piece_of(1, LONG, 1));
        fixture.apply(submit_with(10, with_size(spec(JobOptions::default()), 1, LONG)));
    });
    // The winner deletes a file that the other side needs for another job.
    end(&mut winner, 10);
    winner.apply(Record::Delete { job: JobId(10) });
    assert_eq!(stored(&mut winner), (vec![], 0));
    loser.apply(submit_with(11, with_size(spec(JobOptions::default()), 1, LONG)));
    loser.apply(store(2));
    loser.apply(submit_with(12, needs(2)));
    winner.merge_with(&loser);
    assert_eq!(stored(&mut winner), (vec![1, 2], 5));
    assert_eq!(winner.ledger.file_piece(hash(1), 1), loser.ledger.file_piece(hash(1), 1));
    winner.merge_with(&loser);
    assert_eq!(stored(&mut winner), (vec![1, 2], 5), "a second merge changes nothing");
}

/// Returns the record that stores the list of these short files, and a job with that set.
fn set_of(number: u8, members: &[u8]) -> (Record, JobSpec) {
    let lines: Vec<String> = members.iter().map(|member| format!("{} 644 3 src/{member}\n", hash(*member))).collect();
    let bytes = Bytes::from(lines.concat());
    let set = JobFile { path: JobFile::SET_PATH.into(), mode: 0o644, size: bytes.len() as u64, sha256: hash(number) };
    let list = FilePiece { sha256: set.sha256, size: set.size, index: 0, bytes };
    let mut job = needs(1);
    job.fields.set(field::Files(vec![set]));
    (Record::FilePiece(Box::new(list)), job)
}

fn delete_and_wait(fixture: &mut Fixture, id: u128) {
    end(fixture, id);
    assert_eq!(fixture.apply(Record::Delete { job: JobId(id) }), Outcome::Done);
    fixture.now += 9_000_000;
    fixture.apply(Record::HashRows);
}

#[test]
fn a_set_keeps_its_files_until_its_last_user_is_deleted() {
    let mut fixture = Fixture::new(9);
    let (old_list, old) = set_of(20, &[1, 2]);
    let (new_list, new) = set_of(21, &[2, 3]);
    for record in [old_list, new_list, store(1), store(3)] {
        fixture.apply(record);
    }
    assert_eq!(fixture.apply(submit_with(1, old.clone())), Outcome::Refused(Refusal::FileMissing));

    fixture.apply(store(2));
    for (id, job) in [(1, old.clone()), (2, old), (3, new)] {
        assert!(matches!(fixture.apply(submit_with(id, job)), Outcome::Submitted { .. }));
    }
    for (id, left) in [(1, vec![1, 2, 3]), (2, vec![2, 3]), (3, vec![])] {
        delete_and_wait(&mut fixture, id);
        assert_eq!(stored(&mut fixture).0, left);
    }
    assert_eq!(stored(&mut fixture).1, 0);
}

#[test]
fn a_merged_job_brings_a_set_that_the_other_side_has_deleted() {
    let [mut loser, mut winner] = split_pair(|fixture| {
        let (list, job) = set_of(20, &[1, 2]);
        for record in [list, store(1), store(2), submit_with(10, job)] {
            fixture.apply(record);
        }
    });
    delete_and_wait(&mut winner, 10);
    assert_eq!(stored(&mut winner), (vec![], 0));

    loser.apply(submit_with(11, set_of(20, &[1, 2]).1));
    winner.merge_with(&loser);
    winner.now += 9_000_000;
    winner.apply(Record::HashRows);
    assert_eq!(stored(&mut winner).0, [1, 2]);
}
