//! Times, durations and sizes for people.
//!
//! Relative times are relative to the `Date` header of the response, not to this machine's clock. So they are right
//! even if the two clocks differ.

use relais_protocol::time::UnixMs;

/// `Date` headers have whole seconds and may be a second old. Times up to this far in the future count as now.
const DATE_LAG_MS: u64 = 2_000;

/// Formats a time relative to `now`: `12s ago`, `in 5m`. If `now` is unknown, returns the time itself.
pub(crate) fn relative_time(time: Option<&str>, now: Option<UnixMs>) -> String {
    let Some(text) = time else {
        return "-".to_owned();
    };
    match (UnixMs::parse_rfc3339(text), now) {
        (Ok(time), Some(now)) if time > now.plus(DATE_LAG_MS) => format!("in {}", format_ms(time.since(now), false)),
        (Ok(time), Some(now)) => format!("{} ago", format_ms(now.since(time), false)),
        _ => utc_time(text),
    }
}

/// Formats a time from the API for people, like `2026-12-31 02:30 Europe/Berlin`.
pub(crate) fn time_in(zone: &str, time: &str) -> String {
    UnixMs::parse_rfc3339(time).map_or_else(|_| time.to_owned(), |time| time.local_text(zone))
}

/// Like [`time_in`], for a time that doesn't belong to a schedule with a time zone.
pub(crate) fn utc_time(time: &str) -> String {
    time_in("UTC", time)
}

/// Formats several times with [`time_in`].
pub(crate) fn times_in(zone: &str, times: &[String]) -> String {
    times.iter().map(|time| time_in(zone, time)).collect::<Vec<_>>().join(", ")
}

/// Formats the time from `start` to `end`, or to `now` if there is no end yet.
pub(crate) fn elapsed(start: Option<&str>, end: Option<&str>, now: Option<UnixMs>) -> String {
    let parse = |text: Option<&str>| text.and_then(|text| UnixMs::parse_rfc3339(text).ok());
    match (parse(start), parse(end).or(now)) {
        (Some(start), Some(end)) => format_ms(end.since(start), true),
        _ => "-".to_owned(),
    }
}

/// Formats milliseconds with at most two units. If `precise`, durations below a minute have a decimal.
pub(crate) fn format_ms(ms: u64, precise: bool) -> String {
    let s = ms / 1_000;
    match s {
        0 if precise => format!("{ms}ms"),
        0..60 if precise => format!("{s}.{}s", ms % 1_000 / 100),
        0..60 => format!("{s}s"),
        60..3_600 if precise => format!("{}m{:02}s", s / 60, s % 60),
        60..3_600 => format!("{}m", s / 60),
        3_600..86_400 => format!("{}h{:02}m", s / 3_600, s / 60 % 60),
        _ => format!("{}d{}h", s / 86_400, s / 3_600 % 24),
    }
}

/// Formats a number of things: `1 job`, `2 jobs`.
pub(crate) fn plural(count: impl ToString, thing: &str) -> String {
    match count.to_string() {
        one if one == "1" => format!("1 {thing}"),
        many => format!("{many} {thing}s"),
    }
}

/// Formats a value for a table, or `-` if there is none.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Joins items with commas. Returns `if_empty` if there are none.
pub(crate) fn joined_or(items: &[String], if_empty: &str) -> String {
    if items.is_empty() { if_empty.to_owned() } else { items.join(", ") }
}

/// Formats a number of bytes with binary units: `512B`, `3.4GiB`.
pub(crate) fn format_bytes(amount: f64) -> String {
    let mut amount = amount.max(0.0);
    let mut unit = "B";
    for next in ["KiB", "MiB", "GiB", "TiB"] {
        if amount < 1024.0 {
            break;
        }
        amount /= 1024.0;
        unit = next;
    }
    if unit == "B" || amount >= 100.0 { format!("{amount:.0}{unit}") } else { format!("{amount:.1}{unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_at_most_two_units() {
        let table = [
            (0, "0s", "0ms"),
            (999, "0s", "999ms"),
            (12_340, "12s", "12.3s"),
            (185_000, "3m", "3m05s"),
            (7_500_000, "2h05m", "2h05m"),
            (266_400_000, "3d2h", "3d2h"),
        ];
        for (ms, coarse, fine) in table {
            assert_eq!((format_ms(ms, false).as_str(), format_ms(ms, true).as_str()), (coarse, fine));
        }
    }

    #[test]
    fn times_are_relative_to_the_response() {
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").ok();
        assert_eq!(relative_time(Some("2026-11-22T09:59:48.000Z"), now), "12s ago");
        assert_eq!(relative_time(Some("2026-11-22T10:00:00.700Z"), now), "0s ago");
        assert_eq!(relative_time(Some("2026-11-22T10:10:00Z"), now), "in 10m");
        assert_eq!(relative_time(Some("2026-11-22T10:10:00Z"), None), "2026-11-22 10:10 UTC");
        assert_eq!(relative_time(None, now), "-");
        assert_eq!(elapsed(Some("2026-11-22T09:59:58Z"), None, now), "2.0s");
        assert_eq!(elapsed(None, None, now), "-");
    }

    #[test]
    fn sizes_have_binary_units() {
        for (amount, text) in [(0.0, "0B"), (1023.0, "1023B"), (1536.0, "1.5KiB"), (3.7e9, "3.4GiB"), (-1.0, "0B")] {
            assert_eq!(format_bytes(amount), text);
        }
    }
}
