//! The steps around every executor: gets the secrets and the checkpoint of an attempt, passes its checkpoints on, and
//! masks the secrets in everything that it leaves behind.

use super::{AttemptResult, AttemptStatus, Clock, ErrorType, Executor, ProgressSink, StopSignal, Task, wait_for_stop};
use crate::mask::{Mask, valid_json};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::job_checkpoint::JobCheckpoint;
use relais_protocol::message::AttemptInput;
use relais_protocol::secret::needs_opening;
use relais_protocol::spec::COPY;
use std::sync::Arc;

/// The parts of a task that are not in its order.
#[derive(Clone, Default)]
pub struct TaskInput {
    /// The checkpoint with which the attempt begins.
    pub checkpoint: Option<String>,
    /// Receives the checkpoints of the attempt.
    pub save_checkpoint: Option<ProgressSink>,
    /// The variables whose values go into files.
    pub file_variables: Vec<String>,
}

/// Why an attempt has no input.
#[derive(Debug)]
pub enum InputError {
    /// The job needs something that does not exist, or that it may not use.
    Refused(String),
    /// The cluster did not answer. The job is not at fault.
    Unavailable(String),
}

/// Has the secrets and checkpoints of jobs.
pub trait InputSource: Send + Sync {
    /// Returns the input of an attempt. Unless `is_sealed` is set, its payload is complete already.
    fn input(&self, job: JobId, fence: Fence, is_sealed: bool) -> BoxFuture<'_, Result<AttemptInput, InputError>>;

    /// Takes a checkpoint of a running attempt. Must not block.
    fn save(&self, checkpoint: JobCheckpoint);

    /// Takes the last checkpoint of an attempt, and waits a moment until it is stored.
    fn save_last(&self, checkpoint: JobCheckpoint) -> BoxFuture<'_, ()>;
}

async fn fetch(source: &dyn InputSource, task: &Task, mut stop: StopSignal) -> Result<AttemptInput, AttemptStatus> {
    let is_sealed = task.kind == COPY || needs_opening(&task.payload);
    let may_resume = task.attempt > 1 && !matches!(task.kind.as_str(), "noop" | "http");
    if !is_sealed && !may_resume {
        return Ok(AttemptInput::default());
    }
    tokio::select! {
        biased;
        reason = wait_for_stop(&mut stop, None) => Err(AttemptStatus::stopped(reason)),
        input = source.input(task.job, task.fence, is_sealed) => input.map_err(|error| match error {
            InputError::Refused(why) => AttemptStatus::failed(ErrorType::Spawn, why),
            InputError::Unavailable(why) => AttemptStatus::node_fault(why),
        }),
    }
}

fn masking(sink: ProgressSink, mask: Option<Mask>) -> ProgressSink {
    match mask {
        Some(mask) => Arc::new(move |text| sink(mask.text(&text))),
        None => sink,
    }
}

/// Runs an attempt with its input.
pub(super) async fn run(
    source: &Arc<dyn InputSource>,
    executor: Arc<dyn Executor>,
    clock: &Clock,
    mut task: Task,
    stop: StopSignal,
) -> AttemptResult {
    let AttemptInput { payload, secrets, file_variables, checkpoint } =
        match fetch(&**source, &task, stop.clone()).await {
            Ok(input) => input,
            Err(status) => return status.with(task.output, clock(), clock()),
        };
    let mask = Mask::of(&secrets);
    let last = Arc::new(Mutex::new(None::<JobCheckpoint>));
    let save: ProgressSink = {
        let (source, last, job, fence) = (Arc::clone(source), Arc::clone(&last), task.job, task.fence);
        Arc::new(move |text| {
            let mut last = last.lock();
            let number = last.as_ref().map_or(1, |last| last.number + 1);
            source.save(last.insert(JobCheckpoint { job, fence, number, text }).clone());
        })
    };
    // The checkpoint of a copy has no secret, but a name in it may look like one.
    let save_checkpoint = Some(masking(save, mask.clone().filter(|_| task.kind != COPY)));
    task.input = TaskInput { checkpoint, save_checkpoint, file_variables };
    task.progress = task.progress.map(|sink| masking(sink, mask.clone()));
    task.payload = payload.map_or(task.payload, |opened| opened.0);
    if let Some(mask) = &mask {
        task.output.mask(mask.clone());
    }

    let mut ended = executor.run(task, stop).await;
    if let Some(mask) = mask {
        ended.error = ended.error.map(|(kind, message)| (kind, mask.text(&message)));
        ended.progress = ended.progress.map(|text| mask.text(&text));
        ended.result = ended.result.map(|json| valid_json(mask.text(&json)));
    }
    let last = last.lock().clone();
    if let Some(last) = last {
        source.save_last(last).await;
    }
    ended
}
