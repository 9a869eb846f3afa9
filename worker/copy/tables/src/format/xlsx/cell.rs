//! Turns the cells of a workbook into the texts of a row.

use super::formulas::Formula;
use super::number_format::{self, NumberFormat};
use crate::row::Type;
use crate::time::{DAY, Moment};
use calamine::{DataRef, ExcelDateTime, XlsxCellFormulaMetadataRecord};
use jiff::SignedDuration;

/// Excel keeps times to the millisecond. Further digits are the noise of a float.
const DAY_MS: i64 = DAY * 1_000;
/// This is more than the days up to the year 9999, and too few for an overflow.
const DAYS_MAX: f64 = 3e6;
/// From here on, a float can't hold each whole number.
const EXACT_END: f64 = (1_u64 << 53) as f64;
/// A number with more digits than any 64-bit id is taken for a measurement.
const IDS_END: f64 = 1e20;
/// The decimal column of a new table has so many digits on both sides of the point, in each database.
const DECIMAL_DIGITS_MAX: usize = 18;
const NO_DATE: &str = "is formatted as a date, but is not a valid date";

pub(super) struct Cell {
    pub(super) text: String,
    /// The error is the rest of a sentence that says why the cell can't be loaded.
    pub(super) kind: Result<Type, &'static str>,
    pub(super) formula: Option<Formula>,
    pub(super) padding: Option<Padding>,
}

/// A whole number whose format adds leading zeros, as for a postal code.
pub(super) enum Padding {
    /// The text that Excel shows.
    Shown(String),
    /// The format has conditions, which are not evaluated.
    Unknown,
}

impl Cell {
    /// Returns `None` for an empty cell.
    pub(super) fn of(
        record: XlsxCellFormulaMetadataRecord<'_>,
        is_1904: bool,
        format: Option<&NumberFormat>,
    ) -> Option<Self> {
        let cell = match record.value {
            DataRef::Empty if record.formula.is_some() => {
                Self::bad("=", "contains a formula with no saved result (open the workbook in Excel and save it)")
            }
            DataRef::Empty => return None,
            DataRef::Error(error) => Self::bad(error, "contains an error"),
            DataRef::Bool(truth) => Self::good(truth, Type::Bool),
            DataRef::Int(value) => Self::good(value, Type::Int64),
            DataRef::Float(value) => number(value),
            DataRef::DateTime(value) if format == Some(&NumberFormat::WithUnit) => number(value.as_f64()),
            DataRef::DateTime(value) => date_or_time(&value, is_1904),
            DataRef::DateTimeIso(text) => Self::good(iso_time(&text), Type::Text),
            DataRef::SharedString(text) => Self::good(text, Type::Text),
            DataRef::String(text) | DataRef::DurationIso(text) => Self::good(text, Type::Text),
        };
        let formula = record.formula.as_ref().map(|stored| match cell.kind {
            // A comparison of two cells is not a total.
            Ok(Type::Bool) => Formula::Other,
            _ => Formula::of(stored, record.pos),
        });
        let padding = match format.filter(|_| cell.kind == Ok(Type::Int64) && !cell.text.starts_with('-')) {
            Some(NumberFormat::Padded(pieces)) => Some(Padding::Shown(number_format::pad(&cell.text, pieces))),
            Some(NumberFormat::ConditionallyPadded) => Some(Padding::Unknown),
            Some(NumberFormat::WithUnit) | None => None,
        };
        if cell.text.is_empty() && cell.kind.is_ok() { None } else { Some(Self { formula, padding, ..cell }) }
    }

    pub(super) fn is_blank(&self) -> bool {
        self.kind.is_ok() && self.text.trim().is_empty()
    }

    fn good(value: impl ToString, kind: Type) -> Self {
        Self { text: value.to_string(), kind: Ok(kind), formula: None, padding: None }
    }

    fn bad(value: impl ToString, problem: &'static str) -> Self {
        Self { text: value.to_string(), kind: Err(problem), formula: None, padding: None }
    }
}

fn number(value: f64) -> Cell {
    // Other programs write ids of 16 digits, which rounding would change.
    if value.fract() == 0.0 && value.abs() < EXACT_END {
        return Cell::good(value as i64, Type::Int64);
    }

    // Excel shows 15 significant digits, so 0.1 + 0.2 is 0.3.
    let shown: f64 = format!("{value:.14e}").parse().expect("a printed float can be parsed");
    if !shown.is_finite() {
        return Cell::bad(value, "is not a finite number");
    }
    if shown != value && (EXACT_END..IDS_END).contains(&value.abs()) {
        return Cell::bad(value, "has more digits than Excel can store in a number (store it as text)");
    }

    let text = shown.to_string();
    let fits_decimal = text.split('.').all(|digits| digits.len() <= DECIMAL_DIGITS_MAX);
    Cell::good(text, if fits_decimal { Type::Numeric } else { Type::Float64 })
}

/// The conversion of `calamine` is not used, because it turns a number that is out of range into a valid date.
fn date_or_time(value: &ExcelDateTime, is_1904: bool) -> Cell {
    let days = value.as_f64();
    if !(-DAYS_MAX..DAYS_MAX).contains(&days) {
        return Cell::bad(days, NO_DATE);
    }

    let millis = (days * DAY_MS as f64).round() as i64;
    if value.is_duration() {
        return Cell::good(clock(millis), Type::Text);
    }
    let day_of_1970 = match millis.div_euclid(DAY_MS) {
        0 => return Cell::good(clock(millis), Type::Time { digits: 6 }),
        1.. if is_1904 => 24_107,
        // Excel counts 29 February 1900 as day 60, although there was no such day.
        1..60 => 25_568,
        61.. => 25_569,
        _ => return Cell::bad(days, NO_DATE),
    };
    match Moment::of_ticks(millis - day_of_1970 * DAY_MS, 1_000).civil() {
        Some(civil) if millis % DAY_MS == 0 => Cell::good(civil.0.date(), Type::Date),
        Some(civil) => Cell::good(civil, Type::Timestamp { digits: 6, has_zone: false }),
        None => Cell::bad(days, NO_DATE),
    }
}

/// Strict Open XML stores dates and durations in ISO 8601.
fn iso_time(text: &str) -> String {
    if !text.trim_start_matches('-').starts_with('P') {
        return text.replacen('T', " ", 1);
    }
    let millis = text.parse::<SignedDuration>().ok().and_then(|duration| duration.as_millis().try_into().ok());
    millis.map_or_else(|| text.to_owned(), clock)
}

fn clock(millis: i64) -> String {
    let sign = if millis < 0 { "-" } else { "" };
    let seconds = millis.abs() / 1_000;
    let whole = format!("{sign}{:02}:{:02}:{:02}", seconds / 3_600, seconds / 60 % 60, seconds % 60);
    match millis.abs() % 1_000 {
        0 => whole,
        fraction => format!("{whole}.{fraction:03}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use calamine::ExcelDateTimeType;

    #[test]
    fn numbers_lose_their_noise_but_ids_lose_no_digit() {
        assert_eq!(number(0.1 + 0.2).text, "0.3");
        assert_eq!(number(1_234_567_890_123_456.0).text, "1234567890123456");
        assert_eq!(number(1.0 / 30_000.0).kind, Ok(Type::Float64));
        assert!(number(EXACT_END + 2.0).kind.is_err());
    }

    #[test]
    fn a_strict_workbook_has_the_same_times_as_any_other() {
        assert_eq!(iso_time("PT36H5M0.250S"), "36:05:00.250");
        assert_eq!(iso_time("2026-03-04T10:00:00"), "2026-03-04 10:00:00");
    }

    #[test]
    fn only_days_that_exist_are_dates() {
        let cell = |days| date_or_time(&ExcelDateTime::new(days, ExcelDateTimeType::DateTime, false), false);
        for (days, text) in [(59.0, "1900-02-28"), (61.0, "1900-03-01"), (2_958_465.0, "9999-12-31")] {
            assert_eq!(cell(days).text, text);
        }
        for days in [-1.0, 60.0, 2_958_466.0, f64::NAN] {
            assert_eq!(cell(days).kind, Err(NO_DATE));
        }
    }
}
