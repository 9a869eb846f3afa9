//! Keeps SQL Server from swapping the day and the month of a date parameter.
//!
//! With a language such as British English, German or French, the server converts the text `2026-03-04` to the `datetime`
//! 3 April. A typed value is unambiguous, but can't be concatenated like text, so only such sessions get one. Setting
//! `DATEFORMAT` instead would silently change the meaning of a script's own `'04.03.2026'`.

use super::client::Client;
use super::decode::DAYS_FROM_YEAR_1;
use crate::error::Result;
use crate::time::{DAY, Moment};
use relais_formats::statement::cast_text_literals;
use serde_json::{Map, Value};
use tiberius::ColumnData;
use tiberius::time::{Date, DateTime2, Time};

pub(super) const AMBIGUOUS_LITERAL: &str = "the query contains a date like '2026-03-04', which this login's language \
    setting interprets as 3 April if the column is a datetime; use CAST('2026-03-04' AS date), or pass the date in \
    `params`";

const DATE_LENGTH: usize = "2026-03-04".len();
const DIGITS_MAX: u8 = 7;

/// Text that depends on the session's language: a date, optionally followed by a space and a time. With a `T`, it doesn't.
#[derive(Clone, Copy)]
pub(super) struct DateText {
    moment: Moment,
    /// The digits of the fraction of a second, or `None` without a time.
    digits: Option<u8>,
}

impl DateText {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let moment = Moment::parse(text)?;
        let Some(time) = text[DATE_LENGTH..].strip_prefix(' ') else {
            return (text.len() == DATE_LENGTH).then_some(Self { moment, digits: None });
        };
        // The server rejects an offset for `datetime`, and reads it the same in any language for the newer types.
        let has_offset = time.contains(|c: char| !c.is_ascii_digit() && c != ':' && c != '.');
        let digits = time.split_once('.').map_or(0, |(_, fraction)| fraction.len() as u8);
        (!has_offset && digits <= DIGITS_MAX).then_some(Self { moment, digits: Some(digits) })
    }

    pub(super) fn type_name(self) -> String {
        self.digits.map_or_else(|| "date".to_owned(), |digits| format!("datetime2({digits})"))
    }

    pub(super) fn typed(self) -> ColumnData<'static> {
        let Moment { seconds, nanos, .. } = self.moment;
        let date = Date::new((seconds.div_euclid(DAY) + DAYS_FROM_YEAR_1) as u32);
        if self.digits.is_none() {
            return ColumnData::Date(Some(date));
        }
        let ticks = seconds.rem_euclid(DAY).cast_unsigned() * 10_000_000 + u64::from(nanos / 100);
        ColumnData::DateTime2(Some(DateTime2::new(date, Time::new(ticks, DIGITS_MAX))))
    }

    /// From the 13th on, a swap is an error instead of another date.
    fn can_swap_silently(self) -> bool {
        self.moment.civil().is_some_and(|civil| civil.0.day() <= 12 && civil.0.day() != civil.0.month())
    }
}

/// Returns whether the session may swap day and month. A server that doesn't say is assumed to.
pub(super) fn may_swap(client: &mut Client) -> Result<bool> {
    let order = client.values("SELECT date_format FROM sys.dm_exec_sessions WHERE session_id = @@SPID", &[])?;
    Ok(!matches!(&order[..], [Some(order)] if order == "mdy" || order == "ymd"))
}

/// An export's query, prepared for a session that swaps day and month.
pub(super) struct TypedQuery {
    pub(super) text: String,
    /// The author's own literals stay as they are, because they may be meant as text.
    pub(super) has_ambiguous_literal: bool,
}

/// Casts the dates that `params` has put into a query.
pub(super) fn typed_query(query: &str, params: Option<&Map<String, Value>>) -> TypedQuery {
    let values = params.into_iter().flat_map(Map::values);
    let items = values.flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
    let texts: std::collections::BTreeSet<&str> = items.filter_map(Value::as_str).collect();

    let mut has_ambiguous_literal = false;
    let text = cast_text_literals(query, |literal| {
        let date = DateText::parse(literal)?;
        let is_param = texts.contains(literal);
        has_ambiguous_literal |= !is_param && date.can_swap_silently();
        is_param.then(|| date.type_name())
    });
    TypedQuery { text, has_ambiguous_literal }
}

#[cfg(test)]
mod tests {
    use super::super::decode;
    use super::*;
    use crate::answer::text_of;
    use tiberius::ColumnType;

    #[test]
    fn a_typed_date_keeps_its_value() {
        for (text, type_name) in [
            ("0001-01-01", "date"),
            ("2026-03-04", "date"),
            ("1969-12-31 23:59:59", "datetime2(0)"),
            ("2026-03-04 10:00:00.1234567", "datetime2(7)"),
        ] {
            let date = DateText::parse(text).unwrap();
            assert_eq!(date.type_name(), type_name);
            assert_eq!(text_of(|row| decode::value(&date.typed(), ColumnType::Null, row)).unwrap().unwrap(), text);
        }
    }

    #[test]
    fn text_that_no_language_changes_stays_text() {
        for text in ["20260304", "2026-03-04T10:00:00", "2026-03-04 10:00:00+01:00", "2026-03-04 sales", "2026-13-01"] {
            assert!(DateText::parse(text).is_none(), "{text}");
        }
    }
}
