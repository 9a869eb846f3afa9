//! Says when an alert is due for a message, and how closely the messages of a group may follow each other.

use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Closure, Pace, WorkKind};
use relais_protocol::time::UnixMs;

pub(super) const HOUR_MS: u64 = 3_600_000;
pub(super) const DAY_MS: u64 = 24 * HOUR_MS;

/// The pauses after the first, second and later messages of a group, in seconds.
const PAUSES_S: [u64; 9] = [1, 2, 4, 8, 15, 30, 60, 120, 300];
/// Where different definitions share a group, its pause grows only to the sixth of these, so that one incident doesn't hold up
/// the news of the next.
pub(super) const BATCH_PAUSES: u64 = 6;
/// For each such quiet time after its pause, a group forgets one recent message.
const CALMING_MS: u64 = 30_000;
/// The pauses before the first, second and later counts of work that keeps failing.
const REPEATS_MS: [u64; 3] = [120_000, HOUR_MS, DAY_MS];
/// The shorter pauses that apply if the failures include other work, such as a task with new arguments.
const OTHER_WORK_MS: [u64; 5] = [15_000, 120_000, 900_000, HOUR_MS, 6 * HOUR_MS];
/// After so many short recoveries, work must go without a failure for [`STABLE_MS`] before the next one is told.
const RECOVERIES_AT_ONCE: u32 = 3;
const STABLE_MS: u64 = 600_000;
/// A closed alert is kept for a day, so that a merge knows of its end. A dismissed one is kept longer, for its note.
const DISMISSED_KEPT_MS: u64 = 30 * DAY_MS;

fn nth_or_last(list: &[u64], position: u64) -> u64 {
    list[(position as usize).min(list.len() - 1)]
}

pub(super) fn next_message_at(pace: &Pace) -> UnixMs {
    pace.sent_at.plus(1_000 * nth_or_last(&PAUSES_S, pace.recent.saturating_sub(1)))
}

/// Counts the messages that a group makes now.
pub(super) fn count_messages(pace: &mut Pace, count: u64, now: UnixMs) {
    let forgotten = now.since(next_message_at(pace)) / CALMING_MS;
    pace.recent = (pace.recent.saturating_sub(forgotten) + count).min(PAUSES_S.len() as u64);
    pace.sent_at = now;
}

/// Returns whether an alert is closed, and has nothing left to tell.
pub(super) fn is_settled(state: &AlertState) -> bool {
    !state.is_open() && !state.told.is_news && state.told.channels.is_empty()
}

/// Returns when the ledger must look at an alert again.
pub(super) fn due_at(state: &AlertState) -> Option<UnixMs> {
    let Some(closure) = &state.closure else { return trouble_due_at(state).into_iter().chain(state.mended_at).min() };
    if state.told.is_news {
        return Some(state.failed_at);
    }
    if !is_settled(state) {
        return Some(closure_due_at(state, closure));
    }
    Some(closure.at.plus(if state.dismissed_by().is_some() { DISMISSED_KEPT_MS } else { DAY_MS }))
}

pub(super) fn closure_due_at(state: &AlertState, closure: &Closure) -> UnixMs {
    let is_flapping = state.told.recoveries >= RECOVERIES_AT_ONCE && matches!(closure.reason, ClosedBy::Recovery(_));
    closure.at.plus(if is_flapping { STABLE_MS } else { 0 })
}

fn trouble_due_at(state: &AlertState) -> Option<UnixMs> {
    let told = &state.told;
    let at = if state.to.is_empty() {
        return None;
    } else if told.is_news {
        state.failed_at
    } else if told.untold > 0 {
        let pauses: &[u64] = if state.jobs.has_unreported() { &OTHER_WORK_MS } else { &REPEATS_MS };
        told.at.plus(nth_or_last(pauses, told.repeats.into()))
    } else if matches!(state.work.kind, WorkKind::Job | WorkKind::Others) {
        // Many jobs never run again, so their reminders would never end.
        return None;
    } else {
        told.at.plus(DAY_MS)
    };
    Some(at.max(told.held_until))
}
