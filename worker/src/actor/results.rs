//! Turns the result of an executor into the end that is reported to the dispatcher.

use super::progress;
use crate::executor::{AttemptResult, Outcome};
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, JobError};
use relais_protocol::record::Finish;

pub(super) fn finish(job: JobId, fence: Fence, node: NodeId, ended: AttemptResult) -> Finish {
    let outcome = match ended.outcome {
        Outcome::Succeeded => AttemptOutcome::Succeeded,
        Outcome::Failed => AttemptOutcome::Failed,
        Outcome::TimedOut => AttemptOutcome::TimedOut,
        Outcome::Cancelled => AttemptOutcome::Cancelled,
        Outcome::NodeFault => AttemptOutcome::Lost,
    };
    let error = ended.error.map(|(kind, message)| JobError { kind, message: message.into() });
    Finish {
        job,
        fence,
        node,
        outcome,
        exit_code: ended.exit_code,
        signal: ended.signal,
        error,
        result: ended.result,
        progress: ended.progress.map(progress::bounded),
        output_tail: ended.output.tail,
        fields: Fields::default()
            .with_optional(ended.usage.map(field::Usage))
            .with_optional(ended.output.parts.map(field::OutputParts)),
    }
    .bounded()
}
