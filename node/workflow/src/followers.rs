//! Decides which runs start because other workflows have succeeded: `on.after`.
//!
//! | the followed workflows have | the follower gets |
//! |---|---|
//! | the same schedule, and successes for the very same time | one run for that time |
//! | successes in the same [period](Cadence::period), which is the date if their schedules differ | one run in that period |

use crate::run_times::{Cadence, RunsInPeriod, Standing, has_open_siblings};
use crate::state::Source;
use crate::versions::Versions;
use crate::{params, run_clock};
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted;
use relais_protocol::ids::JobId;
use relais_protocol::job::Job;
use relais_protocol::link::{LinkedRun, StartedBy};
use relais_protocol::record::Record;
use relais_protocol::schedule::Schedule;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_128;

/// One call looks at so many runs. The events of its records cause the next call.
const RUNS_MAX: usize = 32;

/// Returns the records for the runs that have ended.
pub(crate) fn decide(source: &impl Source, versions: &Versions) -> Vec<Record> {
    let ended: Vec<(JobId, u16)> = {
        let ledger = source.ledger();
        ledger.unfollowed_runs().filter(|(run, _)| !has_open_siblings(&ledger, *run)).take(RUNS_MAX).collect()
    };

    let mut records = Vec::new();
    let mut started = BTreeSet::new();
    for (run, round) in ended {
        let starts = starts_after(source, versions, run).unwrap_or_default();
        // The ledger must show a follower's new run before the next one is decided, because both may be for one period.
        if starts.iter().all(|start| !started.contains(&start.workflow)) {
            started.extend(starts.iter().map(|start| start.workflow.clone()));
            records.push(Record::RunFollowed { run, round, starts });
        }
    }
    records
}

fn starts_after(source: &impl Source, versions: &Versions, ended: JobId) -> Option<Vec<LinkedRun>> {
    let ended = source.ledger().job(ended)?;
    let name = &ended.role().scheduled()?.schedule;
    let followers: Vec<Schedule> =
        source.ledger().followers_of(name).filter(|row| !row.paused).map(|row| row.schedule.clone()).collect();

    let start = |follower: &Schedule| {
        let successes = successes_for(&source.ledger(), follower, &ended)?;
        run_of(source, versions, follower, &ended, &successes)
    };
    Some(followers.iter().filter_map(start).collect())
}

/// Returns a success of each workflow that `follower` names, with its time, if the follower is due and has no run for them yet.
fn successes_for(ledger: &Ledger, follower: &Schedule, ended: &Job) -> Option<Vec<(UnixMs, JobId)>> {
    let allowed = |name: &String| ledger.workflow(name).filter(|other| ledger.may_link(&follower.job, &other.job));
    let followed: Vec<&Schedule> = follower.job.fields.links()?.follows.iter().map(allowed).collect::<Option<_>>()?;

    let ended = ended.role().scheduled()?;
    let has_run_for = |time: UnixMs| ledger.runs_for(follower.name.as_str(), time..=time).next().is_some();
    if has_run_for(ended.time) {
        return None;
    }

    let cadence = Cadence::of(ledger, &followed);
    let zone = cadence.zone().unwrap_or(&ended.time_zone);
    let period = cadence.period(ended.time, zone);

    let mut successes = Vec::new();
    let mut has_run_in_period = false;
    for workflow in followed {
        let runs = RunsInPeriod::read(ledger, workflow, period, ended.time, zone);
        match runs.standing(ended.time) {
            Standing::Succeeded(time, run) => successes.push((time, run)),
            Standing::Open(run) if is_planted("follows-too-early") => successes.push((ended.time, run)),
            _ => return None,
        }
        has_run_in_period |= runs.times().any(has_run_for);
    }

    let is_one_time = successes.iter().all(|(time, _)| *time == ended.time);
    let has_own_time = is_one_time && (successes.len() == 1 || cadence.is_common(ended.time));
    (has_own_time || !has_run_in_period).then_some(successes)
}

fn run_of(
    source: &impl Source,
    versions: &Versions,
    follower: &Schedule,
    ended: &Job,
    successes: &[(UnixMs, JobId)],
) -> Option<LinkedRun> {
    let (time, latest) = *successes.iter().max()?;
    let latest = source.ledger().job(latest);
    let model = latest.as_ref().unwrap_or(ended);
    let previous_time = versions.of(source, &model.spec).ok().and_then(|own| run_clock::previous_time(model, &own));

    // A run whose definition can't be read fails, and so tells of it.
    let definition = versions.of(source, &follower.job).ok();
    let params = definition.and_then(|own| params::resolve(&own.params, &own.after.params).ok());

    let after: Vec<JobId> = successes.iter().map(|(_, run)| *run).collect();
    let identity = xxh3_128(format!("{} after {}", follower.name, time.0).as_bytes());
    Some(LinkedRun {
        id: JobId::v7(after.iter().max()?.unix_ms() + 1, identity),
        workflow: follower.name.to_string(),
        params: params.map_or_else(|| "{}".to_owned(), |params| params.to_string()),
        time,
        time_zone: model.role().scheduled()?.time_zone.clone(),
        is_backfill: run_clock::is_backfill(ended),
        timeout_ms: None,
        started_by: StartedBy { parent: None, after, previous_time },
    })
}
