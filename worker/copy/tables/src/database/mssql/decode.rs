//! Turns the values that SQL Server sends into the texts of a row.

use crate::error::{Error, Result};
use crate::row::Row;
use crate::time::{DAY, Moment};
use tiberius::time::{Date, DateTime2, Time};
use tiberius::{ColumnData, ColumnType};

pub(super) const DAYS_FROM_YEAR_1: i64 = 719_162;
const DAYS_FROM_1900: i64 = 25_567;
/// The driver turns `money` into a float. Below this amount, that float is nearer to the value than to its neighbours.
const MONEY_EXACT_MAX: f64 = 2e11;

pub(super) const ALTERED_TEXT: &str = "some text contains the replacement character U+FFFD, possibly because a \
    character such as an emoji was truncated in the database; cast the column to varbinary to get its exact bytes";

/// Names a column that has no name by its position, from 1.
pub(super) fn column_name(sent: &str, position: usize) -> Result<String> {
    if sent.starts_with("JSON_F52E2B61-") || sent.starts_with("XML_F52E2B61-") {
        let why =
            "the server splits FOR JSON and FOR XML output across multiple rows; use SELECT (… FOR JSON PATH) AS text";
        return Err(Error::Fatal(why.to_owned()));
    }
    Ok(if sent.is_empty() { format!("column{position}") } else { sent.to_owned() })
}

pub(super) fn row(sent: &tiberius::Row, row: &mut Row) {
    row.clear();
    for (column, data) in sent.cells() {
        value(data, column.column_type(), row);
    }
}

/// The driver replaces half of a surrogate pair with U+FFFD, which can't be told from one that was stored.
pub(super) fn may_be_altered(sent: &tiberius::Row) -> bool {
    sent.cells()
        .any(|(_, data)| matches!(data, ColumnData::String(Some(text)) if text.contains(char::REPLACEMENT_CHARACTER)))
}

pub(super) fn value(data: &ColumnData<'_>, sent_as: ColumnType, row: &mut Row) {
    match *data {
        ColumnData::Bit(Some(flag)) => row.push_display(flag),
        ColumnData::U8(Some(number)) => row.push_display(number),
        ColumnData::I16(Some(number)) => row.push_display(number),
        ColumnData::I32(Some(number)) => row.push_display(number),
        ColumnData::I64(Some(number)) => row.push_display(number),
        ColumnData::F32(Some(number)) => row.push_float(number),
        ColumnData::F64(Some(amount)) if matches!(sent_as, ColumnType::Money | ColumnType::Money4) => {
            money(amount, row)
        }
        ColumnData::F64(Some(number)) => row.push_float(number),
        ColumnData::Numeric(Some(number)) => row.push_decimal(number.value(), number.scale().into()),

        ColumnData::String(Some(ref text)) => row.push(text),
        ColumnData::Xml(Some(ref xml)) => row.push_display(xml),
        ColumnData::Guid(Some(guid)) => row.push_display(guid),
        ColumnData::Binary(Some(ref bytes)) => row.push_bytes(bytes),

        ColumnData::Date(Some(date)) => {
            push_time(Moment::of_ticks(start_of(date), 1).civil().map(|civil| civil.0.date()), row);
        }
        ColumnData::Time(Some(time)) => push_time(since_midnight(time).civil().map(|civil| civil.0.time()), row),
        ColumnData::DateTime2(Some(time)) => push_time(moment_of(time).civil(), row),
        // The server sends the time in UTC.
        ColumnData::DateTimeOffset(Some(time)) => {
            let moment = Moment { offset: i64::from(time.offset()) * 60, ..moment_of(time.datetime2()) };
            push_time(moment.with_offset(), row);
        }
        ColumnData::SmallDateTime(Some(time)) => {
            let minutes = i64::from(time.seconds_fragments());
            push_time(since_1900(time.days().into(), minutes * 60_000).civil(), row);
        }
        // It counts in 1/300 s. The server prints the nearest millisecond, and reads that back as the same value.
        ColumnData::DateTime(Some(time)) => {
            let millis = (i64::from(time.seconds_fragments()) * 10 + 1) / 3;
            push_time(since_1900(time.days().into(), millis).civil(), row);
        }

        // The variants are named, so that a new one of the driver can't become NULL.
        ColumnData::Bit(None)
        | ColumnData::U8(None)
        | ColumnData::I16(None)
        | ColumnData::I32(None)
        | ColumnData::I64(None)
        | ColumnData::F32(None)
        | ColumnData::F64(None)
        | ColumnData::Numeric(None)
        | ColumnData::String(None)
        | ColumnData::Xml(None)
        | ColumnData::Guid(None)
        | ColumnData::Binary(None)
        | ColumnData::Date(None)
        | ColumnData::Time(None)
        | ColumnData::DateTime2(None)
        | ColumnData::DateTimeOffset(None)
        | ColumnData::SmallDateTime(None)
        | ColumnData::DateTime(None) => row.push_null(),
    }
}

fn money(amount: f64, row: &mut Row) {
    row.push_decimal((amount * 1e4).round() as i128, 4);
    if amount.abs() >= MONEY_EXACT_MAX {
        row.blame("is too large to be read exactly as money (cast it to decimal(19, 4))");
    }
}

fn push_time(time: Option<impl std::fmt::Display>, row: &mut Row) {
    match time {
        Some(time) => row.push_display(time),
        None => {
            row.push_null();
            row.blame("is outside the years 1 to 9999");
        }
    }
}

fn start_of(date: Date) -> i64 {
    (i64::from(date.days()) - DAYS_FROM_YEAR_1) * DAY
}

fn since_midnight(time: Time) -> Moment {
    Moment::of_ticks(time.increments().cast_signed(), 10_i64.pow(time.scale().into()))
}

fn moment_of(time: DateTime2) -> Moment {
    let of_day = since_midnight(time.time());
    Moment { seconds: start_of(time.date()) + of_day.seconds, ..of_day }
}

fn since_1900(days: i64, millis: i64) -> Moment {
    Moment::of_ticks((days - DAYS_FROM_1900) * DAY * 1_000 + millis, 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::text_of;
    use tiberius::numeric::Numeric;
    use tiberius::time::{DateTime, DateTimeOffset, SmallDateTime};

    #[test]
    fn extreme_values_keep_each_digit() {
        let last = DateTime2::new(Date::new(3_652_058), Time::new(863_999_999_999, 7));
        for (data, text) in [
            (ColumnData::Date(Some(Date::new(0))), "0001-01-01"),
            (ColumnData::Time(Some(Time::new(1, 7))), "00:00:00.0000001"),
            (ColumnData::DateTime2(Some(last)), "9999-12-31 23:59:59.9999999"),
            (ColumnData::DateTimeOffset(Some(DateTimeOffset::new(last, -30))), "9999-12-31 23:29:59.9999999-00:30"),
            (ColumnData::DateTime(Some(DateTime::new(-53_690, 1))), "1753-01-01 00:00:00.003"),
            (ColumnData::DateTime(Some(DateTime::new(0, 25_919_999))), "1900-01-01 23:59:59.997"),
            (ColumnData::SmallDateTime(Some(SmallDateTime::new(65_535, 1_439))), "2079-06-06 23:59:00"),
            (ColumnData::Numeric(Some(Numeric::new_with_scale(-1, 38))), "-0.00000000000000000000000000000000000001"),
        ] {
            assert_eq!(text_of(|row| value(&data, ColumnType::Null, row)).unwrap().unwrap(), text);
        }
    }

    #[test]
    fn money_is_exact_or_refused() {
        for units in 1_999_999_999_990_000..2_000_000_000_000_000_i64 {
            let text = text_of(|row| money(units as f64 / 1e4, row)).unwrap().unwrap();
            assert_eq!(text.replace('.', ""), units.to_string());
        }
        assert!(text_of(|row| money(i64::MIN as f64 / 1e4, row)).is_err());
    }
}
