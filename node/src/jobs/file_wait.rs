//! Prepares the looks of a wait for a file on the dispatcher, which knows the connection and its secrets.

use crate::jobs::secrets::Access;
use relais_formats::{Payload, Task, WaitTask};
use relais_protocol::access::secret::Plaintext;
use relais_protocol::fields::{Fields, field};
use relais_protocol::message::AttemptInput;
use relais_worker::executor::InputError;

fn refused(error: impl ToString) -> InputError {
    InputError::Refused(error.to_string())
}

/// Returns the input of an attempt. Its payload is the task of the engine.
pub(crate) async fn input(access: &mut Access<'_>) -> Result<AttemptInput, InputError> {
    let job = access.job;
    let Payload::Wait(wait) = Payload::parse(&job.spec.payload).map_err(refused)? else {
        return Err(refused("the job's payload doesn't specify a file to wait for"));
    };

    let store = access.connection(&wait.connection).await?;
    let masked = store.secrets.values().cloned().map(Plaintext).collect();
    let waited_ms = job.attempts.last().map(|look| look.started_at.since(job.created_at));
    let task = Task::Wait(WaitTask { payload: job.spec.payload.clone(), store, began_at: job.created_at, waited_ms });

    Ok(AttemptInput {
        payload: Some(Plaintext(serde_json::to_string(&task).map_err(refused)?)),
        secrets: masked,
        fields: Fields::of(field::Limits(job.spec.options().requires.limits().unwrap_or_default())),
        ..AttemptInput::default()
    })
}
