//! Keeps alerts true after the merge of a split pair, and after the clock was ahead.

use crate::ledger::Ledger;
use crate::ledger::merge::Rank;
use relais_protocol::access::document::{DocumentKind, DocumentRow};
use relais_protocol::alerts::alert::{AlertEvent, Subject, from_text};
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::reason::{Reason, why};

/// Joins two copies of an alert. An end counts only if its side has had the last failure.
fn join(one: AlertState, other: AlertState) -> AlertState {
    let last_failure = |state: &AlertState| {
        let time = if state.work.kind == WorkKind::ScheduledRuns { state.facts.time } else { None };
        (time, state.failed_at, state.alert.cause.job, state.alert.count)
    };
    let progress = |state: &AlertState| (last_failure(state), state.closure.is_some(), state.told.at);
    let (mut later, earlier) = if progress(&one) >= progress(&other) { (one, other) } else { (other, one) };
    if last_failure(&later) == last_failure(&earlier) {
        return later;
    }

    // A recovery on one side says nothing about the tasks that failed with other arguments on the other.
    if earlier.is_open() && later.dismissed_by().is_none() && !earlier.jobs.is_empty() {
        later.jobs.merge(&earlier.jobs);
        if later.closure.take().is_some() {
            (later.alert, later.facts) = (earlier.alert.clone(), earlier.facts.clone());
            later.told.is_news = !later.to.is_empty();
        }
    }

    // Each side has had failures of its own. If the channels have heard of an end that is none, they must hear more.
    let is_reopened = later.is_open() && !earlier.is_open();
    later.told.is_news |= !later.to.is_empty() && (earlier.told.is_news || is_reopened);
    later.told.untold += earlier.told.untold;
    later.told.has_own_key |= earlier.told.has_own_key;
    if earlier.is_open() && later.is_open() {
        later.alert.since = later.alert.since.min(earlier.alert.since);
        later.alert.count = later.alert.count.max(earlier.alert.count);
        later.failed_times.extend(earlier.failed_times);
    }
    later.told.channels.extend(earlier.told.channels);
    later
}

impl Ledger {
    pub(in crate::ledger) fn merge_alert(&mut self, row: &DocumentRow) {
        let Some(incoming) = row.content.as_ref().and_then(|content| from_text::<AlertState>(&content.text)) else {
            return;
        };
        let own = self.alerts.states.get(&row.id.name);

        let joined = match own.cloned() {
            // On a tie, the first copy wins. After a repeated chunk, that must be the one that already includes the other's count.
            Some(own) if self.entry_has(Feature::MissingWork) => join(own, incoming),
            Some(own) => join(incoming, own),
            None => incoming,
        };
        if own != Some(&joined) {
            self.store_alert(&joined);
        }
    }

    /// Closes the alerts whose end only the other side has seen.
    pub(in crate::ledger) fn review_alerts_after_merge(&mut self) {
        if !self.alerts_by_work() {
            return;
        }
        self.convert_incidents();
        self.correct_alert_times();
        self.release_held_alerts();

        for state in self.alerts().filter(|state| state.is_open()).cloned().collect::<Vec<_>>() {
            self.close_if_over(state);
        }
    }

    fn close_if_over(&mut self, state: AlertState) {
        let state_of = |id: Option<_>| self.state_of_work(id?);
        let has_succeeded = [state.facts.whole, state.alert.cause.job].map(state_of) == [Some(StateName::Succeeded); 2];

        match (state.work.kind, &state.alert.subject) {
            (WorkKind::Subject, Subject::Node(name))
                if self.nodes().any(|row| row.name == *name && row.node_state == NodeState::Online) =>
            {
                self.close_alert(state, ClosedBy::Recovery(None), Reason::default());
            }
            (WorkKind::Subject, Subject::Service(name)) if self.service(name).is_none() => {
                self.close_alert(state, ClosedBy::Lapse, why::deleted());
            }
            (WorkKind::Subject, Subject::Service(_)) => self.services.review_all(),
            (WorkKind::Approval, _) if state_of(state.alert.cause.job).is_none_or(StateName::is_terminal) => {
                self.close_alert(state, ClosedBy::Lapse, why::approval_ended());
            }
            (WorkKind::OnNode, _) if state_of(state.alert.cause.job) == Some(StateName::Succeeded) => {
                let member = state.alert.cause.job;
                let time = state.facts.time;
                self.recover_run(state, member, time);
            }
            (WorkKind::ScheduledRuns, _) if state.alert.event == AlertEvent::Late => {}
            (WorkKind::Job, _) if !state.jobs.is_empty() && (has_succeeded || !self.is_overruled(&state)) => {
                self.resolve_merged_jobs(state);
            }
            (WorkKind::Job | WorkKind::Run | WorkKind::ScheduledRuns, _) if has_succeeded => {
                let whole = state.facts.whole;
                let time = state.facts.time;
                self.recover_run(state, whole, time);
            }
            (WorkKind::Job | WorkKind::Run | WorkKind::ScheduledRuns, _) if self.is_overruled(&state) => {
                self.close_alert(state, ClosedBy::Lapse, why::failure_overridden());
            }
            _ => {}
        }
    }

    /// Returns whether the only failure of an alert no longer counts. An alert with more failures waits for a success.
    fn is_overruled(&self, state: &AlertState) -> bool {
        let Some(job) = state.alert.cause.job.and_then(|id| self.job(id)) else { return false };
        let had_other_end = job.endings.iter().any(|ending| ending.rerun == job.rerun);
        let whole = state.facts.whole.and_then(|id| self.state_of_work(id));

        self.entry_has(Feature::MergeKeepsWork)
            && (state.alert.event, state.alert.count) == (AlertEvent::Failed, 1)
            && had_other_end
            && !Rank::of(&job).is_failure()
            && whole != Some(StateName::Failed)
    }

    /// Times in the future would hold back all messages of their group.
    pub(in crate::ledger) fn correct_alert_times(&mut self) {
        let now = self.now();
        for before in self.alerts().cloned().collect::<Vec<_>>() {
            let mut state = before.clone();
            let closed_at = state.closure.as_mut().map(|closure| &mut closure.at);
            for time in [&mut state.failed_at, &mut state.told.at, &mut state.alert.since].into_iter().chain(closed_at)
            {
                *time = now.min(*time);
            }

            if state != before {
                state.facts.time = state.facts.time.min(Some(now));
                // The next success of a task sets its expiry again.
                state.mended_at = state.mended_at.filter(|_| state.work.kind != WorkKind::Job);
                state.mended_at = state.mended_at.min(Some(now.plus(relais_protocol::services::service::STABLE_MS)));
                self.store_alert(&state);
            }
        }

        let ahead =
            self.alerts.groups.iter().filter(|(_, group)| group.pace.as_ref().is_some_and(|pace| pace.sent_at > now));
        for id in ahead.map(|(name, _)| DocumentKind::AlertPace.named(name)).collect::<Vec<_>>() {
            self.remove_document(&id);
        }
    }
}
