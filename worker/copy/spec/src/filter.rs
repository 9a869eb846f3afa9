//! Which files a copy takes: patterns for their names, and a window for their times.

mod patterns;

use crate::json::{Field, Parsed};
use crate::task::CopyTask;
use patterns::Patterns;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use serde_json::Value;
use std::ops::Range;

/// `last_success` reaches back by this much more, because file times are rounded and come from other clocks.
const CLOCK_MARGIN_MS: u64 = 60_000;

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

    pub(crate) fn parse(from: &Field) -> Parsed<Self> {
        let modified = from.get("modified");
        modified.only(&["since", "until"])?;
        let since = modified.optional("since", |f| f.parsed(moment))?;
        let until = modified.optional("until", |f| f.parsed(moment))?;
        let is_wrong = match (since, until) {
            (Some(Moment::At(since)), Some(Moment::At(until))) => since >= until,
            (Some(Moment::Ago(since)), Some(Moment::Ago(until))) => since <= until,
            _ => until == Some(Moment::LastSuccess),
        };
        if is_wrong {
            return Err(modified
                .get("until")
                .invalid("this is not a valid end time; use a time or age that is later than `since`"));
        }
        let set = |name| from.optional(name, Patterns::parse).map(Option::unwrap_or_default);
        Ok(Self { include: set("include")?, exclude: set("exclude")?, since, until })
    }

    /// Compiles the patterns. `from` is the field that they were read from.
    pub(crate) fn compile(&self, from: &Field) -> Parsed<()> {
        let lists = [("include", &self.include), ("exclude", &self.exclude)];
        match lists.into_iter().find(|(_, patterns)| patterns.compiled().is_none()) {
            Some((name, _)) => Err(from.get(name).invalid("the patterns are too complex; use fewer or shorter ones")),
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
    if text == "last_success" {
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

/// Replaces the dates in the window of a payload by times in `zone`. With `origin`, it does the same for ages, which count from
/// there. With `is_past`, a window that begins with an age ends at `origin`, so that a run for an old day gets no newer files.
pub fn pin_window(payload: &mut Value, zone: &str, origin: Option<UnixMs>, is_past: bool) {
    let Some(source) = ["from", "list", "delete"].into_iter().find(|name| payload.get(name).is_some()) else { return };
    let Ok(filter) = Filter::parse(&Field::root(payload).get(source)) else { return };
    let Some(window) = payload[source].get_mut("modified") else { return };
    // Beside `last_success`, an age gives a file the time to be written. That has nothing to do with the run.
    let origin = if filter.since == Some(Moment::LastSuccess) { None } else { origin };

    let is_cut = is_past && matches!(filter.since, Some(Moment::Ago(1..)));
    let until = filter.until.or(is_cut.then_some(Moment::Ago(0)));
    for (name, moment) in [("since", filter.since), ("until", until)] {
        let time = match (moment, origin) {
            (Some(Moment::Ago(ms)), Some(origin)) => Some(UnixMs(origin.0.saturating_sub(ms))),
            _ => window[name].as_str().and_then(|text| start_of_date(text, zone)),
        };
        if let Some(time) = time {
            window[name] = time.rfc3339().into();
        }
    }
}
