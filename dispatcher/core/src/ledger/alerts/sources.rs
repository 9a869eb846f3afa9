//! Decides what counts as trouble of a job, a group, an approval, a service, a node or the cluster.

use super::causes::cause_of;
use super::work::{Target, is_member, subject_of, whole_of, work_by_keys, work_of_job};
use crate::ledger::Ledger;
use crate::ledger::cluster::start_at;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::alerts::alert::{Alert, AlertEvent, Cause, Subject};
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Facts, Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::role::rules::Reporter;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::Outcome;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::services::service::STABLE_MS;
use relais_protocol::time::{UnixMs, duration_text};

/// Returns whether a schedule, a workflow or a service reports the trouble of a job or group.
pub(super) fn is_spoken_for(spec: &JobSpec) -> bool {
    spec.reporter() != Reporter::Itself
}

impl Ledger {
    /// Notes trouble by the rules of this entry. Single jobs have alerts only if somebody hears of them.
    pub(super) fn report(&mut self, target: Target, event: AlertEvent, cause: Cause) {
        if !self.alerts_by_work() {
            self.raise(target.subject, target.to, event, cause);
        } else if target.work.kind != WorkKind::Job || !target.to.is_empty() {
            self.open_alert(target, event, cause);
        }
    }

    /// Gives a new job or group the time at which it becomes late. For the job of a run, its schedule watches that.
    pub(in crate::ledger) fn set_late_at(&self, spec: &mut JobSpec) {
        if let Some(ms) = self.late_ms_for(None, spec)
            && !is_spoken_for(spec)
        {
            let start = start_at(spec.options().start, self.now()).max(self.now());
            let due_for_ms = spec.fields.due_for().copied().unwrap_or(0);
            if due_for_ms < ms || !self.is_reported_as_late(spec) {
                spec.set_late_at(start.plus(ms.saturating_sub(due_for_ms)));
            }
        }
    }

    /// Returns whether a job that this debounced one replaces has become late.
    fn is_reported_as_late(&self, spec: &JobSpec) -> bool {
        let (work, _) = work_by_keys(spec);
        self.open_alert_of(&Subject::Queue(spec.queue.to_string()), &work).is_some()
    }

    pub(super) fn job_became_late(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };
        job.clear_late_at();
        job.changed = self.stamp();
        self.jobs.put(job.clone());

        let reason = match job.role() {
            JobRole::Instance(_) => self.why_instance_is_down(&job),
            _ => why::late(job.state.name().as_str()),
        };
        let cause = Cause { job: Some(whole_of(&job)), ..self.alert_cause(reason) };

        match job.spec.reporter() {
            Reporter::Definition(name) if self.is_deploy_stuck_at(&job) => self.fail_deploy(name, cause),
            Reporter::Definition(name) if self.target_of_definition(name, WorkKind::Subject).is_none() => {}
            Reporter::Itself | Reporter::Run if !self.alerts_by_work() => {
                self.raise(
                    subject_of(&job.spec, whole_of(&job)),
                    self.channels_for(None, &job.spec),
                    AlertEvent::Late,
                    cause,
                );
            }
            _ => {
                let mut target = self.target_of_job(&job);
                target.listed = self.lists_jobs(&target, &job.spec).then(|| (whole_of(&job), None));
                self.report(target, AlertEvent::Late, cause);
            }
        }
    }

    /// Follows the end of a job. A group or a schedule speaks for its jobs.
    pub(in crate::ledger) fn alert_on_end(&mut self, job: &Job) {
        // The work of a debounced job goes on in the job that replaces it.
        let is_passed_on = job.replaced_by.is_some() && self.is_debounced_work(&job.spec);
        if job.state.name() == StateName::Cancelled && !is_member(job) && !is_passed_on {
            self.close_if_only_late(&job.spec, |ledger| ledger.target_of_job(job));
        }
        if is_spoken_for(&job.spec) || is_member(job) {
            return;
        }

        let has_error = |kind| job.error.as_ref().is_some_and(|error| error.kind == kind);
        // The parent that has failed may have no rule, or other channels.
        let is_left_undone = || {
            job.spec.fields.alert().is_some()
                && has_error(ErrorKind::Dependency)
                && self.failed_parent(job).is_some_and(|(_, state)| state != StateName::Succeeded)
        };
        match job.state.name() {
            StateName::Succeeded => self.work_succeeded(&job.spec, job.id, Some(job)),
            StateName::Cancelled if !is_left_undone() => {}
            _ if has_error(ErrorKind::Rejected) => {
                self.close_if_only_late(&job.spec, |ledger| ledger.target_of_job(job))
            }
            _ => self.work_failed(&job.spec, job.id, Some(job)),
        }
    }

    pub(in crate::ledger) fn alert_on_group_end(&mut self, spec: &JobSpec, id: JobId, state: StateName) {
        if is_spoken_for(spec) {
            return;
        }

        match state {
            StateName::Succeeded => self.work_succeeded(spec, id, None),
            StateName::Failed => self.work_failed(spec, id, None),
            _ => self.close_if_only_late(spec, |ledger| ledger.target_of_spec(spec, id)),
        }
    }

    fn is_debounced_work(&self, spec: &JobSpec) -> bool {
        spec.fields.debounce().is_some() && self.entry_has(Feature::WorkByKey)
    }

    /// A quick test that spares the end of most jobs the search for its alert.
    fn may_have_alert(&self, spec: &JobSpec) -> bool {
        if self.alerts.states.is_empty() {
            return false;
        }
        let is_plain = matches!(spec.role(), JobRole::Plain(None));
        !is_plain || self.open_alerts_of(&Subject::Queue(spec.queue.to_string())).next().is_some()
    }

    /// Work that somebody has cancelled or rejected is not late any more.
    fn close_if_only_late(&mut self, spec: &JobSpec, target: impl FnOnce(&Self) -> Target) {
        if !self.may_have_alert(spec) {
            return;
        }

        let target = target(self);
        if self.lists_jobs(&target, spec) {
            return self.drop_late_job(&target);
        }
        if let Some(state) = self.open_alert_of(&target.subject, &target.work)
            && state.alert.event == AlertEvent::Late
            && state.alert.count == 1
            && (target.facts.whole.is_some_and(|id| state.facts.whole == Some(id)) || self.is_debounced_work(spec))
        {
            self.close_alert(state, ClosedBy::Lapse, why::cancelled_or_rejected());
        }
    }

    /// `job` is `None` for a group.
    fn work_failed(&mut self, spec: &JobSpec, id: JobId, job: Option<&Job>) {
        let to = self.channels_for(None, spec);
        if to.is_empty() && spec.role().watch().is_none() {
            return;
        }
        if self.alert_on_failed_nodes(id, &to) {
            return;
        }

        let cause = job.map_or_else(|| self.cause_of_failure(id), cause_of);
        if !self.alerts_by_work() {
            return self.raise(subject_of(spec, id), to, AlertEvent::Failed, cause);
        }

        let mut target = self.target_of_spec(spec, id);
        let member = || self.node_name_of(&self.job(cause.job?)?);
        target.facts.node = job.map_or_else(member, |job| self.node_name_of(job));
        if self.lists_jobs(&target, spec) {
            // Only a person can tell whether a job with an unknown outcome needs to be repeated.
            let is_known = !job.is_some_and(Job::has_unknown_outcome);
            target.listed = Some((id, self.input_hash(spec, id).filter(|_| is_known)));
        }
        self.report(target, AlertEvent::Failed, cause);
    }

    fn work_succeeded(&mut self, spec: &JobSpec, id: JobId, job: Option<&Job>) {
        if !self.alerts.incidents.is_empty() {
            self.resolve_by_job(&subject_of(spec, id), id);
        }
        if self.may_have_alert(spec) {
            let mut success = self.target_of_spec(spec, id);
            // Nobody continues a scan, so its facts name no job. Its recovery still says which scan has succeeded.
            success.facts.whole.get_or_insert(id);
            if self.lists_jobs(&success, spec) {
                self.resolve_job(&success, spec, id, job);
            } else {
                self.mend(&success);
            }
            self.mend_alert_without_keys(spec, success);
        }
    }

    /// The rules of 0.7.0 have opened alerts whatever the share and the debounce key were. The failed job still knows them.
    fn mend_alert_without_keys(&mut self, spec: &JobSpec, success: Target) {
        let has_keys = spec.fields.share().is_some() || spec.fields.debounce().is_some();
        if !has_keys || success.work.kind != WorkKind::Job || !self.entry_has(Feature::WorkByKey) {
            return;
        }

        let (work, _) = work_of_job(spec);
        let failed = self.open_alert_of(&success.subject, &work).and_then(|state| self.job(state.alert.cause.job?));
        if failed.is_some_and(|failed| work_by_keys(&failed.spec).0 == success.work) {
            self.mend(&Target { work, ..success });
        }
    }

    /// Follows an approval that has begun to wait, or has ended.
    pub(in crate::ledger) fn alert_on_approval(&mut self, job: &Job) {
        if !matches!(job.role(), JobRole::Approval(_)) || !self.alerts_by_work() {
            return;
        }
        let mut target = self.target_of_job(job);
        target.work = Work { step: target.work.step, ..Work::identified(WorkKind::Approval, &job.id.to_string()) };

        if job.state.name() == StateName::Running {
            self.open_alert(target, AlertEvent::Waiting, Cause { job: Some(job.id), ..Cause::default() });
        } else if let Some(state) = self.open_alert_of(&target.subject, &target.work) {
            let note = if job.error.is_some() { cause_of(job).text.into() } else { why::approved() };
            self.close_alert(state, ClosedBy::Lapse, note);
        }
    }

    pub(in crate::ledger) fn alert_on_failed_service(&mut self, name: &str, cause: Cause) {
        self.report_service(name, WorkKind::Subject, cause);
    }

    fn report_service(&mut self, name: &str, kind: WorkKind, cause: Cause) {
        let Some(mut target) = self.target_of_definition(name, kind) else { return };
        target.facts.node = cause.job.and_then(|id| self.node_name_of(&self.job(id)?));
        self.report(target, AlertEvent::Failed, cause);
    }

    /// A deploy that is rolled back is news, also if its service was in trouble before.
    pub(in crate::ledger) fn alert_on_rollback(&mut self, name: &str, cause: Cause) {
        // An alert about the service as a whole would close as soon as the old version is healthy again.
        let kind = if self.entry_has(Feature::SafeDeploys) { WorkKind::Rollback } else { WorkKind::Subject };
        self.report_service(name, kind, cause);
        if let Some(mut state) = self.open_alert_of(&Subject::Service(name.to_owned()), &Work::only(kind)) {
            state.told.is_news = !state.to.is_empty();
            self.store_alert(&state);
        }
    }

    /// Follows the success of a deploy that somebody asked for.
    pub(in crate::ledger) fn alert_on_deploy(&mut self, name: &str) {
        let subject = Subject::Service(name.to_owned());
        self.end_condition(&subject, WorkKind::Rollback, ClosedBy::Recovery(None), Reason::default());
    }

    /// Follows the review of a service. `newest` is its newest job, if all its instances are proven.
    pub(in crate::ledger) fn alert_on_service(&mut self, name: &str, newest: Option<JobId>) {
        let subject = Subject::Service(name.to_owned());
        if !self.alerts_by_work() && newest.is_some() {
            return self.resolve(&subject, newest);
        }
        let Some(mut state) = self.open_alert_of(&subject, &Work::only(WorkKind::Subject)) else { return };

        let mended_at = newest.and_then(|id| self.mended_at(&state, id));
        if mended_at != state.mended_at {
            state.mended_at = mended_at;
            self.store_alert(&state);
        }
    }

    /// A program that crashes after 15 s is proven each time. So its successor must last twice as long, up to a minute.
    fn mended_at(&self, state: &AlertState, newest: JobId) -> Option<UnixMs> {
        let newest = self.job(newest)?;
        let version = |job: &Job| job.role().instance().map(|instance| instance.of.version);
        let crashed = state.alert.cause.job.and_then(|id| self.job(id)).filter(|job| version(job) == version(&newest));

        let lasted_ms = crashed.and_then(|job| Some(job.finished_at?.since(job.healthy_at()?))).unwrap_or(0);
        Some(newest.healthy_at()?.plus(STABLE_MS.min(2 * lasted_ms)))
    }

    pub(in crate::ledger) fn note_backups(&mut self, why_overdue: Option<String>) -> Outcome {
        self.note_condition(Subject::Backup, WorkKind::Subject, why_overdue.map(Into::into))
    }

    /// Returns whether lasting trouble was reported, and its end was not. A dismissal does not end it.
    #[must_use]
    pub fn has_condition(&self, subject: &Subject, kind: WorkKind) -> bool {
        let state = self.alert_of(subject, &Work::only(kind));
        state.is_some_and(|state| state.is_open() || state.dismissed_by().is_some())
            || (kind == WorkKind::Subject && self.incident(subject).is_some_and(|incident| incident.is_open()))
    }

    pub(super) fn end_condition(&mut self, subject: &Subject, kind: WorkKind, reason: ClosedBy, note: Reason) {
        if let Some(state) = self.alert_of(subject, &Work::only(kind)).filter(|_| self.has_condition(subject, kind)) {
            self.close_alert(state.clone(), reason, note);
        }
    }

    /// Notes the beginning of lasting trouble, or with `None` its end.
    pub(in crate::ledger) fn note_condition(
        &mut self,
        subject: Subject,
        kind: WorkKind,
        trouble: Option<Reason>,
    ) -> Outcome {
        let is_known = self.alerts_by_work() && self.has_condition(&subject, kind);
        match trouble {
            Some(_) if is_known => {}
            // A run has succeeded since the record was proposed.
            Some(_) if kind == WorkKind::NoSuccess && !self.owes_success(&subject) => {}
            Some(reason) => {
                let has_failed =
                    matches!(kind, WorkKind::Subject | WorkKind::Fitness | WorkKind::Relay | WorkKind::RejectedRows);
                let event = if has_failed { AlertEvent::Failed } else { AlertEvent::Late };
                if let Some(target) = self.target_of_condition(subject, kind) {
                    self.report(target, event, self.alert_cause(reason));
                }
            }
            None => match self.alert_of(&subject, &Work::only(kind)) {
                Some(state) if is_known => self.close_alert(state.clone(), ClosedBy::Recovery(None), Reason::default()),
                _ => self.resolve(&subject, None),
            },
        }
        Outcome::Done
    }

    fn owes_success(&self, subject: &Subject) -> bool {
        let stored = subject.name().and_then(|name| self.schedule(&ScheduleName::parse(name).ok()?));
        stored.is_some_and(|(_, log)| log.health().owed.is_some())
    }

    fn target_of_condition(&self, subject: Subject, kind: WorkKind) -> Option<Target> {
        let mut target = Target::new(subject.clone(), Work::only(kind), self.settings().alert_to.clone());
        match subject {
            Subject::Workflow(name) | Subject::Schedule(name) => self.target_of_definition(&name, kind),
            Subject::Queue(name) => {
                let rule = self.queues.alert_rule(&QueueName::parse(&name).ok()?);
                target.to = rule.and_then(|rule| rule.to.clone()).unwrap_or(target.to);
                target.facts.queue = Some(name);
                Some(target)
            }
            Subject::Channel(name) => Some(Target { to: self.channels_other_than(&name), ..target }),
            Subject::Certificate(_) | Subject::Token(_) => Some(target),
            Subject::Outbox(name) => {
                // The team that owns the connection's queues can fix its rows.
                let (_, connection) = self.document(&DocumentKind::Connection.named(&name))?;
                let queues = connection.queues.iter().filter_map(|queue| QueueName::parse(queue.as_str()).ok());
                let of_queue = queues.into_iter().find_map(|queue| self.queues.alert_rule(&queue)?.to.clone());
                Some(Target { to: of_queue.unwrap_or_else(|| target.to.clone()), ..target })
            }
            // The status of the cluster shows its own trouble anyway.
            _ if target.to.is_empty() => None,
            Subject::Node(name) if kind == WorkKind::Subject && self.entry_has(Feature::EphemeralNodes) => {
                target.facts.node = Some(name);
                Some(target)
            }
            _ => Some(target),
        }
    }

    /// Each voter that has seen the outage says so. Only the first one makes a message.
    pub(in crate::ledger) fn note_lost_majority(&mut self, ms: u64) -> Outcome {
        let now = self.now();
        let to = self.settings().alert_to.clone();
        if to.is_empty() || !self.entry_has(Feature::Alerts) {
            return Outcome::Done;
        }

        let reason = why::no_dispatcher(duration_text(ms / 1_000 * 1_000));
        let since = UnixMs(now.0.saturating_sub(ms));
        let cause = self.alert_cause(reason.clone());
        let alert = Alert { subject: Subject::Majority, event: AlertEvent::Failed, since, count: 1, cause };
        if !self.alerts_by_work() {
            self.tell_past_incident(Alert { event: AlertEvent::Recovered, ..alert }, to, ms);
            return Outcome::Done;
        }

        let work = Work::only(WorkKind::Subject);
        let last_end = self.alert_of(&Subject::Majority, &work).and_then(|known| known.closure.as_ref());
        if last_end.is_none_or(|end| now.since(end.at) >= ms / 2) {
            let mut state = AlertState::new(alert, work, Facts::default(), to.clone());
            state.told.channels.extend(to);
            self.close_alert(state, ClosedBy::Recovery(None), reason);
        }
        Outcome::Done
    }
}
