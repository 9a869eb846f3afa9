//! Query parameters. Unknown and repeated parameters are errors.

use crate::http::problem::{Problem, ProblemKind};
use actix_web::web;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use std::fmt;
use std::time::Duration;

/// The maximum of `wait`.
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The decoded parameters, in their order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query(Vec<(String, String)>);

fn wrong(detail: String) -> Problem {
    Problem::new(ProblemKind::InvalidRequest, detail)
}

/// For people, without escapes.
impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<String> = self.0.iter().map(|(name, value)| format!("{name}={value}")).collect();
        f.write_str(&pairs.join("&"))
    }
}

impl Query {
    /// Parses a query string.
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        web::Query::<Vec<(String, String)>>::from_query(text)
            .map(|pairs| Self(pairs.into_inner()))
            .map_err(|error| wrong(format!("invalid query string: {error}")))
    }

    /// Refuses parameters that are not in `known`.
    pub(crate) fn allow_only(&self, known: &[&str]) -> Result<(), Problem> {
        match self.0.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((name, _)) if known.is_empty() => {
                Err(wrong(format!("unknown parameter `{name}`; this route has no parameters")))
            }
            Some((name, _)) => {
                Err(wrong(format!("unknown parameter `{name}`; valid parameters: {}", known.join(", "))))
            }
            None => Ok(()),
        }
    }

    /// All values of a parameter.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The value of a parameter that may appear only once.
    pub(crate) fn one(&self, name: &str) -> Result<Option<&str>, Problem> {
        let mut all = self.0.iter().filter(|(known, _)| known == name);
        let first = all.next();
        match all.next() {
            Some(_) => Err(wrong(format!("the parameter `{name}` appears more than once"))),
            None => Ok(first.map(|(_, value)| value.as_str())),
        }
    }

    /// A boolean parameter: `true`, `1` or an empty value is true. Python writes `True`.
    pub(crate) fn boolean(&self, name: &str) -> Result<bool, Problem> {
        match self.one(name)?.map(str::to_ascii_lowercase).as_deref() {
            None | Some("false" | "0") => Ok(false),
            Some("" | "true" | "1") => Ok(true),
            Some(other) => Err(wrong(format!("`{name}` is `{other}`, but must be true or false"))),
        }
    }

    /// An integer between `minimum` and `most`.
    pub(crate) fn integer(&self, name: &str, minimum: u64, maximum: u64) -> Result<Option<u64>, Problem> {
        let Some(text) = self.one(name)? else { return Ok(None) };
        match text.parse::<u64>() {
            Ok(number) if (minimum..=maximum).contains(&number) => Ok(Some(number)),
            _ => Err(wrong(format!("`{name}` is `{text}`, but must be an integer from {minimum} to {maximum}"))),
        }
    }

    /// A point in time.
    pub(crate) fn time(&self, name: &str) -> Result<Option<UnixMs>, Problem> {
        let Some(text) = self.one(name)? else { return Ok(None) };
        // A `+` that is not escaped arrives as a space.
        let offset = text.rsplit_once(' ').filter(|(time, _)| time.contains(':'));
        let with_plus = offset.map(|(time, offset)| format!("{time}+{offset}"));
        if let Some(time) = with_plus.and_then(|text| UnixMs::parse_rfc3339(&text).ok()) {
            return Ok(Some(time));
        }
        UnixMs::parse_rfc3339(text).map(Some).map_err(|why| wrong(format!("`{name}`: {why}")))
    }

    /// A point in time, or an age such as `24h`.
    pub(crate) fn time_or_age(&self, name: &str, now: UnixMs) -> Result<Option<UnixMs>, Problem> {
        // A bare number is probably a Unix timestamp, which would be misread as an age in seconds.
        let with_unit = self.one(name)?.filter(|text| text.ends_with(char::is_alphabetic));
        match with_unit.and_then(|text| parse_duration_ms(text).ok()) {
            Some(age_ms) => Ok(Some(UnixMs(now.0.saturating_sub(age_ms)))),
            None => self.time(name),
        }
    }

    /// The parameter `wait`: how long to wait for the end of a job or group.
    pub(crate) fn wait(&self) -> Result<Option<Duration>, Problem> {
        let Some(text) = self.one("wait")? else { return Ok(None) };
        let ms = parse_duration_ms(text).map_err(|why| wrong(format!("`wait`: {why}")))?;
        let wait = Duration::from_millis(ms);
        if wait > WAIT_MAX {
            return Err(wrong(format!(
                "`wait` is `{text}`, but must be at most 10m; send the request again to wait longer"
            )));
        }
        Ok(Some(wait))
    }

    /// Returns whether the caller accepts this node's own, possibly outdated data (`consistency=local`).
    pub(crate) fn is_local_read(&self) -> Result<bool, Problem> {
        match self.one("consistency")? {
            None | Some("linearizable") => Ok(false),
            Some("local") => Ok(true),
            Some(other) => Err(wrong(format!("`consistency` is `{other}`, but must be linearizable or local"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_may_have_an_unescaped_plus() {
        let time = |text: &str| Query::parse(text).expect("a query").time("since").map_err(|error| error.to_json(None));
        let expected = UnixMs::parse_rfc3339("2026-12-24T07:00:00Z").ok();
        for text in ["2026-12-24T08:00:00+01:00", "2026-12-24T08:00:00%2B01:00", "2026-12-24+08:00:00%20%2B0100"] {
            assert_eq!(time(&format!("since={text}")), Ok(expected), "{text}");
        }
        assert!(time("since=2026-12-24+08:00").expect_err("an error").contains("no offset"));
    }
}
