//! Makes a tree of bounded size from JSON text, for checks that look only at its upper levels.

use super::Json;
use serde_json::Value;

/// So many lists and maps directly in a value keep their content, and so many below those. They are counted apart, so that
/// the maps in one field can't empty another field.
const NESTED_MAX: usize = 2_000;

/// The tree of a value. If that has very many lists and maps, the later ones are empty.
pub(crate) struct Outline {
    /// The tree.
    pub(crate) tree: Value,
    /// Whether nothing was left out.
    pub(crate) is_complete: bool,
}

impl Outline {
    /// Returns the outline of valid JSON text.
    pub(crate) fn of(text: &str) -> Self {
        // Most texts have too few brackets to lose anything.
        if text.matches('{').chain(text.matches('[')).nth(NESTED_MAX).is_none() {
            return Self { tree: serde_json::from_str(text).unwrap_or_default(), is_complete: true };
        }

        let mut counts = [0; 2];
        let tree = tree_of(&Json::parse(text).unwrap_or_default(), 0, &mut counts);
        Self { tree, is_complete: counts.iter().all(|count| *count <= NESTED_MAX) }
    }
}

/// `counts` has the number of lists and maps so far: at the levels 0 and 1, and below those.
fn tree_of(value: &Json, level: usize, counts: &mut [usize; 2]) -> Value {
    if !value.is_list() && !value.is_map() {
        return serde_json::from_str(value.text()).unwrap_or_default();
    }

    let count = &mut counts[usize::from(level > 1)];
    *count += 1;
    let kept = if *count <= NESTED_MAX { usize::MAX } else { 0 };
    let mut inner = |value: Json| tree_of(&value, level + 1, counts);

    if value.is_list() {
        value.items().take(kept).map(inner).collect()
    } else {
        value.members().take(kept).map(|(name, value)| (name, inner(value))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn many_nested_maps_are_left_empty_but_later_fields_stay_whole() {
        let rows = vec![json!({"id": 1}); 3 * NESTED_MAX];
        let outline = Outline::of(&json!({"body": rows, "headers": {"a": "b"}}).to_string());

        let filled = outline.tree["body"].as_array().unwrap().iter().filter(|row| row["id"] == 1);
        assert_eq!(filled.count(), NESTED_MAX);
        assert_eq!(outline.tree["headers"], json!({"a": "b"}));
        assert!(!outline.is_complete);
        assert!(!Outline::of(&json!(rows).to_string()).is_complete);
    }

    #[test]
    fn a_long_value_with_few_maps_is_complete() {
        let value = json!({"from": {"format": {"columns": vec!["name"; 5_000]}}, "n": 1.5});
        let outline = Outline::of(&value.to_string());
        assert_eq!(outline.tree, value);
        assert!(outline.is_complete);
    }
}
