//! Rewrites a cron expression into the strict syntax of `croner`, preserving the meaning that it has in Relais.
//!
//! Schedules store their expressions as written, and every release must compute the same times from them. Earlier
//! versions of `croner` were lenient, so this module defines what their oddities mean:
//!
//! ```text
//! written         read as      rule
//! ─────────────   ──────────   ────────────────────────────────────────────────
//! 0 0 5, * *      0 0 5 * *    empty list items are ignored
//! 0 0 * * jan     0 0 * * 1    a name stands for its number in any field
//! SUN-SUN         0-7          Sunday is 7 at the end of a range
//! 5#2L, 5LL       5#L          text between a weekday and a final L is ignored
//! 15W5            15W          text after W is ignored
//! L,LW            LW           LW overrides L
//! 0 9 1 * L       0 9 1 * *    a weekday of just L matches nothing
//! ```
//!
//! It also rejects the forms that only newer versions accept, such as `*,5` and `5-6L`. A node that runs the previous
//! release couldn't read them.

use super::parser;
use super::units::UNITS;

/// February 30th. `croner` has no syntax for a field that matches nothing.
const NEVER: &str = "0 0 30 2 *";

/// Returns the expression with six numeric fields, or `None` if it is invalid. `croner` checks the values.
///
/// `both_days` says whether a date must match both the day and the weekday.
pub(super) fn normalize(text: &str, both_days: bool) -> Option<String> {
    if text.trim_start().starts_with('@') {
        return Some(text.to_owned());
    }

    let numeric = replace_names(text);
    let (second, minute, hour, day, month, weekday) = match numeric.split_whitespace().collect::<Vec<_>>()[..] {
        [minute, hour, day, month, weekday] => ("0", minute, hour, day, month, weekday),
        [second, minute, hour, day, month, weekday] => (second, minute, hour, day, month, weekday),
        _ => return None,
    };
    let (plus, weekday) = weekday.strip_prefix('+').map_or(("", weekday), |rest| ("+", rest));

    let list = |field| items(field).map(|items| items.join(","));
    let (second, minute, hour, month) = (list(second)?, list(minute)?, list(hour)?, list(month)?);
    let day = day_field(&day.replace('?', "*"))?;
    let weekday = weekday_field(&weekday.replace('?', "*"))?;

    let matches_no_day = match both_days || !plus.is_empty() {
        true => day.is_empty() || weekday.is_empty(),
        false => day.is_empty() && weekday.is_empty(),
    };
    let never_runs = matches_no_day || [&second, &minute, &hour, &month].iter().any(|field| field.is_empty());

    // If either the day or the weekday may match and one of them is empty, `*` lets the other one decide.
    let [second, minute, hour, day, month, weekday] =
        [second, minute, hour, day, month, weekday].map(|field| if field.is_empty() { "*".to_owned() } else { field });
    let normalized = format!("{second} {minute} {hour} {day} {month} {plus}{weekday}");
    if !never_runs {
        return Some(normalized);
    }
    // The other fields must still be valid.
    parser(both_days).parse(&normalized).is_ok().then(|| NEVER.to_owned())
}

fn replace_names(text: &str) -> String {
    let mut numeric = text.to_ascii_uppercase().replace("-SUN", "-7");
    for unit in UNITS.iter().rev() {
        for (name, number) in unit.names.iter().zip(unit.first..) {
            if numeric.contains(name) {
                numeric = numeric.replace(name, &number.to_string());
            }
        }
    }
    numeric
}

/// Returns a list's non-empty items, or `None` if one of several items is `*`.
fn items(field: &str) -> Option<Vec<&str>> {
    let items: Vec<&str> = field.split(',').filter(|item| !item.is_empty()).collect();
    (field == "*" || !items.contains(&"*")).then_some(items)
}

fn day_field(field: &str) -> Option<String> {
    let mut days = Vec::new();
    for item in items(field)? {
        let (day, ignored) = item.split_at(item.find('W').map_or(item.len(), |at| at + 1));
        if !consists_of(ignored, "*LW") {
            return None;
        }
        days.push(day);
    }
    if days.contains(&"LW") {
        days.retain(|day| *day != "L");
    }
    Some(days.join(","))
}

fn weekday_field(field: &str) -> Option<String> {
    let weekdays = items(field)?.into_iter().filter(|item| *item != "L").map(weekday_item);
    Some(weekdays.collect::<Option<Vec<_>>>()?.join(","))
}

fn weekday_item(item: &str) -> Option<String> {
    if !item.ends_with('L') {
        return Some(item.to_owned());
    }
    // A range or a step needs a `#` before its `L`.
    let (days, ignored) =
        item.split_once('#').or_else(|| item.split_once('L').filter(|_| !item.contains(['-', '/'])))?;
    let allowed = match days {
        _ if days.contains('/') => "*L#-/",
        _ if days.contains('-') => "*L#-",
        _ => "*L#",
    };
    consists_of(ignored, allowed).then(|| format!("{days}#L"))
}

/// Returns whether `text` contains only digits and the `allowed` characters.
fn consists_of(text: &str, allowed: &str) -> bool {
    text.chars().all(|c| c.is_ascii_digit() || allowed.contains(c))
}
