//! When a workflow expects a new file: the field `on.files.expect`.

use super::starts::Times;
use relais_protocol::time::{UnixMs, duration_text, parse_duration_ms};
use relais_spec::json::Json;

/// When a new file must have come.
#[derive(Debug)]
pub struct Expectation {
    pub(crate) deadlines: Option<Times>,
    pub(crate) within_ms: Option<u64>,
}

/// What is known of a watched folder.
pub struct FileHistory {
    /// When the workflow was last changed. Earlier deadlines don't count.
    pub defined_at: UnixMs,
    /// When a scan last found a new file.
    pub last_file_at: Option<UnixMs>,
    /// When the last alert about a missing file was closed.
    pub closed_at: Option<UnixMs>,
    /// When the last successful scan began.
    pub scanned_at: UnixMs,
}

impl Expectation {
    pub(super) fn read(given: &Json) -> Option<Self> {
        let deadlines = given.given("by").map(|cron| Times::read(given.with("cron", cron)));
        let within_ms = given.get("within").as_str().and_then(|text| parse_duration_ms(&text).ok());
        (deadlines.is_some() || within_ms.is_some()).then_some(Self { deadlines, within_ms })
    }

    /// Says which file is missing, if one is.
    #[must_use]
    pub fn why_overdue(&self, history: &FileHistory) -> Option<String> {
        let FileHistory { defined_at, last_file_at, closed_at, scanned_at } = *history;
        let closed_at = closed_at.unwrap_or(UnixMs(0));
        let last = last_file_at.map(|at| format!("; the last file arrived at {at}")).unwrap_or_default();

        let Some(deadlines) = &self.deadlines else {
            let within_ms = self.within_ms?;
            let waited_ms = scanned_at.since(last_file_at.unwrap_or(defined_at).max(closed_at));
            return (waited_ms > within_ms)
                .then(|| format!("no new file has arrived for {}{last}", duration_text(within_ms)));
        };

        let deadline = deadlines.last_before(scanned_at)?;
        let opens_at = match self.within_ms {
            Some(ms) => UnixMs(deadline.0.saturating_sub(ms)),
            None => deadlines.last_before(deadline).unwrap_or(UnixMs(0)),
        };
        let is_missed = deadline > defined_at.max(closed_at) && last_file_at < Some(opens_at);
        is_missed.then(|| format!("a new file was expected by {deadline}{last}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_overdue_only_after_a_deadline_without_one() {
        let hour = |hour: u64| UnixMs((240_000 + hour) * 3_600_000);
        let daily = r#"{"by": "0 7 * * *"}"#;
        let each_morning = r#"{"by": "0 7 * * *", "within": "6h"}"#;
        let steady = r#"{"within": "3h"}"#;

        for (field, last_file, closed, scanned, is_overdue) in [
            (daily, None, None, 30, false),
            (daily, None, None, 32, true),
            (daily, Some(9), None, 32, false),
            (daily, Some(9), None, 56, true),
            (daily, None, Some(33), 34, false),
            (daily, None, Some(33), 56, true),
            (each_morning, Some(9), None, 32, true),
            (each_morning, Some(26), None, 54, false),
            (steady, None, None, 10, false),
            (steady, None, None, 12, true),
            (steady, Some(11), None, 12, false),
        ] {
            let expected = Expectation::read(&Json::parse(field).unwrap()).unwrap();
            let history = FileHistory {
                defined_at: hour(8),
                last_file_at: last_file.map(hour),
                closed_at: closed.map(hour),
                scanned_at: hour(scanned),
            };
            assert_eq!(expected.why_overdue(&history).is_some(), is_overdue, "{field} {last_file:?} {scanned}");
        }
    }
}
