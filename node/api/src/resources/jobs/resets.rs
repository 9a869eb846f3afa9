//! Warns of the values that a schedule or a service loses when it is replaced as a whole.

use relais_protocol::json_text::members;
use relais_spec::Warning;
use relais_spec::json::Json;

/// A warning shows so many characters of a value that was reset.
const VALUE_CHARS_MAX: usize = 60;

/// Names the values that differ in `after` only because `body` leaves them out.
pub(crate) fn warning(kind: &str, before: &Json, after: &Json, body: &str) -> Option<Warning> {
    let mut resets = Vec::new();
    find_resets("", before, after, Some(body), &mut resets);

    let detail = format!(
        "the whole {kind} was replaced, which reset {}; to change individual fields, use `relais {kind}s update` or PATCH",
        resets.join(", ")
    );
    (!resets.is_empty()).then(|| Warning::new("", detail))
}

fn find_resets(path: &str, before: &Json, after: &Json, given: Option<&str>, resets: &mut Vec<String>) {
    if before == after || before.is_null() || ["cron", "every"].contains(&path) {
        return;
    }
    if before.is_map() && after.is_map() {
        let given = given.and_then(members::of).unwrap_or_default();
        for (name, old) in before.members() {
            let path = if path.is_empty() { name.to_string() } else { format!("{path}.{name}") };
            // `null` says that a value should go.
            find_resets(&path, &old, &after.get(&name), given.get(&*name).copied(), resets);
        }
    } else if given.is_none() {
        let text = before.as_str().unwrap_or(before.text().into());
        let more = if text.chars().count() > VALUE_CHARS_MAX { "…" } else { "" };
        resets.push(format!("{path} (was {text:.VALUE_CHARS_MAX$}{more})"));
    }
}
