//! Which files a copy takes: patterns for their names, and a window for their times.

mod patterns;

use crate::description::types::{plain, texts};
use crate::record;
use crate::task::CopyTask;
use crate::written::syntax::{custom, nested, parsed};
use crate::written::{Parsed, Record, Templated};
use patterns::Patterns;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use serde_json::Value;
use std::ops::Range;

/// `last_success` reaches back by this much more, because file times are rounded and come from other clocks.
const CLOCK_MARGIN_MS: u64 = 60_000;

record! {
    /// The fields that choose among the files of a folder.
    pub struct FilterFields {
        /// Includes only files that match one of these patterns.
        include: Templated<Patterns> = custom(texts(), Patterns::parse).or(Patterns::default()),
        /// Excludes files that match any of these patterns.
        exclude: Templated<Patterns> = custom(texts(), Patterns::parse).or(Patterns::default()),
        /// Includes only files modified within this time window.
        modified: WindowFields = nested::<WindowFields>(),
    }
}

record! {
    /// The field `modified`.
    pub struct WindowFields {
        /// A timestamp, a date, an age such as `24h`, or `last_success`.
        since: Templated<Moment> = parsed(plain("string"), moment),
        /// A timestamp, a date, or an age such as `24h`.
        until: Templated<Moment> = parsed(plain("string"), moment),
    }
}

/// The fields `include`, `exclude` and `modified` of a source.
#[derive(Clone, Debug)]
pub struct Filter {
    include: Patterns,
    exclude: Patterns,
    /// The copy takes files that were modified at or after this moment.
    pub since: Option<Moment>,
    /// The copy takes files that were modified before this moment.
    pub until: Option<Moment>,
}

/// One end of the window `modified`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A fixed time.
    At(UnixMs),
    /// So many milliseconds before the job was submitted.
    Ago(u64),
    /// The last successful run of the schedule.
    LastSuccess,
}

impl Moment {
    /// The word for [`Moment::LastSuccess`].
    pub const LAST_SUCCESS: &str = "last_success";
}

impl Filter {
    /// Returns the times of the files that an attempt takes.
    #[must_use]
    pub fn window(&self, task: &CopyTask) -> Range<UnixMs> {
        let time = |moment| match moment {
            Moment::At(time) => Some(time),
            Moment::Ago(ms) => Some(UnixMs(task.submitted_at.0.saturating_sub(ms))),
            Moment::LastSuccess => task.last_success.map(|time| UnixMs(time.0.saturating_sub(CLOCK_MARGIN_MS))),
        };
        self.since.and_then(time).unwrap_or(UnixMs(0))..self.until.and_then(time).unwrap_or(UnixMs(u64::MAX))
    }

    /// Reads the fields.
    ///
    /// # Errors
    /// If one is invalid, or still has an expression.
    pub fn read(fields: &FilterFields) -> Parsed<Self> {
        let (since, until) = fields.modified.read()?;
        Ok(Self { include: fields.include.get()?, exclude: fields.exclude.get()?, since, until })
    }

    pub(crate) fn including(pattern: &str) -> Result<Self, String> {
        Ok(Self { include: Patterns::one(pattern)?, exclude: Patterns::default(), since: None, until: None })
    }

    /// Compiles the patterns, which were read from `fields`.
    pub(crate) fn compile(&self, fields: &FilterFields) -> Parsed<()> {
        let lists = [(&fields.include, &self.include), (&fields.exclude, &self.exclude)];
        match lists.into_iter().find(|(_, patterns)| patterns.compiled().is_none()) {
            Some((field, _)) => Err(field.invalid("the patterns are too complex; use fewer or shorter ones")),
            None => Ok(()),
        }
    }

    /// Returns whether the patterns take the file with this path below the source's folder.
    #[must_use]
    pub fn takes(&self, name: &str) -> bool {
        (self.include.is_empty() || self.include.is_match(name)) && !self.exclude.is_match(name)
    }

    /// Returns whether the patterns exclude a folder with all that is in it.
    #[must_use]
    pub fn excludes_folder(&self, name: &str) -> bool {
        self.exclude.is_match(&format!("{name}/"))
    }
}

fn moment(text: &str) -> Result<Moment, String> {
    if text == Moment::LAST_SUCCESS {
        return Ok(Moment::LastSuccess);
    }
    if let Some(start) = start_of_date(text, "UTC") {
        return Ok(Moment::At(start));
    }
    let moment = parse_duration_ms(text).map(Moment::Ago).or_else(|_| UnixMs::parse_rfc3339(text).map(Moment::At));
    moment.map_err(|problem| format!("{problem}; you can also use last_success or an age such as 24h"))
}

fn start_of_date(text: &str, zone: &str) -> Option<UnixMs> {
    if text.len() != "2026-12-31".len() {
        return None;
    }
    UnixMs::bounds_of_date(text, zone).map(|(start, _)| start)
}

impl WindowFields {
    /// Returns `since` and `until`.
    pub(crate) fn read(&self) -> Parsed<(Option<Moment>, Option<Moment>)> {
        self.check_names()?;
        let (since, until) = (self.since.optional()?, self.until.optional()?);
        let is_wrong = match (since, until) {
            (Some(Moment::At(since)), Some(Moment::At(until))) => since >= until,
            (Some(Moment::Ago(since)), Some(Moment::Ago(until))) => since <= until,
            _ => until == Some(Moment::LastSuccess),
        };
        if is_wrong {
            return Err(self
                .until
                .invalid("this is not a valid end time; use a time or age that is later than `since`"));
        }
        Ok((since, until))
    }

    /// See [`pin_window`](crate::pin_window). The window ends at `origin` so that a run for an old day gets no newer files.
    pub(crate) fn pin(&self, payload: &mut Value, zone: &str, origin: Option<UnixMs>, is_past: bool) {
        let Ok((since, until)) = self.read() else { return };
        // Beside `last_success`, an age gives a file the time to be written. That has nothing to do with the run.
        let origin = if since == Some(Moment::LastSuccess) { None } else { origin };

        let is_cut = is_past && matches!(since, Some(Moment::Ago(1..)));
        for (field, moment) in [(&self.since, since), (&self.until, until.or(is_cut.then_some(Moment::Ago(0))))] {
            let time = match (moment, origin) {
                (Some(Moment::Ago(ms)), Some(origin)) => Some(UnixMs(origin.0.saturating_sub(ms))),
                _ => field.as_str().and_then(|text| start_of_date(&text, zone)),
            };
            if let Some(time) = time {
                field.set_in(payload, time.rfc3339());
            }
        }
    }
}
