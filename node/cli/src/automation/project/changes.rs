//! Shows how a value changes. Of a long value it shows the parts that differ.

use serde_json::Value;
use similar::{Algorithm, DiffTag, capture_diff_slices};

/// So many characters of a value or a line are shown.
const CHARS_MAX: usize = 200;
/// A text that is cut begins so many characters before its first difference.
const LEAD_CHARS: usize = 40;
/// So many changed lines of one value are shown.
const LINES_MAX: usize = 400;

/// Returns the lines that describe the change of a field.
pub(super) fn describe(field: &str, before: &Value, after: &Value) -> Vec<String> {
    let as_json = |value: &Value| if value.is_null() { "nothing".to_owned() } else { value.to_string() };
    let old = as_json(before);
    let new = as_json(after);
    let is_long = old.len().max(new.len()) > CHARS_MAX;

    let (old_lines, new_lines) = match (before, after) {
        (Value::String(old), Value::String(new)) if old.contains('\n') || new.contains('\n') => {
            (lines_of(old), lines_of(new))
        }
        // A script can be an argument of a command.
        (Value::Array(old), Value::Array(new)) if is_long && old.len() == new.len() => {
            let changed = (0..old.len()).filter(|at| old[*at] != new[*at]);
            return changed.flat_map(|at| describe(&format!("{field}.{at}"), &old[at], &new[at])).collect();
        }
        (Value::Array(old), Value::Array(new)) if is_long => {
            (old.iter().map(as_json).collect(), new.iter().map(as_json).collect())
        }
        _ => return vec![format!("  {field}: {} -> {}", excerpt(&old, &new), excerpt(&new, &old))],
    };
    [vec![format!("  {field}:")], changed_lines(&old_lines, &new_lines)].concat()
}

fn lines_of(text: &str) -> Vec<String> {
    text.split('\n').map(str::to_owned).collect()
}

/// Cuts a long text down to the place where it first differs from another.
fn excerpt(text: &str, other: &str) -> String {
    let length = text.chars().count();
    if length <= CHARS_MAX {
        return text.to_owned();
    }

    let equal = text.chars().zip(other.chars()).take_while(|(own, other)| own == other).count();
    let start = equal.saturating_sub(LEAD_CHARS);
    let shown: String = text.chars().skip(start).take(CHARS_MAX).collect();
    let mark = |is_cut: bool| if is_cut { "…" } else { "" };
    format!("{}{shown}{}", mark(start > 0), mark(start + CHARS_MAX < length))
}

/// Returns the removed and the added lines, with their numbers.
fn changed_lines(old: &[String], new: &[String]) -> Vec<String> {
    let mut shown = Vec::new();
    for change in capture_diff_slices(Algorithm::Myers, old, new) {
        let (tag, old_range, new_range) = change.as_tag_tuple();
        if tag == DiffTag::Equal {
            continue;
        }
        let (old_at, new_at) = (old_range.start, new_range.start);
        let (removed, added) = (&old[old_range], &new[new_range]);
        for (sign, start, own, others) in [('-', old_at, removed, added), ('+', new_at, added, removed)] {
            for (at, line) in own.iter().enumerate() {
                let other = others.get(at).map_or("", String::as_str);
                shown.push(format!("  {:>4} {sign} {}", start + at + 1, excerpt(line, other)));
            }
        }
    }

    if shown.len() > LINES_MAX {
        shown.truncate(LINES_MAX);
        shown.push("    … and more lines".to_owned());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_changed_lines_of_a_script_are_shown() {
        let old: String = (1..=90).map(|number| format!("load {number}\n")).collect();
        let new = old.replace("load 40\n", "").replace("load 80\n", "drop 80\n");
        let expected = ["    40 - load 40", "    80 - load 80", "    79 + drop 80"];
        assert_eq!(describe("run", &json!(old), &json!(new))[1..], expected);
        assert_eq!(describe("command", &json!(["sh", "-c", old]), &json!(["sh", "-c", new]))[1..], expected);
        assert_eq!(describe("run", &json!("a"), &json!("a\nb"))[1..], ["     2 + b"]);
    }

    #[test]
    fn a_long_line_is_shown_where_it_differs() {
        let query = |year: u32| json!(format!("select {} where year = {year}", "é, ".repeat(200)));
        let shown = describe("query", &query(2025), &query(2026)).concat();
        assert!(shown.contains("2025") && shown.contains("2026"), "{shown}");
    }
}
