//! The field `allowed_names`: the names of tables and columns that the expressions of a step may make.

use crate::definition::copy_step::CopyStep;
use crate::expression::template::OPEN;
use relais_formats::statement::names;
use relais_formats::{CopyFields, Record, SqlFields};
use relais_spec::json::Json;

pub(crate) const FIELD: &str = "allowed_names";

/// Refuses a payload in which an expression has made a name that the step does not allow.
pub(crate) fn check(patterns: Option<&[String]>, copy: Option<&CopyStep>, payload: &str) -> Result<(), String> {
    // Without the field, `apply` has made sure that the author has listed all values.
    let Some(patterns) = patterns else { return Ok(()) };
    let payload = Json::parse(payload).map_err(|error| error.to_string())?;
    let (filled, sql) = (CopyFields::of(payload.clone()), SqlFields::of(payload));

    let ends = copy.into_iter().flat_map(|copy| [(&filled.from.end, &copy.source), (&filled.to.end, &copy.target)]);
    let chosen_ends = ends.filter(|(_, written)| written.table.contains(OPEN));
    let mut made: Vec<String> =
        chosen_ends.map(|(end, _)| end.table.as_str().unwrap_or_default().into_owned()).collect();
    for query in [&sql.query, &filled.from.query] {
        made.extend(names::marked_in(&query.as_str().unwrap_or_default()).map(str::to_owned));
    }

    let is_allowed = |name: &str| patterns.iter().any(|pattern| matches(pattern, name));
    let listed = Json::of(&patterns);
    match made.iter().find(|name| !is_allowed(name)) {
        Some(name) => Err(format!("the name `{name:.200}` doesn't match `{FIELD}` {listed:.500}; add it to that list")),
        None => Ok(()),
    }
}

/// A `*` stands for any text without a dot, so it reaches no other schema.
fn matches(pattern: &str, name: &str) -> bool {
    let has_same_depth = pattern.split('.').count() == name.split('.').count();
    has_same_depth && pattern.split('.').zip(name.split('.')).all(|(pattern, part)| matches_part(pattern, part))
}

fn matches_part(pattern: &str, part: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == part };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));

    let Some(between) = part.strip_prefix(start).and_then(|rest| rest.strip_suffix(end)) else { return false };
    middle.split('*').try_fold(between, |rest, piece| Some(rest.split_once(piece)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_star_stays_within_its_schema() {
        for (pattern, name, is_allowed) in [
            ("sales.*", "sales.Order Lines", true),
            ("sales.*", "hr.salaries", false),
            ("*", "hr.salaries", false),
            ("stage_*_v*", "stage_parts_v2", true),
            ("ab*ba", "aba", false),
            ("parts", "parts_old", false),
        ] {
            assert_eq!(super::matches(pattern, name), is_allowed, "{pattern} {name}");
        }
    }
}
