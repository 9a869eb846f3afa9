//! Tests of what cron expressions mean, and of what users are told about them. The expected times come from a matcher
//! that follows the source of cron (`entry.c` and `cron.c` of cronie).

use super::{Cron, CronError, UnixMs, at};
use jiff::civil::{DateTime, date};
use proptest::prelude::*;
use relais_protocol::schedules::schedule::CRON_CHARS_MAX;

/// The values that match a field: cron's `get_list`. `*` is the range from `first` to `last`.
fn cron_field(field: &str, first: i8, last: i8, names: &str) -> Vec<i8> {
    let number = |text: &str| {
        let name = names.find(&text.to_ascii_lowercase()).filter(|_| !text.is_empty() && text.len() == 3);
        text.parse().unwrap_or_else(|_| first + i8::try_from(name.unwrap() / 3).unwrap())
    };
    let mut values = Vec::new();
    for item in field.split(',') {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let (from, to) = match range.split_once('-') {
            Some((from, to)) => (number(from), number(to)),
            None if range == "*" => (first, last),
            None => (number(range), number(range)),
        };
        values.extend((from..=to).step_by(step.parse().unwrap()));
    }
    values
}

/// Cron's `find_jobs`, for every minute after `time`. The expression has five fields.
fn cron_times(text: &str, time: DateTime, count: usize) -> Vec<String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let [minute, hour, day, month, weekday] = fields[..] else { panic!("`{text}` must have five fields") };
    let (minutes, hours) = (cron_field(minute, 0, 59, ""), cron_field(hour, 0, 23, ""));
    let days = cron_field(day, 1, 31, "");
    let months = cron_field(month, 1, 12, "janfebmaraprmayjunjulaugsepoctnovdec");
    let weekdays = cron_field(weekday, 0, 7, "sunmontuewedthufrisat");
    let is_date = |time: &DateTime| {
        let is_day = days.contains(&time.day());
        let number = time.weekday().to_sunday_zero_offset();
        let is_weekday = weekdays.contains(&number) || number == 0 && weekdays.contains(&7);
        let has_star = day.starts_with('*') || weekday.starts_with('*');
        months.contains(&time.month()) && if has_star { is_day && is_weekday } else { is_day || is_weekday }
    };
    let matches = |time: &DateTime| hours.contains(&time.hour()) && minutes.contains(&time.minute());
    let times_of = |day: DateTime| {
        let minutes = (0..24 * 60).map(move |minute| day + jiff::Span::new().minutes(minute));
        minutes.filter(matches)
    };
    let days = time.date().to_datetime(jiff::civil::Time::midnight()).series(jiff::Span::new().days(1)).take(600);
    let days = days.filter(|day| is_date(day)).flat_map(times_of).filter(|found| *found > time);
    days.take(count).map(|time| format!("{time}Z")).collect()
}

fn times(text: &str, after: &str, count: usize) -> Vec<String> {
    super::times(text, "UTC", after, count)
}

#[test]
fn times_are_those_of_cron() {
    for text in [
        // Steps that are longer than their field.
        "*/90 * * * *",
        "0 */36 * * *",
        "0 0 */45 * *",
        "0 0 * */13 *",
        "0 0 * * */14",
        // Both day and weekday, with and without a star in front.
        "0 3 */2 * 1-5",
        "0 9 */2 * MON",
        "0 0 */100,1-7 * mon",
        "0 9 13 * */2",
        "0 9 1-7 * */7",
        "0 0 1,15 * 5",
        "0 0 1-31 * 5",
        "0 0 13 * 0-7",
        "0 0 */1 * 5",
        // Sunday, names in any case, and unusual spaces.
        "0 0 * * 7",
        "0 0 * * 5-7",
        "0 0 * * fri-SAT",
        "0 0 * * Sun-tue",
        "0 0 1 jan,JUL *",
        "\t5  4\t*   feb-Apr * ",
        "0 22 * * 1-5",
    ] {
        let expected = cron_times(text, date(2026, 11, 22).at(10, 0, 0, 0), 6);
        assert!(!expected.is_empty(), "{text}");
        assert_eq!(times(text, "2026-11-22T10:00:00Z", expected.len()), expected, "`{text}`");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn times_of_arbitrary_dates_are_those_of_cron(
        day in prop::sample::select(vec!["*", "*/2", "*/9", "*/40,3-9", "1-31", "13", "1,15", "5-25/10"]),
        month in prop::sample::select(vec!["*", "*/5", "jan-mar", "2,12"]),
        weekday in prop::sample::select(vec!["*", "*/2", "*/7", "*/3,5", "0-7", "7", "mon-fri", "1,6-7"]),
        start in 1i8..=28,
    ) {
        let text = format!("30 6 {day} {month} {weekday}");
        let expected = cron_times(&text, date(2027, 1, start).at(12, 0, 0, 0), 4);
        prop_assert_eq!(times(&text, &format!("2027-01-{start:02}T12:00:00Z"), expected.len()), expected, "`{}`", text);
    }

    #[test]
    fn the_stored_form_of_a_valid_expression_has_the_same_meaning(
        text in "([0-9]{1,2}|[*?]|[*]/[0-9]{1,2}|[0-9],|[0-9],[0-9]|[0-9]-[0-9]|MON|jan|[1-5]L|L|LW|9W|MON#2|[+]FRI| ){5,11}",
        spaced in "([0-9]{1,2}|[*?]|[*]/[0-9]{1,2}|1,|,|1,2|0-5|L)( ([0-9]|[*?]|[*]/[0-9]{1,2}|1,|,2|MON|jan|[1-5]L|L|LW|9W|MON#2|[+]FRI)){4,5}",
    ) {
        for text in [text, spaced] {
            let Ok(cron) = Cron::parse(&text, "UTC") else { continue };
            prop_assert_eq!(&Cron::parse(cron.text(), "UTC").unwrap().pattern, &cron.pattern, "`{}`", text);
            prop_assert!(!cron.description().is_empty());
            prop_assert!(cron.warnings().iter().all(|warning| !warning.is_empty()));
        }
    }
}

/// Released versions accept each expression on the left, and run it at the times of the one on the right.
#[test]
fn lenient_expressions_keep_their_meaning() {
    for (lenient, strict) in [
        ("0 0 * * SUN-SUN", "0 0 * * *"),
        ("0 0 * * sat-sun", "0 0 * * 0,6"),
        ("0 0 5, * *", "0 0 5 * *"),
        (",0,,30 0 * * *", "0,30 0 * * *"),
        ("0 0 * * jan", "0 0 * * 1"),
        ("mon 0 * fri *", "1 0 * 5 *"),
        ("0 0 * JANFEB *", "0 0 * 12 *"),
        ("0 0 * * SUN6", "0 0 * * 6"),
        ("0 0 * * */FRI", "0 0 * * 0,5"),
        ("0 0 * * 5#2L", "0 0 * * 5#L"),
        ("0 0 * * 5LL", "0 0 * * 5#L"),
        ("0 0 * * 1-2#3L", "0 0 * * 1#L,2#L"),
        ("0 0 15W5 * *", "0 0 15W * *"),
        ("0 0 L,LW * *", "0 0 LW * *"),
        ("0 0 * * 1,L", "0 0 * * 1"),
        ("0 9 1 * L", "0 9 1 * *"),
        ("0 0 0 , * 1", "0 0 * * 1"),
        ("0 0 0 ,*/2 * 1", "0 0 1-31/2 * 1"),
    ] {
        let start = "2027-01-01T00:00:00Z";
        assert_eq!(times(lenient, start, 12), times(strict, start, 12), "`{lenient}`");
    }
    for never in ["0 0 * * L", "0 0 1 * +", "0 , * * *", "0 0 , * ,"] {
        assert_eq!(Cron::parse(never, "UTC").unwrap().description(), "never", "`{never}`");
    }
}

/// A node that runs 0.9.0 must be able to read every expression that this version stores.
#[test]
fn expressions_that_released_versions_reject_are_invalid() {
    for text in [
        "*,5 * * * *",
        "0 0 1,* * *",
        "0 0 ?,1 * *",
        "0 0 * * *,MON",
        "0 0 * * 5-6L",
        "0 0 * * 1-5/2L",
        "0 0 * * 5#2-3L",
        "0 0 15WX * *",
        "61 0 * * L",
    ] {
        assert!(Cron::parse(text, "UTC").is_err(), "`{text}`");
    }
}

#[test]
fn descriptions_follow_from_the_times() {
    for (text, expected) in [
        ("0 22 * * 1-5", "at 22:00 from Monday to Friday"),
        ("0 30 2 * * *", "at 02:30 every day"),
        ("15 30 2 * * *", "at 02:30:15 every day"),
        ("@midnight", "at 00:00 every day"),
        ("@weekly", "at 00:00 on Sunday"),
        ("@yearly", "at 00:00 on day 1 of January"),
        ("@hourly", "every hour"),
        ("30 * * * *", "at minute 30 of every hour"),
        ("* * * * *", "every minute"),
        ("* * * * * *", "every second"),
        ("*/10 * * * * *", "every 10 seconds"),
        ("*/15 * * * *", "every 15 minutes"),
        ("5-59/15 * * * *", "at minutes 5, 20, 35 and 50 of every hour"),
        ("0 */4 * * *", "every 4 hours"),
        ("0 9-17 * * mon-fri", "every hour from 09:00 to 17:00, from Monday to Friday"),
        ("* 2 * * *", "every minute from 02:00 to 02:59"),
        ("* 0 2 * * *", "every second from 02:00:00 to 02:00:59"),
        ("0,5 1,2,3,4,5 * * *", "at minutes 0 and 5 of hours 1 to 5 every day"),
        ("*/90 * * * *", "every hour"),
        ("0 */36 * * *", "at 00:00 every day"),
        ("*/45 * * * *", "at minutes 0 and 45 of every hour"),
        ("00 11, 16 * * *", "at 11:00 and 16:00 every day"),
        ("0 3 */2 * 1-5", "at 03:00 from Monday to Friday, but only on days 1, 3, 5 … 31 of the month"),
        ("0 0 */100,1-7 * MON", "at 00:00 on Monday, but only on days 1 to 7 of the month"),
        ("0 9 13 * 5", "at 09:00 on day 13 of the month and also on Friday"),
        ("0 9 13 6 5", "at 09:00 on day 13 of the month and also on Friday, only in June"),
        ("0 0 12 ? * 2-6", "at 12:00 from Tuesday to Saturday"),
        ("0 0 * * 6,0", "at 00:00 on Saturday and Sunday"),
        ("0 0 * 6-8,12 *", "at 00:00 every day in June to August and December"),
        ("0 0 L * *", "at 00:00 on the last day of the month"),
        ("0 0 LW 3 *", "at 00:00 on the last working day of March"),
        ("0 0 15W * *", "at 00:00 on the working day nearest to day 15 of the month"),
        ("0 0 * * FRI#2", "at 00:00 on the second Friday of the month"),
        ("0 0 * * 7L", "at 00:00 on the last Sunday of the month"),
        ("0 0 1-31 * 5", "at 00:00 every day"),
        ("0 0 30 2 *", "never"),
    ] {
        let description = Cron::parse(text, "Europe/Berlin").unwrap().description();
        let zone = if expected == "never" { "" } else { ", Europe/Berlin" };
        assert_eq!(description, format!("{expected}{zone}"), "`{text}`");
    }
}

#[test]
fn expressions_that_are_easily_misread_have_a_warning() {
    for (text, warning) in [
        ("*/90 * * * *", "minute `*/90` starts counting again every hour, so it only matches minute 0"),
        ("*/120 * * * *", "write `0 */2 * * *`"),
        ("*/45 * * * *", "minute 0 and 45"),
        ("*/7 * * * * *", "second `*/7`"),
        ("0 */36 * * *", "hour `*/36` starts counting again every day"),
        ("0 */5 * * *", "hour 0, 5, 10, 15 and 20"),
        ("0 0 */45 * *", "day `*/45`"),
        ("0 0 */2 * *", "day `*/2` starts counting again on the 1st of each month"),
        ("0 0 * * */14", "weekday `*/14`"),
        ("00 11, 16 * * *", "write `00 11,16 * * *`"),
        ("0 0 1 ,2 * *", "write `0 0 1,2 * *`"),
        ("0 30, 2 * * *", "an extra comma"),
        ("0 11, * * *", "an extra comma"),
        ("0 0 12 ? * 2-6", "in Quartz and AWS Sunday is 1"),
        ("0 12 ? * 6#3", "in Quartz and AWS Sunday is 1"),
        ("0 9 * MON *", "`MON` does not belong in the month field, so the field is interpreted as 1"),
        ("0 9 * * JAN", "`JAN` does not belong in the weekday field"),
        ("0 9 * 1JAN *", "`1JAN` does not belong"),
        ("0 9 * * sun-sun", "matches every day"),
        ("0 9 1 * L", "write `FRIL`"),
        ("0 0 30 2 *", "would never run"),
        ("0 0 31 4,6,9,11 *", "would never run"),
    ] {
        let warnings = Cron::parse(text, "UTC").unwrap().warnings();
        assert!(matches!(warnings.as_slice(), [one] if one.contains(warning)), "`{text}`: {warnings:?}");
    }
    for text in [
        "0 22 * * 1-5",
        "0 0 12 ? * MON-FRI",
        "0 0 */100,1-7 * MON",
        "*/60 * * * *",
        "0 */24 * * *",
        "0 9 * * */7",
        "0 9 * * FRI#2,MONL",
        "0 9 15W,LW JAN-MAR *",
        "0 9 ? * *",
        "@midnight",
        "@daily",
        "\t0  9 * * * ",
    ] {
        assert_eq!(Cron::parse(text, "UTC").unwrap().warnings(), [""; 0], "`{text}`");
    }
}

#[test]
fn only_what_old_versions_misread_is_stored_differently() {
    for (text, stored) in [
        ("@midnight", "@daily"),
        (" @MIDNIGHT", "@daily"),
        ("00 11, 16 * * *", "00 11,16 * * *"),
        ("0 0 11 ,16 * * mon, tue", "0 0 11,16 * * mon,tue"),
        ("0 30, 2 * * *", "0 30, 2 * * *"),
        (" 0  9\t* * mon-fri", " 0  9\t* * mon-fri"),
        ("*/90 * * * *", "*/90 * * * *"),
        ("0 3 */2 * 1-5", "0 3 */2 * 1-5"),
    ] {
        assert_eq!(Cron::parse(text, "UTC").unwrap().text(), stored);
    }
}

/// Returns the expression after the last "write" of an error.
fn recommended(error: &str) -> Option<&str> {
    error.rsplit_once("write `")?.1.split('`').next()
}

#[test]
fn errors_say_what_to_write() {
    for (text, write) in [
        ("0 22-2 * * *", "0 22-23,0-2 * * *"),
        ("0 0 * * fri-mon", "0 0 * * FRI-SAT,SUN-MON"),
        ("0 0 * * 6-1", "0 0 * * 6,0-1"),
        ("0 0 1 nov-feb *", "0 0 1 NOV-DEC,JAN-FEB *"),
        ("0 24 * * *", "0 0 * * *"),
        ("0 0 24 * * *", "0 0 0 * * *"),
        ("0 0/15 * * * ?", "0 */15 * * * ?"),
        ("5/20 * * * *", "5-59/20 * * * *"),
        ("/5 * * * *", "*/5 * * * *"),
        ("0 9 * * Monday-Friday", "0 9 * * MON-FRI"),
        ("0 9 1 january *", "0 9 1 JAN *"),
        ("H 3 * * *", "0 3 * * *"),
        ("*,5 9 * * *", "* 9 * * *"),
        ("0 0 0 25 12 ? 2026", "0 0 0 25 12 ?"),
        ("0 9 * * 1-5 Europe/Berlin", "0 9 * * 1-5"),
        ("H/15 * * * *", "*/15 * * * *"),
        ("CRON_TZ=Europe/Berlin 0 9 * * *", "0 9 * * *"),
        ("TZ=UTC  0 9 * * *", "0 9 * * *"),
        ("@every 5m", "*/5 * * * *"),
        ("@every 1h", "0 */1 * * *"),
        ("@every 30s", "*/30 * * * * *"),
        ("daily", "@daily"),
        ("Hourly", "@hourly"),
        ("0 0 12 ? * MON-FRI 2027", "0 0 12 ? * MON-FRI"),
        ("0 0 12 * * ? *", "0 0 12 * * ?"),
        ("0 12 * * ? *", "0 12 * * ?"),
        ("cron(0 12 ? * MON-FRI *)", "0 12 ? * MON-FRI"),
        ("'0 9 * * *'", "0 9 * * *"),
        ("0 5 * * 1 /usr/bin/backup --all", "0 5 * * 1"),
        ("0 5 * * 1 root backup", "0 5 * * 1"),
        ("0 9 * * 1 - 5", "0 9 * * 1-5"),
        ("*/ 5 * * * *", "*/5 * * * *"),
        ("22:00", "0 22 * * *"),
        ("24:00", "0 0 * * *"),
        ("22:30 * * 1-5", "30 22 * * 1-5"),
        ("0 0 12 1/5 * ?", "0 0 12 1-31/5 * ?"),
        ("Mon..Fri 22:00", "0 22 * * Mon-Fri"),
        ("*-*-* 02:30:00", "30 2 * * *"),
        ("Mon *-*-* 02:30:15", "15 30 2 * * Mon"),
    ] {
        let error = Cron::parse(text, "UTC").unwrap_err().to_string();
        assert_eq!(recommended(&error), Some(write), "{error}");
        assert!(Cron::parse(write, "UTC").is_ok(), "{error}");
    }
    for (text, why) in [
        ("", "it has 0 fields"),
        ("x", "it has 1 field;"),
        ("* * * *", "it has 4 fields"),
        ("@reboot", "a machine's startup"),
        ("@every 7m", "intervals that divide"),
        ("@every", "intervals that divide"),
        ("@noon", "the supported shortcuts"),
        ("0 9 L-3 * *", "offsets from `L` (the last day) are not supported"),
        ("0~30 9 * * *", "random and hashed values"),
        ("61 25 * * *", "minute `61` is invalid: use 0 to 59; hour `25` is invalid: use 0 to 23"),
        ("0 9 1–5 * *", "U+2013"),
        ("Sat *-*-1..7 18:00", "doesn't accept times"),
        ("25:00", "such as `0 22 * * MON-FRI`"),
        ("Mon 24:00", "such as `0 22 * * MON-FRI`"),
        ("*/0 9 * * *", "a step must be at least 1"),
        ("0 11, 16 , 25 * * *", "hour `11,16,25` is invalid: use 0 to 23"),
    ] {
        let error = Cron::parse(text, "UTC").unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert!(recommended(&error).is_none_or(|text| text.starts_with("minute ") || Cron::parse(text, "UTC").is_ok()));
    }
    let long = "1,".repeat(CRON_CHARS_MAX);
    assert!(matches!(Cron::parse(&long, "UTC"), Err(CronError::Text(why)) if why.len() < 100));
    assert_eq!(Cron::parse("0 0 30 2 *", "UTC").unwrap().next_after(at("2026-01-01T00:00:00Z")), None::<UnixMs>);
}
