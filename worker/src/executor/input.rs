//! The steps around every executor: gets the secrets and the checkpoint of an attempt, passes its checkpoints on, and
//! masks the secrets in everything that it leaves behind.

use super::{AttemptResult, AttemptStatus, Clock, Executor, ProgressSink, StopSignal, Task, wait_for_stop};
use crate::mask::{Mask, Masks};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use relais_protocol::access::secret::{Plaintext, references};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::job_checkpoint::JobCheckpoint;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::lease::PROGRESS_BYTES_MAX;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::AttemptInput;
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
    /// Finds the secrets of the attempt, if it has any.
    pub mask: Option<Mask>,
}

/// Why an attempt has no input.
#[derive(Debug)]
pub enum InputError {
    /// The job needs something that does not exist, or that it may not use.
    Refused(String),
    /// The cluster did not answer. The job is not at fault.
    Unavailable(String),
}

/// A checkpoint as its attempt wrote it.
#[derive(Clone, Debug)]
pub struct NewCheckpoint {
    /// The checkpoint as people may see it.
    pub shown: JobCheckpoint,
    /// Its true text, if the mask has changed it. The next attempt must get this one.
    pub unmasked: Option<Plaintext>,
}

impl NewCheckpoint {
    /// Returns checkpoint `number` of an attempt, with its text before and after the mask.
    #[must_use]
    pub fn new((job, fence): (JobId, Fence), number: u64, text: String, masked: String) -> Self {
        let unmasked = (masked != text).then_some(Plaintext(text));
        Self { shown: JobCheckpoint { job, fence, number, text: masked, fields: Default::default() }, unmasked }
    }
}

/// Has the secrets and checkpoints of jobs.
pub trait InputSource: Send + Sync {
    /// Returns the input of an attempt.
    fn input(&self, job: JobId, fence: Fence) -> BoxFuture<'_, Result<AttemptInput, InputError>>;

    /// Takes a checkpoint of a running attempt. Must not block.
    fn save(&self, checkpoint: NewCheckpoint);

    /// Takes the last checkpoint of an attempt, and waits a moment until it is stored.
    fn save_last(&self, checkpoint: NewCheckpoint) -> BoxFuture<'_, ()>;
}

async fn fetch(source: &dyn InputSource, task: &Task, mut stop: StopSignal) -> Result<AttemptInput, AttemptStatus> {
    let kind = JobKind::named(&task.kind);
    let is_sealed =
        kind.names_documents() || task.fields.sealed().is_some() || !references(&task.kind, &task.payload).is_empty();
    let may_resume = task.attempt > 1 && JobRole::of_order(&task.fields).resumes() && kind.has_checkpoints();
    // An earlier step may have written a secret into them.
    let may_have_artifacts = JobRole::of_order(&task.fields).step().is_some() && task.fields.files().is_some();
    if !is_sealed && !may_resume && !may_have_artifacts {
        return Ok(AttemptInput::default());
    }
    tokio::select! {
        biased;
        reason = wait_for_stop(&mut stop, None) => Err(AttemptStatus::stopped(reason)),
        input = source.input(task.job, task.fence) => input.map_err(|error| match error {
            InputError::Refused(why) => AttemptStatus::failed(ErrorKind::Spawn, why),
            InputError::Unavailable(why) => AttemptStatus::node_fault(why),
        }),
    }
}

/// Masks a progress text. Executors cut a long one, perhaps in the middle of a secret.
fn masked_progress(mask: &Mask, text: &str) -> String {
    if text.len() > PROGRESS_BYTES_MAX / 2 { mask.cut_text(text) } else { mask.text(text) }
}

/// Runs an attempt with its input.
pub(super) async fn run(
    source: &Arc<dyn InputSource>,
    masks: &Masks,
    executor: Arc<dyn Executor>,
    clock: &Clock,
    mut task: Task,
    stop: StopSignal,
) -> AttemptResult {
    let AttemptInput { payload, secrets, file_variables, checkpoint, fields } =
        match fetch(&**source, &task, stop.clone()).await {
            Ok(input) => input,
            Err(status) => return status.with(task.output, clock(), clock()),
        };
    let mask = masks.of(&secrets).await;
    let last = Arc::new(Mutex::new(None::<NewCheckpoint>));
    let save: ProgressSink = {
        let (source, last, attempt) = (Arc::clone(source), Arc::clone(&last), (task.job, task.fence));
        // The checkpoint of a copy has no secret, but a name in it may look like one.
        let mask = if JobKind::named(&task.kind) == JobKind::Copy { None } else { mask.clone() };
        Arc::new(move |text| {
            let masked = mask.as_ref().map_or_else(|| text.clone(), |mask| mask.text(&text));
            let mut last = last.lock();
            let number = last.as_ref().map_or(1, |last| last.shown.number + 1);
            source.save(last.insert(NewCheckpoint::new(attempt, number, text, masked)).clone());
        })
    };
    task.input = TaskInput { checkpoint, save_checkpoint: Some(save), file_variables, mask: mask.clone() };
    if let Some((mask, sink)) = mask.clone().zip(task.progress.clone()) {
        task.progress = Some(Arc::new(move |text| sink(masked_progress(&mask, &text))));
    }
    task.payload = payload.map_or(task.payload, |opened| opened.0);
    task.fields.inherit(&fields);
    if let Some(mask) = &mask {
        task.output.mask(mask.clone());
    }

    let mut ended = executor.run(task, stop).await;
    if let Some(mask) = mask {
        ended.error = ended.error.map(|(kind, message)| (kind, mask.text(&message)));
        ended.progress = ended.progress.map(|text| masked_progress(&mask, &text));
        ended.result = ended.result.map(|json| mask.json(&json));
    }
    let last = last.lock().clone();
    if let Some(last) = last {
        source.save_last(last).await;
    }
    ended
}
