//! Advances runs: follows the ledger's events and returns the records that are due.
//!
//! All that it remembers can be read from the ledger again. So a new dispatcher begins with an empty one, and so does a
//! dispatcher whose records were lost.

mod deadlock;
mod open_run;
mod verdict;

use crate::definition::copy_step::CommitPoint;
use crate::definition::params;
use crate::definition::{Workflow, summary};
use crate::links::followers;
use crate::links::waits::Waits;
use crate::run::locks::{self, LockTable};
use crate::run::stale_approvals::cancel_stale_approvals;
use crate::run::state::Source;
use crate::run::versions::Versions;
use crate::run::{failure, interruption};
use crate::{cursors, trials};
use open_run::{Context, Next, OpenRun};
use relais_core::ledger::{Event, RunEntry};
use relais_core::planted::is_planted;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{BATCH_BYTES_MAX, Record};
use relais_protocol::workflows::workflow::{RunChange, RunRecord};
use relais_spec::json::Json;
use std::cell::Cell;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

/// One call returns about this many records at most, so that its journal entry holds up no submit for long.
const RECORDS_MAX: usize = 64;
/// One call ends after its decisions have read and made this many bytes, so that a run with large results holds up no other.
const EFFORT_BYTES_MAX: usize = 8 << 20;

/// Decides the steps of all runs.
#[derive(Default)]
pub struct Driver {
    /// Whether it has read which runs are open.
    has_begun: bool,
    versions: Versions,
    runs: HashMap<JobId, OpenRun>,
    /// The runs to look at, in the order of their events, and the same as a set.
    line: VecDeque<JobId>,
    due: HashSet<JobId>,
    /// The runs that wait, each with the run that holds its lock, or with the earlier run of a backfill that a merge has reopened.
    blocked: BTreeMap<JobId, JobId>,
    /// The run that is being decided.
    current: Option<JobId>,
    waits: Waits,
    /// Read when the first run needs a lock.
    lock_table: Option<LockTable>,
    /// Whether a run or a step has changed since it has last looked for followers to start.
    may_start_followers: bool,
}

/// The records of one call. Its limits are the budget for all runs together, since the driver decides one step at a time.
#[derive(Default)]
struct Decisions {
    records: Vec<Record>,
    record_bytes: usize,
    effort: Cell<usize>,
}

impl Decisions {
    fn push(&mut self, record: Record) {
        self.record_bytes += codec::encoded_len(&record);
        self.records.push(record);
    }

    fn extend(&mut self, records: Vec<Record>) {
        records.into_iter().for_each(|record| self.push(record));
    }

    fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX
            || self.record_bytes >= BATCH_BYTES_MAX
            || self.effort.get() >= EFFORT_BYTES_MAX
    }
}

impl Driver {
    /// Returns whether [`Driver::decide`] may return records.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.has_begun || !self.line.is_empty() || self.waits.has_work() || self.may_start_followers
    }

    /// Notes the events of an entry.
    pub fn follow(&mut self, events: &[Event]) {
        for event in events {
            match *event {
                _ if !self.has_begun => return,
                Event::Promoted { .. } | Event::Merged { .. } | Event::Loaded => *self = Self::default(),
                Event::Run { run, step } => {
                    match (self.runs.get_mut(&run), step) {
                        (Some(open), Some(step)) => open.changed.extend(open.positions.get(&GroupId::of(step))),
                        _ => drop(self.runs.remove(&run)),
                    }
                    self.add_due(run);
                    if step.is_none() {
                        self.wake_runs_behind(run);
                    }
                    self.waits.follow(run, step);
                    self.may_start_followers = true;
                }
                _ => {}
            }
        }
    }

    fn wake_runs_behind(&mut self, run: JobId) {
        let behind: Vec<_> = self.blocked.extract_if(.., |_, earlier| *earlier == run).collect();
        for (later, _) in behind {
            self.add_due(later);
        }
    }

    fn add_due(&mut self, run: JobId) {
        if self.due.insert(run) {
            self.line.push_back(run);
        }
    }

    /// Returns the next records. It takes them as committed.
    pub fn decide(&mut self, source: &impl Source) -> Vec<Record> {
        let mut decisions = Decisions::default();
        if !std::mem::replace(&mut self.has_begun, true) {
            decisions.records = cancel_stale_approvals(source);
            self.add_open_runs(source);
            self.waits = Waits::read(&source.ledger());
            self.may_start_followers = true;
        }

        if std::mem::take(&mut self.may_start_followers) {
            decisions.extend(followers::decide(source, &self.versions));
        }
        self.decide_waits(source, &mut decisions);

        while !decisions.is_full()
            && let Some(id) = self.line.pop_front()
        {
            self.due.remove(&id);
            self.current = Some(id);
            self.decide_run(source, id, &mut decisions);
        }
        self.current = None;
        decisions.records
    }

    /// Leaves room for the steps of runs, so that many children hold up no other run.
    fn decide_waits(&mut self, source: &impl Source, decisions: &mut Decisions) {
        while decisions.records.len() < RECORDS_MAX / 2
            && !decisions.is_full()
            && let Some(wait) = self.waits.pop_due(source)
        {
            self.current = source.ledger().open_wait(wait).and_then(Job::workflow_run_id);
            if let Some(record) = self.waits.decide(source, &self.versions, wait) {
                decisions.push(record);
            }
        }
    }

    /// After a panic in [`Driver::decide`]: returns the record that fails the run which has caused it.
    #[must_use]
    pub fn fail_current_run(self, source: &impl Source) -> Option<Record> {
        let run = source.ledger().job(self.current?)?;
        let why = "an internal error occurred while choosing the next step; see the dispatcher's log for details";
        Some(record(&run, RunChange::End(failure::verdict(why.to_owned()))))
    }

    fn add_open_runs(&mut self, source: &impl Source) {
        if is_planted("open-runs-forgotten") {
            return;
        }
        let is_open = |(id, run): (JobId, &RunEntry)| (run.state == StateName::Running).then_some(id);
        let open: Vec<JobId> = source.ledger().runs(None).filter_map(is_open).collect();
        open.into_iter().rev().for_each(|run| self.add_due(run));
    }

    fn decide_run(&mut self, source: &impl Source, id: JobId, decisions: &mut Decisions) {
        let known = self.runs.remove(&id);
        let job = known.as_ref().map(|run| run.job.clone()).or_else(|| source.ledger().job(id));
        self.blocked.remove(&id);
        let Some(job) = job.filter(|job| job.state.name() == StateName::Running) else {
            return self.release_locks(id);
        };
        if source.ledger().waits_for_merge(id) {
            return;
        }
        if let Some(earlier) = source.ledger().reopened_run_before(&job) {
            self.blocked.insert(id, earlier);
            return;
        }

        let (workflow, params) = match self.definition(source, &job) {
            Ok(found) => found,
            Err(why) => return decisions.push(record(&job, RunChange::End(failure::verdict(why)))),
        };

        let mut run = known.unwrap_or_else(|| OpenRun::read(source, &self.versions, job, &workflow, decisions));
        let versions = &self.versions;
        let mut lock_table =
            (!run.locks.is_empty()).then(|| self.lock_table.get_or_insert_with(|| LockTable::read(source, versions)));
        if let Some(table) = &mut lock_table {
            decisions.extend(table.verify(&source.ledger(), &run.job));
            if table.is_interrupted(&run.job) {
                match interruption::end(source, &workflow, &run.job) {
                    Some(changes) => changes.into_iter().for_each(|change| decisions.push(record(&run.job, change))),
                    None => drop(self.runs.insert(id, run)),
                }
                return;
            }
        }

        let has_news = !run.changed.is_empty();
        let context =
            Context { source, versions, workflow: &workflow, params: &params, lock_table, blocked: &self.blocked };
        match run.advance(context, decisions) {
            Ok(Next::Wait) => {}
            Ok(Next::Continue) => self.add_due(id),
            Ok(Next::Blocked(holder)) => drop(self.blocked.insert(id, holder)),
            Ok(Next::Ended) => return self.end(source, &workflow, &run, decisions),
            Err(why) => return decisions.push(record(&run.job, RunChange::End(failure::verdict(why)))),
        }

        if !run.locks.is_empty() && locks::can_release(&workflow, &run.steps) {
            self.release_locks(id);
        }
        if std::mem::take(&mut run.has_freed_tables) {
            self.wake_runs_behind(id);
        }
        if has_news && !self.blocked.is_empty() {
            self.recheck_for_deadlock(source, &run.job);
        }
        self.runs.insert(id, run);
    }

    fn release_locks(&mut self, run: JobId) {
        if self.lock_table.as_mut().is_some_and(|table| table.release(run)) {
            self.wake_runs_behind(run);
        }
    }

    /// A run that starts to wait for another workflow may now depend on a run that is blocked by it, or by one of its callers.
    fn recheck_for_deadlock(&mut self, source: &impl Source, run: &Job) {
        let ledger = source.ledger();
        if ledger.open_waits_of(run.id, None).next().is_some() {
            ledger.ancestors(run).map(|above| above.id).chain([run.id]).for_each(|id| self.wake_runs_behind(id));
        }
    }

    /// The cursors move first. If the dispatcher dies before the end is stored, the next one only ends the run.
    fn end(&self, source: &impl Source, workflow: &Workflow, run: &OpenRun, decisions: &mut Decisions) {
        let mut verdict = run.verdict(source, workflow);
        let has_succeeded = verdict.state == StateName::Succeeded;
        let may_be_due = |commit: &CommitPoint| matches!(commit, CommitPoint::Run | CommitPoint::Consumers);
        for load in workflow.loads().filter(|load| has_succeeded && load.copy.commit().is_some_and(may_be_due)) {
            match cursors::settle(source, &self.versions, &run.job, load, true) {
                Ok(records) => decisions.extend(records),
                Err(why) => verdict = failure::verdict(why),
            }
        }
        decisions.push(record(&run.job, RunChange::End(verdict)));
    }

    /// Returns the version of a run, and its parameters. The workflow may have changed just after its request was checked.
    fn definition(&self, source: &impl Source, run: &Job) -> Result<(Arc<Workflow>, Json), String> {
        trials::check_reused_runs(&source.ledger(), run)?;
        let workflow = self.versions.of(source, &run.spec)?;
        let values = params::complete(&workflow.params, &params::stored(&run.spec)).map_err(summary)?;
        Ok((workflow, values))
    }
}

fn record(run: &Job, change: RunChange) -> Record {
    Record::Run(Box::new(RunRecord { run: run.id, round: run.rerun, cancels: run.cancels(), change }))
}
