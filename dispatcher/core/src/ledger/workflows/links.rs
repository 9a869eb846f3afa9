//! The [links](relais_protocol::workflows::link) between workflows: which queues a run reaches through them, and the start of followers.
//!
//! The entry that ends a run also notes it as *unfollowed*. The record that starts its followers removes the note. So no failover
//! loses a start, and a new follower does not start for the past.

use crate::ledger::{Event, Ledger};
use crate::rows::tables;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::queues::queue::{QueuePattern, selects};
use relais_protocol::reason::why;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName, ScheduleRow};
use relais_protocol::workflows::link::LinkedRun;
use std::collections::BTreeSet;

impl Ledger {
    /// Returns the stored workflow with this name.
    #[must_use]
    pub fn workflow(&self, name: &str) -> Option<&Schedule> {
        let (row, _) = self.schedule(&ScheduleName::parse(name).ok()?)?;
        (row.schedule.kind() == DefinitionKind::Workflow).then_some(&row.schedule)
    }

    /// Returns the workflows that name this one in `on.after`.
    pub fn followers_of<'a>(&'a self, workflow: &'a str) -> impl Iterator<Item = &'a ScheduleRow> {
        self.schedules().map(|(row, _)| row).filter(move |row| {
            row.schedule
                .job
                .fields
                .links()
                .is_some_and(|links| links.follows.iter().any(|name| self.is_same_name(name, workflow)))
        })
    }

    /// Returns the queues of a run, and of all workflows that it calls, directly or through others. A wait starts and stops
    /// nothing in the other workflow, but by the rules of 0.7.0 its queues count, too.
    #[must_use]
    pub fn reached_queues(&self, run: &JobSpec) -> Vec<String> {
        let mut queues = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut open = vec![run];
        while let Some(spec) = open.pop() {
            queues.extend(spec.queues());
            let Some(links) = spec.fields.links() else { continue };
            let awaited = if self.waits_reach_queues() { &links.waits_for[..] } else { &[] };
            let used = links.calls.iter().chain(awaited).map(String::as_str);
            open.extend(used.filter(|name| seen.insert(*name)).filter_map(|name| Some(&self.workflow(name)?.job)));
        }
        queues.into_iter().map(str::to_owned).collect()
    }

    /// Returns whether a run has the queues of the workflows that it waits for.
    #[must_use]
    pub fn waits_reach_queues(&self) -> bool {
        !self.entry_has(Feature::TeamsApart)
    }

    /// Returns whether the definition of `own` may use the workflow `other`: its author may, or an earlier author has allowed it.
    #[must_use]
    pub fn may_link(&self, own: &JobSpec, other: &JobSpec) -> bool {
        let granted = own.fields.granted_links().map_or(&[][..], Vec::as_slice);
        let is_granted = |name: &str| granted.iter().any(|granted| self.is_same_name(granted, name));
        if other.role().workflow_run().is_some_and(|other| is_granted(&other.version.workflow)) {
            return true;
        }

        own.fields.links().is_some_and(|links| {
            links.author_queues.is_empty()
                || self.reached_queues(other).iter().all(|queue| selects(&links.author_queues, queue))
        })
    }

    /// Lets only those tokens reach a new round of a run that may also use its children. A queue that the run's author lacks is
    /// left out, because no step gets there.
    pub(in crate::ledger) fn add_reached_queues(&self, run: &mut JobSpec) {
        let Some(links) = run.fields.links() else { return };
        let mut queues = self.reached_queues(run);
        queues.retain(|queue| selects(&links.author_queues, queue));
        run.add_queues(queues.iter().filter_map(|queue| QueuePattern::parse(queue).ok()));
    }

    /// Returns the runs whose followers are still to be started, each with the round in which it has ended.
    pub fn unfollowed_runs(&self) -> impl Iterator<Item = (JobId, u16)> {
        self.workflows.unfollowed.iter().map(|(run, round)| (*run, *round))
    }

    /// Must be called when a job has ended, also on the other side of a split. A cancel counts, too: the run may have held up a
    /// follower of another run for the same time.
    pub(in crate::ledger) fn note_for_followers(&mut self, job: &Job) {
        let Some(run) = job.role().workflow_run().and_then(|run| run.scheduled()) else { return };
        if job.state.is_terminal() && self.followers_of(&run.schedule).next().is_some() {
            let row = codec::encode(codec::FORMAT, &(job.id, job.rerun));
            self.overlay.write(tables::key_of_job(tables::UNFOLLOWED_RUN, job.id), Some(row));
            self.workflows.unfollowed.insert(job.id, job.rerun);
        }
    }

    pub(in crate::ledger) fn start_followers(
        &mut self,
        position: JobPosition,
        run: JobId,
        round: u16,
        starts: Vec<LinkedRun>,
    ) -> Outcome {
        if self.workflows.unfollowed.get(&run) != Some(&round) {
            return Outcome::Refused(Refusal::RunChanged);
        }
        self.workflows.unfollowed.remove(&run);
        self.overlay.write(tables::key_of_job(tables::UNFOLLOWED_RUN, run), None);
        self.events.push(Event::Run { run, step: None });

        for start in starts {
            let time = start.time;
            let Ok(name) = ScheduleName::parse(&start.workflow) else { continue };
            if let Err(reason) = self.start_linked_run(position, start) {
                let cause = self.alert_cause(why::run_not_started(time, reason));
                self.count_failure(&name, time);
                self.alert_on_time(&name, time, AlertEvent::Failed, cause);
            }
        }
        Outcome::Done
    }
}
