//! Ends the process when a task or a thread has died that the node can't do without.
//!
//! A panic ends only its own task, and the node would go on answering probes without it. The task is not started again, because
//! it may have left shared state half changed. The cluster copes with a node that exits, and a service manager starts it again.

use crate::base::exit::give_up;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::runtime::Handle;

static HAS_STOPPED: AtomicBool = AtomicBool::new(false);

/// Notes that the node has stopped. Tasks that fail while their runtime is torn down must not change the exit code.
pub(crate) fn note_stop() {
    HAS_STOPPED.store(true, Ordering::Release);
}

pub(crate) fn has_stopped() -> bool {
    HAS_STOPPED.load(Ordering::Acquire)
}

/// Starts a task that the node needs. The task may return when it has nothing more to do.
pub(crate) fn spawn(runtime: &Handle, part: &'static str, task: impl Future<Output = ()> + Send + 'static) {
    runtime.spawn(guard(part, task.boxed()));
}

/// Runs a task, and ends the process if it panics.
pub(crate) async fn guard(part: &'static str, task: BoxFuture<'static, ()>) {
    if AssertUnwindSafe(task).catch_unwind().await.is_err() {
        died(part);
    }
}

/// Starts a thread that the node needs.
pub(crate) fn spawn_thread(name: &'static str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    let guarded = move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            died(name);
        }
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(guarded).map(drop)
}

/// Ends the process because this part of the node has died.
pub(crate) fn died(part: &str) {
    if !has_stopped() {
        give_up(&format!("the `{part}` component died; see the log for details, then restart the node"));
    }
}
