//! Tests of the quota for all output together: which output is deleted when the quota or the disk is full.

use relais_protocol::ids::JobId;
use relais_worker::output::{CopyPart, Output, Protection, Quota, Shelf, Start, Stream, StreamLimits, View};
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// The disk space that a short segment takes up.
const BLOCK: u64 = 4_096;
const SMALL: StreamLimits = StreamLimits { segment_bytes: 100, head_segments: 2, tail_segments: 2 };

fn open(folder: &Path, quota: Quota) -> Output {
    Output::with_limits(folder.join("o"), SMALL).unwrap().with_quota(quota)
}

fn blocks(count: u64) -> Quota {
    Quota { max_bytes: Some(count * BLOCK), free_bytes: 0 }
}

async fn write(output: &Output, job: u128, bytes: usize) {
    output.capture(JobId(job), 1).write(Stream::Stdout, vec![b'x'; bytes]).await;
}

async fn kept(output: &Output) -> Vec<u128> {
    let mut jobs: Vec<u128> = output.jobs().await.unwrap().into_iter().map(|job| job.0).collect();
    jobs.sort_unstable();
    jobs
}

#[tokio::test]
async fn the_oldest_output_of_ended_jobs_is_deleted_first() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), blocks(4));
    for job in [9, 8, 7, 6, 5, 4] {
        write(&output, job, 10).await;
    }
    assert_eq!(kept(&output).await, [4, 5, 6, 7], "the jobs that ended last, regardless of their ids");
    let usage = output.usage();
    assert_eq!((usage.bytes, usage.dropped_bytes), (4 * BLOCK, 2 * BLOCK));
    output.remove(JobId(7)).await.unwrap();
    assert_eq!(output.usage().bytes, 3 * BLOCK);
    write(&output, 3, 10).await;
    assert_eq!(kept(&output).await, [3, 4, 5, 6], "removed output has made room");
}

#[tokio::test]
async fn output_of_earlier_runs_is_counted_and_deleted_by_age() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), Quota::default());
    for job in 1..=4 {
        write(&output, job, 10).await;
    }
    let newest = folder.path().join("o").join(JobId(1).to_string()).join("1.out.0");
    File::open(newest).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 33)).unwrap();
    let output = open(folder.path(), blocks(2));
    let capture = output.capture(JobId(5), 1);
    capture.write(Stream::Stdout, b"new".to_vec()).await;
    output.count_stored().await.unwrap();
    assert_eq!(output.usage().bytes, 5 * BLOCK, "output of this run is counted once");
    output.make_room().await.unwrap();
    assert_eq!(kept(&output).await, [1, 5]);
    assert_eq!(output.usage().bytes, 2 * BLOCK);
}

#[tokio::test]
async fn running_jobs_share_the_quota_and_keep_their_newest_output() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), blocks(4));
    let (first, second) = (output.capture(JobId(1), 1), output.capture(JobId(2), 1));
    // Each write fills a segment.
    for number in 0..100 {
        for capture in [&first, &second] {
            capture.write(Stream::Stdout, format!("{number:072}").into_bytes()).await;
            assert!(output.usage().bytes <= 4 * BLOCK, "{:?}", output.usage());
        }
    }
    for job in [JobId(1), JobId(2)] {
        // There may be a gap before, which counts, too.
        let chunk = output.read(job, 1, View::Merged, Start::End(72), 200).await.unwrap();
        assert_eq!(chunk.bytes(), format!("{:072}", 99).into_bytes());
        assert!(chunk.truncated && chunk.lengths.stdout == 7_200, "{chunk:?}");
    }
}

#[tokio::test]
async fn positions_are_correct_when_a_full_disk_drops_output() {
    let folder = tempfile::tempdir().unwrap();
    write(&open(folder.path(), Quota::default()), 1, 10).await;
    let full = Quota { max_bytes: None, free_bytes: u64::MAX / 2 };
    let output = open(folder.path(), full);
    output.count_stored().await.unwrap();
    output.make_room().await.unwrap();
    assert_eq!((kept(&output).await, output.usage().bytes), (vec![], 0));
    let capture = output.capture(JobId(2), 1);
    capture.write(Stream::Stdout, vec![b'x'; 1_000]).await;
    assert_eq!(kept(&output).await, []);
    let captured = capture.finish();
    assert_eq!((captured.stdout, captured.tail.len(), captured.truncated), (1_000, 1_000, true));
    assert_eq!(captured.problem, None, "output is stored again as soon as there is room");
}

/// Makes a copy of the output of a job that ran elsewhere, and returns whether it was taken.
async fn copy(output: &Output, job: u128) -> bool {
    let folder = tempfile::tempdir().unwrap();
    let source = open(folder.path(), Quota::default());
    write(&source, job, 10).await;
    assert_eq!(source.take_uncopied(9), [(JobId(job), 1)]);
    let (packed, rest) = source.pack(vec![(JobId(job), 1), (JobId(99), 1)], usize::MAX).await;
    assert_eq!((packed.len(), rest.len()), (1, 0), "the other one has no output");
    let (bytes, total) = (packed[0].1.clone(), packed[0].1.len() as u64);
    let part = CopyPart { job: JobId(job), attempt: 1, is_end: false, offset: 0, total, bytes };
    output.store_copies(vec![part]).await.unwrap()[0]
}

#[tokio::test]
async fn copies_of_other_nodes_are_deleted_first() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), blocks(4));
    for job in [3, 4, 5] {
        assert!(copy(&output, job).await);
    }
    write(&output, 1, 10).await;
    assert_eq!((kept(&output).await, output.usage().bytes), (vec![1, 3, 4, 5], 4 * BLOCK));
    let attempts = [2, 4, 6].map(|job| (JobId(job), 1));
    assert_eq!(output.wants_copies(&attempts), [false, false, true], "too old, present, newer than others");
    assert!(!copy(&output, 2).await && copy(&output, 6).await);
    assert_eq!(kept(&output).await, [1, 4, 5, 6], "a copy only replaces copies of older jobs");
    write(&output, 2, 10).await;
    write(&output, 7, 10).await;
    assert_eq!((kept(&output).await, output.usage().dropped_bytes), (vec![1, 2, 6, 7], 0));

    // The next run finds them.
    let output = open(folder.path(), blocks(4));
    output.count_stored().await.unwrap();
    assert_eq!((kept(&output).await, output.usage().bytes), (vec![1, 2, 6, 7], 4 * BLOCK));
    let read = output.read_copy(JobId(6), 1, View::Merged, Start::Offset(4), 100).await.unwrap().unwrap();
    assert_eq!((read.chunk.bytes(), read.until), (b"xxxxxx".to_vec(), None));
    output.remove(JobId(6)).await.unwrap();
    assert_eq!((kept(&output).await, output.usage().bytes), (vec![1, 2, 7], 3 * BLOCK));
    assert!(output.read_copy(JobId(6), 1, View::Merged, Start::Offset(0), 100).await.unwrap().is_none());
}

#[tokio::test]
async fn a_long_copy_arrives_in_parts() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), Quota::default());
    let source = open(&folder.path().join("source"), Quota::default());
    let capture = source.capture(JobId(1), 1);
    let noise: Vec<u8> = (0..350u32).map(|n| (n * n % 251) as u8).collect();
    capture.write(Stream::Stdout, noise).await;
    let (attempt, lengths) = source.writing()[0];
    let end = source.pack_end(attempt.0, attempt.1, lengths).await.unwrap().unwrap();
    drop(capture);
    let (packed, _) = source.pack(vec![attempt], usize::MAX).await;
    let parts = |packed: &[u8], is_end: bool| {
        let total = packed.len() as u64;
        let part = |(at, bytes): (usize, &[u8])| {
            let (job, attempt) = attempt;
            CopyPart { job, attempt, is_end, offset: at as u64 * 100, total, bytes: bytes.to_vec().into() }
        };
        packed.chunks(100).enumerate().map(part).collect::<Vec<CopyPart>>()
    };
    let read = async || output.read_copy(JobId(1), 1, View::Merged, Start::Offset(0), 1_000).await.unwrap();
    let mut whole = parts(&packed[0].1, false);
    assert!(whole.len() > 2);
    let last = whole.split_off(whole.len() - 1);
    assert_eq!(output.store_copies(last.clone()).await.unwrap(), [false], "the parts before it are missing");
    assert!(output.store_copies(parts(&end, true)).await.unwrap().iter().all(|taken| *taken));
    assert!(output.store_copies(whole).await.unwrap().iter().all(|taken| *taken));
    let before = read().await.expect("the end");
    assert!(before.until.is_some() && output.wants_copies(&[attempt])[0]);
    assert_eq!(output.store_copies(last).await.unwrap(), [true]);
    let after = read().await.expect("all of it");
    assert_eq!(
        (after.until, &after.chunk),
        (None, &source.read(JobId(1), 1, View::Merged, Start::Offset(0), 1_000).await.unwrap())
    );
    output.store_copies(parts(&end, true)).await.unwrap();
    assert_eq!(read().await, Some(after), "an end that comes late changes nothing");
}

/// Moves all output that has the protection `from`.
async fn sort(output: &Output, from: Protection, protection: Protection, owner: &str) {
    for batch in output.batches(from, 2) {
        let shelves = vec![Shelf { protection, owner: owner.to_owned() }; batch.jobs().len()];
        output.sort(batch, shelves).await.unwrap();
    }
}

async fn fill(output: &Output, jobs: std::ops::Range<u128>, protection: Protection, owner: &str) {
    for job in jobs {
        write(output, job, 10).await;
        sort(output, Protection::Unsorted, protection, owner).await;
        assert!(output.usage().bytes <= output.usage().max_bytes);
    }
}

#[tokio::test]
async fn a_busy_queue_pushes_out_only_its_own_output() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), blocks(8));
    fill(&output, 1..2, Protection::Ordinary, "quiet").await;
    fill(&output, 2..7, Protection::Retained, "audit").await;
    fill(&output, 10..50, Protection::Ordinary, "busy").await;
    assert_eq!(kept(&output).await, [1, 2, 3, 4, 5, 6, 48, 49]);
}

#[tokio::test]
async fn protected_output_stays_within_the_quota_and_leaves_room() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), blocks(8));
    fill(&output, 1..2, Protection::Kept, "monthly").await;
    fill(&output, 10..30, Protection::Kept, "wide").await;
    fill(&output, 30..50, Protection::Ordinary, "busy").await;
    assert_eq!(kept(&output).await, [1, 25, 26, 27, 28, 29, 48, 49]);
}

#[tokio::test]
async fn protection_outlasts_a_restart_and_ends_when_it_is_lifted() {
    let folder = tempfile::tempdir().unwrap();
    let output = open(folder.path(), blocks(4));
    fill(&output, 1..2, Protection::Kept, "monthly").await;
    assert!(copy(&output, 2).await);
    output.sort_copies(vec![((JobId(2), 1), Shelf::unnamed(Protection::Kept))]).await.unwrap();

    let output = open(folder.path(), blocks(4));
    output.count_stored().await.unwrap();
    for job in 10..20 {
        write(&output, job, 10).await;
    }
    assert_eq!(kept(&output).await, [1, 2, 18, 19], "although no job could be looked up");

    sort(&output, Protection::Kept, Protection::Ordinary, "busy").await;
    fill(&output, 20..22, Protection::Ordinary, "busy").await;
    assert_eq!(kept(&output).await, [18, 19, 20, 21]);
}
