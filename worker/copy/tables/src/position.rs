//! Orders the values of a cursor's column in the same way as their database does.

use crate::number::Number;
use crate::row::Type;
use crate::time::Moment;
use serde::{Deserialize, Serialize};

/// Leaves room for 29 digits before the decimal point.
const DECIMAL_PLACES: i32 = 9;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Position {
    /// NULL, or a placeholder such as MySQL's zero date.
    Missing,
    Number(i128),
    /// SQLite stores times as text, and compares them as text.
    Text(String),
}

impl Position {
    pub(crate) fn of(value: Option<&str>, kind: &Type) -> Self {
        match value {
            None => Self::Missing,
            Some(text) if *kind == Type::Text => Self::Text(text.to_owned()),
            Some(text) if kind.has_date() => of_time(text).map_or(Self::Missing, Self::Number),
            Some(text) => Self::Number(of_number(text)),
        }
    }
}

/// Returns nanoseconds since 1970.
pub(crate) fn of_time(text: &str) -> Option<i128> {
    let nanos = |moment: Moment| i128::from(moment.seconds) * 1_000_000_000 + i128::from(moment.nanos);
    match Moment::parse(text) {
        Some(moment) => Some(nanos(moment)),
        None if text.starts_with("0000") || text.starts_with('-') || text.ends_with(" BC") => None,
        // MySQL allows a zero for the month or the day.
        None if text.get(4..5) == Some("-") => Moment::parse(&format!("{text:.4}-01-01")).map(nanos),
        None => Some(i128::MAX),
    }
}

pub(crate) fn of_number(text: &str) -> i128 {
    let beyond_range = if text.starts_with('-') { i128::MIN } else { i128::MAX };
    Number::parse(text).and_then(|number| number.rounded(DECIMAL_PLACES)).unwrap_or(beyond_range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_order() {
        let timestamp = Type::Timestamp { digits: 6, has_zone: true };
        let times =
            ["0000-00-00 00:00:00", "2020-00-00", "2020-01-01 12:00:00+02", "2020-01-01 11:00:00+00", "infinity"];
        for (kind, values) in [(timestamp, times), (Type::Numeric, ["-Infinity", "-1", "9.5", "1e1", "NaN"])] {
            assert!(values.map(|value| Position::of(Some(value), &kind)).is_sorted_by(|low, high| low < high));
        }
    }
}
