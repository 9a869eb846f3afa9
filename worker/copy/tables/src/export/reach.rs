//! Decides how far below its mark a cursor looks for late rows.

use crate::database::OpenTransactions;
use crate::error::{Error, Result};
use crate::time::{DAY, Moment};
use relais_formats::Lookback;

const WINDOW_SECONDS: i64 = 3 * 3_600;
/// Includes the day before the mark's, which hasn't ended in every time zone.
const DATE_WINDOW_SECONDS: i64 = 2 * DAY;
/// The window of a column with ids.
const WINDOW_VALUES: i128 = 100_000;
/// If the window grows for open transactions, it only has to cover the ids that sessions have cached.
const CACHED_VALUES: i128 = 10_000;
/// The clocks of the westernmost zone are this far behind UTC.
pub(super) const BEHIND_MAX: i64 = 12 * 3_600;
/// A number this close to the current Unix time is taken for a time.
const UNIX_TIME_DISTANCE_MAX: i128 = 30 * DAY as i128;
const HORIZONS_MAX: usize = 50;

#[derive(Clone, Copy)]
pub(super) struct Reach {
    /// The seconds since 1970.
    pub(super) now: i64,
    /// Whether a comparison with the destination finds the late rows. The window is then only for changes that keep their time.
    pub(super) is_verified: bool,
    /// Whether the database tells which transactions are open.
    pub(super) sees_transactions: bool,
}

impl Reach {
    pub(super) fn is_time(self, mark: &str) -> bool {
        Moment::parse(mark).is_some() || self.ticks_per_second(mark).is_some()
    }

    fn ticks_per_second(self, mark: &str) -> Option<i128> {
        let number = whole_part(mark)?;
        [1, 1_000].into_iter().find(|ticks| (number / ticks - i128::from(self.now)).abs() < UNIX_TIME_DISTANCE_MAX)
    }

    /// Returns the value above which the window begins, or `None` if the values have no distance.
    pub(super) fn below(self, mark: &str) -> Option<String> {
        let Some(moment) = Moment::parse(mark) else {
            let values = match self.ticks_per_second(mark) {
                Some(ticks) => ticks * i128::from(WINDOW_SECONDS),
                None if self.is_verified => 0,
                None if self.sees_transactions => CACHED_VALUES,
                None => WINDOW_VALUES,
            };
            return Some(whole_part(mark)?.saturating_sub(values).to_string());
        };

        let window = if is_date(mark) { DATE_WINDOW_SECONDS } else { WINDOW_SECONDS };
        let unknown_offset = if moment.has_offset { 0 } else { BEHIND_MAX };
        let age = self.now - moment.seconds;
        if self.is_verified && age > window + unknown_offset {
            return Some(mark.to_owned());
        }
        // A row with a wrong time can push the mark ahead of the clock. The rows that follow it are still late.
        earlier(mark, window + (-age).max(0))
    }

    /// Returns the edge that keeps the rows of a long transaction in the window, or `None` if no transaction needs that.
    /// `horizons` loses the marks that can't matter any more.
    pub(super) fn held_edge(
        self,
        open: OpenTransactions,
        horizons: &mut Vec<(u64, String)>,
        last_edge: Option<&str>,
        mark: &str,
    ) -> Option<String> {
        let oldest = open.oldest.unwrap_or(u64::MAX);
        // The oldest open transaction began after this mark was reached.
        let before_it = horizons.iter().rposition(|(horizon, _)| *horizon <= oldest);
        let held = match before_it {
            Some(at) => self.below(&horizons[at].1),
            // A first run can't know when the transaction began, and must not make the next one read the whole table.
            None => last_edge.map(str::to_owned).or_else(|| {
                earlier(mark, DAY).or_else(|| Some(whole_part(mark)?.saturating_sub(WINDOW_VALUES).to_string()))
            }),
        };

        horizons.drain(..before_it.unwrap_or(0));
        if horizons.last().is_none_or(|(_, last)| last != mark) {
            horizons.truncate(HORIZONS_MAX - 1);
            horizons.push((open.horizon, mark.to_owned()));
        }
        open.oldest.and(held)
    }
}

pub(super) fn is_date(mark: &str) -> bool {
    mark.len() == "2026-12-31".len()
}

fn whole_part(number: &str) -> Option<i128> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    whole.parse().ok().filter(|_| fraction.bytes().all(|digit| digit.is_ascii_digit()))
}

/// Returns the value that lies so far below a mark.
pub(super) fn look_back(mark: &str, lookback: Lookback) -> Result<String> {
    let (lower, advice) = match lookback {
        Lookback::Seconds(seconds) => {
            (earlier(mark, seconds.into()), "not a date or timestamp; for an integer column, use a number like 1000")
        }
        Lookback::Values(count) => {
            let lower = mark.parse::<i128>().ok().map(|number| number.saturating_sub(count.into()).to_string());
            (lower, "not a whole number; for a timestamp column, use a duration like 10m")
        }
    };
    lower.ok_or_else(|| {
        Error::Fatal(format!("`lookback` doesn't match the column's type, because \"{mark:.60}\" is {advice}"))
    })
}

/// The result is spelt like `time`, because SQLite compares times as text.
fn earlier(time: &str, seconds: i64) -> Option<String> {
    let moment = Moment::parse(time)?;
    let local = Moment { seconds: moment.seconds + moment.offset - seconds, ..moment }.civil()?.0;

    let after_date = &time["2026-12-31".len()..];
    let Some((separator, of_day)) = after_date.split_at_checked(1) else { return Some(local.date().to_string()) };
    let zone = of_day.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, ':' | '.'));
    Some(format!("{}{separator}{}{zone}", local.date(), local.time()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Noon on 1 March 2026.
    const REACH: Reach = Reach { now: 1_772_366_400, is_verified: false, sees_transactions: false };

    #[test]
    fn a_lookback_keeps_the_spelling_of_its_mark() {
        for (mark, lower) in [
            ("2026-03-01 00:05:00", "2026-02-28 23:55:00"),
            ("2026-03-01T10:00:00.25Z", "2026-03-01T09:50:00.25Z"),
            ("2026-03-01 10:00:00+05:30", "2026-03-01 09:50:00+05:30"),
            ("2026-03-01", "2026-02-28"),
        ] {
            assert_eq!(look_back(mark, Lookback::Seconds(600)).unwrap(), lower);
            assert!(look_back(mark, Lookback::Values(600)).is_err());
        }
        assert_eq!(look_back("7", Lookback::Values(10)).unwrap(), "-3");
        assert!(look_back("1772359200", Lookback::Seconds(600)).is_err());
    }

    #[test]
    fn the_window_suits_the_kind_of_value() {
        for (mark, edge) in [
            ("2026-03-01 11:00:00", "2026-03-01 08:00:00"),
            ("2026-03-01 20:00:00+00", "2026-03-01 09:00:00+00"),
            ("2026-03-01", "2026-02-27"),
            ("1772366400000", "1772355600000"),
            ("250000", "150000"),
        ] {
            assert_eq!(REACH.below(mark).unwrap(), edge);
        }
        assert_eq!(REACH.below("ORD-7"), None);
    }

    #[test]
    fn the_window_stays_behind_an_open_transaction_and_then_catches_up() {
        let mut horizons = Vec::new();
        let mut edge = |oldest, horizon, day: u8| {
            let mark = format!("2026-02-{day} 12:00:00");
            REACH.held_edge(OpenTransactions { oldest, horizon }, &mut horizons, Some("2026-02-01 00:00:00"), &mark)
        };

        assert_eq!(edge(None, 100, 10), None);
        assert_eq!(edge(Some(150), 200, 11).unwrap(), "2026-02-10 09:00:00");
        assert_eq!(edge(Some(150), 300, 12).unwrap(), "2026-02-10 09:00:00");
        assert_eq!(edge(Some(250), 400, 13).unwrap(), "2026-02-11 09:00:00");
        assert_eq!(edge(None, 500, 14), None);
    }
}
