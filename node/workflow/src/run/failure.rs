//! Fails a step or a run with a record that is small enough for any journal.

use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, JobError};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::StoredReason;
use relais_protocol::record::{Record, Submit};
use relais_protocol::workflows::workflow::{RunChange, RunRecord, Step, Verdict, WaitChange};

/// The most bytes in the error of a step or a run. A message may quote values, which can be as long as all results.
const MESSAGE_BYTES_MAX: usize = 20 << 10;

/// Returns an error whose message is cut off, if it is too long.
pub(crate) fn error(kind: ErrorKind, message: impl Into<StoredReason>) -> JobError {
    let shorten = |text: &str| match text.len() {
        ..=MESSAGE_BYTES_MAX => text.to_owned(),
        _ => format!("{}…", &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX)]),
    };
    JobError { kind, message: message.into().shortened(&shorten) }
}

/// Returns the end of a step or a run that can't go on.
pub(crate) fn verdict(why: String) -> Verdict {
    Verdict { state: StateName::Failed, error: Some(error(ErrorKind::Spawn, why)), output_tail: Vec::new() }
}

/// Returns the record to propose in place of one of the [`Driver`](crate::Driver) that the dispatcher will never take.
///
/// That is the failure of its step. If even that was refused, it is the failure of its run, and after that there is none.
/// `why` completes the sentence "it could not be stored, because".
#[must_use]
pub fn failure_in_place_of(refused: &Record, why: &str) -> Option<Record> {
    if let Record::Wait(wait, change) = refused {
        let failure = WaitChange::End(verdict(format!("its progress could not be stored, because {why}")), None);
        return (**change != failure).then(|| Record::Wait(*wait, Box::new(failure)));
    }

    let Record::Run(refused) = refused else { return None };
    let failed_step = |id: JobId, spec: &JobSpec, submitted_by: &str| {
        let submit = Submit { id, spec: without_work(spec), body_hash: 0, submitted_by: submitted_by.to_owned() };
        RunChange::NoWork(submit, verdict(format!("its job could not be stored, because {why}")))
    };

    let of_step = match &refused.change {
        RunChange::Job(job) | RunChange::NoWork(job, _) => Some(failed_step(job.id, &job.spec, &job.submitted_by)),
        RunChange::Group(group) => Some(failed_step(JobId(group.id.last().0 + 1), &group.spec, &group.submitted_by)),
        _ => None,
    };
    let of_run = RunChange::End(verdict(format!("its progress could not be stored, because {why}")));

    let change = of_step.into_iter().chain([of_run]).find(|change| *change != refused.change)?;
    Some(Record::Run(Box::new(RunRecord { run: refused.run, round: refused.round, cancels: refused.cancels, change })))
}

/// Returns a job that only says to which step it belongs.
fn without_work(spec: &JobSpec) -> JobSpec {
    let mut bare = JobSpec {
        kind: "noop".to_owned(),
        queue: spec.queue.clone(),
        priority: spec.priority,
        name: spec.name.clone(),
        payload: "{}".to_owned(),
        options: None,
        fields: Default::default(),
    };
    if let Some(known) = spec.role().step() {
        let mut step = Step::new(known.run.clone(), known.name.clone());
        step.skip = known.skip;
        bare.make_step(step);
    }
    bare
}
