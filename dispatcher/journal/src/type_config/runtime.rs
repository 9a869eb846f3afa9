//! The async runtime for openraft: tokio with longer timeouts.
//!
//! Openraft uses `heartbeat_interval` as the timeout of appends and read barriers, and `election_timeout_min` as the
//! timeout of vote requests. Both settings are short here, because they also control how long followers refuse votes.
//! As timeouts they would be too short: with a slow disk or a slow network, nothing would ever be committed. So
//! they never end here, and `raft/network.rs` gives each request a timeout that suits its size and its peer.
//!
//! Openraft also wakes up every one and a half heartbeat intervals for a tick, even if ticks are disabled, as they are
//! here. In an idle cluster of sixty nodes that would be a thousand wake-ups per second. The tick is the only thing
//! that openraft waits for with `sleep_until`, so that wait is made to never end.

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use std::future::Future;
use std::time::Duration;

/// Openraft's timeouts of requests are shorter than this, and its other ones are not.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_millis(100);

/// Added to a wait that must not end.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Tokio with longer timeouts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PatientRuntime;

impl AsyncRuntime for PatientRuntime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <TokioRuntime as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotReceiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline + NEVER)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        let is_of_request = duration < REQUEST_TIMEOUT_MAX;
        TokioRuntime::timeout(if is_of_request { NEVER } else { duration }, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        TokioRuntime::is_panic(join_error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        TokioRuntime::thread_rng()
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>)
    where
        T: OptionalSend,
    {
        TokioRuntime::oneshot()
    }
}
