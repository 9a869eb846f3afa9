//! Reads what a command leaves in files: its progress, its checkpoint, its result, and the reason of its failure.

use super::blocking;
use super::diagnosis::{Command, Failure};
use super::files::{self, AttemptFiles, ResultFileError, SpareFolders};
use crate::executor::{AttemptStatus, Outcome, ProgressSink, StopSignal, Task, write_message};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::role::JobRole;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often the files for progress and checkpoint are read.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// Passes on each change of the progress file and of the checkpoint file. Never returns.
pub(super) async fn watch_files(files: &Arc<AttemptFiles>, task: &Task) -> ! {
    let (mut last_progress, mut last_checkpoint) = (None, task.input.checkpoint.clone());
    let mut has_warned = false;
    loop {
        tokio::time::sleep(PROGRESS_INTERVAL).await;
        let files = Arc::clone(files);
        let read = blocking::call(move || (files.progress(), files.checkpoint())).await;
        let Ok((progress, checkpoint)) = read else { continue };
        pass_on(progress, &mut last_progress, task.progress.as_ref());
        match checkpoint {
            Ok(text) => pass_on(text, &mut last_checkpoint, task.input.save_checkpoint.as_ref()),
            Err(why) if !std::mem::replace(&mut has_warned, true) => ignore_checkpoint(task, &why).await,
            Err(_) => {}
        }
    }
}

/// Passes on a text that differs from the last one.
fn pass_on(text: Option<String>, last: &mut Option<String>, sink: Option<&ProgressSink>) {
    if text != *last
        && let Some((text, sink)) = text.zip(sink)
    {
        sink(last.insert(text).clone());
    }
}

async fn ignore_checkpoint(task: &Task, why: &str) {
    write_message(&task.output, &format!("ignored the checkpoint file: {why}")).await;
}

/// Adds the reason of a failure to its message, if the files of the command tell it in time.
pub(super) async fn add_diagnosis(command: Command, failure: Failure, status: &mut AttemptStatus) {
    let Some((ErrorKind::Exit | ErrorKind::Spawn, message)) = &mut status.error else { return };

    let subject = format!("{command:?}");
    let explaining = blocking::call_about(subject, move || command.explain(failure));
    if let Ok(Ok(Some(reason))) = tokio::time::timeout(blocking::PATIENCE, explaining).await {
        message.push_str(&format!("; {reason}"));
    }
}

/// Reads progress, checkpoint and result, and removes all files of the attempt.
pub(super) async fn clean_up(
    files: Arc<AttemptFiles>,
    spare: Option<Arc<SpareFolders>>,
    task: &Task,
    stop: StopSignal,
    status: &mut AttemptStatus,
) {
    let job = task.job;
    let (sender, mut read) = oneshot::channel();
    let cleaning = blocking::call(move || {
        // The result counts even if the removal hangs.
        sender.send((files.progress(), files.checkpoint(), files.result())).ok();
        if let Some(spare) = spare {
            files.offer_folder(&spare);
        }
        if let Err(error) = files.remove() {
            tracing::warn!(%job, %error, "failed to remove an attempt's private directory");
        }
    });

    // Only a success is worth a long wait.
    let has_succeeded = status.outcome == Outcome::Succeeded;
    let timeout_ms = if has_succeeded { task.timeout_ms } else { Some(0) };
    let cleaned = blocking::after_end(cleaning, timeout_ms, stop).await;
    let Ok((progress, checkpoint, result)) = read.try_recv() else {
        if has_succeeded && let Err(unread) = cleaned {
            *status = AttemptStatus { exit_code: status.exit_code, ..unread };
        }
        return;
    };

    status.progress = progress;
    match checkpoint {
        Ok(text) => pass_on(text, &mut None, task.input.save_checkpoint.as_ref()),
        Err(why) => ignore_checkpoint(task, &why).await,
    }

    let is_step = JobRole::of_order(&task.fields).step().is_some();
    let result = if is_step { result.and_then(files::check_result_of_step) } else { result };
    match result {
        Ok(result) => {
            status.result = result.filter(|_| status.outcome == Outcome::Succeeded || status.outcome == Outcome::Failed)
        }
        // Later steps would go on without the result.
        Err(error) if is_step && status.outcome == Outcome::Succeeded => {
            (status.outcome, status.error) =
                (Outcome::Failed, Some((ErrorKind::Worker, format!("can't use the result file: {error}"))));
        }
        // The work is done, so a retry would repeat it and then lose the result again.
        Err(error @ ResultFileError::TooLong) if status.outcome == Outcome::Succeeded => {
            let why = format!("the command succeeded and won't be retried, but its result file can't be used: {error}");
            (status.outcome, status.error) = (Outcome::Failed, Some((ErrorKind::WorkerFinal, why)));
        }
        Err(error) => write_message(&task.output, &format!("ignored the result file: {error}")).await,
    }
}
