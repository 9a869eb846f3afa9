//! Runs the calls that touch the files and users of jobs. On a hung network share, such a call never returns.
//!
//! Nothing can interrupt it, so the attempt ends without it. The calls have threads of their own, since they would use up
//! those of the runtime.

use crate::executor::{
    AttemptStatus, Outcome, StopReason, StopSignal, run_with_limits, wait_for_stop, wait_for_timeout,
};
use crate::spawner::threads::Threads;
use parking_lot::Mutex;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::time::duration_text;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot::error::RecvError;
use tokio::sync::{Semaphore, oneshot};

/// How long an attempt that has to end still waits for its files. A busy machine must not lose a result.
pub(super) const PATIENCE: Duration = Duration::from_secs(10);
/// An attempt whose preparation hangs for so long is given back, in ms. Without a timeout, it would never reach another node.
const PREPARATION_MAX_MS: u64 = 60_000;
/// The most threads that wait for the same files.
const CALLS_PER_SUBJECT: usize = 16;

static THREADS: Threads = Threads::new(Duration::from_secs(10));
static TURNS: Mutex<BTreeMap<String, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Begins `work` at once. It has no result if it panics, or if the node shuts down.
pub(super) fn call<T, W>(work: W) -> oneshot::Receiver<T>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    let (sender, result) = oneshot::channel();
    let deliver = move |value: T| drop(sender.send(value));
    if let Ok(thread) = THREADS.take() {
        thread.run(work, deliver);
    } else if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        // The machine has no thread left, but the runtime can wait for one of its own.
        runtime.spawn_blocking(move || deliver(work()));
    }
    result
}

/// Like [`call`], for work that comes again and again. `subject` names all that it touches. So a job that runs every
/// minute does not leave a thread behind each time.
pub(super) async fn call_about<T, W>(subject: String, work: W) -> Result<T, RecvError>
where
    T: Send + 'static,
    W: FnOnce() -> T + Send + 'static,
{
    let turn = turns_of(subject).acquire_owned().await;
    let in_turn = move || {
        let _turn = turn;
        work()
    };
    call(in_turn).await
}

fn turns_of(subject: String) -> Arc<Semaphore> {
    let mut all = TURNS.lock();
    if let Some(turns) = all.get(&subject).and_then(Weak::upgrade) {
        return turns;
    }

    all.retain(|_, turns| turns.strong_count() > 0);
    let turns = Arc::new(Semaphore::new(CALLS_PER_SUBJECT));
    all.insert(subject, Arc::downgrade(&turns));
    turns
}

/// Waits for a call before the command starts. A stop comes first, so the command never starts after it.
pub(super) async fn before_start<T>(
    call: impl Future<Output = Result<T, RecvError>>,
    timeout_ms: Option<u64>,
    node: &str,
    mut stop: StopSignal,
) -> Result<T, AttemptStatus> {
    tokio::select! {
        biased;
        reason = wait_for_stop(&mut stop, None) => Err(AttemptStatus::stopped(reason)),
        result = call => result.map_err(|_| AttemptStatus::stopped(StopReason::Shutdown)),
        ms = wait_for_timeout(timeout_ms) => Err(never_started(ms, node)),
        ms = wait_for_timeout(Some(PREPARATION_MAX_MS)) => Err(given_back(ms, node)),
    }
}

fn given_back(after_ms: u64, node: &str) -> AttemptStatus {
    AttemptStatus::node_fault(format!(
        "node `{node}` could not prepare the job within {}; check its disk and its network shares",
        duration_text(after_ms)
    ))
}

fn never_started(timeout_ms: u64, node: &str) -> AttemptStatus {
    let message = format!(
        "timed out after {} while node `{node}` was still looking up the job's program, directories and user; check the \
         node's network shares",
        duration_text(timeout_ms)
    );
    AttemptStatus::new(Outcome::TimedOut, Some((ErrorKind::Timeout, message)))
}

/// Waits for a call after the command has ended, until [`PATIENCE`] after a stop or the time-out.
pub(super) async fn after_end<T>(
    call: oneshot::Receiver<T>,
    timeout_ms: Option<u64>,
    stop: StopSignal,
) -> Result<T, AttemptStatus> {
    let limit = async {
        let status = run_with_limits(std::future::pending(), timeout_ms, stop).await;
        tokio::time::sleep(PATIENCE).await;
        status
    };
    tokio::select! {
        biased;
        result = call => result.map_err(|_| AttemptStatus::stopped(StopReason::Shutdown)),
        status = limit => Err(status),
    }
}

/// Something that a call has created. It is removed again if its attempt has ended without it.
pub(super) struct Unclaimed<T: Send + 'static> {
    value: Option<T>,
    remove: fn(T),
}

impl<T: Send + 'static> Unclaimed<T> {
    pub(super) fn new(value: T, remove: fn(T)) -> Self {
        Self { value: Some(value), remove }
    }

    pub(super) fn claim(mut self) -> T {
        self.value.take().expect("only this method and the drop take the value")
    }
}

impl<T: Send + 'static> Drop for Unclaimed<T> {
    fn drop(&mut self) {
        if let Some(value) = self.value.take() {
            let remove = self.remove;
            drop(call(move || remove(value)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::sync::mpsc;

    #[tokio::test]
    async fn a_hung_subject_takes_few_threads_and_delays_no_other() {
        let mut gates = Vec::new();
        for _ in 0..2 * CALLS_PER_SUBJECT {
            let (release, gate) = mpsc::channel::<()>();
            assert!(call_about("hung".to_owned(), move || gate.recv()).now_or_never().is_none());
            gates.push(release);
        }
        assert_eq!(call_about("other".to_owned(), || 7).await.unwrap(), 7);

        let begun = gates.iter().filter(|release| release.send(()).is_ok()).count();
        assert_eq!(begun, CALLS_PER_SUBJECT);
        assert_eq!(call_about("hung".to_owned(), || 8).await.unwrap(), 8);
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_without_a_timeout_is_given_back_if_it_can_not_be_prepared() {
        let (_sender, stop) = tokio::sync::watch::channel(None);
        let ended = before_start::<()>(std::future::pending(), None, "n1", stop).await;
        assert!(ended.is_err_and(|status| status.outcome == Outcome::NodeFault));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_ends_the_wait_and_a_late_result_is_removed() {
        let (release, gate) = mpsc::channel::<()>();
        let (on_removal, removed) = mpsc::channel::<()>();
        let hung = call(move || {
            gate.recv().unwrap();
            Unclaimed::new(on_removal, |sender| sender.send(()).unwrap())
        });

        let (_sender, stop) = tokio::sync::watch::channel(None);
        let ended = after_end(hung, Some(1_000), stop).await;
        assert!(ended.is_err_and(|status| status.outcome == Outcome::TimedOut));

        release.send(()).unwrap();
        removed.recv().unwrap();
    }
}
