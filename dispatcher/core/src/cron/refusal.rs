//! Explains why a cron expression is invalid, and what to write instead. Many users copy expressions from crontabs,
//! Quartz, AWS, Jenkins or systemd, so this module knows what is different there. Everything that it recommends is
//! valid.

use super::units::{UNITS, Unit};
use super::{join_lists, parse_pattern};
use relais_protocol::time::parse_duration_ms;

const NICKNAMES: [&str; 7] = ["yearly", "annually", "monthly", "weekly", "daily", "midnight", "hourly"];

/// Explains why `text` is not a valid cron expression.
pub(super) fn explain(text: &str) -> String {
    let text = text.trim();
    let found = foreign_character(text)
        .or_else(|| time_zone(text))
        .or_else(|| nickname(text))
        .or_else(|| wrapper(text))
        .or_else(|| clock_time(text))
        .or_else(|| inner_spaces(text))
        .or_else(|| surplus_fields(text))
        .or_else(|| wrong_fields(&join_lists(text)?))
        .or_else(|| wrong_fields(text));
    let why = found.unwrap_or_else(|| {
        let count = match text.split_whitespace().count() {
            1 => "1 field".to_owned(),
            count => format!("{count} fields"),
        };
        format!("it has {count}; write `minute hour day month weekday`, optionally preceded by a seconds field")
    });
    format!("`{text}` is not a valid cron expression: {why}")
}

fn is_valid(text: &str) -> bool {
    parse_pattern(text).is_some()
}

/// Recommends `text`, if it is valid.
fn advise(why: &str, text: &str) -> Option<String> {
    is_valid(text).then(|| format!("{why}; write `{text}`"))
}

/// A dash or space from a word processor looks right.
fn foreign_character(text: &str) -> Option<String> {
    let wrong = text.chars().find(|c| !c.is_ascii())?;
    Some(format!(
        "`{wrong}` (U+{:04X}) is not an ASCII character; retype the expression instead of pasting it",
        u32::from(wrong)
    ))
}

/// `CRON_TZ=Europe/Berlin 0 9 * * *`
fn time_zone(text: &str) -> Option<String> {
    let (name, rest) = text.split_once('=')?;
    let is_zone = ["CRON_TZ", "TZ"].iter().any(|known| name.eq_ignore_ascii_case(known));
    let (zone, expression) = rest.split_once(char::is_whitespace).filter(|_| is_zone)?;
    let why = format!("the time zone goes in a separate field; set `time_zone` to `{zone}`");
    Some(if is_valid(expression) { format!("{why} and write `{}`", expression.trim()) } else { why })
}

/// `@reboot`, `@every 5m`, and `daily` without the `@`.
fn nickname(text: &str) -> Option<String> {
    let lower = text.to_ascii_lowercase();
    if NICKNAMES.contains(&lower.as_str()) {
        return advise("the `@` is missing", &format!("@{lower}"));
    }
    let name = lower.strip_prefix('@')?;
    if let Some(interval) = name.strip_prefix("every") {
        let even = parse_duration_ms(interval).ok().and_then(even_interval);
        let advice = even.and_then(|text| advise("`@every` is not supported", &text));
        return advice.or_else(|| {
            Some("cron only supports intervals that divide evenly into a minute, an hour or a day".to_owned())
        });
    }
    if name == "reboot" {
        return Some(
            "schedules run on the cluster, so they can't be tied to a machine's startup; use a time instead".to_owned(),
        );
    }
    Some("the supported shortcuts are @yearly, @monthly, @weekly, @daily, @midnight and @hourly".to_owned())
}

/// The expression for an interval, if there is one.
fn even_interval(ms: u64) -> Option<String> {
    let seconds = ms / 1_000;
    let fits =
        |unit: u64, whole: u64| ms % 1_000 == 0 && seconds % unit == 0 && seconds > 0 && whole % (seconds / unit) == 0;
    match seconds {
        _ if fits(3_600, 24) => Some(format!("0 */{} * * *", seconds / 3_600)),
        _ if fits(60, 60) => Some(format!("*/{} * * * *", seconds / 60)),
        _ if fits(1, 60) => Some(format!("*/{seconds} * * * * *")),
        _ => None,
    }
}

/// Quotes, and `cron(…)` of AWS.
fn wrapper(text: &str) -> Option<String> {
    let quoted = ['"', '\'', '`'].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote));
    let (why, inner) = match quoted {
        Some(inner) => ("the quotes aren't part of the expression", inner),
        None => ("it must contain only the time fields", text.strip_prefix("cron(")?.strip_suffix(')')?),
    };
    advise(why, inner).or_else(|| surplus_fields(inner))
}

/// `22:00`, and times of systemd such as `Mon..Fri *-*-* 22:00`.
fn clock_time(text: &str) -> Option<String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let at = words.iter().position(|word| word.contains(':'))?;
    let why = "cron doesn't accept times such as `22:00`";
    let numbers: Option<Vec<u16>> = words[at].split(':').map(|part| part.parse().ok()).collect();
    let time = match numbers.as_deref() {
        // The end of a day is the beginning of the next one.
        Some([24, 0]) if words.len() == 1 => Some("0 0".to_owned()),
        Some([hour, minute]) => Some(format!("{minute} {hour}")),
        Some([hour, minute, 0]) => Some(format!("{minute} {hour}")),
        Some([hour, minute, second]) => Some(format!("{second} {minute} {hour}")),
        _ => None,
    };
    let dates = match (&words[..at], &words[at + 1..]) {
        ([], []) | (["*-*-*"], []) => Some("* * *".to_owned()),
        ([], [day, month, weekday]) => Some(format!("{day} {month} {weekday}")),
        ([weekday] | [weekday, "*-*-*"], []) => Some(format!("* * {}", weekday.replace("..", "-"))),
        _ => None,
    };
    let advice = time.zip(dates).and_then(|(time, dates)| advise(why, &format!("{time} {dates}")));
    advice.or_else(|| Some(format!("{why}; write `minute hour day month weekday`, such as `0 22 * * MON-FRI`")))
}

/// `0 9 * * 1 - 5`
fn inner_spaces(text: &str) -> Option<String> {
    let marked = ['-', '/'].iter().fold(text.to_owned(), |text, mark| {
        let parts: Vec<&str> = text.split(*mark).map(str::trim).collect();
        parts.join(&mark.to_string())
    });
    let marked = join_lists(&marked).unwrap_or(marked);
    (marked != text).then(|| advise("a field can't contain spaces", &marked)).flatten()
}

/// A year at the end, or the command of a crontab line.
fn surplus_fields(text: &str) -> Option<String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_year =
        |word: &str| ["*", "?"].contains(&word) || word.len() >= 4 && word.starts_with(|c: char| c.is_ascii_digit());
    let without_year = |year: &str, fields: &[&str]| match year {
        "*" | "?" => advise("there is no year field", &fields.join(" ")),
        year => advise(
            &format!(
                "a schedule can't be limited to {year} (to run once, submit a job with `run_at`), so remove the year"
            ),
            &fields.join(" "),
        ),
    };
    match words.as_slice() {
        [fields @ .., year] if fields.len() == 6 && is_year(year) => without_year(year, fields),
        // AWS has no seconds, and needs a `?`.
        [fields @ .., year] if fields.len() == 5 && is_year(year) && (year.len() >= 4 || text.contains('?')) => {
            without_year(year, fields)
        }
        [_, _, _, _, _, command, ..]
            if command.starts_with(|c: char| c.is_ascii_alphabetic() || "/.~$".contains(c)) =>
        {
            let why =
                format!("unexpected `{command}`; the command belongs in the job, and the time zone in `time_zone`");
            advise(&why, &words[..5].join(" "))
        }
        _ => None,
    }
}

/// Says which fields are invalid.
fn wrong_fields(text: &str) -> Option<String> {
    let mut fields: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    let units = UNITS.get(6usize.checked_sub(fields.len())?..).filter(|units| units.len() >= 5)?;
    let mut reasons = Vec::new();
    for (at, unit) in units.iter().enumerate() {
        let is_field_valid = |field: &str| {
            let mut alone = vec!["*"; units.len()];
            alone[at] = field;
            is_valid(&alone.join(" "))
        };
        if is_field_valid(&fields[at]) {
            continue;
        }
        let (repaired, why) = repair(unit, &fields[at]);
        reasons.push(format!("{} `{}` is invalid: {why}", unit.name, fields[at]));
        if is_field_valid(&repaired) {
            fields[at] = repaired;
        }
    }
    let reasons = reasons.join("; ");
    advise(&reasons, &fields.join(" ")).or_else(|| (!reasons.is_empty()).then_some(reasons))
}

/// Returns what the author of an invalid field probably wants, and what is wrong with the field.
fn repair(unit: &Unit, field: &str) -> (String, String) {
    let mut why = None;
    let upper = field.to_ascii_uppercase();
    if upper.split(',').any(|item| item == "*") {
        return ("*".to_owned(), "`*` already includes all values".to_owned());
    }
    let items = upper.split(',').map(|item| {
        let (repaired, wrong) = repair_item(unit, item).unwrap_or_else(|| (item.to_owned(), None));
        why = why.or(wrong);
        repaired
    });
    let repaired = items.collect::<Vec<_>>().join(",");
    let names = if let [first, .., last] = unit.names { format!(" or {first} to {last}") } else { String::new() };
    let range = || format!("use {} to {}{names}", unit.first, unit.last);
    (repaired, why.map_or_else(range, str::to_owned))
}

fn repair_item(unit: &Unit, item: &str) -> Option<(String, Option<&'static str>)> {
    let short = if unit.names.is_empty() { item.to_owned() } else { short_names(item) };
    let (range, step) = short.split_once('/').map_or((short.as_str(), None), |(range, step)| (range, Some(step)));
    let is_chosen = range.contains('~') || range == "H" || range.starts_with("H(");
    let (repaired, why) = match (range.split_once('-'), step) {
        _ if is_chosen => {
            let all = step.map_or_else(|| unit.first.to_string(), |step| format!("*/{step}"));
            (all, "random and hashed values (`~` and `H`) are not supported")
        }
        (Some(("L", _)), _) => return Some((short.clone(), Some("offsets from `L` (the last day) are not supported"))),
        (_, Some("0")) => return Some((short.clone(), Some("a step must be at least 1"))),
        (Some((from, to)), None) if unit.number(from) > unit.number(to) => {
            (split_range(unit, from, to), "a range can't wrap around")
        }
        (None, Some(step)) if range.is_empty() || unit.is_time() && unit.number(range) == Some(unit.first) => {
            (format!("*/{step}"), "steps need a range or `*`")
        }
        (None, Some(step)) if range != "*" => (format!("{range}-{}/{step}", unit.last), "steps need a range or `*`"),
        (None, None) if unit.name == "hour" && range == "24" => ("0".to_owned(), "midnight is hour 0"),
        _ if short != item => (short.clone(), "names must be abbreviated to three letters"),
        _ => return None,
    };
    Some((repaired, Some(why)))
}

/// Splits a range that passes the end: `22-2` becomes `22-23,0-2`.
fn split_range(unit: &Unit, from: &str, to: &str) -> String {
    let [first, last] = match unit.names {
        [first, .., last] if unit.names.contains(&from) => [(*first).to_owned(), (*last).to_owned()],
        _ => [unit.first.to_string(), unit.last.to_string()],
    };
    let part = |from: &str, to: &str| if from == to { from.to_owned() } else { format!("{from}-{to}") };
    format!("{},{}", part(from, &last), part(&first, to))
}

/// Shortens `MONDAY` to `MON`.
fn short_names(item: &str) -> String {
    let mut letters = 0;
    let is_kept = |c: &char| {
        letters = if c.is_ascii_alphabetic() { letters + 1 } else { 0 };
        letters <= 3
    };
    item.chars().filter(is_kept).collect()
}
