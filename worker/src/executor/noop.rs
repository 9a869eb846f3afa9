//! The executor of kind `noop`: does nothing for a given time, and fails a given number of times. It is meant for
//! tests, and for benchmarks of everything around the executors.

use super::{AttemptResult, AttemptStatus, Clock, Executor, StopSignal, Task, run_with_limits};
use crate::output::OutputSummary;
use futures::future::{BoxFuture, FutureExt};
use relais_formats::NoopPayload;
use relais_protocol::jobs::job::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// The executor of kind `noop`.
pub struct Noop {
    clock: Clock,
}

impl Noop {
    /// Creates the executor.
    #[must_use]
    pub fn new(clock: Clock) -> Self {
        Self { clock }
    }
}

impl Executor for Noop {
    fn run(self: Arc<Self>, task: Task, stop: StopSignal) -> BoxFuture<'static, AttemptResult> {
        async move {
            let started_at = (self.clock)();
            let status = match NoopPayload::parse(task.payload_json()) {
                Ok(payload) => run_with_limits(pass(payload, task.attempt), task.timeout_ms, stop).await,
                Err(error) => AttemptStatus::failed(ErrorKind::Spawn, error.to_string()),
            };
            status.with(task.output, started_at, (self.clock)())
        }
        .boxed()
    }

    fn immediate_result(&self, payload: &str, attempt: u16) -> Option<AttemptResult> {
        let payload = if payload == "{}" { Ok(NoopPayload::default()) } else { parse(payload) };
        let payload = payload.ok().filter(|payload| payload.sleep_ms == 0)?;
        let now = (self.clock)();
        Some(end(payload, attempt).after(OutputSummary::default(), now, now))
    }
}

fn parse(payload: &str) -> Result<NoopPayload, ()> {
    let payload = serde_json::from_str(payload).map_err(drop)?;
    NoopPayload::parse(payload).map_err(drop)
}

async fn pass(payload: NoopPayload, attempt: u16) -> AttemptStatus {
    if payload.sleep_ms > 0 {
        tokio::time::sleep(Duration::from_millis(payload.sleep_ms)).await;
    }
    end(payload, attempt)
}

fn end(payload: NoopPayload, attempt: u16) -> AttemptStatus {
    if attempt <= payload.fail_times {
        let message = format!("attempt {attempt} failed as requested: `fail_times` is {}", payload.fail_times);
        return AttemptStatus { exit_code: Some(1), ..AttemptStatus::failed(ErrorKind::Exit, message) };
    }
    AttemptStatus { exit_code: Some(0), ..AttemptStatus::succeeded() }
}
