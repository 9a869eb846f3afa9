//! Schedules, and the history of when each was due.
//!
//! Only the dispatcher evaluates cron expressions. It proposes a record for each scheduled time, and all replicas apply
//! it. The id of the job that a schedule creates follows from the schedule's name and the scheduled time. So a time
//! that is proposed twice, by a retry or on both sides of a split, creates one job.

use crate::cluster::history::Stamp;
use crate::fields::{Fields, field, of};
use crate::ids::JobId;
use crate::jobs::spec::JobSpec;
use crate::reason::{Reason, why};
use crate::schedules::run::Health;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The number of firings that are kept for display, the newest.
pub const FIRINGS_KEPT: usize = 100;
/// The most missed times that `missed: all` makes up for, the newest. Earlier ones are only counted.
pub const CATCH_UP_MAX: usize = 1_000;
/// The most schedules in a cluster.
pub const SCHEDULES_MAX: usize = 10_000;
/// The most jobs of a schedule that are tracked as possibly unfinished, the newest.
pub const UNFINISHED_JOBS_MAX: usize = 16;
/// The most characters in a cron expression.
pub const CRON_CHARS_MAX: usize = 200;

/// The things that are stored as a [`Schedule`]. They share their names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefinitionKind {
    /// A job with times.
    Schedule,
    /// A workflow.
    Workflow,
    /// A service.
    Service,
}

impl fmt::Display for DefinitionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Schedule => "schedule",
            Self::Workflow => "workflow",
            Self::Service => "service",
        })
    }
}

/// A schedule's name: `^[a-z0-9][a-z0-9._-]{0,63}$`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScheduleName(String);

impl ScheduleName {
    /// Parses a name.
    ///
    /// # Errors
    /// Returns an error message with the allowed characters if the name does not match.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_as(DefinitionKind::Schedule, text)
    }

    /// Parses the name of a schedule, a workflow or a service.
    ///
    /// # Errors
    /// Like [`ScheduleName::parse`], with the word for this kind.
    pub fn parse_as(kind: DefinitionKind, text: &str) -> Result<Self, String> {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        let starts_well = text.chars().next().is_some_and(plain);
        let goes_on_well = text.chars().all(|c| plain(c) || matches!(c, '.' | '_' | '-'));
        if starts_well && goes_on_well && text.len() <= 64 {
            Ok(Self(text.to_owned()))
        } else {
            Err(format!("a {kind} name must be 1 to 64 characters from a-z 0-9 . _ - and start with a letter or digit"))
        }
    }

    /// Returns the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a hash of the name. Tombstones use it as the schedule's id.
    #[must_use]
    pub fn number(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128(self.0.as_bytes())
    }

    /// Returns the id of the job that this schedule creates for a scheduled time: a UUID v7 with that time, and with a
    /// hash instead of random bits.
    #[must_use]
    pub fn job_of(&self, scheduled_at: UnixMs) -> JobId {
        let mut bytes = scheduled_at.0.to_be_bytes().to_vec();
        bytes.extend_from_slice(self.0.as_bytes());
        JobId::v7(scheduled_at.0, xxhash_rust::xxh3::xxh3_128(&bytes))
    }
}

impl fmt::Display for ScheduleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The policy for scheduled times that passed while no dispatcher could fire them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Missed {
    /// Only count them.
    #[default]
    Skip,
    /// Fire the newest one and count the others.
    Once,
    /// Fire each, up to [`CATCH_UP_MAX`], and count earlier ones.
    All,
}

/// The policy if the schedule is due while an earlier job of it has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Overlap {
    /// Create the job anyway.
    #[default]
    Allow,
    /// Skip this time.
    Forbid,
    /// Cancel the earlier job and create the new one.
    Replace,
    /// Create the job, and let it wait until the earlier ones have ended.
    Queue,
}

impl Missed {
    /// All values.
    pub const ALL: [Self; 3] = [Self::Skip, Self::Once, Self::All];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Once => "once",
            Self::All => "all",
        }
    }
}

impl Overlap {
    /// All values.
    pub const ALL: [Self; 4] = [Self::Allow, Self::Forbid, Self::Replace, Self::Queue];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Forbid => "forbid",
            Self::Replace => "replace",
            Self::Queue => "queue",
        }
    }
}

/// The definition of a schedule. The HTTP API has validated it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Its name.
    pub name: ScheduleName,
    /// The cron expression: five fields, or six with seconds first. It is empty if [`Fields::every`] stands for it.
    pub cron: String,
    /// The IANA name of the time zone of the cron expression.
    pub time_zone: String,
    /// The job to submit.
    pub job: JobSpec,
    /// The policy for scheduled times that passed while no dispatcher could fire them.
    pub missed: Missed,
    /// The policy while an earlier job of the schedule has not ended.
    pub overlap: Overlap,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Schedule>,
}

impl Schedule {
    /// Returns whether this is a plain schedule whose runs start even if all slots of their node are taken.
    #[must_use]
    pub fn takes_no_slot(&self) -> bool {
        self.kind() == DefinitionKind::Schedule && self.job.options().requires.slots == 0
    }
}

/// Creates or replaces a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleSet {
    /// The schedule.
    pub schedule: Schedule,
    /// Whether the schedule is paused. `None` keeps the current value; new schedules are not paused.
    pub paused: Option<bool>,
}

/// A schedule that is due, as the dispatcher proposes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueSchedule {
    /// The schedule.
    pub name: ScheduleName,
    /// The definition, identified by its last change. If the schedule has changed since, the record has no effect.
    pub of: Stamp,
    /// The scheduled time.
    #[serde(rename = "slot")]
    pub scheduled_at: UnixMs,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Firing>,
}

/// A schedule, as stored in the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleRow {
    /// Its definition.
    pub schedule: Schedule,
    /// Whether it is paused: it never fires.
    pub paused: bool,
    /// When it was created.
    pub created_at: UnixMs,
    /// The last change of the definition, which includes pausing. A merge after a split keeps it.
    pub defined: Stamp,
    /// The last change to this row.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::ScheduleRow>,
}

impl ScheduleRow {
    /// Returns the names that it has given up, oldest first. If it was renamed back, they include its current name.
    #[must_use]
    pub fn former_names(&self) -> &[String] {
        self.fields.former_names().map_or(&[], Vec::as_slice)
    }

    /// Returns the name under which it was created. Keys that must survive a rename are derived from this one.
    #[must_use]
    pub fn first_name(&self) -> &str {
        self.former_names().first().map_or(self.schedule.name.as_str(), String::as_str)
    }

    /// Returns its current name, followed by all others that refer to it.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let current = self.schedule.name.as_str();
        [current].into_iter().chain(self.former_names().iter().map(String::as_str).filter(move |name| *name != current))
    }
}

/// The results of the scheduled times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FiringLog {
    /// The schedule.
    pub name: ScheduleName,
    /// All scheduled times up to this one are handled.
    pub settled: UnixMs,
    /// Jobs of the schedule that have possibly not ended, in order.
    pub open: Vec<JobId>,
    /// Counts since the schedule was created. A merge keeps the higher count of both sides.
    pub counts: FiringCounts,
    /// The newest firings, in order.
    pub firings: Vec<Firing>,
    /// The last change to this row.
    pub changed: Stamp,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::FiringLog>,
}

impl FiringLog {
    /// Returns how the runs fare.
    #[must_use]
    pub fn health(&self) -> Health {
        self.fields.health().copied().unwrap_or_default()
    }

    /// Returns the runs that wait for their turn, in order.
    #[must_use]
    pub fn waiting(&self) -> &[JobId] {
        self.fields.waiting().map_or(&[], Vec::as_slice)
    }

    /// Replaces the runs that wait for their turn.
    pub fn set_waiting(&mut self, runs: BTreeSet<JobId>) {
        self.fields.remove::<field::Waiting>();
        self.fields.extend((!runs.is_empty()).then(|| field::Waiting(runs.into_iter().collect())));
    }
}

/// How often a schedule fired, or did not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FiringCounts {
    /// Scheduled times that created a job.
    pub fired: u64,
    /// Jobs that were triggered manually.
    pub by_hand: u64,
    /// Scheduled times that were skipped because an earlier job had not ended.
    pub skipped: u64,
    /// Scheduled times that passed while no dispatcher could fire them.
    pub missed: u64,
    /// Scheduled times whose job was rejected.
    pub refused: u64,
}

/// The result of a scheduled time or of a manual trigger.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Firing {
    /// The scheduled time. For a manual trigger, the time at which it was committed.
    #[serde(rename = "slot")]
    pub scheduled_at: UnixMs,
    /// The name of the token that triggered it manually, possibly empty; `None` if it was scheduled.
    pub by_hand: Option<String>,
    /// When it was committed.
    pub at: UnixMs,
    /// The result.
    pub outcome: FiringOutcome,
    /// Its optional fields.
    #[serde(default, skip_serializing_if = "Fields::is_left_out")]
    pub fields: Fields<of::Firing>,
}

/// The outcome of a scheduled time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FiringOutcome {
    /// This job or group was created.
    Job(JobId),
    /// It was skipped because this earlier job had not ended, or with [`field::KeyHeld`] because this job had its unique key.
    Skipped(JobId),
    /// This number of scheduled times were missed: this one and those before it.
    Missed(u64),
    /// The job was rejected.
    Refused,
}

impl Firing {
    /// Returns the job that has prevented a skipped time, unless that is in another queue, and the reason.
    #[must_use]
    pub fn skipped_for(&self) -> Option<(Option<JobId>, Reason)> {
        let FiringOutcome::Skipped(job) = self.outcome else { return None };
        Some(match self.fields.key_held() {
            None => (Some(job), why::earlier_run_open()),
            Some(false) => (Some(job), why::unique_key_was_held()),
            Some(true) => (None, why::unique_key_was_held_elsewhere()),
        })
    }

    /// Returns a key that is unique within the schedule. There is one entry for each scheduled time, even after a
    /// split. Manual triggers are identified by their job.
    #[must_use]
    pub fn key(&self) -> (UnixMs, Option<JobId>) {
        match (&self.by_hand, &self.outcome) {
            (Some(_), FiringOutcome::Job(job)) => (self.scheduled_at, Some(*job)),
            _ => (self.scheduled_at, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_names_are_accepted() {
        for good in ["nightly", "a", "0.x_y-z"] {
            assert_eq!(ScheduleName::parse(good).unwrap().as_str(), good);
        }
        for bad in ["", "A", "-x", "a b", "a:pause", "a/b", &"s".repeat(65)] {
            assert!(ScheduleName::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_slot_has_one_job_id_and_it_is_a_v7_of_its_time() {
        let (a, b) = (ScheduleName::parse("a").unwrap(), ScheduleName::parse("b").unwrap());
        let scheduled_at = UnixMs(1_795_000_000_000);
        assert_eq!(a.job_of(scheduled_at), a.job_of(scheduled_at));
        assert_ne!(a.job_of(scheduled_at), b.job_of(scheduled_at));
        assert_ne!(a.job_of(scheduled_at), a.job_of(scheduled_at.plus(1_000)));
        let id = a.job_of(scheduled_at);
        assert_eq!((id.unix_ms(), id.0 >> 76 & 0xf, id.0 >> 62 & 0b11), (scheduled_at.0, 7, 0b10));
    }
}
