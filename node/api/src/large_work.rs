//! Works on large bodies and answers outside the threads that serve HTTP. Each of those has many connections, and all of
//! them would wait while it parses or compresses megabytes.

use relais_host::metrics::has_few_cores;
use std::panic::resume_unwind;
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};
use tokio_util::task::AbortOnDropHandle;

/// Up to this size, the work is too short to be worth the change of threads.
const SMALL_BYTES_MAX: usize = 128 << 10;

/// Starts with the first large request. If it can't, the callers do the work themselves.
static RUNTIME: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let threads = if has_few_cores() { 1 } else { 2 };
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name("relais-large").enable_all();

    // Tokio panics if the system refuses a thread.
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| builder.build())).ok()?.ok()
});

pub(crate) fn is_large(bytes: usize) -> bool {
    bytes > SMALL_BYTES_MAX
}

/// Runs `work` on a thread for large requests. It ends when the caller stops waiting, as it would on the caller's thread.
pub(crate) async fn run<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    let Some(runtime) = &*RUNTIME else { return work.await };

    // The runtime never stops, so only a panic can fail the task.
    AbortOnDropHandle::new(runtime.spawn(work)).await.unwrap_or_else(|error| resume_unwind(error.into_panic()))
}

/// Calls `work`, which handles so many bytes: at once if they are few, and otherwise on a thread for large requests.
pub async fn compute<T: Send + 'static>(bytes: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if is_large(bytes) { Box::pin(run(async move { work() })).await } else { work() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::thread;

    #[actix_web::test]
    async fn only_large_work_leaves_the_thread() {
        let this_thread = || thread::current().id();
        assert_eq!(compute(SMALL_BYTES_MAX, this_thread).await, this_thread());
        assert_ne!(compute(SMALL_BYTES_MAX + 1, this_thread).await, this_thread());
    }

    #[actix_web::test]
    async fn work_ends_with_its_caller() {
        let (held, dropped) = tokio::sync::oneshot::channel::<()>();
        let endless = run(async move {
            let _held = held;
            std::future::pending::<()>().await;
        });

        assert!(endless.now_or_never().is_none());
        assert!(dropped.await.is_err());
    }
}
