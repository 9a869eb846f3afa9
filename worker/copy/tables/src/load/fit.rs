//! Brings values into a form that each database reads alike. It refuses what a database would round or guess silently.

use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::{Clock, Column, Guard, Row, Type, bytes};
use crate::time::{DAY, Moment, to_iso};
use jiff::tz::TimeZone;
use relais_formats::TableCopy;
use serde_json::value::RawValue;
use std::fmt::LowerExp;
use std::ops::Range;
use std::str::FromStr;

/// Whether the column keeps the value exactly. The error is the rest of a sentence about the value.
type Fit = std::result::Result<bool, &'static str>;

const NO_NUMBER: &str = "is not a number like 1234.5 (if it stands for a missing value, set `format.null`)";
const DECIMAL_COMMA: &str = "is not a number like 1234.5 (for a decimal comma, set `format.decimal`)";
const GROUPED_DIGITS: &str = "is not a number like 1234.5 (save the file without thousands separators)";
const NO_DATE: &str = "is not a date like 2026-12-31 (for other formats, set `format.date`)";
const UNKNOWN_ZONE: &str = "has no offset, and the server's time zone is unknown (set the connection's `time_zone`)";
const STRAY_NUMBER: &str = "is a number, but not a plausible Julian day or Unix time (in Excel, format the cell as a \
    date; for a date like 20261231, set `format.date`; to store the number as it is, set `allow_inexact`)";

/// The years 1 to 9999.
const JULIAN_DAYS: Range<f64> = 1_721_425.5..5_373_484.5;
/// March 1973, the first Unix time with more digits than `20261231`.
const UNIX_SECONDS_MIN: f64 = 1e8;

pub(super) fn row(
    read: &Row,
    columns: &[Column],
    spec: &TableCopy,
    zone: Option<&TimeZone>,
    out: &mut Row,
) -> Result<()> {
    read.check()?;
    out.clear();
    // The user has not chosen the types of such a table, so a postal code may have got a column of numbers.
    let keeps_zeros = spec.load().is_some_and(|load| load.create) && !spec.allow_inexact;
    for (Column { name, kind }, text) in columns.iter().zip(read.values()) {
        if *kind == Type::LeftOut {
            continue;
        }
        let Some(text) = text else {
            out.push_null();
            continue;
        };
        if keeps_zeros && kind.is_number() && Number::parse(text.trim()).is_some_and(|it| it.has_leading_zero()) {
            return Err(Error::bad_value(name, text, "would lose its leading zeros (use a text column)"));
        }
        if *kind == Type::Guarded(Guard::DateText)
            && !spec.allow_inexact
            && spec.format.date.is_none()
            && is_stray_number(text)
        {
            return Err(Error::bad_value(name, text, STRAY_NUMBER));
        }
        let fit = match spec.format.decimal_comma && kind.is_number() {
            true if text.contains('.') => Err("contains a decimal point, but `format.decimal` is a comma"),
            true => value(&text.replace(',', "."), kind, out),
            false => match spec.format.date.as_deref().filter(|_| is_date(kind) && !text.trim().is_empty()) {
                Some(pattern) => date(text.trim(), pattern, kind, zone, out),
                None => in_zone(text, kind, zone, out),
            },
        };
        if !fit.map_err(|problem| Error::bad_value(name, text, problem))? && !spec.allow_inexact {
            return Err(Error::bad_value(
                name,
                text,
                "can't be stored exactly (widen the column, or set `allow_inexact` to accept the loss)",
            ));
        }
    }
    Ok(())
}

/// SQLite's date functions read a number as a Julian day or as Unix time. They would misread Excel's day count `46085`,
/// or `20260304`, as a date in antiquity or in 1970.
fn is_stray_number(text: &str) -> bool {
    let is_stray = |number: f64| number > 0.0 && number < UNIX_SECONDS_MIN && !JULIAN_DAYS.contains(&number);
    text.trim().parse().is_ok_and(is_stray)
}

fn is_date(kind: &Type) -> bool {
    kind.has_date() || *kind == Type::Guarded(Guard::DateText)
}

fn date(text: &str, pattern: &str, kind: &Type, zone: Option<&TimeZone>, out: &mut Row) -> Fit {
    match to_iso(text, pattern) {
        Some(iso) => in_zone(&iso, kind, zone, out),
        // The name of a folder can have a date of ISO 8601, whatever the files have.
        None if !pattern.starts_with("%Y-%d") && Moment::parse(text).is_some() => in_zone(text, kind, zone, out),
        None => Err("does not match `format.date`"),
    }
}

/// Like [`value`], but reads an instant without an offset in the session's zone.
pub(crate) fn in_zone(text: &str, kind: &Type, zone: Option<&TimeZone>, out: &mut Row) -> Fit {
    if let Type::Timestamp { digits, has_zone: true } = *kind
        && zone != Some(&TimeZone::UTC)
        && let Some(local) = Moment::parse(text.trim()).filter(|moment| !moment.has_offset)
    {
        let instant = local.in_zone(zone.ok_or(UNKNOWN_ZONE)?).and_then(Moment::civil);
        out.push_display(instant.ok_or("is outside the years 1 to 9999")?);
        return Ok(local.nanos % 10_u32.pow(9 - digits) == 0);
    }
    value(text, kind, out)
}

/// Writes a JSON value as an array of PostgreSQL, or as an item of one.
fn array(json: &str, holds_json: bool, out: &mut String) -> serde_json::Result<()> {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    match json.as_bytes() {
        b"null" => out.push_str("NULL"),
        [b'[', ..] if !holds_json || out.is_empty() => {
            out.push('{');
            for (index, item) in serde_json::from_str::<Vec<&RawValue>>(json)?.into_iter().enumerate() {
                out.extend((index > 0).then_some(','));
                array(item.get(), holds_json, out)?;
            }
            out.push('}');
        }
        [b'"', ..] if !holds_json => out.push_str(&quoted(&serde_json::from_str::<String>(json)?)),
        _ => out.push_str(&quoted(json)),
    }
    Ok(())
}

fn guarded(whole: &str, guard: &Guard, out: &mut Row) -> Fit {
    let text = whole.trim();
    match guard {
        Guard::DateText if text.is_empty() => out.push_null(),
        _ => out.push(whole),
    }
    let Some(number) = Number::parse(text) else {
        let is_wrong = *guard == Guard::DateText && !text.is_empty() && Moment::parse(text).is_none();
        return if is_wrong { Err(NO_DATE) } else { Ok(true) };
    };
    match guard {
        Guard::Choice(definition) if !definition.contains(&format!("'{text}'")) => {
            Err("is not one of the column's allowed \
            values")
        }
        Guard::TextOrNumber => {
            let is_whole = whole.parse::<i64>().is_ok_and(|value| value.to_string() == whole);
            Ok(is_whole || whole.parse::<f64>().is_ok_and(|value| format!("{value:?}") == whole))
        }
        // SQLite also takes a number of seconds or days for a date.
        Guard::DateText => Ok(text.parse::<i64>().is_ok() || survives::<f64>(text, &number)),
        Guard::Choice(_) | Guard::Json | Guard::Clock(_) => Ok(true),
    }
}

fn on_clock(text: &str, clock: Clock, out: &mut Row) -> Fit {
    let local = |digits| Type::Timestamp { digits, has_zone: false };
    let Some(moment) = Moment::parse(text) else { return value(text, &local(0), out) };

    Ok(match clock {
        Clock::Minutes => value(text, &local(0), out)? && moment.seconds % 60 == 0,
        Clock::ThreeHundredths => value(text, &local(3), out)? && matches!(moment.nanos / 1_000_000 % 10, 0 | 3 | 7),
        Clock::WithOffset { digits } => {
            out.push(&moment.with_offset().ok_or("is outside the years 1 to 9999")?);
            moment.nanos % 10_u32.pow(9 - digits) == 0
        }
    })
}

fn value(whole: &str, kind: &Type, out: &mut Row) -> Fit {
    let text = whole.trim();
    match *kind {
        Type::Other(ref name) if name.ends_with("[]") && text.starts_with('[') && is_json(text) => {
            let mut literal = String::new();
            array(text, name.starts_with("json"), &mut literal).map_err(|_| "is not a valid list")?;
            out.push(&literal);
        }
        Type::Text | Type::Other(_) | Type::Native(_) | Type::LeftOut | Type::Unknown => out.push(whole),
        Type::Guarded(Guard::Clock(clock)) => return on_clock(text, clock, out),
        Type::Guarded(ref guard) => return guarded(whole, guard, out),
        Type::Bytes if text.is_empty() || bytes(text).is_some() => out.push(if text.is_empty() { "\\x" } else { text }),
        Type::Bytes => return Err("is not binary data like \\x00ff"),
        // Some programs put each field in quotes, even a missing one.
        _ if text.is_empty() => out.push_null(),
        Type::Bool => out.push_display(boolean(text).ok_or("is not true or false")?),
        Type::Int32 | Type::Int64 | Type::Uint64 => {
            // The booleans of MySQL are integers.
            let number = Number::parse(text).map_or_else(|| boolean(text), |number| number.scaled(0));
            out.push_display(number.ok_or("is not a whole number")?);
        }
        Type::Float32 | Type::Float64 | Type::IntegerOrFloat | Type::Decimal { .. } | Type::Numeric => {
            out.push(text);
            return fraction(text, kind);
        }
        Type::Time { digits } => {
            // The times of MySQL can be negative, or longer than a day.
            let (clock, fraction) = text.split_once('.').unwrap_or((text, "0"));
            let mut numbers = clock.trim_start_matches('-').split(':').chain([fraction]);
            if !clock.contains(':') || numbers.any(|number| number.parse::<u64>().is_err()) {
                return Err("is not a time like 23:59:59");
            }
            out.push(text);
            return Ok(fraction.trim_end_matches('0').len() <= digits as usize);
        }
        // Only one database has each of these, and the others refuse them.
        _ if text.ends_with("infinity") || text.ends_with(" BC") => out.push(text),
        _ if text.starts_with("0000-00-00") => out.push(text.trim_end_matches("+00")),
        Type::Date => {
            let moment = Moment::parse(text).ok_or(NO_DATE)?;
            out.push(&text[..10]);
            return Ok((moment.seconds % DAY, moment.nanos, moment.offset) == (0, 0, 0));
        }
        Type::Timestamp { digits, has_zone } => {
            let moment = Moment::parse(text)
                .ok_or("is not a timestamp like 2026-12-31 23:59:59 (for other formats, set `format.date`)")?;
            out.push_display(moment.civil().ok_or("is outside the years 1 to 9999")?);
            return Ok(moment.nanos % 10_u32.pow(9 - digits) == 0 && (has_zone || moment.offset == 0));
        }
    }
    Ok(true)
}

/// The parser limits the depth, which a raw value does not.
fn is_json(text: &str) -> bool {
    serde_json::from_str::<serde_json::Value>(text).is_ok()
}

fn boolean(text: &str) -> Option<i128> {
    let words = [["0", "false", "f", "no", "n"], ["1", "true", "t", "yes", "y"]];
    words.iter().position(|words| words.iter().any(|word| text.eq_ignore_ascii_case(word))).map(|truth| truth as i128)
}

fn fraction(text: &str, kind: &Type) -> Fit {
    let Some(number) = Number::parse(text) else {
        let is_nan_or_infinity = text.ends_with(char::is_alphabetic) && text.parse::<f64>().is_ok();
        return is_nan_or_infinity.then_some(true).ok_or_else(|| why_no_number(text));
    };
    Ok(match *kind {
        Type::Decimal { scale, .. } => number.spare_places(scale).is_some(),
        Type::Float32 => survives::<f32>(text, &number),
        Type::Float64 => survives::<f64>(text, &number),
        Type::IntegerOrFloat => text.parse::<i64>().is_ok() || survives::<f64>(text, &number),
        _ => true,
    })
}

fn why_no_number(text: &str) -> &'static str {
    if Number::parse(&text.replace(',', ".")).is_some() {
        DECIMAL_COMMA
    } else if Number::parse(&text.replace([',', '.', ' ', '\''], "")).is_some() {
        GROUPED_DIGITS
    } else {
        NO_NUMBER
    }
}

/// Returns whether the nearest float prints with the same digits.
fn survives<F: FromStr + LowerExp>(text: &str, number: &Number) -> bool {
    let is_same = |text: String| Number::parse(&text).is_some_and(|other| other.significant().eq(number.significant()));
    let places = number.significant().count().clamp(1, 1_000) - 1;
    text.parse::<F>().is_ok_and(|float| is_same(format!("{float:e}")) || is_same(format!("{float:.places$e}")))
}
