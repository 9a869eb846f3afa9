//! Rewords serde's errors about a value's type, which use Rust's vocabulary, for people who write JSON, YAML or TOML.

/// Serde's names for what it expected, and ours.
const EXPECTED: [(&str, &str); 5] = [
    ("a sequence", "a list"),
    ("a boolean", "true or false"),
    ("a borrowed string", "a string"),
    ("f64", "a number"),
    ("f32", "a number"),
];

/// Returns the rest of a sentence about a field, such as "is a list, but must be a string". Other messages stay as they are.
#[must_use]
pub fn reworded(message: &str) -> String {
    if let Some(field) = message.strip_prefix("missing field ") {
        return format!("requires the field {field}");
    }

    // The value comes first, and may itself contain these words.
    let Some((problem, expected)) = message.rsplit_once(", expected ") else { return message.to_owned() };
    let found = if let Some(found) = problem.strip_prefix("invalid type: ").or(problem.strip_prefix("invalid value: "))
    {
        found_value(found)
    } else if let Some(word) = problem.strip_prefix("unknown variant ") {
        word.to_owned()
    } else if let Some(length) = problem.strip_prefix("invalid length ") {
        format!("a list of {length}")
    } else {
        return message.to_owned();
    };
    format!("is {found}, but must be {}", expected_value(expected))
}

fn found_value(found: &str) -> String {
    match found {
        "sequence" => "a list".to_owned(),
        "map" => "a map".to_owned(),
        "unit value" | "Option value" => "null".to_owned(),
        _ if found.starts_with("string ") => format!("the {found}"),
        // These look like "integer `3`" or "boolean `true`".
        _ => found.split('`').nth(1).unwrap_or(found).to_owned(),
    }
}

fn expected_value(expected: &str) -> &str {
    let is_integer =
        |sign: char| expected.strip_prefix(sign).is_some_and(|bits| bits == "size" || bits.parse::<u8>().is_ok());
    match EXPECTED.iter().find(|(theirs, _)| *theirs == expected) {
        Some((_, ours)) => ours,
        None if is_integer('u') => "a non-negative whole number within the field's range",
        None if is_integer('i') => "a whole number",
        None if expected.starts_with("struct ") => "a map",
        None => expected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Mode {
        Copy,
        Move,
    }

    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only the errors are read")]
    struct Sample {
        name: String,
        tags: Option<Vec<String>>,
        count: Option<i64>,
        mode: Option<Mode>,
        inner: Option<Box<Sample>>,
    }

    #[test]
    fn errors_use_the_words_of_json() {
        for (text, expected) in [
            (r#"{"name": [1]}"#, "is a list, but must be a string"),
            (r#"{"name": null}"#, "is null, but must be a string"),
            (r#"{"tags": "a, expected b"}"#, r#"is the string "a, expected b", but must be a list"#),
            (r#"{"count": 1.5}"#, "is 1.5, but must be a whole number"),
            (r#"{"mode": "sync"}"#, "is `sync`, but must be `copy` or `move`"),
            (r#"{"inner": true}"#, "is true, but must be a map"),
            ("{}", "requires the field `name`"),
        ] {
            let message = serde_json::from_str::<Sample>(text).unwrap_err().to_string();
            assert_eq!(reworded(message.split(" at line ").next().unwrap()), expected);
        }
    }
}
