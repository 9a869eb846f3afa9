//! Short output stays in memory for a moment, and needs no file if the job's row stores it in time.

use relais_protocol::access::secret::Plaintext;
use relais_protocol::ids::JobId;
use relais_protocol::time::UnixMs;
use relais_worker::mask::Masks;
use relais_worker::output::{Capture, InlineOutput, Output, Start, Stream, TAIL_BYTES, View};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const JOB: JobId = JobId(7);
const VIEWS: [View; 3] = [View::Merged, View::Only(Stream::Stdout), View::Only(Stream::Stderr)];

struct Store {
    output: Output,
    directory: tempfile::TempDir,
}

impl Store {
    /// Its clock advances by a millisecond with every second write.
    fn open() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let writes = AtomicU64::new(0);
        let clock = move || UnixMs(1_000 + writes.fetch_add(1, Ordering::Relaxed) / 2);
        Self { output: Output::open(directory.path().to_owned()).unwrap().with_clock(clock), directory }
    }

    fn capture(&self) -> Capture {
        self.output.with_inline_output(self.output.capture(JOB, 1))
    }

    /// Returns what the node would find if it were killed now.
    async fn on_disk(&self) -> String {
        let restarted = Output::open(self.directory.path().to_owned()).unwrap();
        let chunk = restarted.read(JOB, 1, View::Merged, Start::Offset(0), usize::MAX).await.unwrap();
        String::from_utf8(chunk.bytes()).unwrap()
    }
}

/// A paused clock only advances once the writes on other threads are done.
async fn let_the_hold_expire() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn committed_output_needs_no_file_and_no_copy() {
    let store = Store::open();
    let capture = store.capture();
    capture.write(Stream::Stdout, b"done\n".to_vec()).await;
    assert!(capture.finish().parts.is_some());

    store.output.committed_inline(JOB, 1);
    let_the_hold_expire().await;
    assert_eq!((store.output.jobs().await.unwrap(), store.output.uncopied()), (vec![], 0));
}

#[tokio::test(start_paused = true)]
async fn output_that_is_not_committed_in_time_is_written_and_copied() {
    let store = Store::open();
    let capture = store.capture();
    capture.write(Stream::Stdout, b"done\n".to_vec()).await;
    drop(capture.finish());
    assert_eq!(store.on_disk().await, "");

    let_the_hold_expire().await;
    assert_eq!((store.on_disk().await.as_str(), store.output.uncopied()), ("done\n", 1));
}

#[tokio::test(start_paused = true)]
async fn a_job_that_keeps_running_writes_to_disk() {
    let store = Store::open();
    let capture = store.capture();
    capture.write(Stream::Stdout, b"one\n".to_vec()).await;
    let_the_hold_expire().await;
    assert_eq!(store.on_disk().await, "one\n");

    capture.write(Stream::Stderr, b"two\n".to_vec()).await;
    assert_eq!(store.on_disk().await, "one\ntwo\n");
}

#[tokio::test(start_paused = true)]
async fn output_that_somebody_has_read_survives_a_crash() {
    let store = Store::open();
    let capture = store.capture();
    capture.write(Stream::Stdout, b"seen\n".to_vec()).await;

    let chunk = store.output.read(JOB, 1, View::Merged, Start::Offset(0), 100).await.unwrap();
    assert_eq!((chunk.bytes().as_slice(), store.on_disk().await.as_str()), (&b"seen\n"[..], "seen\n"));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_node_writes_held_output() {
    let store = Store::open();
    let capture = store.capture();
    capture.write(Stream::Stdout, b"last words\n".to_vec()).await;
    store.output.write_held().await;
    assert_eq!(store.on_disk().await, "last words\n");
}

#[tokio::test(start_paused = true)]
async fn output_that_outgrows_the_row_is_written_at_once() {
    let too_long = vec!["x".repeat(TAIL_BYTES), "y".to_owned()];
    let too_many_parts = vec!["z".to_owned(); 100];
    for writes in [too_long, too_many_parts] {
        let store = Store::open();
        let capture = store.capture();
        for data in &writes {
            capture.write(Stream::Stdout, data.clone().into_bytes()).await;
        }
        assert_eq!(store.on_disk().await, writes.concat());
        assert_eq!(capture.finish().parts, None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_row_reads_exactly_like_the_files() {
    let store = Store::open();
    let capture = store.capture();
    for (stream, text) in
        [(Stream::Stdout, "on"), (Stream::Stdout, "e\n"), (Stream::Stdout, "two\n"), (Stream::Stderr, "oh\n")]
    {
        capture.write(stream, text.as_bytes().to_vec()).await;
    }
    let summary = capture.finish();
    let parts = summary.parts.unwrap();
    let inline = InlineOutput::new(&summary.tail, &parts).unwrap();

    for view in VIEWS {
        for start in (0..13).flat_map(|bytes| [Start::Offset(bytes), Start::End(bytes)]) {
            let from_files = store.output.read(JOB, 1, view, start, 1_000).await.unwrap();
            assert_eq!(inline.read(view, start, 1_000).unwrap(), from_files, "{view:?} from {start:?}");
        }
    }
    assert!(InlineOutput::new(&summary.tail[1..], &parts).is_none());
    assert!(InlineOutput::new(&summary.tail, &parts[1..]).is_none());
}

#[tokio::test(start_paused = true)]
async fn held_output_is_masked() {
    let store = Store::open();
    let capture = store.capture();
    capture.mask(Masks::default().of(&[Plaintext("hunter2-hunter2".to_owned())]).await.unwrap());
    for text in ["a hunter2-", "hunter2 b hunter"] {
        capture.write(Stream::Stdout, text.as_bytes().to_vec()).await;
    }

    let summary = capture.finish();
    let inline = InlineOutput::new(&summary.tail, &summary.parts.unwrap()).unwrap();
    let text = String::from_utf8(inline.read(View::Merged, Start::Offset(0), 100).unwrap().bytes()).unwrap();
    assert!(text.starts_with("a ") && text.ends_with(" b hunter") && !text.contains("hunter2"), "{text}");
    let_the_hold_expire().await;
    assert_eq!(store.on_disk().await, text);
}
