//! Groups of jobs (arrays), groups of one job for each matching node, and jobs with an `on_complete` job.
//!
//! Some seeds have a few of them. Each is submitted under one id until it is in the record; some are cancelled. In the
//! end each member must exist once, unless the group was stopped, and each `on_complete` job must exist once.

use crate::rng::Rng;
use crate::simulator::node::worker::Script;
use crate::simulator::node::{TIER, TOP, ZONE, zone};
use crate::simulator::{Simulation, node};
use relais_checkers::history::SubmittedJob;
use relais_core::ledger::Ledger;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::{GroupId, GroupSize, GroupSubmit, completion_of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{Concurrency, JobOptions, JobSpec, Labels, Origin, QueueName, Requires, RetryPolicy};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Outcome, Record, Submit};
use std::collections::BTreeMap;

/// The share of seeds that have this part, in percent.
const SEEDS_PERCENT: u64 = 35;
/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0xa77a_50f5_eed5_0001;

/// A planned submit of a job or a group.
#[derive(Clone, Debug)]
pub(crate) struct PlannedSubmit {
    submit: Record,
    at: u64,
    cancel_at: Option<u64>,
    /// True if it was committed at least once.
    was_there: bool,
}

impl PlannedSubmit {
    /// Returns a planned group whose members have this script and these options.
    pub(crate) fn group(
        rng: &mut Rng,
        (script, options): (Script, JobOptions),
        size: GroupSize,
        window: u32,
        cancel_after: Option<u64>,
    ) -> Self {
        let at = rng.range(1_000, 7_000);
        let submit = GroupSubmit {
            id: GroupId::of(JobId::v7(node::wall(at, 0).0, rng.next_u128())),
            spec: spec(script, options),
            size,
            first: 0,
            window,
            max_failures: None,
            body_hash: 1,
            submitted_by: "arrays".to_owned(),
        };
        let cancel_at = cancel_after.map(|after| at + after);
        Self { submit: Record::SubmitGroup(Box::new(submit)), at, cancel_at, was_there: false }
    }
}

/// Returns the groups of a seed.
pub(crate) fn of_seed(seed: u64) -> Vec<PlannedSubmit> {
    let mut rng = Rng::new(seed.rotate_left(41) ^ OWN_SEED);
    if !rng.chance(SEEDS_PERCENT) {
        return Vec::new();
    }
    let count = rng.range(1, 4);
    (0..count).map(|_| any_planned_submit(&mut rng)).collect()
}

fn any_planned_submit(rng: &mut Rng) -> PlannedSubmit {
    let at = rng.range(1_000, 6_000);
    let id = JobId::v7(node::wall(at, 0).0, rng.next_u128());
    let follows = spec(Script { ms: 10, ..Script::default() }, JobOptions::default());
    let fails = if rng.chance(15) { 9 } else { 0 };
    let retry = RetryPolicy { initial_interval_ms: 100, max_lost: 20, ..RetryPolicy::default() };
    let options = JobOptions { on_complete: rng.chance(70).then(|| Box::new(follows)), retry, ..JobOptions::default() };
    let spec = spec(Script { ms: rng.range(5, 60), fails, sigterm_delay_ms: 5, ..Script::default() }, options);
    if rng.chance(20) {
        let submit = Submit { id, spec, body_hash: 1, submitted_by: "arrays".to_owned() };
        return PlannedSubmit { submit: Record::Submit(Box::new(submit)), at, cancel_at: None, was_there: false };
    }
    let count = rng.range(1, 40) as u32;
    let lines: Vec<String> = (0..count).map(|n| format!("{{\"n\":{n}}}")).collect();
    let submit = GroupSubmit {
        id: GroupId::of(id),
        spec,
        size: if rng.chance(50) { GroupSize::Count(count) } else { GroupSize::Inputs(lines.join("\n")) },
        first: 0,
        window: rng.range(1, 12) as u32,
        max_failures: rng.chance(30).then(|| rng.range(0, 3) as u32),
        body_hash: 1,
        submitted_by: "arrays".to_owned(),
    };
    let cancel_at = rng.chance(15).then(|| at + rng.range(0, 4_000));
    PlannedSubmit { submit: Record::SubmitGroup(Box::new(submit)), at, cancel_at, was_there: false }
}

fn spec(script: Script, options: JobOptions) -> JobSpec {
    let (kind, payload) = ("noop".to_owned(), script.payload());
    JobSpec {
        kind,
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload,
        options: None,
        fields: Default::default(),
    }
    .with_options(options)
}

/// Returns the id of the job, or that of the group as a job id.
fn id_of(planned: &PlannedSubmit) -> JobId {
    match &planned.submit {
        Record::SubmitGroup(group) => group.id.as_job(),
        Record::Submit(submit) => submit.id,
        _ => JobId(0),
    }
}

fn is_there(ledger: &Ledger, planned: &PlannedSubmit) -> bool {
    match &planned.submit {
        Record::SubmitGroup(group) => ledger.group(group.id).is_some(),
        _ => ledger.job(id_of(planned)).is_some(),
    }
}

/// Returns the job as a submit of the history if it is a member, an `on_complete` job, or was submitted here.
pub(crate) fn as_submitted(job: &Job) -> Option<SubmittedJob> {
    let is_ours = job.spec.options().origin.is_some() || job.submitted_by == "arrays";
    is_ours.then(|| SubmittedJob { key: None, sent_as: vec![job.id], acked: Vec::new() })
}

impl Simulation {
    /// Submits the planned jobs and groups that are due and not in the record, and cancels some groups.
    pub(crate) fn submit_planned(&mut self) {
        let now = self.now;
        let process = self.dispatcher().and_then(|id| self.nodes[id.0 as usize - 1].process.as_deref());
        let Some(ledger) = process.map(|process| &process.ledger) else { return };
        let due_submit = |planned: &PlannedSubmit| match &planned.submit {
            _ if planned.at > now => None,
            submit if !planned.was_there && !is_there(ledger, planned) => Some(submit.clone()),
            Record::SubmitGroup(group) if planned.cancel_at.is_some_and(|at| at <= now) => {
                let row = ledger.group(group.id)?.row;
                let goes_on = row.halt.is_none() && row.ended.is_none();
                goes_on.then(|| Record::CancelGroup { group: group.id, reason: "enough".into() })
            }
            _ => None,
        };
        let due: Vec<Record> = self.planned_submits.iter().filter_map(due_submit).collect();
        for record in due {
            self.send_to_any_node(vec![record]);
        }
    }

    /// Notes that a planned submit was committed. It need not be sent again, even after its job is deleted.
    pub(crate) fn mark_submitted(&mut self, record: &Record, outcome: &Outcome) {
        if matches!(outcome, Outcome::Grouped { .. } | Outcome::Submitted { .. }) {
            let own = self.planned_submits.iter_mut().find(|planned| planned.submit == *record);
            own.into_iter().for_each(|planned| planned.was_there = true);
        }
    }

    /// Returns the planned submits that are missing, and the groups that have not ended.
    pub(crate) fn unfinished_groups(&self, ledger: &Ledger) -> Vec<String> {
        let missing = self.planned_submits.iter().filter(|planned| !planned.was_there && !is_there(ledger, planned));
        let missing = missing.map(|planned| format!("{} is not there", id_of(planned)));
        let open = ledger.groups().filter_map(|id| ledger.group(id).filter(|view| view.row.ended.is_none()));
        missing.chain(open.map(|view| format!("group {} is {:?}", view.row.id, view.state))).collect()
    }

    /// Returns the errors in the groups of the record.
    pub(crate) fn check_arrays(&self, ledger: &Ledger, jobs: &[Job]) -> Vec<String> {
        let mut follows: BTreeMap<JobId, Vec<StateName>> = BTreeMap::new();
        for job in jobs {
            if let Some(Origin::Completion { of, state }) = job.spec.options().origin {
                // An `on_complete` job with another id is a duplicate.
                let is_right = job.id == completion_of(of);
                follows.entry(of).or_default().push(if is_right { state } else { StateName::Blocked });
            }
        }
        if self.pair.is_some() {
            // A merge keeps one of two ends, but the `on_complete` job may have been created for the other one.
            follows.values_mut().flatten().for_each(|state| *state = StateName::Succeeded);
        }
        let forgotten = self.history.deleted();
        let is_forgotten = |id: JobId| forgotten.contains_key(&id);
        // The checkers of retention judge deleted jobs.
        let is_whole = |planned: &&PlannedSubmit| {
            let group = GroupId::of(id_of(planned));
            let members = forgotten.range(group.as_job()..=group.last()).next();
            is_there(ledger, planned) && members.is_none() && !is_forgotten(completion_of(id_of(planned)))
        };
        let of_wanted = self.planned_submits.iter().filter(is_whole);
        let follows = |planned| follows.get(&id_of(planned)).map_or(&[][..], Vec::as_slice);
        of_wanted
            .filter_map(|planned| group_error(ledger, jobs, planned, follows(planned), self.pair.is_some()))
            .collect()
    }
}

fn group_error(
    ledger: &Ledger,
    jobs: &[Job],
    planned: &PlannedSubmit,
    follows: &[StateName],
    is_pair: bool,
) -> Option<String> {
    let (ended, spec) = match &planned.submit {
        Record::SubmitGroup(group) => {
            let view = ledger.group(group.id)?;
            let mut members: Vec<u32> = jobs.iter().filter_map(|job| group.id.index_of(job.id)).collect();
            members.sort_unstable();
            let created: Vec<u32> = (0..view.row.made).collect();
            let is_whole = view.row.halt.is_some() || view.row.ended.is_none() || view.row.made == view.row.count;
            if members != created || !is_whole {
                return Some(format!("group {:?} has the members {members:?}", view.row));
            }
            (view.row.ended.map(|(_, state)| state), group.spec.clone())
        }
        Record::Submit(submit) => {
            let state = ledger.job(submit.id)?.state.name();
            (Some(state).filter(|state| state.is_terminal()), submit.spec.clone())
        }
        _ => return None,
    };
    let ended = ended.map(|state| if is_pair { StateName::Succeeded } else { state });
    let expected = ended.filter(|_| spec.options().on_complete.is_some());
    let is_right = follows == expected.as_slice();
    (!is_right).then(|| format!("{} ended as {expected:?}, and there follow {follows:?}", id_of(planned)))
}

/// The share of seeds that have this part, in percent.
const EACH_NODE_PERCENT: u64 = 35;
/// Makes these random numbers independent of all others.
const EACH_NODE_SEED: u64 = 0xe7e2_90de_5eed_0001;

/// Returns the groups of a seed that have one job for each node.
pub(crate) fn each_node_groups(seed: u64) -> Vec<PlannedSubmit> {
    let mut rng = Rng::new(seed.rotate_left(31) ^ EACH_NODE_SEED);
    if !rng.chance(EACH_NODE_PERCENT) {
        return Vec::new();
    }
    let count = rng.range(1, 3);
    (0..count).map(|_| any_each_node_group(&mut rng)).collect()
}

fn any_each_node_group(rng: &mut Rng) -> PlannedSubmit {
    let label = match rng.range(0, 3) {
        0 => None,
        1 => Some((ZONE, zone(NodeId(1)))),
        _ => Some((TIER, TOP)),
    };
    let labels: Labels = label.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let retry = RetryPolicy { max_attempts: 3, initial_interval_ms: 100, max_lost: 20, ..RetryPolicy::default() };
    let mut options =
        JobOptions { retry, requires: Requires { labels, ..Requires::default() }, ..JobOptions::default() };
    let fails = if rng.chance(20) { rng.range(1, 3) } else { 0 };
    let mut script = Script { ms: rng.range(5, 900), fails, sigterm_delay_ms: 5, ..Script::default() };
    // One node after the other, like an upgrade. Such a group runs for a long time after its first members ended.
    if rng.chance(35) {
        script = Script { ms: rng.range(1_500, 3_500), fails: 0, ..script };
        options.concurrency = Some(Concurrency { key: format!("rolling-{}", rng.next()), limit: 1 });
    }
    let window = rng.range(1, 4) as u32;
    let cancel_after = rng.chance(10).then(|| rng.range(0, 3_000));
    PlannedSubmit::group(rng, (script, options), GroupSize::EveryNode, window, cancel_after)
}
