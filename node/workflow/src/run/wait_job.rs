//! Makes the job of a step a wait.

use crate::definition::Step;
use crate::definition::links::{Wait, WaitStepFields, duration_ms};
use crate::expression::dates;
use relais_formats::Record;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{JobSpec, StartTime};
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::time::{UnixMs, duration_text};
use relais_protocol::workflows::link::WaitFor;

/// The default timeout of a wait for another workflow.
const DAY_MS: u64 = 24 * 3_600_000;

/// Does nothing for other steps.
pub(crate) fn shape(spec: &mut JobSpec, step: &Step, run: &Job, now: UnixMs) -> Result<(), String> {
    let Some(wait) = step.wait() else { return Ok(()) };
    spec.add_queues(run.spec.queues().filter_map(|queue| QueuePattern::parse(queue).ok()));

    match wait {
        Wait::Child(_) => spec.make_wait(WaitFor::Child { first_round: run.rounds_of(&step.name)[0] }),
        Wait::Run(_) => {
            spec.fields.set(field::Timeout(step.wait_timeout_ms().unwrap_or(DAY_MS)));
            spec.make_wait(WaitFor::Run);
        }
        Wait::Time => {
            let (start, wait_ms) = start_of(spec, now)?;
            if let Some(most) = step.wait_timeout_ms().filter(|most| wait_ms > *most) {
                return Err(format!("it would wait longer than its timeout of {}", duration_text(most)));
            }
            spec.options.get_or_insert_default().start = start;
            spec.make_wait(WaitFor::Time);
        }
    }
    Ok(())
}

/// Also returns how long that is from now.
fn start_of(spec: &JobSpec, now: UnixMs) -> Result<(StartTime, u64), String> {
    let payload = WaitStepFields::of_text(&spec.payload);
    if let Some(duration) = payload.duration.given_json() {
        let ms = duration_ms(&duration).map_err(|why| format!("duration: {why}"))?;
        return Ok((StartTime::After(ms), ms));
    }

    let zone = spec.run().map_or("UTC", |run| &run.time_zone);
    let at = dates::parse(&payload.until.as_str().unwrap_or_default(), zone).map_err(|why| format!("until: {why}"))?;
    Ok((StartTime::At(at), at.since(now)))
}
