//! Tests of captured output: limits, offsets across gaps, followers, and restarts.

use super::node::Node;
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use relais_worker::executor::Outcome;
use relais_worker::output::{Chunk, Output, Position, Start, Stream, StreamLimits, View};
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicU64, Ordering};

const SMALL: StreamLimits = StreamLimits { segment_bytes: 100, head_segments: 2, tail_segments: 2 };
const JOB: JobId = JobId(7);

#[tokio::test]
async fn offsets_are_correct_across_a_gap() {
    let folder = tempfile::tempdir().unwrap();
    let output = Output::with_limits(folder.path().join("o"), SMALL).unwrap();
    let capture = output.capture(JOB, 2);
    let written: Vec<u8> = (0..10_000u32).map(|n| (n % 251) as u8).collect();
    for part in written.chunks(37) {
        capture.write(Stream::Stdout, part.to_vec()).await;
    }
    capture.write(Stream::Stderr, b"last".to_vec()).await;
    let live = output.lengths(JOB, 2).await.unwrap();
    assert_eq!((live.stdout, live.stderr, live.truncated, live.running), (10_000, 4, true, true));
    assert!(capture.finish().truncated);
    for view in [View::Only(Stream::Stdout), View::Merged] {
        let mut at = Position::default();
        let mut holes = 0;
        loop {
            let chunk = output.read(JOB, 2, view, Start::After(at), 50).await.unwrap();
            for piece in chunk.pieces.iter().filter(|piece| piece.stream == Stream::Stdout) {
                let from = piece.offset as usize;
                assert_eq!(piece.data[..], written[from..from + piece.data.len()]);
            }
            holes += chunk.pieces.iter().filter(|piece| piece.dropped > 0).count();
            if chunk.next == at {
                break;
            }
            at = chunk.next;
        }
        assert_eq!(holes, 1);
        assert_eq!((at.stdout, at.stderr), (10_000, if view == View::Merged { 4 } else { 0 }));
    }
}

#[tokio::test]
async fn output_around_a_gap_has_whole_lines() {
    let folder = tempfile::tempdir().unwrap();
    let output = Output::with_limits(folder.path().join("o"), SMALL).unwrap();
    let capture = output.capture(JOB, 1);
    let (mut written, mut errors) = (String::new(), String::new());
    for number in 100..200 {
        written += &format!("line {number}\n");
        capture.write(Stream::Stdout, format!("line {number}\n").into_bytes()).await;
        if number % 30 == 0 {
            errors += &format!("error {number}\n");
            capture.write(Stream::Stderr, format!("error {number}\n").into_bytes()).await;
        }
    }
    drop(capture);
    let whole = output.read(JOB, 1, View::Merged, Start::Offset(0), 10_000).await.unwrap();
    let of = |chunk: &Chunk, stream| {
        let pieces = chunk.pieces.iter().filter(|piece| piece.stream == stream);
        String::from_utf8(pieces.flat_map(|piece| piece.data.clone()).collect()).unwrap()
    };
    let kept = of(&whole, Stream::Stdout);
    assert!(kept.lines().all(|line| line.len() == 8 && written.contains(line)), "{kept}");
    assert!(kept.starts_with("line 100\n") && kept.ends_with("line 199\n"));
    assert_eq!(of(&whole, Stream::Stderr), errors, "the other stream is complete");
    assert_eq!(whole.dropped, Some((written.len() - kept.len()) as u64));
    let gaps: Vec<u64> = whole.pieces.iter().map(|piece| piece.dropped).filter(|bytes| *bytes > 0).collect();
    assert_eq!(gaps, [whole.dropped.unwrap()], "the gap is mentioned once, although errors were written meanwhile");

    // Each offset leads to the same output. If it is in the gap, more of the gap may come before it.
    let end = whole.lengths.of(View::Merged);
    for offset in 0..=end {
        let rest = output.read(JOB, 1, View::Merged, Start::Offset(offset), 10_000).await.unwrap();
        assert!(whole.bytes().ends_with(&rest.bytes()), "from {offset}");
        let more = (rest.bytes().len() as u64 + rest.dropped.unwrap()).checked_sub(end - offset);
        assert!(more.is_some_and(|more| Some(more) <= whole.dropped), "from {offset}");
        let again = output.read(JOB, 1, View::Merged, Start::After(rest.start()), 10_000).await.unwrap();
        assert_eq!(again.pieces, rest.pieces, "from {offset}");
    }
}

#[tokio::test]
async fn stored_output_can_be_read_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("o");
    let output = Output::open(path.clone()).unwrap();
    let capture = output.capture(JOB, 1);
    capture.write(Stream::Stdout, b"abc".to_vec()).await;
    capture.write(Stream::Stderr, b"de".to_vec()).await;
    drop(capture);
    // A node that crashes during a write leaves an incomplete frame.
    let segment = path.join(JOB.to_string()).join("1.out.0");
    assert_eq!(std::fs::metadata(&segment).unwrap().permissions().mode() & 0o777, 0o600);
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes.extend([9, 0, 0, 0, 5, 0]);
    std::fs::write(&segment, bytes).unwrap();

    let output = Output::open(path).unwrap();
    let lengths = output.lengths(JOB, 1).await.unwrap();
    assert_eq!((lengths.stdout, lengths.stderr, lengths.truncated, lengths.running), (3, 2, false, false));
    assert_eq!(output.read(JOB, 1, View::Merged, Start::Offset(0), 100).await.unwrap().bytes(), b"abcde");
    assert_eq!(output.jobs().await.unwrap(), [JOB]);
    assert_eq!(output.attempts(JOB).await.unwrap(), [1]);
    assert!(output.follow(JOB, 1).is_none());
    output.remove(JOB).await.unwrap();
    output.remove(JOB).await.unwrap();
    assert_eq!(output.jobs().await.unwrap(), []);
    assert_eq!(
        output.read(JOB, 1, View::Merged, Start::Offset(5), 100).await.unwrap(),
        Chunk { dropped: Some(0), ..Chunk::default() }
    );
}

#[tokio::test]
async fn followers_get_all_output_and_the_end() {
    let node = Node::start();
    let task = node.shell("for i in 1 2 3; do echo $i; echo e$i >&2; sleep 0.05; done");
    let job = task.job;
    let mut follow = node.output.follow(job, 1).expect("a running attempt can be followed");
    let (ended, _stop) = node.begin(task);
    let mut seen = Vec::new();
    let mut next = Position::default();
    loop {
        let lengths = *follow.borrow_and_update();
        let chunk = node.output.read(job, 1, View::Merged, Start::After(next), 1000).await.unwrap();
        assert!(chunk.pieces.iter().all(|piece| piece.dropped == 0), "{chunk:?}");
        next = chunk.next;
        let at = next.stdout + next.stderr;
        seen.extend(chunk.bytes());
        if !lengths.running && at == lengths.of(View::Merged) {
            break;
        }
        if at >= lengths.of(View::Merged) && follow.changed().await.is_err() {
            break;
        }
    }
    assert_eq!(seen.len(), 15);
    assert_eq!(ended.await.unwrap().output.tail, seen);
}

#[tokio::test]
async fn output_of_a_repeated_attempt_replaces_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let output = Output::with_limits(folder.path().join("o"), SMALL).unwrap();
    let first = output.capture(JOB, 1);
    first.write(Stream::Stdout, vec![b'a'; 1000]).await;
    drop(first);
    let second = output.capture(JOB, 1);
    second.write(Stream::Stdout, b"b".to_vec()).await;
    drop(second);
    assert_eq!(output.read(JOB, 1, View::Merged, Start::Offset(0), 5000).await.unwrap().bytes(), b"b");
}

#[tokio::test]
async fn a_disk_error_loses_output_but_does_not_fail_the_job() {
    let node = Node::start();
    let folder = node.path("output");
    std::fs::remove_dir(&folder).unwrap();
    std::fs::write(&folder, "in the way").unwrap();
    let ended = node.run(node.shell("echo hello; head -c 1000000 /dev/zero; printf END")).await;
    assert_eq!(ended.outcome, Outcome::Succeeded);
    assert!(ended.output.tail.ends_with(b"END"));
    assert!(ended.output.problem.unwrap().starts_with("failed to store the job's output"));
}

#[tokio::test]
async fn each_byte_has_its_time_from_any_offset() {
    let folder = tempfile::tempdir().unwrap();
    let writes = AtomicU64::new(0);
    let clock = move || UnixMs(writes.fetch_add(1, Ordering::Relaxed) / 2);
    let uncut = StreamLimits { head_segments: 20, ..SMALL };
    let output = Output::with_limits(folder.path().join("o"), uncut).unwrap().with_clock(clock);

    // Two writes share each time, and each byte is its own time.
    let capture = output.capture(JOB, 1);
    for write in 0..8 {
        capture.write(Stream::Stdout, vec![write / 2; 20]).await;
    }
    drop(capture);

    for offset in 0..160 {
        let chunk = output.read(JOB, 1, View::Merged, Start::Offset(offset), 1_000).await.unwrap();
        for (time, part) in chunk.pieces[0].timed_parts(160 - offset as usize) {
            assert!(part.iter().all(|byte| time == Some(UnixMs(u64::from(*byte)))), "{offset}: {chunk:?}");
        }
    }
}
