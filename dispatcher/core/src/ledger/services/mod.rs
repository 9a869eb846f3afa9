//! Keeps the instances of [services](relais_protocol::services::service) running.
//!
//! ```text
//!   an instance has no job ─► a job is created ─► its pause ─► it starts on a node ─► healthy
//!            ▲                                                        │                  │
//!            └──────────── it ends, is lost, or is stopped ◄──────────┴──────────────────┘
//! ```
//!
//! The next job of an instance is created only when the last one has ended, so the two never run at once, unless the program
//! itself says that it is draining. Each entry reviews the services for which something may have changed. A review follows from the rows alone, and a second one changes nothing.
//! So a replica that was just loaded makes the same changes as the others. [`starts`] chooses the nodes, [`stops`] the
//! instances that must go, and [`status`] describes them. [`health`] notes what their nodes have seen, and [`deploys`] judges
//! each new version. [`queue_limits`] applies what an admin has set for their queue. [`leaving`] empties a node.

mod deploys;
mod health;
mod leaving;
mod queue_limits;
mod starts;
mod status;
mod stops;

pub use status::{InstanceState, ServiceStatus};

use crate::ledger::nodes::Resources;
use crate::ledger::{Event, Ledger};
use crate::planted::is_planted;
use relais_protocol::alerts::alert::Cause;
use relais_protocol::backoff::Backoff;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::{ErrorKind, Job, JobPosition};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::{QueueName, Requires};
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::{StoredReason, why};
use relais_protocol::record::Submit;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule, ScheduleName, ScheduleRow};
use relais_protocol::services::service::{HEALTHY_FOR_MS, Instance, Past, STABLE_MS, Service};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_128;

/// The pause after the second failure in a row.
const RESTART_PAUSE: Backoff = Backoff { first_ms: 250, longest_ms: 30_000 };
/// An instance is down if it is not healthy so many ms after the end of its last job, unless its service says otherwise.
const LATE_MS: u64 = 60_000;
/// The position of new instances in their entry: after all records.
const POSITION: usize = 3 << 18;
/// The next job of an instance keeps so many characters of the last error.
const ERROR_CHARS: usize = 500;

/// What the reviews need to know of an instance's job that has not ended.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Open {
    job: JobId,
    instance: Instance,
    queue: QueueName,
    requires: Requires,
    /// `None` until it has started.
    node: Option<NodeId>,
    /// Whether it waits for a node, and no longer for the end of its pause.
    is_queued: bool,
    is_healthy: bool,
    /// Whether it has stayed healthy for its `healthy_for`.
    is_proven: bool,
    is_stopping: bool,
    /// Whether it has left its place to its replacement. It still uses its port and its resources.
    is_draining: bool,
}

impl Open {
    fn of(job: &Job) -> Option<Self> {
        let instance = job.role().instance()?;
        if job.state.is_terminal() {
            return None;
        }

        Some(Self {
            job: job.id,
            instance: instance.clone(),
            queue: job.spec.queue.clone(),
            requires: job.spec.options().requires.clone(),
            node: if let JobState::Running { node, .. } = job.state { Some(node) } else { None },
            is_queued: job.state == JobState::Queued,
            is_healthy: job.healthy_at().is_some(),
            is_proven: job.is_proven(),
            is_stopping: job.cancel.is_some(),
            is_draining: job.is_draining(),
        })
    }

    /// Returns whether the end of any job can make room for it.
    fn waits_for_room(&self) -> bool {
        let needs_units = self.requires.fields.resources().is_some();
        self.is_queued && (needs_units || Resources::required_by(&self.requires) != Resources::default())
    }

    /// Returns the node on which it runs, or else that of the job before it.
    fn last_node(&self) -> Option<NodeId> {
        self.node.or(self.instance.past.node)
    }

    /// Returns whether it was created to get away from this node.
    fn wants_to_leave(&self, node: NodeId) -> bool {
        self.instance.past.moves && self.instance.past.node == Some(node)
    }
}

/// The index of services and their instances.
#[derive(Default)]
pub(in crate::ledger) struct Services {
    /// The jobs that have not ended, by the name of their service. A service that is stored is here even without any.
    open: BTreeMap<String, BTreeMap<JobId, Open>>,
    /// Those of them that wait for room, each with its service.
    short_of_room: BTreeMap<JobId, String>,
    /// The services that this entry has yet to review.
    due: BTreeSet<String>,
    /// The jobs that have ended in this entry.
    ended: Vec<Job>,
}

impl Services {
    /// Adds a job, or follows a change of it.
    pub(in crate::ledger) fn add(&mut self, job: &Job) {
        let Some(open) = Open::of(job) else { return };
        let name = open.instance.service.clone();

        if open.waits_for_room() {
            self.short_of_room.insert(job.id, name.clone());
        }
        self.open.entry(name.clone()).or_default().insert(job.id, open);
        self.due.insert(name);
    }

    pub(in crate::ledger) fn remove(&mut self, job: &Job) {
        let Some(instance) = job.role().instance() else { return };

        if let Some(open) = self.open.get_mut(&instance.service) {
            open.remove(&job.id);
        }
        self.short_of_room.remove(&job.id);
        self.due.insert(instance.service.clone());
    }

    pub(in crate::ledger) fn note_end(&mut self, job: &Job) {
        if matches!(job.role(), JobRole::Instance(_)) && !job.is_draining() {
            self.ended.push(job.clone());
        }
    }

    pub(in crate::ledger) fn review_all(&mut self) {
        self.due.extend(self.open.keys().cloned());
    }

    pub(in crate::ledger) fn is_review_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns the jobs that occupy the places of a service's instances.
    fn of(&self, service: &str) -> impl Iterator<Item = &Open> + Clone {
        self.with_draining(service).filter(|open| !open.is_draining)
    }

    fn with_draining(&self, service: &str) -> impl Iterator<Item = &Open> + Clone {
        self.open.get(service).into_iter().flat_map(BTreeMap::values)
    }

    fn all(&self) -> impl Iterator<Item = &Open> {
        self.open.values().flat_map(BTreeMap::values)
    }

    /// Compares the index with the rows.
    pub(in crate::ledger) fn check(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = Self::default();
        jobs.iter().for_each(|job| expected.add(job));

        let is_right = self.all().eq(expected.all()) && self.short_of_room == expected.short_of_room;
        (!is_right).then(|| format!("the instances are {:?}, but the index has {:?}", expected.open, self.open))
    }
}

/// Returns why the job of an instance has failed. A job that was stopped, or lost with its node, has not.
fn failure_of(job: &Job, rules: u16) -> Option<StoredReason> {
    if job.cancel.is_some() {
        return None;
    }

    let end = job.attempts.last()?.end.as_ref()?;
    match &end.error {
        Some(error) if error.kind == ErrorKind::Lost => None,
        Some(error) => Some(error.message.shortened(&|text| text.chars().take(ERROR_CHARS).collect())),
        None => Some(why::instance_exited().stored(rules)),
    }
}

/// Returns what the next job of an instance takes over from one that has ended.
fn past_after(job: &Job, instance: &Instance, version_is_new: bool, rules: u16) -> Past {
    let before = &instance.past;
    let node = job.attempts.last().map(|attempt| attempt.node);
    let healthy_at = job.healthy_at();
    let was_stable = healthy_at.zip(job.finished_at).is_some_and(|(from, to)| to.since(from) >= STABLE_MS);

    // The failures of the old version say nothing about the new one.
    let error = if version_is_new { None } else { failure_of(job, rules) };
    let failures = match error {
        None => 0,
        Some(_) if was_stable => 1,
        Some(_) => before.failures.saturating_add(1),
    };

    // Each node gets two tries.
    let moves = failures > 0 && failures % 2 == 0;
    let healthy_on = healthy_at.and(node).or(before.healthy_on);
    Past { failures, error, node, moves, healthy_on }
}

fn pause_ms(failures: u32) -> u64 {
    let Some(doublings) = failures.checked_sub(2) else { return 0 };
    RESTART_PAUSE.ms(doublings)
}

impl Ledger {
    /// Returns a service with its row.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<(&ScheduleRow, &Service)> {
        let (row, _) = self.schedule(&ScheduleName::parse(name).ok()?)?;
        Some((row, row.schedule.definition().service()?))
    }

    /// Returns all services with their rows, by name.
    pub fn services(&self) -> impl Iterator<Item = (&ScheduleRow, &Service)> {
        self.services.open.keys().filter_map(|name| self.service(name))
    }

    pub(in crate::ledger) fn load_services(&mut self) {
        for (row, _) in self.schedules.all().filter(|(row, _)| row.schedule.kind() == DefinitionKind::Service) {
            self.services.open.entry(row.schedule.name.to_string()).or_default();
        }
        self.services.due.clear();
    }

    /// Gives a service that is about to be stored its version. It keeps the old one if its instances can stay.
    pub(in crate::ledger) fn set_service_version(&self, schedule: &mut Schedule) {
        let Some(new) = schedule.definition().service() else { return };
        let stays = self
            .service(schedule.name.as_str())
            .filter(|(row, old)| row.schedule.job == schedule.job && old.port == new.port && old.health == new.health)
            // A change of `with` can leave the instances without a node, so it needs a deploy that can be rolled back.
            .filter(|(_, old)| old.with == new.with || new.with.is_none() || !self.entry_has(Feature::Deploys));

        let version = stays.map_or(self.stamp(), |(_, old)| old.version);
        schedule.make_service(Service { version, ..new.clone() });
    }

    /// Stops, creates and starts instances.
    pub(in crate::ledger) fn supervise_services(&mut self) {
        let mut is_any_changed = !self.services.due.is_empty();
        for event in &self.events {
            match event {
                Event::Schedule(name) if self.service(name.as_str()).is_some() => {
                    self.services.open.entry(name.to_string()).or_default();
                    is_any_changed = true;
                }
                Event::Schedule(name) => is_any_changed |= self.services.open.contains_key(name.as_str()),
                Event::Node(_) | Event::NodeRemoved(_) => is_any_changed = true,
                _ => {}
            }
        }

        if self.entry_has(Feature::StopSequence) {
            self.review_instances_to_leave();
        } else {
            is_any_changed |= self.has_instance_on_leaving_node();
        }

        // The change of one service can free a port, or move the services that run with it.
        if is_any_changed {
            self.services.review_all();
        }
        self.services.due.extend(self.services.short_of_room.values().cloned());

        self.nodes.keep_nothing_free();
        while !self.services.due.is_empty() {
            let events_before = self.events.len();
            for name in std::mem::take(&mut self.services.due) {
                self.review_service(&name);
            }
            if self.events.len() > events_before {
                self.services.review_all();
            }
        }
    }

    fn review_service(&mut self, name: &str) {
        let is_own = |job: &mut Job| job.role().instance().is_some_and(|instance| instance.service == name);
        let ended: Vec<Job> = self.services.ended.extract_if(.., is_own).collect();
        ended.iter().for_each(|job| self.report_failure(name, job));
        self.check_that_deploy_fits(name);

        let wanted = self.wanted_instances(name);
        for number in &wanted {
            let is_taken = |open: &Open| {
                open.instance.number == *number && !(open.is_stopping && is_planted("next-instance-starts-early"))
            };
            if !self.services.of(name).any(is_taken) {
                let is_last = |job: &&Job| job.role().instance().is_some_and(|last| last.number == *number);
                self.create_instance(name, *number, ended.iter().rfind(is_last));
            }
        }

        // Only now can the others see that the successor of an ended instance is not healthy yet.
        self.stop_instances(name, &wanted);
        self.start_instances(name);
        self.finish_deploy(name, &wanted);

        let is_well = |open: &Open| open.is_proven && !open.is_stopping;
        match (self.service(name), self.services.of(name).last()) {
            (Some(_), Some(last)) if self.services.of(name).all(is_well) => self.alert_on_service(name, Some(last.job)),
            (None, None) if self.services.with_draining(name).next().is_none() => drop(self.services.open.remove(name)),
            _ => self.alert_on_service(name, None),
        }
    }

    fn report_failure(&mut self, name: &str, job: &Job) {
        let Some(text) = failure_of(job, self.rules_in_force()) else { return };

        let cause = Cause { text, ..self.cause_of_failure(job.id) };
        if job.role().instance().is_some_and(|instance| self.fails_its_deploy(instance)) {
            self.fail_deploy(name, cause);
        } else {
            self.alert_on_failed_service(name, cause);
        }
    }

    fn create_instance(&mut self, name: &str, number: u32, last: Option<&Job>) {
        let Some((row, service)) = self.service(name) else { return };
        let now = self.now();

        let mut past = Past::default();
        if let Some(job) = last
            && let Some(instance) = job.role().instance()
        {
            let version_is_new = instance.of.version != service.version;
            past = past_after(job, instance, version_is_new, self.rules_in_force());
            past.moves |= stops::was_stopped_to_move(job);
        }
        let state = match pause_ms(past.failures) {
            0 => JobState::Queued,
            ms => JobState::Scheduled { at: now.plus(ms) },
        };

        let start_ms = service.health.as_ref().map_or(0, |health| health.start_period_ms);
        let late_ms = row.schedule.fields.alert().and_then(|rule| rule.late_ms).unwrap_or(LATE_MS + start_ms);
        let instance = Instance { service: name.to_owned(), number, of: service.clone(), past };
        let mut spec = row.schedule.job.clone();
        spec.name = name.to_owned();
        spec.make_instance(instance);
        spec.set_late_at(now.plus(late_ms));
        if self.entry_has(Feature::Deploys) {
            spec.fields.set(field::HealthyFor(row.schedule.fields.healthy_for().copied().unwrap_or(HEALTHY_FOR_MS)));
        }
        self.use_files(&spec);

        // The number of events tells apart two jobs that an instance gets in the same entry.
        let seed = format!("{name} {number} {:?} {}", self.stamp(), self.events.len());
        let id = JobId::v7(now.0, xxh3_128(seed.as_bytes()));
        let submit = Submit { id, spec, body_hash: 0, submitted_by: format!("service/{name}") };
        let job = self.new_job(JobPosition::new(self.applied, POSITION), submit);
        self.metrics.job_created(now, &job);
        self.enter_state(job, state);
    }
}
