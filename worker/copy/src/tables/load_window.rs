//! Tells which files are too old for a load, and which may still be written.

use super::Attempt;
use crate::complete::{COMPLETE_AGE_MS, time_to_watch};
use crate::host;
use crate::seen::{AHEAD_MS_MAX, hash};
use crate::store::Entry;
use relais_formats::{CopyTask, FILES_REMEMBERED, Filter, Moment};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::time::Duration;

const NEVER: UnixMs = UnixMs(u64::MAX);

/// The times of the files that a run takes.
pub(super) struct Window<'a> {
    task: &'a CopyTask,
    filter: &'a Filter,
    /// Older files are not taken. A run that knew only times has loaded them, or the payload says so.
    since: UnixMs,
    /// These are too young, unless they are known to be complete.
    later: Range<UnixMs>,
    /// The same for files that appear whole, which need no quiet time.
    later_if_whole: Range<UnixMs>,
    /// The versions of young files that the attempt has seen a quiet time ago.
    watched: BTreeSet<u64>,
}

impl<'a> Window<'a> {
    pub(super) fn of(attempt: &Attempt<'a>) -> Self {
        let task = attempt.task;
        let filter @ Filter { since, until, .. } = &attempt.spec.filter;
        let margin = if let Some(Moment::Ago(ms)) = *until { ms } else { COMPLETE_AGE_MS };
        let remembers = attempt.key_of_files().is_some();
        let knows_files = remembers && task.last_result.as_ref().is_some_and(|last| last[FILES_REMEMBERED] == true);
        let time = |moment| match moment {
            Moment::At(time) => Some(time),
            Moment::Ago(ms) => Some(UnixMs(task.submitted_at.0.saturating_sub(ms))),
            Moment::LastSuccess if knows_files => None,
            Moment::LastSuccess => task.last_success.map(|time| UnixMs(time.0.saturating_sub(margin))),
        };

        let is_incremental = *since == Some(Moment::LastSuccess);
        let next_run = (is_incremental || task.records_reading).then_some(Moment::Ago(margin));
        let start = until.iter().copied().chain(next_run).filter_map(time).min().unwrap_or(NEVER);
        // A load that knows only times must leave the margin to the next run, or both would load those files.
        let goes_by_time = is_incremental && !remembers;
        let start_if_whole = if !goes_by_time { until.and_then(time).unwrap_or(NEVER) } else { start };
        // A file whose time is far in the future is not young: its time is wrong.
        let takes_future = (remembers || task.records_reading) && !matches!(until, Some(Moment::At(_)));
        let end = if takes_future { host::now().plus(AHEAD_MS_MAX) } else { NEVER };

        let since = since.and_then(time).unwrap_or(UnixMs(0));
        Self { task, filter, since, later: start..end, later_if_whole: start_if_whole..end, watched: BTreeSet::new() }
    }

    /// Returns whether a later run takes the files that are too young for this one: a cursor tracks them, or a later step of this run
    /// removes only the others.
    pub(super) fn defers_young_files(&self) -> bool {
        self.filter.since == Some(Moment::LastSuccess) || self.task.records_reading
    }

    /// Returns whether the attempt waits for young files. A step must, because a script before it may have written them.
    pub(super) fn watches(&self) -> bool {
        self.defers_young_files() && self.task.own_files.is_some() && !self.later.is_empty()
    }

    /// Returns whether the attempt should wait for this file. An age in `until` says that the sender makes long pauses.
    pub(super) fn is_worth_watching(&self, file: &Entry) -> bool {
        let has_age = matches!(self.filter.until, Some(Moment::Ago(_)));
        let is_own = || self.task.own_files_with(&file.name).next().is_some();
        self.is_too_young(file) && !self.is_after_end(file) && (!has_age || is_own())
    }

    /// Waits until these files are complete, if they don't change any more.
    pub(super) async fn watch(&mut self, files: &[Entry]) {
        let Some(newest) = files.iter().filter_map(|file| file.modified).max() else { return };
        self.watched.extend(files.iter().map(hash));

        let wait = time_to_watch(Some(newest), Duration::ZERO);
        // The copy goes on if nobody reads its output.
        _ = writeln!(
            std::io::stderr(),
            "waiting {} s to make sure that recently modified files are complete",
            wait.as_millis().div_ceil(1_000)
        );
        tokio::time::sleep(wait).await;
    }

    /// Returns whether the payload names a fixed time before that of a file.
    pub(super) fn is_after_end(&self, file: &Entry) -> bool {
        matches!(self.filter.until, Some(Moment::At(end)) if file.modified >= Some(end))
    }

    pub(super) fn is_too_old(&self, file: &Entry) -> bool {
        file.modified.is_some_and(|time| time < self.since)
    }

    pub(super) fn is_too_young(&self, file: &Entry) -> bool {
        let later = if file.appears_whole { &self.later_if_whole } else { &self.later };
        let Some(time) = file.modified.filter(|time| later.contains(time)) else { return false };
        if !self.defers_young_files() || self.is_after_end(file) {
            return true;
        }

        let was_complete = self.task.own_files_with(&file.name).any(|own| time <= own.complete_at);
        !was_complete && !self.watched.contains(&hash(file))
    }
}
