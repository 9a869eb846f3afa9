//! Schedules. Some seeds have a few, from soon after the start until the faults are over. In the end each scheduled
//! time must have at most one job, and every scheduled time must be accounted for.

use crate::rng::Rng;
use crate::simulator::Simulation;
use crate::simulator::events::Event;
use crate::simulator::node::worker::Script;
use crate::simulator::node::workflows::is_of_workflow;
use relais_core::cron::Cron;
use relais_core::dispatcher::{ClockStatus, Input};
use relais_core::ledger::Ledger;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{
    CATCH_UP_MAX, FiringLog, Missed, Overlap, Schedule, ScheduleName, ScheduleRow, ScheduleSet,
};
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

/// The interval of the workload tick, in ms.
const TICK_MS: u64 = 1_000;
/// The share of seeds that have this part, in percent.
const SEEDS_PERCENT: u64 = 40;
/// A clock that is off by more than this is reported as wrong, in ms.
const SKEW_MAX_MS: u64 = 2_000;
/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x5c4e_d01e_5eed_0001;

/// Returns the schedules of a seed. With fewer than three nodes, no majority of clocks can expose a wrong one. So no
/// schedule makes up for all missed times there: after a clock jumped by an hour, that would be more work than there is
/// time for.
pub(crate) fn of_seed(seed: u64, nodes: u32) -> Vec<ScheduleSet> {
    let mut rng = Rng::new(seed.rotate_left(23) ^ OWN_SEED);
    if !rng.chance(SEEDS_PERCENT) {
        return Vec::new();
    }
    let count = rng.range(1, 3);
    let mut sets: Vec<ScheduleSet> = (0..count).filter_map(|number| any_schedule(&mut rng, number)).collect();
    for set in sets.iter_mut().filter(|set| nodes < 3 && set.schedule.missed == Missed::All) {
        set.schedule.missed = Missed::Once;
    }
    sets
}

fn any_schedule(rng: &mut Rng, number: u64) -> Option<ScheduleSet> {
    let script = Script { ms: rng.range(10, 1_500), ..Script::default() };
    let job = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload: script.payload(),
        options: None,
        fields: Default::default(),
    };
    let schedule = Schedule {
        name: ScheduleName::parse(&format!("s{number}")).ok()?,
        cron: rng.pick(&["* * * * * *", "*/2 * * * * *", "*/3 * * * * *"])?.to_owned(),
        time_zone: "UTC".to_owned(),
        job,
        missed: rng.pick(&Missed::ALL)?,
        overlap: rng.pick(&Overlap::ALL)?,
        fields: Default::default(),
    };
    Some(ScheduleSet { schedule, paused: None })
}

/// Returns whether a plain schedule created the job.
pub(crate) fn is_scheduled(job: &Job) -> bool {
    job.submitted_by.starts_with("schedule/") && !is_of_workflow(job)
}

impl Simulation {
    /// Creates the missing schedules, and pauses all of them once the faults are over.
    pub(crate) fn on_schedules(&mut self) {
        self.submit_planned();
        self.on_operator();
        self.operate_runs();
        self.operate_pipeline();
        self.operate_services();
        self.operate_stored_workflows();
        self.send_alerts();
        if self.has_scheduled_times() {
            self.compare_clocks();
        }
        if !self.schedules.is_empty() {
            self.deliver_notices();
        }
        let is_healed = self.history.recovery.is_some();
        let known = |ledger: &Ledger, name: &ScheduleName| ledger.schedule(name).map(|(row, _)| row.paused);
        let process = self.dispatcher().and_then(|id| self.nodes[id.0 as usize - 1].process.as_deref());
        if let Some(ledger) = process.map(|process| &process.ledger) {
            let wish = |set: &ScheduleSet| {
                let name = &set.schedule.name;
                match known(ledger, name) {
                    None if !is_healed => Some(Record::ScheduleSet(Box::new(set.clone()))),
                    Some(false) if is_healed => Some(Record::SchedulePaused { name: name.clone(), on: true }),
                    _ => None,
                }
            };
            let due: Vec<Record> = self.schedules.iter().filter_map(wish).collect();
            for record in due {
                self.send_to_any_node(vec![record]);
            }
        }
        self.schedule(TICK_MS, Event::WorkloadTick);
    }

    /// Returns whether anything fires by the clock, so that the nodes must compare their clocks.
    pub(crate) fn has_scheduled_times(&self) -> bool {
        !self.schedules.is_empty() || self.stored.is_some()
    }

    /// Tells each node whether its clock is right. The comparison is a model; the node's reaction to it is real.
    fn compare_clocks(&mut self) {
        let mut skews: Vec<i64> = self.nodes.iter().map(|node| node.skew).collect();
        skews.sort_unstable();
        let median = skews[(skews.len() - 1) / 2];
        let now = self.now;
        let up: Vec<NodeId> = self.nodes.iter().filter(|node| node.is_responsive()).map(|node| node.id).collect();
        for id in up {
            let node = self.node(id);
            let wall = node.wall(now);
            let is_wrong = node.skew.abs_diff(median) > SKEW_MAX_MS;
            let Some(both) = node.process.as_deref().map(|process| process.now(now, wall)) else { continue };
            self.step_dispatcher(
                id,
                Input::Clock(if is_wrong { ClockStatus::Wrong } else { ClockStatus::Right(both) }),
            );
        }
    }

    /// Returns the schedules that are not paused yet.
    pub(crate) fn active_schedules(ledger: &Ledger) -> impl Iterator<Item = String> {
        let active = ledger
            .schedules()
            .filter(|(row, _)| !row.paused && !super::pipeline::WORKFLOWS.contains(&row.schedule.name.as_str()));
        active.map(|(row, _)| format!("{} goes on", row.schedule.name))
    }

    /// Returns the errors in the counts and jobs of the schedules.
    pub(crate) fn check_schedules(&self, ledger: &Ledger, jobs: &[Job]) -> Vec<String> {
        let mut slots: BTreeMap<(&str, u64), u32> = BTreeMap::new();
        for job in jobs.iter().filter(|job| is_scheduled(job)) {
            *slots.entry((&job.submitted_by, job.id.unix_ms())).or_default() += 1;
        }
        let duplicate = slots.iter().filter(|(_, jobs)| **jobs > 1);
        let mut wrong: Vec<String> =
            duplicate.map(|((by, slot), jobs)| format!("{by} at {slot}: {jobs} jobs")).collect();
        let forgotten = self.history.deleted();
        let planned = self.schedules.iter().filter_map(|set| ledger.schedule(&set.schedule.name));
        for (row, log) in planned.filter(|(row, _)| !self.operator.unclear.contains(&row.schedule.name)) {
            let by = format!("schedule/{}", row.schedule.name);
            let jobs = slots.keys().filter(|(name, _)| *name == by).count();
            let is_of_it = |job: &&JobId| self.history.facts.get(*job).is_some_and(|facts| facts.by == by);
            let all = jobs + forgotten.keys().filter(is_of_it).count();
            let rests = self.operator.rests.iter().filter(|(name, ..)| *name == row.schedule.name);
            let rests: Vec<(UnixMs, UnixMs)> = rests.map(|(_, from, to)| (*from, *to)).collect();
            wrong.extend(count_errors(row, log, all as u64, &rests, ledger.clock_correction().is_some()));
        }
        wrong
    }
}

/// Every scheduled time must have made a job, or count as skipped or missed, unless the schedule was paused. A time
/// that a clock passed while it was ahead counts again when it is really due.
fn count_errors(
    row: &ScheduleRow,
    log: &FiringLog,
    jobs: u64,
    rests: &[(UnixMs, UnixMs)],
    was_ahead: bool,
) -> Option<String> {
    let cron = Cron::parse(&row.schedule.cron, &row.schedule.time_zone).ok()?;
    let all = std::iter::successors(cron.next_after(row.created_at), |slot: &UnixMs| cron.next_after(*slot));
    let is_due = |slot: &UnixMs| !rests.iter().any(|(from, to)| slot > from && slot <= to);
    let slots = all.take_while(|slot| *slot <= log.settled).filter(is_due).count() as u64;
    let counts = log.counts;
    let told = counts.fired + counts.skipped + counts.missed + counts.refused;
    // With fewer than three clocks, one that jumped ahead is believed, and more times are due than are made up for.
    let is_whole = row.schedule.missed != Missed::All || counts.missed == 0 || slots > CATCH_UP_MAX as u64;
    let is_told = told == slots || was_ahead && told > slots;
    let is_right = is_told && counts.fired == jobs && is_whole;
    (!is_right).then(|| format!("{}: {slots} slots, {jobs} jobs, {counts:?}", row.schedule.name))
}
