//! Turns the ledger of a backup into the first state of a new cluster.
//!
//! No node of the old cluster can join the new one, because the new one has an id of its own. So all of them have left,
//! and their running attempts are lost. What the old cluster did after the backup is like the other side of a split
//! from which no changes will come.
//!
//! Work that the old cluster may have done since, and that must not be repeated unasked, fails instead of starting. A person then
//! retries it. That applies to at-most-once jobs, and to the scheduled times between the backup and the restore.

use super::clock::start_at;
use super::upgrade::allow_rules;
use crate::ledger::Ledger;
use crate::timetable::Timetable;
use relais_protocol::access::document::LAST_RESTORE;
use relais_protocol::alerts::alert::{from_text, to_text};
use relais_protocol::cluster::history::{Stamp, TakeoverCause};
use relais_protocol::cluster::merge::Merge;
use relais_protocol::feature::RULES;
use relais_protocol::ids::{ClusterId, DispatcherTerm, Epoch, Incarnation, Index, JobId, NodeId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{ErrorKind, Job, JobError};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::OnLost;
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::reason::why;
use relais_protocol::record::{Batch, Record};
use relais_protocol::schedules::schedule::{FiringLog, Missed, ScheduleRow};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};

/// A restored cluster begins at an epoch that follows from the time since then: 2026-01-01.
const EPOCHS_FROM: UnixMs = UnixMs(1_767_225_600_000);
/// No cluster changes its dispatcher that often. Fencing tokens stay below 2^53 for four centuries.
const MS_PER_EPOCH: u64 = 100;

/// The first node of a restored cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredNode {
    /// Its id.
    pub id: NodeId,
    /// The last run of its process that the ledger knows. The next one must be higher.
    pub incarnation: Incarnation,
}

/// The work that the old cluster may have done after the backup.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WorkInDoubt {
    /// The number of open jobs that run in the restored cluster.
    pub repeated_jobs: u64,
    /// The open jobs that may run only once. The restore fails them.
    pub failed_jobs: Vec<JobId>,
    /// The schedules and workflows that would catch up on times since the backup. Those runs fail instead of starting.
    pub schedules: Vec<String>,
    /// The workflows that start a run for each file that has arrived since the backup.
    pub watching_workflows: Vec<String>,
}

/// When the cluster was last restored.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Restore {
    /// The first change of the new cluster.
    stamp: Stamp,
    time: UnixMs,
}

fn has_times_to_catch_up(row: &ScheduleRow, log: &FiringLog, until: UnixMs) -> bool {
    let next_time = || Timetable::of(&row.schedule).ok()?.next_after(log.settled);
    !row.paused && row.schedule.missed != Missed::Skip && next_time().is_some_and(|time| time <= until)
}

/// Returns the time for which a schedule created this job, unless a person or a trigger started it.
fn scheduled_time(job: &Job) -> Option<UnixMs> {
    let run = job.role().scheduled()?;
    (job.submitted_by.strip_prefix("schedule/") == Some(&run.schedule)).then_some(run.time)
}

fn may_have_run_by(job: &Job, time: UnixMs) -> bool {
    let is_work = matches!(job.role(), JobRole::Plain(_) | JobRole::Step(_));
    let is_due = match job.state {
        JobState::Scheduled { at } | JobState::Retrying { at } => at <= time,
        _ => !job.state.is_terminal(),
    };
    is_work && is_due && job.cancel.is_none()
}

impl Ledger {
    fn may_have_run_error(&self) -> JobError {
        self.job_error(ErrorKind::Lost, why::outcome_unknown(why::maybe_run_before_restore()))
    }

    /// Returns the work in doubt if this ledger is restored at the wall-clock time `time`.
    #[must_use]
    pub fn work_in_doubt(&self, time: UnixMs) -> WorkInDoubt {
        let mut work = WorkInDoubt::default();
        self.each_job(|job| {
            if !may_have_run_by(job, time) {
                return;
            }
            match job.spec.options().retry.on_lost {
                OnLost::Retry => work.repeated_jobs += 1,
                OnLost::Fail => work.failed_jobs.push(job.id),
            }
        });

        let behind = self.schedules().filter(|(row, log)| has_times_to_catch_up(row, log, time));
        work.schedules = behind.map(|(row, _)| row.schedule.name.to_string()).collect();

        let watches = self.schedules().filter_map(|(row, _)| row.schedule.definition().watch());
        work.watching_workflows = watches.map(|watch| watch.workflow.clone()).collect();
        work
    }

    /// Makes this ledger the first state of `cluster`, as if an entry at `index` had done so. The first node takes the
    /// place of the old node with the same name, if there is one. `time` is the wall-clock time.
    pub fn restore(&mut self, index: Index, cluster: ClusterId, name: &str, time: UnixMs) -> RestoredNode {
        let DispatcherTerm { generation, epoch } = self.cluster.head.dispatcher_term;
        // The old cluster may have had more dispatchers since, and so may clusters that were restored before this one.
        // Their fencing tokens must not repeat. Nothing here knows of those clusters, but the clock has moved on since.
        let by_clock = Epoch(time.since(EPOCHS_FROM) / MS_PER_EPOCH);
        let from = DispatcherTerm { generation, epoch: epoch.max(by_clock).after(TakeoverCause::Recovery) };
        let (since, now) = ((generation, self.applied), self.now());
        let end_of_split = Record::Merge(Box::new(Merge { from, since, rows: Vec::new(), last: true, now }));
        let nodes: Vec<(NodeId, Incarnation)> = self.nodes().map(|row| (row.id, row.incarnation)).collect();
        let left = |(node, incarnation)| Record::NodeStateChanged { node, incarnation, node_state: NodeState::Left };
        let restore = Record::put_state(LAST_RESTORE, to_text(&Restore { stamp: (generation, index), time }));
        // Earlier versions would ignore the note of the restore, so there is no way back to them.
        let first = [allow_rules(RULES), restore, end_of_split];
        let records = first.into_iter().chain(nodes.iter().copied().map(left)).collect();
        self.apply_batch(index, Batch { rules: RULES, generation, epoch, stamp: now, records });
        self.fail_jobs_that_run_once(time);

        self.cluster.head.cluster = Some(cluster);
        self.cluster.head.dispatcher = None;
        self.forget_machines();
        let node = self.restored_node(name);
        self.write_head();
        self.events.clear();
        node
    }

    fn fail_jobs_that_run_once(&mut self, time: UnixMs) {
        for id in self.work_in_doubt(time).failed_jobs {
            let Some(mut job) = self.take_job(id) else { continue };
            // An external worker can still report the end of its attempt.
            if matches!(job.state, JobState::Running { .. }) {
                self.jobs.put_back(job);
                continue;
            }

            job.error = Some(self.may_have_run_error());
            self.change_state(job, JobState::Failed);
        }

        // The end of an entry tells the groups and the dependent jobs.
        let DispatcherTerm { generation, epoch } = self.cluster.head.dispatcher_term;
        self.apply_batch(
            self.applied,
            Batch { rules: RULES, generation, epoch, stamp: self.now(), records: Vec::new() },
        );
    }

    fn last_restore(&self) -> Option<Restore> {
        from_text(self.state(LAST_RESTORE)?)
    }

    /// Returns whether a scheduled time passed before the last restore.
    pub(in crate::ledger) fn is_before_restore(&self, time: UnixMs) -> bool {
        self.last_restore().is_some_and(|restore| time <= restore.time)
    }

    /// Returns `state`, or `Failed` if the job was created after a restore but the old cluster may have created and run it too.
    pub(in crate::ledger) fn fail_if_run_before_restore(&self, job: &mut Job, state: JobState) -> JobState {
        let is_first_start = state == JobState::Queued && job.rerun == 0 && job.attempts.is_empty();
        if !is_first_start || !(job.runs_at_most_once() || job.role().scheduled().is_some()) {
            return state;
        }
        let Some(restore) = self.last_restore() else { return state };

        let is_catching_up =
            job.submit_stamp > restore.stamp && scheduled_time(job).is_some_and(|time| time <= restore.time);
        if !(is_catching_up || job.runs_at_most_once() && self.follows_from_backup(job, restore)) {
            return state;
        }
        job.error = Some(self.may_have_run_error());
        JobState::Failed
    }

    /// Returns whether a job follows from work in the backup, and nobody has decided to run it anyway.
    fn follows_from_backup(&self, job: &Job, restore: Restore) -> bool {
        let root = self.root_of(job);
        let was_due = start_at(root.spec.options().start, root.created_at) <= restore.time;
        root.submit_stamp < restore.stamp && was_due && !self.repeats_step_in_doubt(job, restore)
    }

    /// Returns whether a person continued a run after this step had failed with an unknown outcome.
    fn repeats_step_in_doubt(&self, job: &Job, restore: Restore) -> bool {
        let Some(step) = job.role().step() else { return false };
        let other_steps = self.steps_of(step.run.id).into_iter().filter(|other| *other != GroupId::of(job.id));
        let mut in_doubt = other_steps.filter_map(|other| self.job(self.unknown_outcome_of_step(other)?));
        in_doubt.any(|earlier| {
            earlier.state_stamp >= restore.stamp && earlier.role().step().is_some_and(|same| same.name == step.name)
        })
    }

    /// Pauses a cluster that is being restored, before any job can start.
    pub fn restore_paused(&mut self) {
        let DispatcherTerm { generation, epoch } = self.cluster.head.dispatcher_term;
        let records = vec![Record::Setting { key: "paused".to_owned(), value: true.to_string() }];
        self.apply_batch(self.applied, Batch { rules: RULES, generation, epoch, stamp: self.now(), records });
    }

    fn restored_node(&mut self, name: &str) -> RestoredNode {
        if let Some(row) = self.reuse_node(name) {
            return RestoredNode { id: row.id, incarnation: row.incarnation };
        }
        let id = NodeId(self.cluster.head.next_node);
        self.cluster.head.next_node += 1;
        self.admit(id, name.to_owned(), [0; 32]);
        RestoredNode { id, incarnation: Incarnation(0) }
    }
}
