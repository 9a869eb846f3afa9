//! Decides which runs start because other workflows have succeeded: `on.after`.
//!
//! | the followed workflows have | the follower gets |
//! |---|---|
//! | the same schedule, and successes for the very same time | one run for that time |
//! | successes in the same [period](Cadence::window), which is the date if their schedules differ | one run in that period |

use crate::definition::params;
use crate::links::run_times::{Cadence, RunsInPeriod, Standing, Upstream, has_open_siblings};
use crate::links::same_work::{Catalog, Selection, id_of_follower_run};
use crate::run::clock;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_core::planted::is_planted;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::Schedule;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::link::{LinkedRun, StartedBy};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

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
        let successes = {
            let ledger = source.ledger();
            Follower::read(Catalog { ledger: &ledger, versions }, follower)?.successes_after(&ended)?
        };
        run_of(source, versions, follower, &ended, &successes)
    };
    Some(followers.iter().filter_map(start).collect())
}

/// A run that lets a follower start.
struct Success {
    run: JobId,
    /// The time that the follower can inherit. A shifted workflow has none to give.
    time: Option<UnixMs>,
}

/// A workflow with `on.after`, and the workflows that it names.
pub(crate) struct Follower<'a> {
    own_runs: Selection<'a>,
    pub(crate) upstreams: Vec<Upstream<'a>>,
    pub(crate) cadence: Cadence<'a>,
}

impl<'a> Follower<'a> {
    /// Returns `None` if it lacks one of these workflows, or the access to it.
    pub(crate) fn read(catalog: Catalog<'a>, follower: &'a Schedule) -> Option<Self> {
        let ledger = catalog.ledger;
        let mut upstreams = Vec::new();
        for link in catalog.followed_by(follower) {
            let other = ledger.workflow(&link.name).filter(|other| ledger.may_link(&follower.job, &other.job))?;
            upstreams.push(Upstream::new(catalog, other, link));
        }

        let workflows: Vec<&Schedule> = upstreams.iter().map(|upstream| upstream.selection.workflow).collect();
        Some(Self {
            own_runs: Selection::usual(catalog, follower),
            cadence: Cadence::of(catalog, &workflows),
            upstreams,
        })
    }

    /// A test of the follower with other parameters does not take the place of its real run.
    pub(crate) fn has_run_for(&self, times: RangeInclusive<UnixMs>) -> bool {
        let own = &self.own_runs;
        own.catalog.ledger.runs_for(own.workflow.name.as_str(), times).any(|(run, _)| own.counts(run))
    }

    /// Returns a success of each workflow, if the end of this run makes the follower due.
    fn successes_after(&self, ended: &Job) -> Option<Vec<Success>> {
        let ended = ended.role().scheduled()?;
        let zone = self.cadence.zone().unwrap_or(&ended.time_zone);

        let ledger = self.own_runs.catalog.ledger;
        // A workflow can be named several times, with different parameters.
        let named = self.upstreams.iter().filter(|upstream| ledger.is_same_name(&upstream.link.name, &ended.schedule));
        named.filter(|upstream| upstream.selection.counts(ended.id)).find_map(|upstream| {
            let own_zone = upstream.cadence.zone().unwrap_or(zone);
            let time = upstream.link.follower_time(ended.time, own_zone)?;
            self.successes_for(time, zone)
        })
    }

    fn successes_for(&self, time: UnixMs, zone: &str) -> Option<Vec<Success>> {
        if self.has_run_for(time..=time) {
            return None;
        }

        let window = self.cadence.window(time, zone);
        let mut successes = Vec::new();
        let mut has_run_in_period = false;
        for upstream in &self.upstreams {
            let runs = RunsInPeriod::read(upstream, window, time, zone);
            let (of_run, run) = match runs.standing(time) {
                Standing::Succeeded(of_run, run) => (of_run, run),
                Standing::Open(run) if is_planted("follows-too-early") => (time, run),
                _ => return None,
            };
            successes.push(Success { run, time: (!upstream.link.is_shifted()).then_some(of_run) });
            has_run_in_period |= runs.times().any(|other| self.has_run_for(other..=other));
        }

        let is_one_time = successes.iter().all(|success| success.time == Some(time));
        let has_own_time = is_one_time && (successes.len() == 1 || self.cadence.is_common(time));
        (has_own_time || !has_run_in_period).then_some(successes)
    }
}

fn run_of(
    source: &impl Source,
    versions: &Versions,
    follower: &Schedule,
    ended: &Job,
    successes: &[Success],
) -> Option<LinkedRun> {
    let (time, latest) = successes.iter().filter_map(|success| Some((success.time?, success.run))).max()?;
    let latest = source.ledger().job(latest);
    let model = latest.as_ref().unwrap_or(ended);
    let previous_time = versions.of(source, &model.spec).ok().and_then(|own| clock::previous_time(model, &own));

    // A run whose definition can't be read fails, and so tells of it.
    let definition = versions.of(source, &follower.job).ok();
    let params = definition.and_then(|own| params::resolve(&own.params, &own.after.params).ok());

    let after: Vec<JobId> = successes.iter().map(|success| success.run).collect();
    Some(LinkedRun {
        id: id_of_follower_run(&follower.name, time, after.iter().max()?.unix_ms() + 1),
        workflow: follower.name.to_string(),
        params: params.map_or_else(|| "{}".to_owned(), |params| params.to_string()),
        time,
        time_zone: model.role().scheduled()?.time_zone.clone(),
        is_backfill: clock::is_backfill(ended),
        timeout_ms: None,
        started_by: StartedBy { parent: None, after, previous_time },
    })
}
