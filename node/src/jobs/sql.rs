//! Prepares the attempts of jobs with SQL on the dispatcher, which knows how their earlier attempts have ended.

use crate::base::node::Node;
use crate::jobs::secrets::Access;
use relais_formats::{SqlSpec, SqlTask, Task, TestTask};
use relais_protocol::access::secret::Plaintext;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::message::AttemptInput;
use relais_worker::executor::InputError;
use relais_workflow::run::receipts;

/// The exit code with which the engine leaves the next attempt to a person.
const FINAL: i32 = 2;

/// Returns the input of an attempt. Its payload is the task of the engine.
pub(crate) async fn input(node: &Node, access: &mut Access<'_>) -> Result<AttemptInput, InputError> {
    let job = access.job;
    let spec = SqlSpec::parse(&job.spec.payload).map_err(|wrong| InputError::Refused(wrong.to_string()))?;
    let TestTask { connection, secrets } = access.connection(&spec.connection).await?;
    let masked = secrets.values().cloned().map(Plaintext).collect();

    let found = receipts::of_job(&node.ledger.read(), job, &[], receipt_key);
    let (receipt, receipt_check) = found.map_err(InputError::Unavailable)?;
    let task = Task::Sql(SqlTask {
        payload: job.spec.payload.clone(),
        connection,
        secrets,
        receipt,
        receipt_check,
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

/// The key has the form that 0.7.0 has written into databases. It begins with the time, by which old receipts are deleted.
fn receipt_key(id: JobId) -> String {
    format!("{:013}-{id}-first", id.unix_ms())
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
