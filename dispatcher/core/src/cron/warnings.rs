//! Finds valid cron expressions that probably mean something else than their author wanted.

use super::description::{Fields, joined};
use super::units::{UNITS, Unit};

/// Returns the warnings for an expression that the user has written as `written`, and that is read as `text`.
pub(super) fn find(written: &str, text: &str, values: &Fields) -> Vec<String> {
    let mut found = Vec::new();
    let upper = text.to_ascii_uppercase();
    let mut fields: Vec<&str> = upper.split_whitespace().collect();
    if fields.len() == 5 {
        fields.insert(0, "0");
    }
    if fields.len() != UNITS.len() {
        return found;
    }
    if written != text {
        found.push(format!("spaces around a comma are ignored; write `{text}`"));
    }
    let matching = [&values.seconds, &values.minutes, &values.hours, &values.days, &values.months, &values.weekdays];
    for ((unit, field), matching) in UNITS.iter().zip(&fields).zip(matching) {
        let numbers = joined(&matching.iter().map(u16::to_string).collect::<Vec<_>>());
        found.extend(uneven_step(unit, field).map(|(why, advice)| {
            format!("{} `{field}` {why}, so it only matches {} {numbers}{advice}", unit.name, unit.name)
        }));
        found.extend(misplaced_name(unit, field).map(|name| {
            format!("`{name}` does not belong in the {} field, so the field is interpreted as {numbers}", unit.name)
        }));
        if field.split(',').any(str::is_empty) {
            found.push(format!("{} `{field}` has an extra comma, which is ignored", unit.name));
        }
    }
    found.extend(forgotten_zero(&fields));
    found.extend(day_step(fields[3], fields[5]));
    found.extend(weekday_warnings(fields[5], text.contains('?')));
    found
}

/// `* */4 * * *` runs 60 times in every fourth hour. A range such as `9-17` shows that its author wants that.
fn forgotten_zero(fields: &[&str]) -> Option<String> {
    let first = if fields[0] == "*" { 0 } else { 1 };
    let coarse = (first..4).find(|index| fields[*index] != "*").filter(|index| *index > first)?;
    let is_points = fields[coarse].split(',').all(|item| item.parse::<u16>().is_ok() || item.starts_with("*/"));
    if !is_points || fields[coarse] == "*/1" {
        return None;
    }
    let zeros = fields.iter().enumerate().map(|(index, field)| if index < coarse { "0" } else { field });
    let meant: Vec<&str> = zeros.skip(usize::from(coarse > 1 || first == 1)).collect();
    let (fine, unit) = (UNITS[first].name, UNITS[coarse].name);
    Some(format!(
        "this runs every {fine} during {unit} `{}`; to run only once, write `{}`",
        fields[coarse],
        meant.join(" ")
    ))
}

/// `*/14` days are the 1st, 15th and 29th. With a weekday, a step is a known way to choose a week.
fn day_step(day: &str, weekday: &str) -> Option<String> {
    let step: u16 = day.strip_prefix("*/")?.parse().ok().filter(|step| (2..=31).contains(step))?;
    matches!(weekday, "*" | "?").then(|| {
        format!(
            "day `{day}` starts counting again on the 1st of each month; for an even interval, use `every: {step}d` \
            (--every)"
        )
    })
}

/// `*/90` minutes: cron counts from 0 again in each hour. Returns the reason and some advice.
fn uneven_step(unit: &Unit, field: &str) -> Option<(String, String)> {
    let step: u16 = field.strip_prefix("*/")?.parse().ok()?;
    if step <= unit.count() && (!unit.is_time() || unit.count() % step == 0) {
        return None;
    }
    let hours = step / 60;
    let is_hours = unit.name == "minute" && step % 60 == 0 && 24 % hours == 0;
    let advice =
        if is_hours { format!("; to run every {hours} hours, write `0 */{hours} * * *`") } else { String::new() };
    Some((format!("starts counting again every {}", unit.period), advice))
}

/// Returns a name that counts as a number in the wrong field, such as `MON` as month 1, or as a digit, such as `1JAN` as
/// 11.
fn misplaced_name<'a>(unit: &Unit, field: &'a str) -> Option<&'a str> {
    let is_known = |word: &str| {
        let word = if unit.name == "weekday" { word.strip_suffix('L').unwrap_or(word) } else { word };
        let is_day = unit.name == "day"
            && word.trim_start_matches(|c: char| c.is_ascii_digit()).chars().all(|c| "LW".contains(c));
        is_day || unit.names.contains(&word) || word.chars().all(|c| c.is_ascii_digit())
    };
    field.split(|c: char| !c.is_ascii_alphanumeric()).find(|word| !is_known(word))
}

fn weekday_warnings(field: &str, has_question_mark: bool) -> Vec<String> {
    let mut found = Vec::new();
    let has_number =
        |item: &str| item.split(['#', '/']).next().is_some_and(|days| days.contains(|c: char| c.is_ascii_digit()));
    if has_question_mark && field.split(',').any(has_number) {
        found.push(format!(
            "weekday `{field}` uses cron's numbering, where Sunday is 0, but in Quartz and AWS Sunday is 1; names such as \
             `MON-FRI` mean the same everywhere"
        ));
    }
    if field.split(',').any(|item| item == "SUN-SUN") {
        found.push("weekday `SUN-SUN` matches every day; for Sundays only, write `SUN`".to_owned());
    }
    if field.split(',').any(|item| item == "L") {
        found.push("weekday `L` has no effect; for the last Friday of the month, write `FRIL`".to_owned());
    }
    found
}
