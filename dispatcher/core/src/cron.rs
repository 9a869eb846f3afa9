//! Cron expressions with time zones. The time-zone data is compiled in, so that all machines use the same.
//!
//! An expression has five fields, or six with seconds first. The `croner` crate parses it, and also supports `L`, `W`,
//! `#`, names of months and days, and `@daily` and the like. Day of month and day of week follow cron: if one of them
//! begins with `*`, both have to match, otherwise either one.
//!
//! Every expression that version 0.1.0 accepted stays valid. If it probably means something else than its author
//! wanted, it has a warning. This module decides what happens when clocks change for daylight saving time:
//!
//! ```text
//!                   fixed hours (0 30 2 * * *)     every hour or every n hours (0 */10 * * * *)
//! ───────────────   ─────────────────────────────  ────────────────────────────────────────────
//! meaning           local times, each fires once   an interval in real time
//! skipped times     fire when the clock changes    do not fire
//! repeated times    fire the first time            fire both times
//! ```
//!
//! `croner` has its own rule for this, but it would lose some times, such as `0,30 2 * * *` when the clock is set
//! forward. So this module searches for local times without a time zone, and converts them here.

mod description;
mod normalize;
mod refusal;
mod units;
mod warnings;

use croner::Cron as Pattern;
use croner::parser::{CronParser, Seconds, Year};
use description::Fields;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ZonedDateTime};
use relais_protocol::schedules::schedule::CRON_CHARS_MAX;
use relais_protocol::time::UnixMs;

/// A cron expression and its time zone.
#[derive(Clone, Debug)]
pub struct Cron {
    /// The expression as the user wrote it.
    written: String,
    text: String,
    pattern: Pattern,
    zone: TimeZone,
    zone_name: String,
    /// Whether it defines an interval in real time, see the module documentation.
    is_interval: bool,
}

/// Why a cron expression or its time zone is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// The cron expression is invalid.
    #[error("{0}")]
    Text(String),
    /// The time zone is unknown.
    #[error("unknown time zone `{0}`; use an IANA name such as `Europe/Paris`, or `UTC`")]
    Zone(String),
}

impl Cron {
    /// Parses a cron expression and the name of a time zone.
    ///
    /// # Errors
    /// Returns an error that says which of the two is invalid, why, and what to write instead.
    pub fn parse(written: &str, zone: &str) -> Result<Self, CronError> {
        let too_long = || CronError::Text(format!("must be at most {CRON_CHARS_MAX} characters long"));
        if written.len() > CRON_CHARS_MAX {
            return Err(too_long());
        }
        let (text, pattern) = read(written).ok_or_else(|| CronError::Text(refusal::explain(written)))?;
        let is_interval = numeric_fields(&pattern)[2].contains('*') || pattern.pattern.hours.values().len() == 24;
        let zone_name: String = zone.chars().take(80).collect();
        let zone = TimeZone::get(zone).map_err(|_| CronError::Zone(zone_name.clone()))?;
        Ok(Self { written: written.to_owned(), text, pattern, zone, zone_name, is_interval })
    }

    /// Returns the expression to store. It is what the user wrote, unless version 0.1.0 would not run that or would
    /// misread it: the dispatcher may still have that version.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Describes the scheduled times in English, such as "at 22:00 from Monday to Friday, Europe/Berlin".
    #[must_use]
    pub fn description(&self) -> String {
        if self.never_runs() { "never".to_owned() } else { format!("{}, {}", self.fields().describe(), self.zone_name) }
    }

    /// Returns what the user should know, because the expression probably means something else than intended.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut found = warnings::find(&self.written, &self.text, &self.fields());
        if self.never_runs() {
            found.push(
                "no date matches, so the schedule would never run; check the day, month and weekday fields".to_owned(),
            );
        }
        found
    }

    fn never_runs(&self) -> bool {
        self.next_after(UnixMs(0)).is_none()
    }

    fn fields(&self) -> Fields {
        let (pattern, [.., day, _, weekday]) = (&self.pattern.pattern, numeric_fields(&self.pattern));
        Fields {
            seconds: pattern.seconds.values(),
            minutes: pattern.minutes.values(),
            hours: pattern.hours.values(),
            days: pattern.days.values(),
            months: pattern.months.values(),
            weekdays: pattern.days_of_week.values(),
            special_days: day.split(',').filter(|item| item.contains(['L', 'W'])).map(str::to_owned).collect(),
            special_weekdays: special_weekdays(&weekday),
            both_days: pattern.matches_dom_and_dow() || pattern.is_dom_wildcard() || pattern.is_dow_wildcard(),
        }
    }

    /// Returns the first scheduled time after `time`, or `None` if there is none for thousands of years.
    #[must_use]
    pub fn next_after(&self, time: UnixMs) -> Option<UnixMs> {
        let second = i64::try_from(time.0 / 1_000).ok()?;
        let from = Timestamp::from_second(second).ok()?.to_zoned_datetime(self.zone.clone());
        let next = if self.is_interval { self.next_of_interval(&from) } else { self.next_local_time(&from) };
        u64::try_from(next?.as_second()).ok().and_then(|second| second.checked_mul(1_000)).map(UnixMs)
    }

    /// Returns the next `count` scheduled times after `time`.
    #[must_use]
    pub fn next_times(&self, time: UnixMs, count: usize) -> Vec<UnixMs> {
        std::iter::successors(self.next_after(time), |scheduled_at| self.next_after(*scheduled_at))
            .take(count)
            .collect()
    }

    fn next_of_interval(&self, from: &ZonedDateTime) -> Option<Timestamp> {
        let next = self.pattern.find_next_occurrence(from, false).ok()?.timestamp();
        (next > from.timestamp()).then_some(next)
    }

    fn next_local_time(&self, from: &ZonedDateTime) -> Option<Timestamp> {
        let mut local = from.datetime();
        loop {
            local = self.pattern.find_next_occurrence(&local, false).ok()?;
            let next = self.to_timestamp(local)?;
            // When an hour is repeated, its local times have already fired.
            if next > from.timestamp() {
                return Some(next);
            }
        }
    }

    /// Returns the first time at which clocks in the zone show `local`, or the time of the clock change that skips it.
    fn to_timestamp(&self, local: DateTime) -> Option<Timestamp> {
        match self.zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => offset.to_timestamp(local).ok(),
            AmbiguousOffset::Fold { before, .. } => before.to_timestamp(local).ok(),
            AmbiguousOffset::Gap { after, .. } => {
                let before_it = after.to_timestamp(local).ok()?;
                self.zone.following(before_it).next().map(|change| change.timestamp())
            }
        }
    }
}

/// Parses what a user wrote. Also returns it in a form that version 0.1.0 reads in the same way.
fn read(written: &str) -> Option<(String, Pattern)> {
    if written.trim().eq_ignore_ascii_case("@midnight") {
        return read("@daily");
    }
    let as_written = || parse_pattern(written).map(|pattern| (written.to_owned(), pattern));
    let joined = join_lists(written);
    joined.and_then(|joined| parse_pattern(&joined).map(|pattern| (joined, pattern))).or_else(as_written)
}

/// Removes spaces beside commas, if there are any: `0 11, 16 * * *` has five fields.
fn join_lists(text: &str) -> Option<String> {
    let mut fields: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match fields.last_mut() {
            Some(last) if last.ends_with(',') || word.starts_with(',') => last.push_str(word),
            _ => fields.push(word.to_owned()),
        }
    }
    (fields.len() < text.split_whitespace().count()).then(|| fields.join(" "))
}

fn parse_pattern(text: &str) -> Option<Pattern> {
    if !text.is_ascii() {
        return None;
    }
    let fields: Vec<&str> = text.split_whitespace().collect();
    // The rule of cron (`DOM_STAR` and `DOW_STAR` in its source).
    let has_star = |field: &str| field.starts_with(['*', '?']);
    let both_days = matches!(fields.as_slice(), [_, _, .., day, _, weekday] if has_star(day) || has_star(weekday));
    parser(both_days).parse(&normalize::normalize(text, both_days)?).ok()
}

fn parser(both_days: bool) -> CronParser {
    CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed).dom_and_dow(both_days).build()
}

/// Returns the six fields with numbers instead of names.
fn numeric_fields(pattern: &Pattern) -> [String; 6] {
    let fields = pattern.pattern.as_str().split_whitespace().rev().map(str::to_owned);
    let mut fields = fields.chain(std::iter::once("0".to_owned()));
    let mut next = || fields.next().unwrap_or_default();
    let mut fields = std::array::from_fn(|_| next());
    fields.reverse();
    fields
}

/// Returns the weekdays that match only once a month: `FRI#2` is `(5, Some(2))`, and `FRIL` is `(5, None)`.
fn special_weekdays(field: &str) -> Vec<(u16, Option<u16>)> {
    let mut found = Vec::new();
    for item in field.trim_start_matches('+').split(',') {
        let Some((days, which)) = item.split_once('#').or_else(|| item.strip_suffix('L').map(|days| (days, "L")))
        else {
            continue;
        };
        let days = parse_pattern(&format!("0 0 * * {days}")).map(|pattern| pattern.pattern.days_of_week.values());
        found.extend(days.into_iter().flatten().map(|day| (day, which.parse().ok())));
    }
    found
}

#[cfg(test)]
mod tests;
