//! Prepares the attempts of jobs with SQL on the dispatcher, which knows how their earlier attempts have ended.

use crate::jobs::secrets::Access;
use relais_copy_spec::{SqlSpec, SqlTask, Task, TestTask};
use relais_protocol::fields::{Fields, field};
use relais_protocol::job::{Attempt, AttemptOutcome, Job};
use relais_protocol::message::AttemptInput;
use relais_protocol::secret::Plaintext;
use relais_worker::executor::InputError;

/// The exit code with which the engine leaves the next attempt to a person.
const FINAL: i32 = 2;

/// Returns the input of an attempt. Its payload is the task of the engine.
pub(crate) async fn input(access: &mut Access<'_>) -> Result<AttemptInput, InputError> {
    let job = access.job;
    let spec = SqlSpec::parse(&job.spec.payload).map_err(|wrong| InputError::Refused(wrong.to_string()))?;
    let TestTask { connection, secrets } = access.connection(&spec.connection).await?;
    let masked = secrets.values().cloned().map(Plaintext).collect();

    let task = Task::Sql(SqlTask {
        payload: job.spec.payload.clone(),
        connection,
        secrets,
        receipt: receipt(job),
        is_repeated: job.attempts.len() > 1,
        follows_loss: follows_loss(job),
    });
    Ok(AttemptInput {
        payload: serde_json::to_string(&task).ok().map(Plaintext),
        secrets: masked,
        fields: Fields::default().with_optional(job.spec.options().requires.limits().map(field::Limits)),
        ..AttemptInput::default()
    })
}

/// A job that is retried after a success runs its statements again. One that has only seemed to fail does not.
fn receipt(job: &Job) -> String {
    let has_succeeded =
        |attempt: &&Attempt| attempt.end.as_ref().is_some_and(|end| end.outcome == AttemptOutcome::Succeeded);
    let has_all_attempts = job.attempts.first().is_some_and(|first| first.number == 1);
    let turn = match job.attempts.iter().rfind(has_succeeded) {
        Some(success) => format!("after-{}", success.number),
        None if has_all_attempts || job.rerun == 0 => "first".to_owned(),
        None => format!("retry-{}", job.rerun),
    };
    format!("{:013}-{}-{turn}", job.id.unix_ms(), job.id)
}

fn follows_loss(job: &Job) -> bool {
    for end in job.attempts.iter().rev().filter_map(|attempt| attempt.end.as_ref()) {
        match (end.outcome, end.exit_code, end.signal) {
            (AttemptOutcome::Succeeded, ..) | (AttemptOutcome::Failed, Some(FINAL), _) => return false,
            // It has rolled back, or has never begun.
            (AttemptOutcome::Failed, None | Some(1), None) => {}
            _ => return true,
        }
    }
    false
}
